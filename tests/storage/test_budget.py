"""The memory budget: its parts, and the cgroup limit."""

import os
import platform
import subprocess
import sys
from pathlib import Path

import pytest

from dynafast.config import load
from dynafast.errors import ConfigError
from dynafast.storage.budget import MEMTABLES, MIB, Budget, plan
from dynafast.storage.cgroup import memory_limit, usable_cores
from dynafast.storage.rocks import RocksStore


@pytest.mark.parametrize(
    ("memory", "cache", "limit", "workers", "expected"),
    [
        (None, None, None, 1, (512, 256)),
        (None, None, 8192, 4, (512, 256)),
        (None, None, 512, 1, (284, 142)),
        (None, None, 1024, 4, (92, 46)),
        (None, None, 128, 1, (32, 16)),
        (None, 1000, None, 1, (1256, 1000)),
        (None, 0, None, 1, (256, 0)),
        (2048, None, 512, 1, (2048, 1024)),
        (32, 16, None, 1, (32, 16)),
    ],
)
def test_the_budget(
    memory: int | None, cache: int | None, limit: int | None, workers: int, expected: tuple[int, int]
) -> None:
    budget = plan(memory, cache, limit=limit and limit * MIB, workers=workers)
    assert (budget.total // MIB, budget.record_cache // MIB) == expected
    assert budget.block_cache >= 4 * MIB
    assert budget.record_cache + budget.block_cache + MEMTABLES * budget.memtable <= budget.total


def test_a_cache_that_leaves_no_memory_is_refused() -> None:
    with pytest.raises(ConfigError, match="raise memory"):
        load({"data": "d", "memory": "100", "cache": "90"}, environ={})


def test_workers_learn_their_number() -> None:
    settings = load({"data": "d", "workers": "auto"}, environ={}).for_worker(0, name="n", host="h", count=6)
    assert settings.from_json(settings.to_json()).node.workers == 6


@pytest.mark.parametrize(
    ("groups", "files", "expected"),
    [
        ("0::/a/b", {"a/b/memory.max": "max", "a/memory.max": "700", "a/memory.high": "900"}, 700),
        ("0::/", {"memory.max": "500\n"}, 500),
        ("4:memory:/docker/x\n1:cpu:/\n0::/", {"memory/memory.limit_in_bytes": "300"}, 300),
        ("0::/a", {"a/memory.max": "max"}, None),
    ],
)
def test_the_cgroup_limit(tmp_path: Path, groups: str, files: dict[str, str], expected: int | None) -> None:
    assert memory_limit(tmp_path) is None
    write_cgroup(tmp_path, groups, files)
    assert memory_limit(tmp_path) == expected


@pytest.mark.parametrize(
    ("groups", "files", "expected"),
    [
        ("0::/a/b", {"a/b/cpu.max": "max 100000\n", "a/cpu.max": "250000 100000\n"}, 3),
        ("0::/", {"cpu.max": "5000 50000\n"}, 1),
        ("0::/", {"cpu.max": "6400000 100000\n"}, 16),
        ("2:cpu,cpuacct:/docker/x\n0::/", {"cpu/cpu.cfs_quota_us": "200000\n", "cpu/cpu.cfs_period_us": "50000\n"}, 4),
        ("2:cpu:/", {"cpu/cpu.cfs_quota_us": "-1\n", "cpu/cpu.cfs_period_us": "100000\n"}, 16),
    ],
)
def test_a_cpu_quota_limits_the_cores(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, groups: str, files: dict[str, str], expected: int
) -> None:
    monkeypatch.setattr("os.sched_getaffinity", lambda _pid: set(range(16)), raising=False)
    assert usable_cores(tmp_path) == 16
    write_cgroup(tmp_path, groups, files)
    assert usable_cores(tmp_path) == expected


def write_cgroup(root: Path, groups: str, files: dict[str, str]) -> None:
    for name, text in {"proc/self/cgroup": groups, **{f"sys/fs/cgroup/{n}": t for n, t in files.items()}}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


@pytest.mark.parametrize(("total", "partitioned"), [(512 * MIB, False), (MIB // 8, True)])
def test_indexes_are_partitioned_once_they_outgrow_the_block_cache(
    tmp_path: Path, total: int, *, partitioned: bool
) -> None:
    store = RocksStore(tmp_path)
    store.budget = Budget(total, 0)
    for number in range(15_000):
        store.put(b"%09d" % number, b"value")
    store.tick()
    store._objects.flush()
    assert (
        "index partitions" in str(store._objects.property_value("rocksdb.aggregated-table-properties"))
    ) == partitioned
    assert store.peek(b"%09d" % 7) == b"value"
    store.close()


HEAP_SCRIPT = """
from dynafast.storage.budget import use_huge_pages

use_huge_pages({size})
kept = [bytes(60_000) + b"x" for _ in range(500)]
address = id(kept[-1])
for line in open("/proc/self/smaps"):
    name, *rest = line.split()
    if not name.endswith(":"):
        first, last = (int(part, 16) for part in name.split("-"))
    elif name in ("Rss:", "VmFlags:") and first <= address < last:
        print(*rest)
"""


@pytest.mark.skipif(not Path("/sys/kernel/mm/transparent_hugepage").exists(), reason="no transparent huge pages")
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc" or "LD_PRELOAD" in os.environ, reason="another allocator")
@pytest.mark.parametrize(("size", "advised"), [(512 * MIB, True), (2**60, False)])
def test_later_allocations_get_huge_pages_unless_the_system_refuses_the_size(size, advised):
    script = HEAP_SCRIPT.format(size=size)
    found = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True, timeout=60)
    resident_kib, _, *flags = found.stdout.split()
    assert ("hg" in flags) == advised
    assert int(resident_kib) < 64 * 1024
