"""The asynchronous client on asyncio and uvloop: callbacks and transports. Only connecting takes a task.

A forked child may run the event loop that it has inherited. It then opens connections of its own, and neither reads
from its parent's nor writes to them.
"""

import asyncio
import os
import socket
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import Context
from ipaddress import ip_address
from types import TracebackType
from typing import Any, cast

import anyio

from dynafast._ext.client.process import current_process
from dynafast.client.loops import BROKEN, CLOSED_BY_NODE, RECEIVE_SIZE, Connection, Future
from dynafast.protocol.address import parse_address

NEXT_ADDRESS_S = 0.25  # after which the next address of a host is tried as well (RFC 8305)


class AsyncioLoop:
    """See `Loop`."""

    def __init__(self, turn: Callable[[], None], ring: Callable[[], None]) -> None:
        self._turn, self._ring = turn, ring
        self._loop = asyncio.get_running_loop()
        self._context = Context()  # the callbacks serve all tasks, and must not keep the variables of one alive
        self._alarm: asyncio.TimerHandle | None = None
        self._connecting: set[asyncio.Task[None]] = set()
        self._spawned: set[asyncio.Task[None]] = set()
        self._buffer = memoryview(bytearray(RECEIVE_SIZE))  # each read is copied out at once, so all sockets share it
        self.create_future: Callable[[], Future] = self._loop.create_future

    async def open(self) -> None:
        """See `Loop`."""

    async def close(
        self, _kind: type[BaseException] | None, _error: BaseException | None, _trace: TracebackType | None, /
    ) -> None:
        """See `Loop`."""
        if self.has_ended():
            return
        if self._alarm is not None:
            self._alarm.cancel()
        for task in self._spawned:
            task.cancel()
        with anyio.CancelScope(shield=True):
            if tasks := self._connecting | self._spawned:
                await asyncio.wait(tasks)
            await asyncio.sleep(0)  # a transport closes its socket in the next turn

    def is_current(self) -> bool:
        """See `Loop`."""
        return asyncio._get_running_loop() is self._loop

    def has_ended(self) -> bool:
        """See `Loop`."""
        return self._loop.is_closed()

    def spawn(self, function: Callable[[], Coroutine[Any, Any, None]]) -> Callable[[], object]:
        """See `Loop`."""
        task = self._loop.create_task(function(), context=Context())
        self._spawned.add(task)
        task.add_done_callback(self._spawned.discard)
        return task.cancel

    def soon(self) -> None:
        """See `Loop`."""
        if not self._loop.is_closed():  # else the garbage collector is ending an abandoned call
            self._loop.call_soon(self._turn, context=self._context)

    def set_alarm(self, seconds: float) -> None:
        """See `Loop`."""
        if self._alarm is not None:
            self._alarm.cancel()
        self._alarm = self._loop.call_later(seconds, self._ring, context=self._context)

    def connect(self, connection: Connection) -> _AsyncioSocket:
        """See `Loop`."""
        sock = _AsyncioSocket(connection, self._buffer)
        self._connecting.add(sock.connecting)
        sock.connecting.add_done_callback(self._connecting.discard)
        return sock


def _has_happy_eyeballs(loop: asyncio.AbstractEventLoop) -> bool:
    """Whether the loop can try several addresses of a host at once. uvloop tries one after the other."""
    return isinstance(loop, asyncio.BaseEventLoop)


class _AsyncioSocket(asyncio.BufferedProtocol):
    def __init__(self, connection: Connection, buffer: memoryview) -> None:
        self._connection, self._buffer = connection, buffer
        self._transport: asyncio.Transport | None = None
        self._is_full = False
        self._process = current_process()  # to which the transport's file descriptor belongs
        self.connecting = asyncio.create_task(self._connect(), context=Context())
        self.connecting.add_done_callback(self._connect_ended)

    def flush(self) -> None:
        if self._process != current_process():
            self._leave_to_parent()
        transport = self._transport
        while transport and not (self._is_full or transport.is_closing()) and (data := self._connection.output()):
            transport.write(data)

    def close(self) -> None:
        if self.connecting.get_loop().is_closed():
            self._end_without_loop()
            return
        self.connecting.cancel()
        if self._process != current_process():
            self._leave_to_parent()
        if self._transport is not None:
            self._transport.abort()

    def _end_without_loop(self) -> None:
        """End the connection. Only its event loop can close a transport, so the garbage collector gets that."""
        transport = self._transport
        self._transport = None
        if transport is not None and not transport.is_closing() and self._process == current_process():
            with suppress(OSError):
                transport.get_extra_info("socket").shutdown(socket.SHUT_RDWR)

    def _leave_to_parent(self) -> None:
        """Replace the transport's socket with one whose connection has ended.

        Merely closing the transport would remove the socket from the loop's epoll instance, which the parent shares.
        """
        if self._transport is not None and not self._transport.is_closing():
            ended, other = socket.socketpair()
            with ended, other:
                os.dup2(ended.fileno(), self._transport.get_extra_info("socket").fileno(), inheritable=False)
            self._process = current_process()

    async def _connect(self) -> None:
        loop, options = asyncio.get_running_loop(), dict[str, Any]()
        host, port = parse_address(self._connection.address)
        try:
            ip_address(host)
        except ValueError:
            if _has_happy_eyeballs(loop):
                options["happy_eyeballs_delay"] = NEXT_ADDRESS_S
        await loop.create_connection(lambda: self, host, port, **options)

    def _connect_ended(self, task: asyncio.Task[None]) -> None:
        if task.cancelled():  # by `close`, or along with all tasks of the loop
            self._connection.lost("the connection was closed")
        elif (error := task.exception()) is not None:
            self._connection.lost(str(error))

    # ---- what the transport calls

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._transport.set_write_buffer_limits(0)  # requests wait in their link, from which a cancel can recall them
        self._connection.opened(transport.get_extra_info("socket"))
        self.flush()

    def get_buffer(self, _sizehint: int) -> memoryview:
        if self._process != current_process():
            self._leave_to_parent()
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        if self._connection.received(self._buffer[:nbytes].tobytes()):
            self.flush()

    def pause_writing(self) -> None:
        self._is_full = True

    def resume_writing(self) -> None:
        self._is_full = False
        asyncio.get_running_loop().call_soon(self.flush)  # a transport survives no failed write inside this callback

    def eof_received(self) -> None:
        self._connection.lost(CLOSED_BY_NODE)

    def connection_lost(self, _error: Exception | None) -> None:
        self._transport = None
        self._connection.lost(BROKEN)
