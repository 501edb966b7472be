"""The asynchronous client on trio: one task for the client's turns, and two for each connection.

The tasks are shielded, and end when the client is closed. So a cancelled task can still release its locks, even if the
cancelled scope contains the whole client.
"""

from collections.abc import Callable, Coroutine, Generator
from types import TracebackType
from typing import Any

import anyio
import trio
from trio.lowlevel import Abort, Task, current_task, current_trio_token, reschedule, wait_task_rescheduled

from dynafast._ext.client.process import current_process
from dynafast.client.loops import BROKEN, CLOSED_BY_NODE, RECEIVE_SIZE, Connection
from dynafast.protocol.address import parse_address


class TrioLoop:
    """See `Loop`."""

    def __init__(self, turn: Callable[[], None], ring: Callable[[], None]) -> None:
        self._turn, self._ring = turn, ring
        self._process, self._token = current_process(), current_trio_token()
        self._tasks = anyio.create_task_group()
        self._scope, self._alarm = trio.CancelScope(shield=True), trio.CancelScope()
        self._wanted = trio.Event()
        self._spawned: set[trio.CancelScope] = set()

    async def open(self) -> None:
        """See `Loop`."""
        await self._tasks.__aenter__()
        self._tasks.start_soon(self._take_turns)

    async def close(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """See `Loop`."""
        for scope in (self._scope, *self._spawned):
            scope.cancel()
        self.soon()  # in place of a turn that the task was about to take
        if isinstance(error, trio.Cancelled):
            await self._tasks.__aexit__(kind, error, trace)
        else:  # hide the user's own error from the group, which would wrap it in another one
            await self._tasks.__aexit__(None, None, None)

    def is_current(self) -> bool:
        """See `Loop`. A forked child cannot continue a run of trio."""
        try:
            return current_trio_token() is self._token and current_process() == self._process
        except RuntimeError:  # trio does not run in this thread
            return False

    def has_ended(self) -> bool:
        """See `Loop`. A run of trio cannot end while the client has tasks in it."""
        return False

    def spawn(self, function: Callable[[], Coroutine[Any, Any, None]]) -> Callable[[], object]:
        """See `Loop`."""
        scope = trio.CancelScope(shield=True)

        async def run() -> None:
            with scope:
                await function()
            self._spawned.remove(scope)

        self._tasks.start_soon(run)
        self._spawned.add(scope)
        return scope.cancel

    def soon(self) -> None:
        """See `Loop`."""
        if self._scope.cancel_called:
            self._token.run_sync_soon(self._turn)
        else:
            self._wanted.set()

    def set_alarm(self, seconds: float) -> None:
        """See `Loop`."""
        self._alarm.deadline = trio.current_time() + seconds

    def create_future(self) -> _Future:
        """See `Loop`."""
        return _Future(current_task())

    def connect(self, connection: Connection) -> _TrioSocket:
        """See `Loop`."""
        socket = _TrioSocket(connection)
        self._tasks.start_soon(socket.serve)
        return socket

    async def _take_turns(self) -> None:
        with self._scope:
            while True:
                with self._alarm:
                    while True:
                        await self._wanted.wait()
                        self._wanted = trio.Event()
                        self._turn()
                self._alarm = trio.CancelScope()
                self._ring()


class _Future:
    __slots__ = ("_result", "_task")

    def __init__(self, task: Task) -> None:
        self._task: Task | None = task
        self._result: Any = None

    def __await__(self) -> Generator[Any, None, Any]:
        yield from wait_task_rescheduled(self._abort).__await__()
        return self._result

    def set_result(self, result: Any, /) -> None:
        assert self._task is not None
        reschedule(self._task)
        self._task, self._result = None, result

    def done(self) -> bool:
        return self._task is None

    def _abort(self, _raise_cancel: object) -> Abort:
        self._task = None
        return Abort.SUCCEEDED


class _TrioSocket:
    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._scope = trio.CancelScope(shield=True)
        self._more = trio.Event()

    def flush(self) -> None:
        self._more.set()

    def close(self) -> None:
        self._scope.cancel()

    async def serve(self) -> None:
        """Open the connection and serve it. Each `Connection.lost` leads to `close`."""
        with self._scope:
            try:
                stream = await trio.open_tcp_stream(*parse_address(self._connection.address))
            except (OSError, UnicodeError) as error:
                cause = error.__cause__ or error
                self._connection.lost(str(cause.exceptions[0] if isinstance(cause, ExceptionGroup) else cause))
                return
            async with stream, trio.open_nursery() as both:
                self._connection.opened(stream.socket)
                both.start_soon(self._write, stream)
                await self._read(stream)

    async def _read(self, stream: trio.SocketStream) -> None:
        try:
            while data := await stream.receive_some(RECEIVE_SIZE):
                if self._connection.received(bytes(data)):
                    self.flush()
        except trio.BrokenResourceError:
            self._connection.lost(BROKEN)
        else:
            self._connection.lost(CLOSED_BY_NODE)

    async def _write(self, stream: trio.SocketStream) -> None:
        try:
            while True:
                while data := self._connection.output():
                    await stream.send_all(data)
                self._more = trio.Event()
                await self._more.wait()
        except trio.BrokenResourceError:
            self._connection.lost(BROKEN)
