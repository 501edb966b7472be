"""The backup's part of ``python -m bench feed``: an increment after 1,000 changes, against a full backup.

Bytes are those of the backup's file. Records are all that the nodes' background work has read from their stores
meanwhile, which includes scans and the feed's reads.
"""

import json
import os
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from bench.load import LoadError
from dynafast.testing import Cluster

CHANGES = 1000  # a tenth of them deletions


class Run(NamedTuple):
    """What one ``dynafast backup`` has cost."""

    bytes: int
    records: int
    seconds: float
    peak_mb: float


def _records_read(cluster: Cluster) -> int:
    with cluster.client() as client:
        return sum(client.status(at=address)["background"]["records_read"] for address in cluster.addresses)


def _back_up(cluster: Cluster, directory: Path, kind: str) -> Run:
    command = [sys.executable, "-m", "dynafast", "backup", str(directory), "--json", "--at", cluster.addresses[0]]
    records, begun = _records_read(cluster), time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        said = json.load(process.stdout)
        peak_kb = os.wait4(process.pid, 0)[2].ru_maxrss
    if said.get("kind") != kind:
        raise LoadError(f"expected a backup of the kind {kind!r}, got {said}")
    return Run(said["bytes"], _records_read(cluster) - records, time.monotonic() - begun, peak_kb / 1024)


def measure(cluster: Cluster, keys: int) -> dict[str, float]:
    """Back up a cluster with so many keys ``key-00000000`` and so on, change some, and back it up again."""
    changed = [b"key-%08d" % (number * keys // CHANGES) for number in range(CHANGES)]
    with TemporaryDirectory() as directory, cluster.client() as client:
        full = _back_up(cluster, Path(directory), "full")
        values = {key: found.values[-1] for key, found in client.get_many(changed)}
        deleted = changed[::10]
        client.put_many({key: values[key] for key in changed if key not in deleted}, overwrite=True)
        client.delete_many(deleted)
        increment = _back_up(cluster, Path(directory), "increment")
        client.put_many({key: values[key] for key in deleted}, overwrite=True)
    return {
        "bytes_percent": 100 * increment.bytes / full.bytes,
        "records_percent": 100 * increment.records / full.records,
        **{f"full_{name}": value for name, value in full._asdict().items()},
        **{f"increment_{name}": value for name, value in increment._asdict().items()},
    }
