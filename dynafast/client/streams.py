"""The transport of the asynchronous client, for trio and asyncio, on anyio.

Each connection has two tasks, one that reads and one that writes. A call only puts its request into a queue and waits
for an event of its own. So cancelling a call touches no socket, and cannot leave half a frame on a connection.

The tasks of a connection are shielded, and end when the client is closed. So a cancelled task can still release its
locks, even if the cancelled scope contains the whole client.
"""

import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from types import TracebackType
from typing import Self, TypeVar

import anyio
from anyio.abc import ByteStream, TaskGroup

from dynafast._ext.client.core import Close, Core, Open, Wake, Write
from dynafast._ext.client.exchange import Wait, advance
from dynafast._ext.client.limiter import Limiter
from dynafast._ext.client.link import Link
from dynafast.address import parse_address
from dynafast.client.calls import Call, CallSteps, Run
from dynafast.client.health import log_changes
from dynafast.client.results import Resolver
from dynafast.client.waiters import Waiter, waiter_class
from dynafast.errors import DynafastError
from dynafast.security.filter import Filter
from dynafast.security.tls import shake_hands

RECEIVE_SIZE = 256 * 1024
LAST_S = 1.0  # for what a cancelled task has yet to do
LINGER_POLL_S = 0.005

_T = TypeVar("_T")


class _Wire:
    """The tasks of one link: ``scope`` cancels them, ``more`` wakes the one that writes."""

    __slots__ = ("more", "scope")

    def __init__(self) -> None:
        self.scope = anyio.CancelScope(shield=True)
        self.more = anyio.Event()


