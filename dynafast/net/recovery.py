"""Repairs the data directory of a node that is stopped."""

import time
from pathlib import Path

from dynafast.core.gc.watermark import reset_clock
from dynafast.errors import ConfigError
from dynafast.net import roster
from dynafast.storage.rocks import RocksStore


def reset_clocks(data: Path) -> dict[Path, int]:
    """Set the saved time of the node in *data*, or of all its workers, back to the system clock.

    Return by how many milliseconds, for each data directory; 0 if its time was not ahead.

    Raises:
        ConfigError: *data* holds no node. StoreError: a node still runs, or its store cannot be written.
    """
    workers = roster.Roster.load(data) if (data / roster.FILE).exists() else None
    candidates = [data] if workers is None else [data / str(index) for index in sorted(workers.members)]
    directories = [directory for directory in candidates if (directory / "CURRENT").exists()]
    if not directories:
        raise ConfigError(f"data: {data} is not a node's data directory: pass the same one as to dynafast serve")
    return {directory: _reset_clock(directory) for directory in directories}


def _reset_clock(directory: Path) -> int:
    store = RocksStore(directory)
    try:
        return reset_clock(store, time.time_ns() // 1_000_000)
    finally:
        store.close(clean=False)  # only a node can vouch for what it saves when it stops
