"""A saved cluster that has gained a region opens whole, with its primary and the log of a node that has left."""

import lzma
import pickle
import sys
import tarfile

from tests.upgrade.releases import KEEPING, SAVED
from tests.upgrade.save_primary import cluster_in

PRIMARY = SAVED / "primary"


def test_the_primary_votes_alone_and_a_cursor_from_before_a_departure_has_no_gap(tmp_path):
    expected = pickle.loads(lzma.decompress((PRIMARY / "expected.pickle.xz").read_bytes()))
    values = expected["values"]
    with tarfile.open(PRIMARY / "cluster.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    cluster = cluster_in(tmp_path, 2, "36500d")
    cluster.command = (sys.executable, "-c", KEEPING, "serve")
    with cluster, cluster.client(side=cluster.region("eu")) as eu, cluster.client(side=cluster.region("us")) as us:
        for client in (eu, us):
            assert {key: sorted(client.get(key).values) for key in values} == values
            assert {key: client.atomic.get(key).value for key in expected["atomic"]} == expected["atomic"]
            assert dict(client.sorted_map(b"cart").items()) == expected["items"][b"cart"]
            assert dict(client.atomic.sorted_map(b"seats").items()) == expected["items"][b"seats"]
        changes = eu.changes(b"eu/", cursor=expected["cursor"], follow=False)
        assert {change.key: sorted(change.values) for change in changes} == values
        cluster.region("us")[0].kill()
        assert eu.atomic.increment(b"counter") == 42
