"""Saves a cluster with regions and counters, for later releases: ``python save_regions.py DIRECTORY``.

Two regions of two nodes are killed after each has taken writes without the other. So both hold hints, and neither has
the whole count.
"""

import lzma
import pickle
import sys
import tarfile
from pathlib import Path

from dynafast.sessions import Sessions
from dynafast.testing import Cluster
from tests.cluster.counters import add_in_new_lane, fold_completely
from tests.upgrade.save import FIFTY_YEARS_S, anonymous, write, write_atomic, write_items


class AtFixedAddresses(Cluster):
    """Nodes dial the addresses that they have saved. So they get the same ones each time, which no other test uses."""

    def _new_node(self, options, replace=None):
        node = super()._new_node([*options, "--host", f"saved-{len(self.nodes)}"], replace)
        node.address = f"127.0.40.{len(self.nodes)}:17411"
        return node


def cluster_in(folder=None):
    return AtFixedAddresses(
        4, regions=["eu", "us"], replicas=2, partitions=4, options=["--memory", "64"], folder=folder
    )


def sessions_of(client):
    return Sessions(client, prefix="web-session/", lifetime=FIFTY_YEARS_S)


def write_together(eu, us):
    """Write what both regions get. Return the expected data, apart from the counts."""
    expected = {"values": write(eu, b"eu/") | write(us, b"us/"), "atomic": write_atomic(us), "items": write_items(eu)}
    live, ended = (sessions_of(eu).create(data, FIFTY_YEARS_S) for data in (b"ada", b"bob"))
    sessions_of(eu).end(ended)
    for client in (eu, us, eu):
        add_in_new_lane(client, "folded", 10)
    eu.counter("reset").add(5)
    eu.counter("reset").reset(100)
    return expected | {"sessions": {live.id: b"ada", ended.id: None}}


def write_alone(client, region):
    client.put(b"siblings", region)
    client.put(b"overwritten", region, overwrite=True)
    for name in ("folded", "reset", "lanes"):
        client.counter(name).add(1)


def start(nodes):
    for node in nodes:
        node.launch()
    for node in nodes:
        node.await_ready()


def save(target):
    with cluster_in() as cluster:
        east, west = cluster.region("eu"), cluster.region("us")
        with cluster.client(side=east) as eu, cluster.client(side=west) as us:
            expected = write_together(eu, us)
            cluster.wait_until_clean()
            fold_completely(eu, "folded", 30)
            cluster.wait_until_clean()
            for node in west:
                node.stop()
            write_alone(eu, b"eu")
            for node in east:
                node.kill()
            start(west)
        with cluster.client(side=west) as us:
            write_alone(us, b"us")
        for node in west:
            node.kill()
        with tarfile.open(target / "cluster.tar.xz", "w:xz") as archive:
            for node in cluster.nodes:
                archive.add(node.folder / "data", f"{node.name}/data", filter=anonymous)
    expected["values"] |= {b"siblings": [b"eu", b"us"], b"overwritten": [b"us"]}
    expected["counts"] = {"folded": 32, "reset": 102, "lanes": 2}
    (target / "expected.pickle.xz").write_bytes(lzma.compress(pickle.dumps(expected)))


if __name__ == "__main__":
    save(Path(sys.argv[1]).resolve())
