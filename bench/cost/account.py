"""``python -m bench account``: what three nodes together spend on one request, within their memory and beyond it.

Half of the requests are gets and half are puts, of 1 kB records with uniform keys. A small store fits into the nodes'
memory. A larger one is measured with its files in the system's page cache, and on the disk alone. Each load runs twice,
since some counters slow the nodes down: /proc gives the figures of the first run, perf and a profiler the others.

Thread wake-ups are those of all threads but the event loop: for a hand-over of work, for the GIL, or after disk I/O.
Python calls are those of the event loop. Requests share the work of a turn, so a busy machine changes the counts too.
Ticks cost about the same each second under any load, so their share falls as the rate rises.

With valgrind, a second table has the counts of ``python -m bench instructions``, also for Redis commands.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from bench import load
from bench.cost import counted, instructions
from bench.machine import cpu_s, io_bytes, settle
from bench.output import progress, save, table
from dynafast.errors import DynafastError
from dynafast.testing import Cluster

PLACES = MEMORY, PAGE_CACHE, DISK = "memory", "page cache", "disk"  # where most records are when a run begins
DEPTHS = (1, 64)  # requests in flight on each of 50 connections
TRACEPOINTS = {
    "raw_syscalls:sys_enter": "system calls",
    "syscalls:sys_enter_fdatasync": "fsyncs",
    "syscalls:sys_enter_fsync": "fsyncs",
}
ROWS = (
    "system calls",
    "task switches",
    "fsyncs",
    "thread wake-ups",
    "Python calls",
    "bytes read from files",
    "bytes read from the disk",
    "bytes written to the disk",
    "µs of CPU time",
    "of these, in compaction",
    "of these, in ticks",
)

Account = Mapping[str, float | None]  # by the names in `ROWS`; None: not counted


def _totals(pids: Sequence[int]) -> Counter[str]:
    """Return what /proc has counted so far."""
    found: Counter[str] = Counter({"µs of CPU time": round(cpu_s(pids) * 1e6)})
    for pid in pids:
        found["bytes read from files"] += io_bytes(pid, "rchar")
        found["bytes read from the disk"] += io_bytes(pid, "read_bytes")
        found["bytes written to the disk"] += io_bytes(pid, "write_bytes")
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(OSError):  # it has ended
                sleeps, preemptions = map(int, re.findall(r"ctxt_switches:\s+(\d+)", (thread / "status").read_text()))
                found["task switches"] += sleeps + preemptions
                found["thread wake-ups"] += sleeps if thread.name != str(pid) else 0
                if (thread / "comm").read_text().startswith("rocksdb:"):
                    ticks = (thread / "stat").read_text().rpartition(")")[2].split()[11:13]
                    found["of these, in compaction"] += sum(map(int, ticks)) * 1_000_000 // os.sysconf("SC_CLK_TCK")
    return found


def _perf(*arguments: str) -> list[str]:
    return ["perf", "stat", "--field-separator=,", f"--event={','.join(TRACEPOINTS)}", *arguments]


def perf_problem() -> str | None:
    """Return why perf cannot count system calls; None if it can."""
    if shutil.which("perf") is None:
        return "perf is not installed (on Debian, run apt-get install linux-perf)"
    if subprocess.run(_perf("true"), capture_output=True, check=False).returncode:
        return "perf cannot read the kernel's tracepoints (run as root, with tracefs mounted)"
    return None


@contextmanager
def _traced(pids: Sequence[int], found: Counter[str]) -> Iterator[None]:
    """Add the system calls of the processes during a ``with`` statement to *found*."""
    command = _perf(f"--pid={','.join(map(str, pids))}", "cat")  # counts until its input ends
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as perf:
        assert perf.stdin is not None
        assert perf.stdout is not None
        perf.stdin.write(b"\n")
        perf.stdin.flush()
        perf.stdout.readline()  # the echo: counting has begun
        yield
        report = perf.communicate()[1].decode()
    counts = re.findall(r"^(\d+),,([\w:]+),", report, re.MULTILINE)
    if len(counts) != len(TRACEPOINTS):
        raise DynafastError(f"perf has failed: {report}")
    for count, event in counts:
        found[TRACEPOINTS[event]] += int(count)


def _move_tables(directory: Path, place: str) -> None:
    """Load the nodes' SST files into the page cache, or evict them. Otherwise the system would decide that."""
    for path in directory.rglob("*.sst"):
        with suppress(FileNotFoundError), path.open("rb") as file:
            if place == DISK:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            else:
                file.read()


