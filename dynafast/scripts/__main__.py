"""Runs scripts: requests come in by the standard input, responses go out by the standard output.

Each is a CBOR array after its size as four bytes. A request has the fields of a `Run`, then the time.
May not: outlive its node, which closes the input, nor take more than `LIMIT_S` of CPU time for a script: then the
system ends it.
"""

import resource
import signal
import sys
from contextlib import suppress
from pathlib import Path

from dynafast._ext.codec import dumps, loads
from dynafast.core.redis.steps import Run
from dynafast.scripts import LIMIT_S, MEMORY_MAX, OUT_OF_MEMORY
from dynafast.scripts.lua import run_script

GROWTH_MAX = 3 * MEMORY_MAX  # Lua's values, their copies in Python, and the request and the response


def _limit_memory() -> None:
    """Have Linux refuse what the limits of `run_script` do not count, such as the allocator's overhead."""
    with suppress(OSError, ValueError):  # another system, or the limit is lower already
        most = int(Path("/proc/self/statm").read_text().split()[5]) * resource.getpagesize() + GROWTH_MAX
        resource.setrlimit(resource.RLIMIT_DATA, (most, most))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # Lua aborts if it runs out of memory in the wrong place


def _respond(size: int) -> None:
    *fields, now = loads(sys.stdin.buffer.read(size))
    signal.setitimer(signal.ITIMER_PROF, LIMIT_S)  # nothing else could stop a library function of Lua
    try:
        response = dumps(run_script(Run(*fields), now))
    except MemoryError:
        response = dumps([None, f"-ERR {OUT_OF_MEMORY}"])
    signal.setitimer(signal.ITIMER_PROF, 0)
    sys.stdout.buffer.writelines((len(response).to_bytes(4, "big"), response))
    sys.stdout.buffer.flush()


def main() -> None:
    """Respond to requests until the input ends."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # of a terminal, for the node
    _limit_memory()
    while head := sys.stdin.buffer.read(4):
        _respond(int.from_bytes(head, "big"))


if __name__ == "__main__":
    main()
