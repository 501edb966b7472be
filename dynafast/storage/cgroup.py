"""The limits that this process's cgroup (v1 or v2) and its ancestors set on memory and CPU time."""

import math
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path


def memory_limit(root: Path = Path("/")) -> int | None:
    """Return the tightest memory limit in bytes; None if there is none."""
    limits = []
    for directory in _directories(root, "memory"):
        for name in ("memory.max", "memory.high", "memory.limit_in_bytes"):
            with suppress(OSError, ValueError):  # the controller is not enabled there, or the limit is "max"
                limits.append(int((directory / name).read_text()))
    return min(limits, default=None)


def usable_cores(root: Path = Path("/")) -> int:
    """Return how many cores this process may run on, or its CPU quota in cores, rounded up, if that is less."""
    counts = [len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1]
    for directory in _directories(root, "cpu"):
        for names in (["cpu.max"], ["cpu.cfs_quota_us", "cpu.cfs_period_us"]):
            with suppress(OSError, ValueError):
                quota, period = map(int, " ".join((directory / name).read_text() for name in names).split())
                if quota > 0:  # v1 has -1 for "max"
                    counts.append(math.ceil(quota / period))
    return min(counts)


def _directories(root: Path, controller: str) -> Iterator[Path]:
    try:
        lines = (root / "proc/self/cgroup").read_text().splitlines()
    except OSError:
        return
    for line in lines:
        _, controllers, group = line.split(":", 2)
        if not controllers or controller in controllers.split(","):
            mount = root / "sys/fs/cgroup" / (controller if controllers else "")
            own = Path(group.lstrip("/"))
            yield from (mount / each for each in (own, *own.parents))  # a container sees its own at the mount point
