"""Syncs a store in a thread of its own. The shell begins each sync, and waits for its end."""

import socket
import threading
from collections.abc import Callable
from typing import Protocol

from dynafast.errors import StoreError

JOIN_S = 60.0


class Syncer(Protocol):
    """A thread that syncs a store whenever it is asked, one sync at a time."""

    @property
    def done(self) -> int:
        """A file descriptor that is readable from the end of a sync until `end` is called."""

    def begin(self) -> None:
        """Begin a sync of everything that the store has accepted. The sync before must have ended."""

    def accepted(self) -> None:
        """Tell the thread that the store has accepted more. A sync whose work has not begun yet covers that too."""

    def end(self) -> int:
        """Return the sequence number up to which changes are durable. Raises StoreError if an fsync has failed.

        If a restart would not find the changes, the number stays the same, and the next sync ends only once it would.
        """

    def close(self) -> None:
        """End the thread, after the sync that is under way.

        Raises:
            StoreError: the sync does not end.
        """


class ThreadSyncer:
    """Calls the `sync` of any store in a Python thread. This is slow, since the thread needs the interpreter's lock."""

    def __init__(self, sync: Callable[[], int]) -> None:
        self._near, self._far = socket.socketpair()  # all systems can wait for a socket
        self._sync = sync
        self._result: int | Exception = 0
        self._wanted = threading.Semaphore(0)
        self._over = False
        self._thread = threading.Thread(target=self._run, name="flush", daemon=True)
        self._thread.start()

    @property
    def done(self) -> int:
        """See `Syncer`."""
        return self._near.fileno()

    def begin(self) -> None:
        """See `Syncer`."""
        self._wanted.release()

    def accepted(self) -> None:
        """See `Syncer`. Nothing is to be done: the store itself knows what it has accepted."""

    def end(self) -> int:
        """See `Syncer`."""
        self._near.recv(1)
        if isinstance(self._result, Exception):
            raise self._result
        return self._result

    def close(self) -> None:
        """See `Syncer`."""
        self._over = True
        self._wanted.release()
        self._thread.join(JOIN_S)
        if self._thread.is_alive():
            raise StoreError(f"an fsync did not finish within {JOIN_S:.0f} s")
        self._near.close()
        self._far.close()

    def _run(self) -> None:
        while True:
            self._wanted.acquire()
            if self._over:
                return
            try:
                self._result = self._sync()
            except Exception as error:  # noqa: BLE001 - `end` raises it in the thread of the core
                self._result = error
            self._far.send(b"1")
