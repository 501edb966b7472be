"""Puts a bounded queue before stderr, so that a server goes on if its log cannot be written or is not read.

A thread writes the lines. While it keeps up, the caller gives it a moment for each line. So the line is out before the
server acts on what it says, and survives even SIGKILL. Those moments take a hundredth of the time at most.
"""

import atexit
import io
import os
import select
import sys
import threading
import time
from collections import deque
from contextlib import suppress
from typing import Any

from dynafast.system.terminal import escaping, unescaped

QUEUE_MAX = 1024 * 1024  # bytes. Beyond that the oldest lines are lost, since the last ones explain a crash
WAIT_S = 0.01  # the longest that a caller waits for its line
WAIT_SHARE = 0.01
EXIT_S = 3.0  # how long a process that exits waits for its last lines


class LogQueue(io.RawIOBase):
    """A binary file over the file descriptor *fd* that neither blocks nor fails.

    Where lines are missing, a line of the event ``log.lost`` says how many.

    Attributes:
        lost: how many lines were dropped, because the queue was full or a write failed.

    Raises:
        RuntimeError: the system grants no thread.
    """

    def __init__(self, fd: int) -> None:
        self.lost = 0
        self._fd = fd
        self._changed = threading.Condition()  # reentrant, since signal handlers write too
        self._queue: deque[bytes] = deque()
        self._size = 0
        self._is_idle = True  # the thread has written everything
        self._paid_s = 0.0  # when the waits so far will have taken no more than their share
        self._reported = 0  # lost lines that the log has mentioned
        self._is_torn = False  # the output ends with a part of a line
        # The thread starts now, because the line that explains an exit may come when the system grants no more.
        threading.Thread(target=self._run, name="log", daemon=True).start()

    def fileno(self) -> int:
        """See `io.RawIOBase`."""
        return self._fd

    def isatty(self) -> bool:
        """See `io.RawIOBase`."""
        return os.isatty(self._fd)

    def writable(self) -> bool:
        """See `io.RawIOBase`."""
        return True

    def write(self, data: Any, /) -> int:
        """Queue *data*, which the thread writes in one piece."""
        piece = bytes(data)
        if sys.is_finalizing():  # the thread cannot run any more, and may have ended with the lock
            return len(piece)
        with self._changed:
            self._queue.append(piece)
            self._size += len(piece)
            while self._size > QUEUE_MAX and len(self._queue) > 1:
                self.lost += self._take().count(b"\n")
            if self._is_idle:
                self._is_idle = False
                self._changed.notify_all()
                self._wait_briefly()
        return len(piece)

    def drain(self, timeout_s: float) -> bool:
        """Wait until the queue is written, and return whether it is."""
        with self._changed:
            return self._changed.wait_for(lambda: self._is_idle, timeout_s)

    def _wait_briefly(self) -> None:
        begun = time.monotonic()
        self._paid_s = max(self._paid_s, begun - WAIT_S / WAIT_SHARE)
        self.drain((begun - self._paid_s) * WAIT_SHARE)
        self._paid_s += min(WAIT_S, time.monotonic() - begun) / WAIT_SHARE

    def _take(self) -> bytes:
        piece = self._queue.popleft()
        self._size -= len(piece)
        return piece

    def _run(self) -> None:
        while True:
            with self._changed:
                if not self._queue:
                    self._is_idle = True
                    self._changed.notify_all()
                    self._changed.wait_for(lambda: self._queue)
                piece, lost = self._take(), self.lost
            notice = f"event=log.lost lines={lost - self._reported}\n".encode() if lost > self._reported else b""
            if self._write(b"\n" * self._is_torn + notice + piece):
                self._reported = lost
            else:
                with self._changed:
                    self.lost += piece.count(b"\n")

    def _write(self, rest: bytes) -> bool:
        """Write all of *rest*. Return False if that fails, because a disk is full or a pipe is closed."""
        while rest:
            try:
                written = os.write(self._fd, rest)
            except BlockingIOError:  # the process that has passed the descriptor has made it non-blocking
                select.select([], [self._fd], [])
                continue
            except OSError:
                return False
            self._is_torn = written < len(rest)
            rest = rest[written:]
        return True


def queue_stderr() -> None:
    """Send all that Python code writes to stderr through a `LogQueue`, including warnings and tracebacks.

    stdout follows if it is the same file, as under systemd. Streams that the program has replaced stay as they are.
    """
    if unescaped(sys.stderr) is not sys.__stderr__ or sys.stderr is None:
        return
    try:
        queue = LogQueue(sys.stderr.fileno())
    except RuntimeError:
        # A server cannot run without threads, and the plain stderr will show why it ends.
        return
    stream = io.TextIOWrapper(queue, sys.stderr.encoding, "backslashreplace", line_buffering=True)  # type: ignore[type-var]
    with suppress(OSError):
        if (
            unescaped(sys.stdout) is sys.__stdout__
            and sys.stdout is not None
            and os.path.sameopenfile(1, queue.fileno())
        ):
            sys.stdout.flush()
            sys.stdout = escaping(stream)
    sys.stderr = escaping(stream)

    @atexit.register
    def finish() -> None:
        stream.flush()
        queue.drain(EXIT_S)


def lost_lines() -> int:
    """Return how many lines of this process have not reached stderr."""
    queue = getattr(sys.stderr, "buffer", None)
    return queue.lost if isinstance(queue, LogQueue) else 0
