"""Saves a cluster with markers of expired values, for later releases: ``python save_markers.py DIRECTORY``.

The third node was down while its values were replaced by ones that have expired since. Only the markers at the other
nodes keep the old values from coming back.
"""

import sys
import tarfile
import time
from pathlib import Path

from dynafast.sim.machines.disk import record_of
from dynafast.storage.interface import Family, entries
from dynafast.storage.rocks import RocksStore
from dynafast.testing import Cluster
from tests.upgrade.save import anonymous

EXPIRED = [b"expired/%d" % number for number in range(20)]
REPLACED = [b"replaced/%d" % number for number in range(20)]
SWEEP_S = 30


class WithMarkers(Cluster):
    """Nodes dial the addresses that they have saved. So they get the same ones each time, which no other test uses."""

    def _new_node(self, options, replace=None):
        node = super()._new_node([*options, "--host", f"saved-{len(self.nodes)}"], replace)
        node.address = f"127.0.46.{len(self.nodes)}:17411"
        return node


def cluster_in(folder=None):
    return WithMarkers(3, partitions=4, options=["--memory", "64"], folder=folder)


def marked_keys(data):
    """Return the keys of a data directory that have only a marker: no value, but an expiry."""
    store = RocksStore(data)
    try:
        stored = entries(store.scan(Family.OBJECTS, b"", None, limit=100))
    finally:
        store.close()
    records = {key[8:]: record_of(value) for key, value in stored}
    return {key for key, one in records.items() if [row[4] for row in one.versions] == [None] and all(one.expiries)}


def save(target):
    with cluster_in() as cluster, cluster.client() as client:
        *live, stale = cluster.nodes
        for key in EXPIRED + REPLACED:
            client.put(key, b"old", w=3)
        stale.stop()
        for key in EXPIRED:
            client.put(key, b"brief", overwrite=True, ttl=1)
        for key in REPLACED:
            client.put(key, b"new", overwrite=True)
        time.sleep(SWEEP_S)
        for node in live:
            node.kill()
        with tarfile.open(target / "cluster.tar.xz", "w:xz") as archive:
            for node in cluster.nodes:
                archive.add(node.folder / "data", f"{node.name}/data", filter=anonymous)
        assert [marked_keys(node.folder / "data") for node in cluster.nodes] == [set(EXPIRED), set(EXPIRED), set()]


if __name__ == "__main__":
    save(Path(sys.argv[1]).resolve())