class Streams:
    """The connections of one asynchronous client, and the tasks that serve them.

    Args:
        core: what all calls of the client share.
        resolver: makes one value of several.
        encrypt: begins the TLS of a connection; None: there is none.
    """

    def __init__(self, core: Core, resolver: Resolver | None, encrypt: Callable[[], Filter] | None) -> None:
        self._core = core
        self._resolver = resolver
        self._encrypt = encrypt
        self._logged = core.down
        self._limiter = Limiter(core.timeout_s)
        self._wires: dict[Link, _Wire] = {}
        self._tasks: TaskGroup | None = None
        self._home: tuple[int, object] | None = None  # the process and the event loop in which the client was entered
        self._waiter_class = Waiter
        self._needed = 0  # blocks of `needed` that have not ended

    async def open(self) -> None:
        """Bind the client to the running event loop."""
        if self._tasks is not None or self._core.closed:
            raise RuntimeError("an AsyncClient can be entered only once: create a new one")
        self._home, self._waiter_class = _here(), waiter_class()
        self._tasks = anyio.create_task_group()
        await self._tasks.__aenter__()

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
            self._core.close()
            for wire in self._wires.values():
                wire.scope.cancel()
            self._perform()
            if self._tasks is not None:
                if isinstance(error, anyio.get_cancelled_exc_class()):
                    await self._tasks.__aexit__(kind, error, trace)
                else:  # hide the user's own error from the group, which would wrap it in another one
                    await self._tasks.__aexit__(None, None, None)

    @contextmanager
    def needed(self) -> Iterator[None]:
        """Let `close` wait for the end of this block, for `LAST_S` at most."""
        self._needed += 1
        try:
            yield
        finally:
            self._needed -= 1

    # ---- one call

    async def run(self, begin: Callable[[Call], CallSteps[_T]], *, size: int = 0) -> _T:
        """Run one call as soon as the limiter has room for it. *size*: bytes of its value."""
        if self._tasks is None:
            raise RuntimeError("use an AsyncClient inside `async with`")
        if self._home != _here():
            raise RuntimeError(
                "this AsyncClient was entered in another event loop or process: make a new one for each event loop"
            )
        waiter = self._waiter_class(size)
        self._limiter.enter(waiter, time.monotonic())
        succeeded = False
        try:
            if waiter.waiting:
                await waiter.wait()
            else:
                # Let all calls that were started at the same time enter the queue first. That may take seconds, which
                # must not count as time of this call.
                await waiter.checkpoint()
            if waiter.failure is not None:
                raise waiter.failure
            result = await self._drive(begin, waiter)
            succeeded = True
            return result
        finally:
            for other in self._limiter.leave(waiter, time.monotonic(), succeeded=succeeded):
                other.wake()

    async def run_last(self, begin: Callable[[Call], CallSteps[object]]) -> None:
        """Run a call whose failure does not matter, also in a cancelled task: then for `LAST_S` at most."""
        cancelled = anyio.get_cancelled_exc_class()
        try:
            with suppress(DynafastError):
                await self.run(begin)
        except cancelled:
            deadline = anyio.current_time() + LAST_S
            while anyio.current_time() < deadline:
                # asyncio's `Task.cancel` passes through any shield, and may be called more than once.
                with suppress(cancelled), anyio.CancelScope(deadline=deadline, shield=True):
                    with suppress(DynafastError):
                        await self.run(begin)
                    break
            raise

    async def _drive(self, begin: Callable[[Call], CallSteps[_T]], waiter: Waiter) -> _T:
        steps = begin(Call(self._core, waiter, self._resolver))
        try:
            while isinstance(step := advance(steps), (Wait, Run)):
                self._perform()
                if isinstance(step, Run):
                    step.call()
                elif left_s := step.left_s(self._core):
                    await waiter.wait(left_s)
            return step
        finally:
            steps.close()
            self._perform()

    # ---- connections

    def _perform(self) -> None:
        """Perform the effects that the core asks for, until there are no more."""
        while effects := self._core.effects():
            for effect in effects:
                if isinstance(effect, Wake):
                    if isinstance(effect.owner, Waiter):
                        effect.owner.wake()
                elif isinstance(effect, Write):
                    wire = self._wires.get(effect.link)
                    if wire is not None:
                        wire.more.set()
                elif isinstance(effect, Open):
                    wire = self._wires[effect.link] = _Wire()
                    if self._tasks is not None:
                        self._tasks.start_soon(self._serve, effect.link, wire)
                elif isinstance(effect, Close):
                    wire = self._wires.pop(effect.link, None)
                    if wire is not None:
                        wire.scope.cancel()
        if self._logged is not self._core.down:
            before, self._logged = self._logged, self._core.down
            log_changes(before, self._logged)

    async def _serve(self, link: Link, wire: _Wire) -> None:
        """Open the connection of a link and serve it until it ends."""
        reason = "the connection was closed"
        with wire.scope:
            try:
                host, port = parse_address(link.address)
                stream = await anyio.connect_tcp(host, port)
                async with stream:
                    tls = None if self._encrypt is None else self._encrypt()
                    if tls is not None:
                        await shake_hands(tls, stream.send, partial(stream.receive, RECEIVE_SIZE))
                    self._core.connected(link)
                    self._perform()
                    async with anyio.create_task_group() as both:
                        both.start_soon(self._write, link, wire, stream, tls)
                        reason = await self._read(link, stream, tls)
                        both.cancel_scope.cancel()
            except OSError as error:
                reason = str(error.__cause__ or error)
            except (anyio.EndOfStream, anyio.BrokenResourceError):
                reason = "the connection was closed during the TLS handshake"
            finally:  # also if asyncio cancels this very task
                self._core.lost(link, reason)
                self._perform()

    async def _read(self, link: Link, stream: ByteStream, tls: Filter | None) -> str:
        """Hand everything that arrives to the core until the connection ends; return why it ended."""
        while True:
            try:
                data = await stream.receive(RECEIVE_SIZE)
            except anyio.EndOfStream:
                return "the node closed the connection"
            except (anyio.BrokenResourceError, anyio.ClosedResourceError):
                return "the connection broke"
            if tls is not None:
                try:
                    data = tls.open(data)
                except OSError as error:
                    return f"TLS: {error.strerror or error}"
            self._core.received(link, data)
            self._perform()

    async def _write(self, link: Link, wire: _Wire, stream: ByteStream, tls: Filter | None) -> None:
        """Send the output of the link. No other task writes, and only the end of the connection cancels this one."""
        while True:
            wire.more = anyio.Event()
            data = self._core.output(link)
            try:
                if data:
                    await stream.send(data if tls is None else tls.seal(data))
                else:
                    await wire.more.wait()
            except (anyio.BrokenResourceError, anyio.ClosedResourceError, OSError):
                self._core.lost(link, "the connection broke")
                self._perform()
                return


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


def _here() -> tuple[int, object]:
    return os.getpid(), anyio.lowlevel.current_token()
