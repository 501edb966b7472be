"""docs/operations/disasters.md: its steps bring a cluster back, and its table says what works until then."""

from pathlib import Path

import pytest

from dynafast import RefusedError, UnavailableError
from dynafast.testing import Cluster
from tests.cluster.command import run
from tests.cluster.load import eventually

ORDINARY = {b"key/%d" % number: b"%d" % number for number in range(50)}


def test_a_cluster_recovers_from_the_loss_of_two_of_its_three_disks(tmp_path: Path) -> None:
    with Cluster(3, folder=tmp_path) as cluster, cluster.client(timeout=10) as client:
        survivor, *lost = cluster.nodes
        client.put_many(ORDINARY.items())
        client.atomic.increment(b"counter")
        cluster.wait_until_clean()
        for node in lost:
            node.kill()
            node.wipe()
        eventually(lambda: sum(one["alive"] for one in client.status()["members"]) == 1, "both are seen as down")

        assert client.get(b"key/7", r=1).value == b"7"
        with cluster.client(timeout=10) as later:  # the old one may send it to a lost node, and a retry needs two
            later.put(b"meanwhile", b"kept", w=1)
        with pytest.raises(UnavailableError):
            client.atomic.get(b"counter")
        with pytest.raises(RefusedError):
            client.remove("n2")

        for node in lost:
            done = run(cluster, "remove", node.name, "--accept-loss")
            assert done.returncode == 0, done.stderr
        for _ in lost:
            cluster.add_node()
        cluster.wait_until_clean()

        survivor.kill()
        with cluster.client(timeout=10) as other:
            assert {key: other.get(key).value for key in ORDINARY} == ORDINARY
            assert other.get(b"meanwhile").value == b"kept"
            assert other.atomic.increment(b"counter") == 2
