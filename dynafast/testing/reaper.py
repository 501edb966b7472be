"""Removes the processes and the directory of a test cluster if its owner is killed.

A small extra process does that, once it has lost its parent. It cannot wait for the end of a pipe instead, because the
owner's forked children keep that open. Linux can also send a signal to a child whose parent dies, but sends it as soon
as the thread ends that started the child.
"""

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

ENDING_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

# Each line on stdin is the id of a process group: positive if it has begun, and negative if it has ended.
_PROGRAM = """
import os, select, shutil, signal, sys
owner, groups, text = int(sys.argv[1]), set(), b""
while True:
    is_orphan = os.getppid() != owner
    if select.select([0], [], [], 0 if is_orphan else 0.2)[0]:
        if not (piece := os.read(0, 4096)):
            break
        *lines, text = (text + piece).split(b"\\n")
        for number in map(int, lines):
            (groups.add if number > 0 else groups.discard)(abs(number))
    elif is_orphan:
        break
for group in groups:
    try:
        os.killpg(group, signal.SIGKILL)
    except ProcessLookupError:
        pass
shutil.rmtree(sys.argv[2], ignore_errors=True)
"""


class Reaper:
    """The process that cleans up after this one. *directory* is the directory to remove, if any."""

    def __init__(self, directory: Path | None) -> None:
        self._owner = os.getpid()

        # The child inherits the mask, and so outlives a signal that goes to a whole tree of processes.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, ENDING_SIGNALS)
        try:
            self._process = subprocess.Popen(  # noqa: S603 - a fixed program
                [sys.executable, "-I", "-S", "-c", _PROGRAM, str(self._owner), directory or ""],
                bufsize=0,
                stdin=subprocess.PIPE,
                start_new_session=True,
            )
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a fork of the owner."""
        return os.getpid() != self._owner

    def dismiss(self) -> None:
        """End the process, because the owner has cleaned up."""
        with self._process:
            self._process.kill()

    def tell(self, line: str) -> None:
        """Pass on a line of `Cluster.tell_reaper`."""
        assert self._process.stdin is not None

        # If somebody has killed the reaper, the owner must still clean up.
        with suppress(BrokenPipeError):
            self._process.stdin.write(line.encode())


@contextmanager
def signals_delayed() -> Iterator[None]:
    """Delay the signals that end a program. In the middle of a start or a cleanup, they would leave things behind."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    handlers = {number: signal.getsignal(number) for number in ENDING_SIGNALS}
    handlers = {number: handler for number, handler in handlers.items() if handler not in (None, signal.SIG_IGN)}
    arrived: list[int] = []
    try:
        for number in handlers:
            signal.signal(number, lambda number, _: arrived.append(number))
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
        for pending in arrived:
            signal.raise_signal(pending)
