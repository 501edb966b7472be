"""Runs scripts: requests come in by the standard input, responses go out by the standard output.

Each message is a CBOR array after its size as four bytes. One that comes in is a batch of encoded requests, each with
the fields of a `Run` and then the time. One that goes out is the response to one request.
May not: outlive its node, which closes the input, nor take more than `LIMIT_S` of CPU time for a script: then the
system ends it.
"""

import resource
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO

from dynafast._ext.codec import dumps, loads
from dynafast.core.redis.steps import Run
from dynafast.scripts import LIMIT_S, MEMORY_MAX, OUT_OF_MEMORY
from dynafast.scripts.lua import run_script

GROWTH_MAX = 3 * MEMORY_MAX  # Lua's values, their copies in Python, and the request and the response
# The responses of a batch leave together, so that their writes share a sync. But slow scripts hold up no earlier ones.
GATHER_S = 0.005
OUTPUT_SIZE = 64 * 1024


def _limit_memory() -> None:
    """Have Linux refuse what the limits of `run_script` do not count, such as the allocator's overhead."""
    with suppress(OSError, ValueError):  # another system, or the limit is lower already
        most = int(Path("/proc/self/statm").read_text().split()[5]) * resource.getpagesize() + GROWTH_MAX
        resource.setrlimit(resource.RLIMIT_DATA, (most, most))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # Lua aborts if it runs out of memory in the wrong place


def _respond(request: list[Any], output: BinaryIO) -> None:
    *fields, now = request
    signal.setitimer(signal.ITIMER_PROF, LIMIT_S)  # nothing else could stop a library function of Lua
    try:
        response = dumps(run_script(Run(*fields), now))
    except MemoryError:
        response = dumps([None, f"-ERR {OUT_OF_MEMORY}"])
    output.writelines((len(response).to_bytes(4, "big"), response))


def _run_batch(requests: list[bytes], output: BinaryIO) -> None:
    flushed_at = time.monotonic()
    while requests:
        _respond(loads(requests.pop(0)), output)
        if not requests or time.monotonic() - flushed_at > GATHER_S:
            output.flush()
            flushed_at = time.monotonic()
    signal.setitimer(signal.ITIMER_PROF, 0)


def main() -> None:
    """Respond to requests until the input ends."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # of a terminal, for the node
    _limit_memory()
    with open(sys.stdout.fileno(), "wb", buffering=OUTPUT_SIZE) as output:
        while head := sys.stdin.buffer.read(4):
            _run_batch(loads(sys.stdin.buffer.read(int.from_bytes(head, "big"))), output)


if __name__ == "__main__":
    main()
