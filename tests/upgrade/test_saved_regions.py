"""A cluster with regions and counters that release 0.4.0 wrote opens whole."""

import lzma
import pickle
import tarfile

from tests.cluster.load import eventually
from tests.upgrade.releases import SAVED
from tests.upgrade.save_regions import cluster_in, sessions_of

REGIONS = SAVED / "regions"


def assert_holds_all(client, expected):
    values = expected["values"]
    assert {key: sorted(client.get(key).values) for key in values} == values
    assert {key for key in client.scan() if not key.startswith(b"web-session/")} == {
        key for key in values if values[key]
    }
    assert {key: client.atomic.get(key).value for key in expected["atomic"]} == expected["atomic"]
    assert dict(client.sorted_map(b"cart").items()) == expected["items"][b"cart"]
    assert dict(client.atomic.sorted_map(b"seats").items()) == expected["items"][b"seats"]
    assert {id: sessions_of(client).load(id).data for id in expected["sessions"]} == expected["sessions"]
    assert {name: client.counter(name).value() for name in expected["counts"]} == expected["counts"]


def test_both_regions_get_all_that_either_had_and_continue(tmp_path):
    expected = pickle.loads(lzma.decompress((REGIONS / "expected.pickle.xz").read_bytes()))
    with tarfile.open(REGIONS / "cluster.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    with cluster_in(tmp_path) as cluster:
        cluster.wait_until_clean()
        with cluster.client(side=cluster.region("eu")) as eu, cluster.client(side=cluster.region("us")) as us:
            for client in (eu, us):
                assert_holds_all(client, expected)
            for name, count in expected["counts"].items():
                eu.counter(name).add(1, w=4)
                assert us.counter(name).value() == count + 1

            def lags():
                return [row["lag_seconds"] for row in us.status()["regions"]]

            eventually(lambda: all(lag is not None and lag < 2 for lag in lags()), "nothing lags")
