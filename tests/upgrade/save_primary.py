"""Saves a cluster that has gained a region, for later releases: ``python -m tests.upgrade.save_primary DIRECTORY``.

A node has left it, and another keeps that node's log. With one replica in each region, no other log has those writes.
"""

import lzma
import pickle
import sys
import tarfile
from pathlib import Path

from dynafast.testing import Cluster
from tests.cluster.command import run
from tests.upgrade.save import anonymous, write, write_atomic, write_items


class Grown(Cluster):
    """The first node is older than the regions, and the second is in the new one. Their addresses never change."""

    def _new_node(self, options, replace=None):
        number = len(self.nodes)
        zone = [[], ["--zone", "us"], ["--zone", "eu"]][number]
        node = super()._new_node([*options, *zone, "--host", f"saved-{number}"], replace)
        node.address = f"127.0.41.{number + 1}:17411"
        return node


def cluster_in(folder, nodes, feed):
    return Grown(nodes, replicas=1, partitions=4, options=["--memory", "64", "--feed", feed], folder=folder)


def succeed(cluster, *words):
    done = run(cluster, *words)
    assert done.returncode == 0, done.stderr


def save(target):
    with cluster_in(None, 1, "365d") as cluster, cluster.client() as client:
        succeed(cluster, "regions", "add", "us", "--first", "eu")
        kept = [cluster.nodes[0], cluster.add_node()]
        leaving = cluster.add_node()
        cluster.wait_until_clean()
        expected = {"cursor": client.change_cursor(), "values": write(client, b"eu/")}
        expected |= {"atomic": write_atomic(client), "items": write_items(client)}
        succeed(cluster, "leave", leaving.name, "--wait")
        cluster.wait_until_clean()
        for node in kept:
            node.kill()
        with tarfile.open(target / "cluster.tar.xz", "w:xz") as archive:
            for node in kept:
                archive.add(node.folder / "data", f"{node.name}/data", filter=anonymous)
    (target / "expected.pickle.xz").write_bytes(lzma.compress(pickle.dumps(expected)))


if __name__ == "__main__":
    save(Path(sys.argv[1]).resolve())
