"""The transport of the asynchronous client: a `Dispatcher` in an event loop, from opening to closing."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from types import TracebackType
from typing import Self

import anyio

from dynafast._ext.client.core import Core
from dynafast._ext.client.dispatcher import Dispatcher
from dynafast._ext.client.dispatcher import Running as Running  # what `start` returns
from dynafast._ext.client.limiter import URGENT
from dynafast._ext.client.link import Link
from dynafast.client.calls import Call, CallSteps, Run
from dynafast.client.health import log_changes, logger
from dynafast.client.loops import Connection, Loop, Socket
from dynafast.client.loops.on_asyncio import AsyncioLoop
from dynafast.client.results import Resolver
from dynafast.client.transports import Remade
from dynafast.errors import DynafastError
from dynafast.security.filter import Filter

LAST_S = 1.0  # for what a cancelled task has yet to do
LINGER_POLL_S = 0.005


class Streams(Remade, Dispatcher[Call]):
    """Runs the calls of one asynchronous client, on trio or asyncio.

    Args:
        core: what all calls of the client share.
        resolver: makes one value of several.
        encrypt: begins the TLS of a connection; None: there is none.
    """

    _loop: Loop | None
    _log_changes = staticmethod(log_changes)

    def __init__(self, core: Core, resolver: Resolver | None, encrypt: Callable[[], Filter] | None) -> None:
        super().__init__(core, resolver, Call, Run)
        self._encrypt = encrypt
        self._needed = 0  # blocks of `needed` that have not ended

    @staticmethod
    def of(client: AsyncLifecycle) -> Streams:
        """Return the transport of an `AsyncClient`."""
        return client._streams

    async def open(self) -> None:
        """Bind the client to the running event loop."""
        if self._loop is not None and self._loop.has_ended():  # without leaving the client, as after a start-up hook
            self._close()
        if self._core.closed:
            self._reopen()
        elif self._loop is not None:
            raise RuntimeError("this AsyncClient is open already: enter it only once at a time, or create another")
        self._loop = _running_loop(self._turn, self._ring)
        await self._loop.open()

    async def close(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close all connections. The arguments are those of ``__aexit__``."""
        try:
            if self._needed:  # other tasks, which may be cancelled with this one, have yet to release their locks
                with anyio.move_on_after(LAST_S, shield=True):
                    while self._needed:
                        await anyio.sleep(LINGER_POLL_S)
        finally:
            if self._loop is None:
                self._core.close()
            else:
                self._close()
                await self._loop.close(kind, error, trace)

    @contextmanager
    def needed(self) -> Iterator[None]:
        """Let `close` wait for the end of this block, for `LAST_S` at most."""
        self._needed += 1
        try:
            yield
        finally:
            self._needed -= 1

    # ---- one call

    async def run_last(self, begin: Callable[[Call], CallSteps[object]]) -> None:
        """Run a call that cleans up, also in a cancelled task: then for `LAST_S` at most."""
        cancelled = anyio.get_cancelled_exc_class()
        try:
            await self.run(begin, size=URGENT)
        except cancelled:
            deadline = anyio.current_time() + LAST_S
            while anyio.current_time() < deadline:
                # asyncio's `Task.cancel` passes through any shield, and may be called more than once.
                with suppress(cancelled), anyio.CancelScope(deadline=deadline, shield=True):
                    with suppress(DynafastError):
                        await self.run(begin, size=URGENT)
                    break
            raise

    async def sleep(self, seconds: float) -> None:
        """Let the calling task wait."""
        await anyio.sleep(seconds)

    @contextmanager
    def repeating(self, pause_s: float, step: Callable[[], Awaitable[float | None]]) -> Iterator[None]:
        """During a block, call *step* in a task of its own. It returns the next pause, or None to stop."""

        async def repeat() -> None:
            next_s: float | None = pause_s
            while next_s is not None:
                await anyio.sleep(next_s)
                next_s = await step()

        assert self._loop is not None
        cancel = self._loop.spawn(repeat)
        try:
            yield
        finally:
            cancel()

    def _connect(self, link: Link) -> Socket:
        assert self._loop is not None
        tls = None if self._encrypt is None else self._encrypt()
        return self._loop.connect(Connection(self._core, link, tls, self._changed))

    def _log_callback_error(self) -> None:
        logger.exception("the callback of a call has raised an error")


class AsyncLifecycle:
    """How an `AsyncClient` is opened and closed."""

    _streams: Streams

    async def __aenter__(self) -> Self:
        await self._streams.open()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._streams.close(kind, error, trace)


def _running_loop(turn: Callable[[], None], ring: Callable[[], None]) -> Loop:
    if anyio.get_cancelled_exc_class() is asyncio.CancelledError:
        return AsyncioLoop(turn, ring)
    from dynafast.client.loops.on_trio import TrioLoop  # programs on asyncio do not pay for importing trio

    return TrioLoop(turn, ring)
