"""``python -m bench instructions``: user-space instructions of all nodes for one put and one get. Needs valgrind.

The nodes run under callgrind, whose counts do not depend on the load of the machine. One client sends windows of
requests to each node in turn; the puts overwrite values of 100 bytes. Such a put is relayed unless it happens to reach
its key's home, as with Redis clients. ``--routed`` sends each key to its first replica, as the Python client does.

The count covers the reactor's turns: all work for requests, RocksDB's included. It leaves out the kernel, compaction
and background tasks.
"""

import argparse
import random
import re
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import BinaryIO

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
EARLIER_TOGGLES = ("*_7request_*go_on",)  # names in the releases that --python can count
CALLGRIND = ("valgrind", "--tool=callgrind", "--instr-atstart=no")
CALLGRIND_TOGGLES = tuple(f"--toggle-collect={name}" for name in TOGGLES + EARLIER_TOGGLES)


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


def _control(pids: list[int | None], option: str) -> None:
    for pid in pids:
        subprocess.run(["callgrind_control", option, str(pid)], check=True, capture_output=True)


def _dump(pids: list[int | None], profiles: Path) -> int:
    """Return the instructions of all processes since the last call."""
    earlier = set(profiles.iterdir())
    _control(pids, "--dump")
    texts = [path.read_text(errors="replace") for path in set(profiles.iterdir()) - earlier]
    return sum(int(total) for text in texts for total in re.findall(r"^totals: (\d+)", text, re.MULTILINE))


def measure(
    python: str, nodes: int, profiles: Path, options: Sequence[str] = (), *, routed: bool = False
) -> dict[str, int]:
    """Return the instructions for a put and for a get, with nodes that the interpreter *python* runs with *options*."""
    cluster = Cluster(nodes, replicas=nodes, durability="interval", options=options, start_timeout_s=300)
    callgrind = (*CALLGRIND, *CALLGRIND_TOGGLES, f"--callgrind-out-file={profiles}/%p")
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
        keys_of = _keys(cluster, routed=routed)
        _load(streams, keys_of, Op.PUT, rng)
        _control(pids, "--instr=on")
        time.sleep(SETTLE_S)
        _dump(pids, profiles)
        for op in (Op.PUT, Op.GET):
            _load(streams, keys_of, op, rng)
            found[op.name.lower()] = round(_dump(pids, profiles) / (WINDOW * WINDOWS))
    return found


def run(arguments: list[str]) -> int:
    """Print the counts, and return 0; 2 without valgrind."""
    parser = argparse.ArgumentParser(prog="python -m bench instructions", description=__doc__)
    parser.add_argument("--nodes", type=int, default=3, help="number of nodes and of replicas; default 3")
    parser.add_argument("--python", default=sys.executable, help="interpreter of the nodes, to count another version")
    parser.add_argument("--profiles", type=Path, metavar="DIR", help="keep the profiles, for callgrind_annotate")
    parser.add_argument("--routed", action="store_true", help="send each key to its first replica")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    if shutil.which("callgrind_control") is None:
        print("valgrind is not installed: on Debian, run apt-get install valgrind", file=sys.stderr)
        return 2
    with TemporaryDirectory() as temporary:
        profiles = options.profiles or Path(temporary)
        profiles.mkdir(parents=True, exist_ok=True)
        try:
            found = measure(options.python, options.nodes, profiles, routed=options.routed)
        except LoadError as error:
            print(f"error: {error}", file=sys.stderr)
            return 1
    print(table(["request", "instructions, all nodes"], list(found.items())))
    save(options.json, "instructions", arguments, found=found)
    return 0
