"""``python -m bench instructions``: user-space instructions of all nodes for one put and one get. Needs valgrind.

The nodes run under callgrind, whose counts do not depend on the load of the machine. One client sends windows of
requests to each node in turn; the puts overwrite values of 100 bytes. Such a put is relayed unless it happens to reach
its key's home, as with Redis clients. ``--routed`` sends each key to its first replica, as the Python client does.
``--redis`` counts a SET and a GET of one node's atomic keys instead.

Allocations are calls of Python's allocator, which a reused object does not need. A lookup by name is one of a method or
an attribute, in a class. An interpreter that was built with ``--enable-optimizations`` or ``--with-lto`` has inlined
most of these calls, so only its instructions are counted.

All counts cover the reactor's turns: all work for requests, RocksDB's included. They leave out the kernel, compaction
and background tasks.
"""

import argparse
import random
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import BinaryIO

from bench.cost import callgrind
from bench.output import save, table
from dynafast._ext.client.ring import RingMap
from dynafast._ext.codec import dumps, loads
from dynafast.load.errors import LoadError
from dynafast.protocol import Op
from dynafast.testing import Cluster

KEYS = 2000
WINDOW = 50
WINDOWS = 120
SETTLE_S = 10  # switching the counting on pauses the nodes, and after a pause a home reads a quorum for a while
# Counting is on inside the first of these functions, and off again inside the others, which do background work.
# Callgrind ignores a pattern that has the same literal beginning as an earlier one.
TOGGLES = ("__pyx_pw_*Reactor_*turn", "*Connection__pass_to_node", "*_4Call_received", "*_11Coordinator_*run_slice")
CALLGRIND_TOGGLES = tuple(f"--toggle-collect={name}" for name in TOGGLES)
ROWS = (callgrind.INSTRUCTIONS, *callgrind.COUNTED)
INLINING = ("--enable-optimizations", "--with-lto")

Costs = dict[str, dict[str, float | None]]  # by request and row; None: not counted


def _ask(stream: BinaryIO, messages: list[list[object]], expected: int) -> None:
    """Send all messages, then read as many responses."""
    stream.write(b"".join(len(body).to_bytes(4, "big") + body for body in map(dumps, messages)))
    stream.flush()
    for _ in messages:
        response = loads(stream.read(int.from_bytes(stream.read(4), "big")))
        if response[0] != expected:
            raise LoadError(f"a request failed: {response}")


def _keys(cluster: Cluster, *, routed: bool) -> list[list[bytes]]:
    """Return the keys to send to each node."""
    keys = [b"key:%012d" % number for number in range(KEYS)]
    if not routed:
        return [keys for _ in cluster.nodes]
    with cluster.client() as client:
        ring = RingMap(client.ring())
    return [[key for key in keys if ring.serving(key)[0] == node.address] for node in cluster.nodes]


def _load(streams: list[BinaryIO], keys_of: list[list[bytes]], op: int, rng: random.Random) -> None:
    for window in range(WINDOWS):
        own = keys_of[window % len(streams)]
        keys = [own[(window * WINDOW + i) % len(own)] for i in range(WINDOW)]
        fields = [[rng.randbytes(100), None, rng.randbytes(16), {"overwrite": True}] for _ in keys]
        messages = [[op, i, key, *(fields[i] if op == Op.PUT else [None])] for i, key in enumerate(keys)]
        _ask(streams[window % len(streams)], messages, Op.WRITTEN if op == Op.PUT else Op.FOUND)


def _load_redis(stream: BinaryIO, name: bytes, rng: random.Random) -> None:
    for window in range(WINDOWS):
        keys = [b"key:%012d" % ((window * WINDOW + i) % KEYS) for i in range(WINDOW)]
        for key in keys:
            words = [name, key, rng.randbytes(100)] if name == b"SET" else [name, key]
            stream.write(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words))
        stream.flush()
        for _ in keys:
            reply = stream.readline()
            if reply == b"$100\r\n":
                stream.read(102)
            elif reply != b"+OK\r\n":
                raise LoadError(f"a command failed: {reply!r}")


def _cluster(python: str, nodes: int, profiles: Path, options: Sequence[str]) -> Cluster:
    cluster = Cluster(nodes, replicas=nodes, durability="interval", options=options, start_timeout_s=300)
    counter = (*callgrind.COMMAND, *CALLGRIND_TOGGLES, f"--callgrind-out-file={profiles}/%p")
    cluster.command = (*counter, python, "-P", *cluster.command[1:])
    return cluster


