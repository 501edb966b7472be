"""Drains the threads that read from a database, which cannot be closed while any read is in flight."""

import threading

from dynafast.errors import StoreBusyError

WAIT_S = 2.0  # after this long at a closed gate, a read fails


class ReadGate:
    """A thread reads inside a ``with`` statement of this. Entering raises StoreBusyError if the gate stays closed."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._opened = threading.Condition(self._lock)
        self._is_open = True
        self._readers = 0

    def __enter__(self) -> None:
        with self._lock:
            if not (self._is_open or self._opened.wait_for(lambda: self._is_open, WAIT_S)):
                raise StoreBusyError("the store is being reopened")
            self._readers += 1

    def __exit__(self, *_: object) -> None:
        with self._lock:
            self._readers -= 1

    def close(self) -> bool:
        """Make further reads wait. Return whether all earlier ones have ended."""
        with self._lock:
            self._is_open = False
            return self._readers == 0

    def open(self) -> None:
        """Let reads continue."""
        with self._lock:
            self._is_open = True
            self._opened.notify_all()