def _account(cluster: Cluster, give: Callable[..., load.Result], place: str, seed: int, *, traced: bool) -> Account:
    pids = [node.pid for node in cluster.nodes if node.pid]
    _move_tables(cluster.folder, place)
    with counted.work_of(cluster) as work:
        before = _totals(pids)
        done = give(seed=seed).must_be_right().done
        found = _totals(pids)
    found.subtract(before)
    found["of these, in ticks"] = work["tick ns"] // 1000
    _move_tables(cluster.folder, place)
    with counted.python_calls(pids, cluster.folder) as calls, _traced(pids, found) if traced else nullcontext():
        give(seed=seed + 1).must_be_right()
    found["Python calls"] = sum(calls)
    return {name: found[name] / done if name in found else None for name in ROWS}


def measure(python: str, *, memory_mib: int, records: int, requests: int, traced: bool) -> dict[str, Account]:
    """Return the account of each load, for nodes that the interpreter *python* runs."""
    found: dict[str, Account] = {}
    cluster = Cluster(3, options=("--memory", str(memory_mib)))
    cluster.command = counted.command(python)
    with cluster:
        target = load.native(cluster.addresses, timeout=30_000)
        for place in PLACES:
            count = 100 * memory_mib if place == MEMORY else records
            workload = load.Workload(records=count, size_min=1000, size_max=1000)
            if place != DISK:
                with progress(f"writing {count:,} records", requests=count) as on_tick:
                    load.fill(
                        load.native(cluster.addresses, w=3, timeout=30_000), workload, timeout=30, on_tick=on_tick
                    )
                settle([node.pid for node in cluster.nodes if node.pid], 20)
            for depth in DEPTHS:
                give = partial(
                    load.run, target, workload, depth=depth, requests=requests, seconds=600, warmup=0, timeout=30
                )
                found[f"{place}, depth {depth}"] = _account(cluster, give, place, 2 * len(found), traced=traced)
    return found


def exact_costs(python: str) -> instructions.Costs:
    """Return what callgrind counts for a put and a get on three nodes, and for a SET and a GET on one."""
    with TemporaryDirectory() as profiles:
        return instructions.native_costs(python, 3, Path(profiles)) | instructions.redis_costs(python, Path(profiles))


def tables(found: Mapping[str, Account], costs: instructions.Costs | None = None) -> str:
    """Return a table with a column for each load, and one with the exact *costs* if there are any."""
    loads = table(["per request", *found], [[name, *(account[name] for account in found.values())] for name in ROWS])
    return f"{loads}\n\n{instructions.cost_table(costs)}" if costs else loads


def run(arguments: Sequence[str]) -> int:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m bench account", description=__doc__)
    parser.add_argument("--memory", type=int, default=32, metavar="MIB", help="of a node; default 32")
    parser.add_argument("--records", type=int, help="of the larger store; default 3,000 for each MiB of memory")
    parser.add_argument("--requests", type=int, help="of each run; default 20,000")
    parser.add_argument("--quick", action="store_true", help="30,000 records, 1,000 requests and no valgrind")
    parser.add_argument("--python", default=sys.executable, help="interpreter of the nodes, to count another version")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    records = options.records or (30_000 if options.quick else 3000 * options.memory)
    requests = options.requests or (1000 if options.quick else 20_000)
    if problem := perf_problem():
        print(f"system calls and fsyncs are not counted: {problem}", file=sys.stderr)
    if (no_valgrind := instructions.valgrind_problem()) and not options.quick:
        print(f"instructions, allocations and lookups are not counted: {no_valgrind}", file=sys.stderr)
    try:
        costs = {} if no_valgrind or options.quick else exact_costs(options.python)
        found = measure(
            options.python, memory_mib=options.memory, records=records, requests=requests, traced=not problem
        )
    except DynafastError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    text = tables(found, costs)
    print(text)
    save(
        options.json,
        "account",
        arguments,
        memory_mib=options.memory,
        records=records,
        found=found,
        costs=costs,
        text=text,
    )
    return 0
