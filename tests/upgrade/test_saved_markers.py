"""Saved markers of expired values still hide the older values of a replica that was down."""

import tarfile

from tests.upgrade.releases import SAVED
from tests.upgrade.save_markers import EXPIRED, REPLACED, cluster_in


def test_no_value_that_a_marker_hides_comes_back(tmp_path):
    with tarfile.open(SAVED / "markers" / "cluster.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    expected = {key: [] for key in EXPIRED} | {key: [b"new"] for key in REPLACED}
    cluster = cluster_in(tmp_path)
    with cluster, cluster.client() as client:
        cluster.wait_until_clean()
        assert {key: client.get(key, r=3).values for key in expected} == expected
        assert set(client.scan()) == set(REPLACED)
