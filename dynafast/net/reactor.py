"""The node's sockets on Linux: runs the compiled reactor (``_ext/wire/reactor.pyx``) in one trio task.

May not: use the core outside the trio thread.
"""

import socket
import time
from collections.abc import Callable
from functools import partial

import trio

from dynafast._ext.wire.connection import Connection
from dynafast._ext.wire.reactor import Reactor
from dynafast._ext.wire.reading import Reader
from dynafast.core.node import GAP_MS, Node
from dynafast.net.sockets import ConnectionLimit, Make, tell_endpoints
from dynafast.shell.stalling import CHECK_NS, STALLED_NS
from dynafast.storage.descriptors import PEERS_MAX
from dynafast.storage.flushing import Flusher
from dynafast.storage.throttle import Throttle

# With 2 and 1 ms, rounds through trio took a quarter of the processor time of a node with 300 requests a second.
LIMIT_NS = 10_000_000  # one turn of the reactor; other tasks wait at most that long
PATIENCE_MS = 5  # the reactor itself waits so long for more events, which is cheaper than a round through trio
SPARSE_S = 0.02  # after such a silence it does not: the next event is probably as far away


class ReactorSockets:
    """See `dynafast.net.sockets.Sockets`."""

    def __init__(self, node: Node, flusher: Flusher, reader: Reader, throttle: Throttle) -> None:
        self._flusher = flusher
        self._reader = reader
        self._limit = ConnectionLimit()
        self.notice: Callable[[], None] = lambda: None
        self._reactor = Reactor(
            node.coordinator,
            most=self._limit.most,
            reserved=PEERS_MAX,
            flusher=flusher,
            flushed=node.coordinator.flushed,
            read=partial(reader.begin, node.coordinator),
            read_fd=reader.done,
            arrived=partial(reader.end, node.coordinator),
            go_on=node.go_on,
            gap_ms=GAP_MS,
            throttle=throttle,
        )

    def listen(self, listener: socket.socket, make: Make) -> None:
        """See `Sockets`."""
        self._reactor.listen(listener.fileno(), make, tell_endpoints)

    def add(self, sock: socket.socket, connection: Connection) -> None:
        """See `Sockets`."""
        self._reactor.add(sock.detach(), connection)

    def pump(self) -> None:
        """See `Sockets`."""
        self._reactor.pump()

    def flush(self) -> None:
        """See `Sockets`."""
        self._reactor.flush()

    def hurry(self, *, wanted: bool) -> None:
        """See `Sockets`."""
        self._reactor.patient = not wanted

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """See `Sockets`."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._check)
            task_status.started()
            patience_ms = PATIENCE_MS
            while True:
                is_quiet = self._reactor.turn(LIMIT_NS, patience_ms)
                self.notice()
                if is_quiet:
                    since = time.monotonic()
                    await trio.lowlevel.wait_readable(self._reactor.fd)
                    patience_ms = PATIENCE_MS if time.monotonic() - since < SPARSE_S else 0
                else:
                    patience_ms = PATIENCE_MS
                    await trio.lowlevel.checkpoint()

    def close(self) -> None:
        """See `Sockets`."""
        self._reactor.close()
        self._reader.close()
        self._flusher.close()

    async def _check(self) -> None:
        while True:
            await trio.sleep(CHECK_NS / 1e9)
            self._reactor.check(STALLED_NS)
            self._limit.refused(self._reactor.take_refused())
