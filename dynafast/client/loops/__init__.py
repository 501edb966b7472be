"""What the asynchronous client needs from an event loop. `on_asyncio` and `on_trio` provide it."""

from collections.abc import Callable, Coroutine, Generator
from functools import partial
from types import TracebackType
from typing import Any, Protocol

from dynafast._ext.client.core import Core
from dynafast._ext.client.link import Link
from dynafast.client.tcp import progress
from dynafast.security.filter import Filter

RECEIVE_SIZE = 256 * 1024
CLOSED_BY_NODE = "the node closed the connection"
BROKEN = "the connection broke"


class Connection:
    """What a socket reports its events to, and takes its output from. It stands between the socket and the core.

    Args:
        core: what all calls of the client share.
        link: the core's side of the connection.
        tls: the TLS of the connection; None: there is none.
        changed: called after each event, when the core may have effects.
    """

    def __init__(self, core: Core, link: Link, tls: Filter | None, changed: Callable[[], None]) -> None:
        self._core, self._link, self._tls, self._changed = core, link, tls, changed
        self.address = core.endpoint(link)

    def opened(self, sock: object) -> None:
        """The socket is connected. It must now send the `output`."""
        self._link.progress = partial(progress, sock)
        if self._tls is None:
            self._core.connected(self._link)
            self._changed()
        else:
            self._tls.open(b"")

    def received(self, data: bytes) -> bool:
        """Bytes have arrived. Return whether TLS has `output` of its own."""
        tls = self._tls
        if tls is not None:
            was_ready = tls.ready
            try:
                data = tls.open(data)
            except OSError as error:
                self.lost(f"TLS: {error.strerror or error}")
                return False
            if tls.ready and not was_ready:
                self._core.connected(self._link)
        if data:
            self._core.received(self._link, data)
        self._changed()
        return tls is not None and tls.waiting > 0

    def output(self) -> bytes:
        """Return the next bytes to send; empty: there are none. Their requests count as sent from now on."""
        tls = self._tls
        if tls is None:
            return self._core.output(self._link)
        try:
            return tls.seal(self._core.output(self._link) if tls.ready else b"")
        except OSError as error:
            self.lost(f"TLS: {error.strerror or error}")
            return b""

    def lost(self, reason: str) -> None:
        """The connection has ended, or could not be opened. Only the first reason counts."""
        if self._tls is not None and not self._tls.ready and reason in (CLOSED_BY_NODE, BROKEN):
            reason = "the connection was closed during the TLS handshake"
        self._core.lost(self._link, reason)
        self._changed()


class Socket(Protocol):
    """Serves one `Connection`."""

    def flush(self) -> None:
        """Send the connection's output, as soon as all earlier output has left."""

    def close(self) -> None:
        """End the connection, and drop what is unsent."""


class Future(Protocol):
    """Where one task sleeps, once. It is the part of `asyncio.Future` that the client uses."""

    def __await__(self) -> Generator[Any, None, Any]: ...

    def set_result(self, result: Any, /) -> None:
        """Wake the task."""

    def done(self) -> bool:
        """Whether the task was woken or cancelled."""


class Loop(Protocol):
    """The event loop of one client. It is made with two functions: *turn* for `soon`, and *ring* for `set_alarm`."""

    async def open(self) -> None:
        """Start whatever tasks are needed."""

    async def close(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Wait for the sockets, which have been told to close. The arguments are those of ``__aexit__``."""

    def is_current(self) -> bool:
        """Whether the caller runs in this event loop."""

    def has_ended(self) -> bool:
        """Whether the event loop itself has ended, so that it will call nothing any more."""

    def spawn(self, function: Callable[[], Coroutine[Any, Any, None]]) -> Callable[[], object]:
        """Run *function* in a task of its own, until `close` at most. Return the function that cancels it."""

    def soon(self) -> None:
        """Call *turn* after the tasks that can run now. This works after `close` too."""

    def set_alarm(self, seconds: float) -> None:
        """Call *ring* after so many *seconds*, instead of when the alarm was set for."""

    def create_future(self) -> Future:
        """Return a future for the current task."""

    def connect(self, connection: Connection) -> Socket:
        """Begin to connect."""
