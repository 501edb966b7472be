"""Small disks that a test can fill."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from dynafast.storage import rocks
from dynafast.storage.budget import MIB, Budget

DISK_BYTES = 96 * 1024 * 1024  # less than the 64 MiB that RocksDB wants free before it goes on by itself


@contextlib.contextmanager
def small_disk(folder: Path, inodes: int = 100_000) -> Iterator[Path]:
    """Mount a small file system there, for a node to fill. Skips where the machine does not let us."""
    folder.mkdir(parents=True)
    with mounted("tmpfs", f"size={DISK_BYTES},nr_inodes={inodes}", folder):
        yield folder


@contextlib.contextmanager
def mounted(kind: str, options: str, folder: Path) -> Iterator[Path]:
    """Mount a file system of this *kind*. Skips where the machine does not let us."""
    done = subprocess.run(["mount", "-t", kind, "-o", options, "none", str(folder)], capture_output=True, check=False)
    if done.returncode:
        pytest.skip(f"no {kind} can be mounted here: {done.stderr.decode().strip()}")
    try:
        yield folder
    finally:
        subprocess.run(["umount", "--lazy", str(folder)], check=True)


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """A store on a disk of 96 MiB, which compacts only on request."""
    monkeypatch.setattr(rocks, "RESERVE_S", 0.0)
    store = rocks.RocksStore(tmp_path, Budget(disk=96 * MIB))
    store._objects.set_options({"disable_auto_compactions": "true"})
    yield store
    store.close(clean=False)


def write(store: rocks.RocksStore, total: int, size: int = 3000) -> None:
    for _ in range(total // 300_000):
        for _ in range(300_000 // size):
            store.put(os.urandom(8), os.urandom(size))
        store._objects.flush()
