"""Threads that read the records for which `Store.glance` would have to wait for a slow disk.

A thread gets all keys that wait, up to `READ_MAX`. Keys that come while all threads are busy are handed over together
afterwards.
"""

import socket
import threading
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from queue import SimpleQueue

from dynafast.errors import StoreError

THREADS = 2  # with more threads, each gets fewer keys at a time, and they wait for the interpreter's lock
JOIN_S = 10.0

_Found = list[bytes | StoreError | None]


class Reader:
    """Reads records for a node.

    Args:
        get_many: the method `get_many` of the store.

    Attributes:
        busy: how many lists of keys the threads have, or `end` has not returned yet.
    """

    def __init__(self, get_many: Callable[[Sequence[bytes]], _Found]) -> None:
        self._near, self._far = socket.socketpair()  # all systems can wait for a socket
        self._near.setblocking(False)
        self._get_many = get_many
        self._wanted: SimpleQueue[list[bytes] | None] = SimpleQueue()
        self._found: deque[tuple[list[bytes], _Found | Exception]] = deque()
        self.busy = 0
        self._threads = [threading.Thread(target=self._run, name="read", daemon=True) for _ in range(THREADS)]
        for thread in self._threads:
            thread.start()

    @property
    def done(self) -> int:
        """A file descriptor that is readable when a thread has read keys, until `end` is called."""
        return self._near.fileno()

    @property
    def free(self) -> bool:
        """Whether `begin` may be called."""
        return self.busy < THREADS

    def begin(self, keys: list[bytes]) -> None:
        """Have a thread read *keys*. Call this only while `free`."""
        self.busy += 1
        self._wanted.put(keys)

    def end(self) -> list[tuple[list[bytes], _Found]]:
        """Return ``(keys, results of get_many)`` for each list that a thread has read. Raise its error if it failed."""
        result: list[tuple[list[bytes], _Found]] = []
        with suppress(BlockingIOError):
            self._near.recv(THREADS + 1)
        while self._found:
            keys, found = self._found.popleft()
            self.busy -= 1
            if isinstance(found, Exception):
                raise found
            result.append((keys, found))
        return result

    def close(self) -> None:
        """End the threads, after the reads that are under way.

        Raises:
            StoreError: a read does not end.
        """
        for _ in self._threads:
            self._wanted.put(None)
        for thread in self._threads:
            thread.join(JOIN_S)
        if any(thread.is_alive() for thread in self._threads):
            raise StoreError(f"a read did not finish within {JOIN_S:.0f} s")
        self._near.close()
        self._far.close()

    def _run(self) -> None:
        while (keys := self._wanted.get()) is not None:
            try:
                found: _Found | Exception = self._get_many(keys)
            except Exception as error:  # noqa: BLE001 - `end` raises it in the thread of the core
                found = error
            self._found.append((keys, found))
            self._far.send(b"1")
