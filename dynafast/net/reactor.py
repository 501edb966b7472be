"""The node's sockets on Linux: runs the compiled reactor (``_ext/wire/reactor.pyx``) in one trio task.

A round through trio costs more than a request. So under traffic, a turn of the reactor lasts until the next tick.

May not: use the core outside the trio thread.
"""

import os
import socket
import time
from collections.abc import Callable
from functools import partial

import trio

from dynafast._ext.storage.readers import ReaderPool
from dynafast._ext.wire.connection import Connection
from dynafast._ext.wire.reactor import Reactor
from dynafast.core.connections.closures import Closures, Limit
from dynafast.core.node import GAP_MS, Node
from dynafast.net.sockets import Make, tell_endpoints
from dynafast.shell.stalling import CHECK_NS, STALLED_NS
from dynafast.storage.descriptors import PEERS_MAX, for_connections
from dynafast.storage.syncer import Syncer
from dynafast.storage.throttle import Throttle

PATIENCE_MS = 10  # the reactor itself waits so long for more events, which is cheaper than a round through trio
SPARSE_S = 0.02  # after such a silence it does not: the next event is probably as far away


class ReactorSockets:
    """See `dynafast.net.sockets.Sockets`."""

    def __init__(self, node: Node, syncer: Syncer, reader: ReaderPool, throttle: Throttle) -> None:
        self._syncer = syncer
        self._reader = reader
        self._closures = node.runner.component(Closures)
        self._closures.most = for_connections()
        self.notice: Callable[[], None] = lambda: None
        self.tick_if_due: Callable[[], int] = lambda: 0
        self.rely_on_polling: Callable[..., None] = lambda **_: None
        self._reactor = Reactor(
            node.coordinator,
            most=self._closures.most,
            reserved=PEERS_MAX,
            syncer=syncer,
            synced=node.coordinator.synced,
            read=partial(reader.begin, node.coordinator),
            read_fd=reader.done,
            arrived=partial(reader.end, node.coordinator),
            run_slice=partial(_run_slice, node),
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

    def push(self, connection: Connection) -> None:
        """See `Sockets`."""
        self._reactor.push(connection)

    def sync(self) -> None:
        """See `Sockets`."""
        self._reactor.sync()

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
                is_quiet = self._reactor.turn(self.tick_if_due(), patience_ms)
                self.notice()
                self.tick_if_due()
                self.rely_on_polling(wanted=not is_quiet)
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
        self._syncer.close()

    async def _check(self) -> None:
        while True:
            await trio.sleep(CHECK_NS / 1e9)
            unread, unfinished = self._reactor.check(STALLED_NS)
            for connection in unread:
                self._closures.note(Limit.STALLED_OUTPUT, connection)
            for connection in unfinished:
                self._closures.note(Limit.UNFINISHED_MESSAGE, connection)
            if refused := self._reactor.take_refused():
                self._closures.note(Limit.OPEN_FILES, count=refused)


def _run_slice(node: Node) -> bool:
    """Continue long work. Between slices, offer the core to whatever requests wait for, such as the fsync thread."""
    admission = node.runner.admission
    if admission.eager and not admission.is_idle:
        os.sched_yield()
    return node.run_slice()