def _connect(stack: ExitStack, address: str) -> BinaryIO:
    host, port = address.rsplit(":", 1)
    connection = stack.enter_context(socket.create_connection((host, int(port)), timeout=60))
    return stack.enter_context(connection.makefile("rwb", buffering=1 << 16))


def _countable(python: str) -> Sequence[str]:
    """Return those of the `ROWS` that can be counted in an interpreter."""
    program = "import sysconfig; print(sysconfig.get_config_var('CONFIG_ARGS'))"
    built_with = subprocess.check_output([python, "-c", program], text=True)
    return (callgrind.INSTRUCTIONS,) if any(option in built_with for option in INLINING) else ROWS


def _count(python: str, cluster: Cluster, profiles: Path, loads: Mapping[str, Callable[[], None]]) -> Costs:
    """Return what one request of each load costs. The first load must write, and also runs once beforehand."""
    pids, rows = [node.pid for node in cluster.nodes], _countable(python)
    next(iter(loads.values()))()
    callgrind.control(pids, "--instr=on")
    time.sleep(SETTLE_S if len(pids) > 1 else 0)
    callgrind.dump(pids, profiles)
    found: Costs = {}
    for name, load in loads.items():
        load()
        counts = callgrind.dump(pids, profiles)
        found[name] = {row: counts[row] / (WINDOW * WINDOWS) if row in counts else None for row in rows}
    return found


def native_costs(
    python: str, nodes: int, profiles: Path, options: Sequence[str] = (), *, routed: bool = False
) -> Costs:
    """Return what a put and a get cost, with nodes that the interpreter *python* runs with *options*."""
    with _cluster(python, nodes, profiles, options) as cluster, ExitStack() as stack:
        streams = [_connect(stack, node.address) for node in cluster.nodes]
        for stream in streams:
            _ask(stream, [[Op.HELLO, 0, {"version": 1, "role": "client"}]], Op.HELLO)
        keys_of, rng = _keys(cluster, routed=routed), random.Random(0)
        loads = {op.name.lower(): partial(_load, streams, keys_of, op, rng) for op in (Op.PUT, Op.GET)}
        return _count(python, cluster, profiles, loads)


def redis_costs(python: str, profiles: Path) -> Costs:
    """Return what a SET and a GET cost a single node."""
    with _cluster(python, 1, profiles, ("--redis", "127.0.0.1:0")) as cluster, ExitStack() as stack:
        stream, rng = _connect(stack, cluster.nodes[0].redis or ""), random.Random(0)
        loads = {name: partial(_load_redis, stream, name.encode(), rng) for name in ("SET", "GET")}
        return _count(python, cluster, profiles, loads)


def measure(python: str, nodes: int, profiles: Path, options: Sequence[str] = ()) -> dict[str, int]:
    """Return the instructions of `native_costs`."""
    costs = native_costs(python, nodes, profiles, options)
    return {request: round(counts[callgrind.INSTRUCTIONS] or 0) for request, counts in costs.items()}


def valgrind_problem() -> str | None:
    """Return why nothing can be counted; None if it can."""
    if shutil.which("callgrind_control") is None:
        return "valgrind is not installed: on Debian, run apt-get install valgrind"
    return None


def cost_table(found: Costs) -> str:
    """Return a table with a column for each request."""
    rows = next(iter(found.values()))
    return table(["per request", *found], [[row, *(counts[row] for counts in found.values())] for row in rows])


def run(arguments: list[str]) -> int:
    """Print the counts, and return 0; 2 without valgrind."""
    parser = argparse.ArgumentParser(prog="python -m bench instructions", description=__doc__)
    parser.add_argument("--nodes", type=int, default=3, help="number of nodes and of replicas; default 3")
    parser.add_argument("--python", default=sys.executable, help="interpreter of the nodes, to count another version")
    parser.add_argument("--profiles", type=Path, metavar="DIR", help="keep the profiles, for callgrind_annotate")
    parser.add_argument("--routed", action="store_true", help="send each key to its first replica")
    parser.add_argument("--redis", action="store_true", help="count Redis commands on one node")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    if problem := valgrind_problem():
        print(problem, file=sys.stderr)
        return 2
    with TemporaryDirectory() as temporary:
        profiles = options.profiles or Path(temporary)
        profiles.mkdir(parents=True, exist_ok=True)
        try:
            if options.redis:
                found = redis_costs(options.python, profiles)
            else:
                found = native_costs(options.python, options.nodes, profiles, routed=options.routed)
        except LoadError as error:
            print(f"error: {error}", file=sys.stderr)
            return 1
    print(cost_table(found))
    save(options.json, "instructions", arguments, found=found)
    return 0
