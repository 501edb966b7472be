"""Threads that read the records for which `Store.glance` would have to wait for a slow disk.

A thread reads its keys one after the other, so the busy threads are the depth of the disk's queue. A slow disk needs a
deep one. But each handover makes a thread compete for the interpreter's lock, which costs more than a fast read. So
keys gather while two threads are busy, and a further thread joins only when they would keep it busy for a while.
"""

import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from queue import SimpleQueue

from dynafast.errors import StoreError
from dynafast.storage.interface import READ_MAX

THREADS = 2  # that take any keys, however few
THREADS_MAX = 16  # they start as they are needed
SHARE_S = 0.02  # a thread gets as many keys as it reads in this time
JOIN_S = 10.0

_Found = list[bytes | StoreError | None]


class Reader:
    """Reads records for a node.

    Args:
        get_many: the method `get_many` of the store.

    Attributes:
        busy: how many keys `begin` has taken that `end` has not returned yet.
    """

    def __init__(self, get_many: Callable[[Sequence[bytes]], _Found]) -> None:
        self._near, self._far = socket.socketpair()  # all systems can wait for a socket
        self._near.setblocking(False)
        self._get_many = get_many
        self._wanted: SimpleQueue[list[bytes] | None] = SimpleQueue()
        self._found: deque[tuple[list[bytes], _Found | Exception, float]] = deque()  # with the seconds that it took
        self._told = False  # whether `done` is readable, or about to be
        self._gathered: list[bytes] = []  # keys that no thread has yet
        self._shares = 0  # lists that threads have, or `end` has not returned yet
        self._key_s = SHARE_S / READ_MAX  # a moving average of the time for one key
        self._threads: list[threading.Thread] = []
        self.busy = 0

    @property
    def done(self) -> int:
        """A file descriptor that is readable when a thread has read keys, until `end` is called."""
        return self._near.fileno()

    @property
    def free(self) -> bool:
        """Whether `begin` may be called."""
        return self.busy <= READ_MAX

    def begin(self, keys: list[bytes]) -> None:
        """Have threads read *keys*. Call this only while `free`."""
        self.busy += len(keys)
        self._gathered += keys
        self._share_out()

    def end(self) -> list[tuple[list[bytes], _Found]]:
        """Return ``(keys, results of get_many)`` for each list that a thread has read. Raise its error if it failed."""
        result: list[tuple[list[bytes], _Found]] = []
        with suppress(BlockingIOError):
            self._near.recv(THREADS_MAX)
        self._told = False
        while self._found:
            keys, found, took_s = self._found.popleft()
            self._shares -= 1
            self.busy -= len(keys)
            self._key_s += (max(took_s / len(keys), SHARE_S / READ_MAX) - self._key_s) / 8
            if isinstance(found, Exception):
                raise found
            result.append((keys, found))
        self._share_out()
        return result

    def close(self) -> None:
        """End the threads, after the reads that are under way.

        Raises:
            StoreError: a read does not end.
        """
        for _ in self._threads:
            self._wanted.put(None)
        deadline = time.monotonic() + JOIN_S
        for thread in self._threads:
            thread.join(max(0.0, deadline - time.monotonic()))
        if any(thread.is_alive() for thread in self._threads):
            raise StoreError(f"a read did not finish within {JOIN_S:.0f} s")
        self._near.close()
        self._far.close()

    def _share_out(self) -> None:
        size = max(1, min(READ_MAX, round(SHARE_S / self._key_s)))
        while self._gathered and self._shares < (THREADS if len(self._gathered) < size else THREADS_MAX):
            self._wanted.put(self._gathered[:size])
            del self._gathered[:size]
            self._shares += 1
            if len(self._threads) < self._shares:
                thread = threading.Thread(target=self._run, name="read", daemon=True)
                thread.start()
                self._threads.append(thread)

    def _run(self) -> None:
        while (keys := self._wanted.get()) is not None:
            begun = time.perf_counter()
            try:
                found: _Found | Exception = self._get_many(keys)
            except Exception as error:  # noqa: BLE001 - `end` raises it in the thread of the core
                found = error
            self._found.append((keys, found, time.perf_counter() - begun))
            if not self._told:
                self._told = True
                self._far.send(b"1")
