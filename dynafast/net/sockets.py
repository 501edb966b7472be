"""The interface of a node's sockets, which move the bytes of all its connections and have its store synced and read.

It has two implementations. On Linux a compiled reactor serves all connections (`dynafast.net.reactor`). Elsewhere each
connection has a trio task (`dynafast.net.transport`). May not: look into the bytes, or decide anything about requests.
"""

import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Protocol

import trio

from dynafast._ext.wire.connection import Connection
from dynafast.protocol.address import Address


class Make(Protocol):
    """Makes the core's end of a connection that was accepted."""

    def __call__(self, *, crowded: bool) -> Connection | None:
        """Return it; None: close the connection. *crowded*: the node has all connections that clients may have."""


class Sockets(Protocol):
    """The sockets of one node. All methods are called in the trio thread.

    Clients may have `for_connections` of them, so that enough file descriptors are left for the store. Further
    connections are closed, unless a peer has opened them. Each connection that a limit closes is noted in `Closures`.

    Attributes:
        notice: called after the core has handled some events.
        tick_if_due: may be called between events. It returns the nanoseconds until the next tick.
        rely_on_polling: may be called with *wanted*, to say whether `tick_if_due` will be called in time for each tick.
    """

    notice: Callable[[], None]
    tick_if_due: Callable[[], int]
    rely_on_polling: Callable[..., None]

    def listen(self, listener: socket.socket, make: Make) -> None:
        """Accept connections on *listener* once `run` has begun. For each, *make* returns the core's connection."""

    def add(self, sock: socket.socket, connection: Connection) -> None:
        """Serve a connected socket. This object owns the socket from now on, and closes it."""

    def pump(self) -> None:
        """Send what the core has produced. Also begin a sync, and reads from the disk, if requests wait for them."""

    def push(self, connection: Connection) -> None:
        """Send what the TLS of *connection* has produced by itself, of which the core knows nothing."""

    def sync(self) -> None:
        """Sync the store soon, even if no request waits for that."""

    def hurry(self, *, wanted: bool) -> None:
        """Tell whether another task waits for something from outside: it gets its turn soon after that has come."""

    async def run(self, task_status: trio.TaskStatus[None] = ...) -> None:
        """Serve all connections until cancelled. `add` may be called once *task_status* has been told.

        Raises:
            StoreError: a sync has failed, so no more responses may be sent.
        """

    def close(self) -> None:
        """Close all sockets, and wait for the sync and the reads that are in flight.

        Raises:
            StoreError: a sync or a read does not end.
        """


def tell_endpoints(fd: int, connection: Connection) -> None:
    """Tell a connection the addresses of its socket, for ``dynafast top`` and ``CLIENT LIST``."""
    with suppress(OSError):  # the client has gone already
        sock = socket.socket(fileno=fd)
        try:
            connection.origin.address = str(Address(*sock.getpeername()[:2]))
            connection.origin.local_address = str(Address(*sock.getsockname()[:2]))
        finally:
            sock.detach()
