"""Runs calls in a child process, so that a crash ends only that process and names the call."""

import mmap
import os
import resource
import signal
import sys
import traceback
from collections.abc import Callable
from pathlib import Path

LABEL_SIZE = 1024
CPU_MAX_S = 120  # ends a loop in C, which no signal handler of Python can interrupt
GROWTH_MAX_BYTES = 2**29  # an argument may pass for a size, which must then raise MemoryError


def _limit_resources() -> None:
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    resource.setrlimit(resource.RLIMIT_CPU, (CPU_MAX_S, CPU_MAX_S + 1))
    if sys.platform == "linux":
        mapped = int(Path("/proc/self/statm").read_text().split()[0]) * mmap.PAGESIZE
        resource.setrlimit(resource.RLIMIT_AS, (mapped + GROWTH_MAX_BYTES,) * 2)


def crash_of(work: Callable[[Callable[[str], None]], None]) -> str | None:
    """Run *work* in a fork, and return how it crashed, if it did. It gets a function to announce each call."""
    with mmap.mmap(-1, LABEL_SIZE) as shared:

        def announce(label: str) -> None:
            shared[:] = label.encode()[:LABEL_SIZE].ljust(LABEL_SIZE)

        if (child := os.fork()) == 0:
            try:
                _limit_resources()
                work(announce)
                os._exit(0)
            finally:
                traceback.print_exc()
                os._exit(1)
        status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        if status == 0:
            return None
        cause = signal.Signals(-status).name if status < 0 else f"status {status}"
        return f"{cause} in {shared[:].decode(errors='replace').strip()}"


def confine_to(address: str) -> None:
    """Refuse name lookups of and connections to anything else, since a wrong argument may pass for an address."""

    def check(event: str, arguments: tuple) -> None:
        if event in ("socket.getaddrinfo", "socket.connect"):
            host, port = (arguments[1] if event == "socket.connect" else arguments)[:2]
            if f"{os.fsdecode(host)}:{port}" != address:
                raise PermissionError(f"this test connects only to {address}")

    sys.addaudithook(check)
