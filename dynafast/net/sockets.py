"""The interface of a node's sockets, which move the bytes of all its connections and have its store flushed and read.

It has two implementations. On Linux a compiled reactor serves all connections (`dynafast.net.reactor`). Elsewhere each
connection has a trio task (`dynafast.net.transport`). May not: look into the bytes, or decide anything about requests.
"""

import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Protocol

import structlog
import trio

from dynafast._ext.wire.connection import Connection
from dynafast.address import Address
from dynafast.storage.descriptors import for_connections

TELL_S = 10.0  # between two lines of the log about refused connections

log = structlog.get_logger("dynafast")


class Make(Protocol):
    """Makes the core's end of a connection that was accepted."""

    def __call__(self, *, crowded: bool) -> Connection | None:
        """Return it; None: close the connection. *crowded*: the node has all connections that clients may have."""


class Sockets(Protocol):
    """The sockets of one node. All methods are called in the trio thread.

    Attributes:
        notice: called after the core has handled some events.
        tick_if_due: may be called between events. It returns the nanoseconds until the next tick.
    """

    notice: Callable[[], None]
    tick_if_due: Callable[[], int]

    def listen(self, listener: socket.socket, make: Make) -> None:
        """Accept connections on *listener* once `run` has begun. For each, *make* returns the core's connection."""

    def add(self, sock: socket.socket, connection: Connection) -> None:
        """Serve a connected socket. This object owns the socket from now on, and closes it."""

    def pump(self) -> None:
        """Send what the core has produced. Also begin a flush, and reads from the disk, if requests wait for them."""

    def flush(self) -> None:
        """Flush the store soon, even if no request waits for that."""

    def hurry(self, *, wanted: bool) -> None:
        """Tell whether another task waits for something from outside: it gets its turn soon after that has come."""

    async def run(self, task_status: trio.TaskStatus[None] = ...) -> None:
        """Serve all connections until cancelled. `add` may be called once *task_status* has been told.

        Raises:
            StoreError: a flush has failed, so nothing more may be answered.
        """

    def close(self) -> None:
        """Close all sockets, and wait for the flush and the reads that are under way.

        Raises:
            StoreError: a flush or read does not end.
        """


class ConnectionLimit:
    """Limits the number of connections, so that enough file descriptors are left for the store.

    Connections above the limit are closed at once, unless a peer has opened them.

    Attributes:
        most: the largest number of connections from clients.
    """

    def __init__(self) -> None:
        self.most = for_connections()
        self._refused = 0
        self._told_s = -TELL_S

    def refused(self, count: int) -> None:
        """Count connections that were refused, and log their number every `TELL_S` seconds at most."""
        self._refused += count
        now = trio.current_time()
        if self._refused and now - self._told_s >= TELL_S:
            log.warning("connections.refused", count=self._refused, most=self.most, hint="raise ulimit -n")
            self._refused, self._told_s = 0, now


def tell_endpoints(fd: int, connection: Connection) -> None:
    """Tell a connection the addresses of its socket, for ``dynafast top`` and ``CLIENT LIST``."""
    with suppress(OSError):  # the client has gone already
        sock = socket.socket(fileno=fd)
        try:
            connection.origin.address = str(Address(*sock.getpeername()[:2]))
            connection.origin.local_address = str(Address(*sock.getsockname()[:2]))
        finally:
            sock.detach()
