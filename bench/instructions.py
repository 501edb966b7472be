"""``python -m bench instructions``: user-space instructions of all nodes for one put and one get. Needs valgrind.

The nodes run under callgrind, whose counts do not depend on the load of the machine. One client sends windows of
requests to each node in turn; the puts overwrite values of 100 bytes. What the nodes execute while idle for the
same time is subtracted. RocksDB's threads are counted, the kernel is not.
"""

import argparse
import random
import re
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import BinaryIO

from bench.output import save, table
from dynafast._ext.codec import dumps, loads
from dynafast.protocol import Op
from dynafast.testing import Cluster

KEYS = 2000
WINDOW = 50
WINDOWS = 120


def _ask(stream: BinaryIO, messages: list[list[object]], expected: int) -> None:
    """Send all messages, then read as many responses."""
    stream.write(b"".join(len(body).to_bytes(4, "big") + body for body in map(dumps, messages)))
    stream.flush()
    for _ in messages:
        response = loads(stream.read(int.from_bytes(stream.read(4), "big")))
        if response[0] != expected:
            raise SystemExit(f"a request failed: {response}")


def _load(streams: list[BinaryIO], op: int, rng: random.Random) -> None:
    for window in range(WINDOWS):
        keys = [b"key:%012d" % ((window * WINDOW + i) % KEYS) for i in range(WINDOW)]
        fields = [[rng.randbytes(100), None, rng.randbytes(16), {"overwrite": True}] for _ in keys]
        messages = [[op, i, key, *(fields[i] if op == Op.PUT else [None])] for i, key in enumerate(keys)]
        _ask(streams[window % len(streams)], messages, Op.WRITTEN if op == Op.PUT else Op.FOUND)


def _count(pids: list[int | None], dumps_in: Path, work: Callable[[], object]) -> tuple[int, float]:
    """Return the instructions of all processes during *work*, and the seconds for which they were counted."""

    def control(option: str) -> float:
        for pid in pids:
            subprocess.run(["callgrind_control", option, str(pid)], check=True, capture_output=True)
        return time.monotonic()

    earlier = set(dumps_in.iterdir())
    began = control("--zero")
    work()
    seconds = control("--dump") - began
    texts = [path.read_text(errors="replace") for path in set(dumps_in.iterdir()) - earlier]
    return sum(int(total) for text in texts for total in re.findall(r"^totals: (\d+)", text, re.MULTILINE)), seconds


def measure(python: str, nodes: int, profiles: Path) -> dict[str, int]:
    """Return the instructions for a put and for a get, with nodes that the interpreter *python* runs."""
    cluster = Cluster(nodes, replicas=nodes, durability="interval", start_timeout_s=300)
    callgrind = ("valgrind", "--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={profiles}/%p")
    cluster.command = (*callgrind, python, "-P", *cluster.command[1:])
    rng, found = random.Random(0), {}
    with cluster, ExitStack() as stack:
        streams = []
        for node in cluster.nodes:
            host, port = node.address.rsplit(":", 1)
            connection = stack.enter_context(socket.create_connection((host, int(port)), timeout=60))
            streams.append(stack.enter_context(connection.makefile("rwb")))
            _ask(streams[-1], [[Op.HELLO, 0, {"version": 1, "role": "client"}]], Op.HELLO)
        pids = [node.pid for node in cluster.nodes]
        _load(streams, Op.PUT, rng)
        for pid in pids:
            subprocess.run(["callgrind_control", "--instr=on", str(pid)], check=True, capture_output=True)
        time.sleep(5)  # callgrind translates all code again
        counts = {op: _count(pids, profiles, lambda op=op: _load(streams, op, rng)) for op in (Op.PUT, Op.GET)}
        idle, idle_seconds = _count(pids, profiles, lambda: time.sleep(5))
    for op, (total, seconds) in counts.items():
        found[op.name.lower()] = round((total - idle * seconds / idle_seconds) / (WINDOW * WINDOWS))
    return found


def run(arguments: list[str]) -> int:
    """Print the counts, and return 0; 2 without valgrind."""
    parser = argparse.ArgumentParser(prog="python -m bench instructions", description=__doc__)
    parser.add_argument("--nodes", type=int, default=3, help="number of nodes and of replicas; default 3")
    parser.add_argument("--python", default=sys.executable, help="interpreter of the nodes, to count another version")
    parser.add_argument("--profiles", type=Path, metavar="DIR", help="keep the profiles, for callgrind_annotate")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    if shutil.which("callgrind_control") is None:
        print("valgrind is not installed: on Debian, run apt-get install valgrind", file=sys.stderr)
        return 2
    with TemporaryDirectory() as temporary:
        profiles = options.profiles or Path(temporary)
        profiles.mkdir(parents=True, exist_ok=True)
        found = measure(options.python, options.nodes, profiles)
    print(table(["request", "instructions, all nodes"], list(found.items())))
    save(options.json, "instructions", arguments, found=found)
    return 0
