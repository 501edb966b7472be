"""The transport of the blocking client: a `Driver` with its `Wires`, across forks and signal handlers.

After a fork, the child process has copies of the sockets, but the connections belong to the parent. So the child closes
its copies, and connects again when it needs to. The driver sees to that before the child's first call. If the fork runs
Python's hooks, the copies are closed at once, so that they do not keep the parent's connections open.

A signal handler or a finalizer may make a call in the middle of another call of the same thread. The interrupted call
may hold the lock, and cannot continue until the handler returns. So such a call gets connections of its own.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from types import TracebackType
from typing import Self
from weakref import WeakSet

from dynafast._ext.client.core import Core
from dynafast._ext.client.driver import Driver
from dynafast._ext.client.limiter import URGENT
from dynafast.client.calls import Call, CallSteps, Run
from dynafast.client.health import log_changes
from dynafast.client.results import Resolver
from dynafast.client.schedulers import current_scheduler
from dynafast.client.transports import Remade
from dynafast.client.wires import Wires
from dynafast.errors import DynafastError, NotReachedError
from dynafast.security.filter import Filter


class Sockets(Remade, Driver[Call]):
    """The connections of one client, and the threads that wait for them.

    Args:
        core: what all calls of the client share.
        resolver: makes one value of several.
        encrypt: begins the TLS of a connection; None: there is none.
    """

    _scheduler = staticmethod(current_scheduler)
    _log_changes = staticmethod(log_changes)

    def __init__(self, core: Core, resolver: Resolver | None, encrypt: Callable[[], Filter] | None = None) -> None:
        super().__init__(core, resolver, Call, Run)
        self._encrypt = encrypt
        self._nested: Sockets | None = None
        self._begin(self._new_wires())
        _everyone.add(self)

    def _new_wires(self) -> Wires:
        return Wires(self._core, self._encrypt)

    def close(self) -> None:
        """Close all connections. Calls in flight in other threads raise, and so do all later calls."""
        self._close()
        if self._nested is not None:
            self._nested.close()

    def needed(self) -> nullcontext[None]:
        """Mark a block that ends with `run_last`. Unlike `Streams.close`, `close` does not wait for it."""
        return nullcontext()

    def run_last(self, begin: Callable[[Call], CallSteps[object]]) -> None:
        """Run a call that cleans up, and try once more if it is interrupted."""
        try:
            self.run(begin, size=URGENT)
        except DynafastError:
            raise
        except BaseException:
            with suppress(DynafastError):
                self.run(begin, size=URGENT)
            raise

    def sleep(self, seconds: float) -> None:
        """Let the calling thread or greenlet wait."""
        current_scheduler().sleep(seconds)

    @contextmanager
    def repeating(self, pause_s: float, step: Callable[[], float | None]) -> Iterator[None]:
        """During a block, call *step* in another thread or greenlet. It returns the next pause, or None to stop."""
        scheduler = current_scheduler()
        ended = scheduler.gate()

        def repeat() -> None:
            next_s: float | None = pause_s
            while next_s is not None and not ended.acquire(True, next_s):
                next_s = step()

        try:
            scheduler.spawn(repeat)
            yield
        finally:
            ended.release()

    def _spare(self) -> Sockets:
        """Return the connections for a call that has interrupted another one."""
        if self._nested is None:
            self._nested = _Spare(self._core.twin(), self._resolver, self._encrypt)
        return self._nested


class _Spare(Sockets):
    """The connections of nested calls. There is only one such level, or a fast timer would nest calls without end."""

    def _spare(self) -> Sockets:
        raise NotReachedError(
            "nothing was sent: this call interrupted a call made by another signal handler. "
            "Let the handler set a flag, and make the call outside of it"
        )


class Lifecycle:
    """How a `Client` is closed."""

    _sockets: Sockets

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close all connections. Calls in progress in other threads raise, and so do all later calls."""
        self._sockets.close()


_everyone: WeakSet[Sockets] = WeakSet()


def _begin_in_child() -> None:
    for sockets in list(_everyone):
        sockets._locked(lambda: None)  # whoever takes the lock first in a child replaces the connections


os.register_at_fork(after_in_child=_begin_in_child)
