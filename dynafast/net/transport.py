"""The node's sockets with a trio task for each connection. This works on all systems; on Linux the reactor is faster.

Output is sent at once as far as the socket takes it. A short-lived task sends the rest. While a peer or client does not
take its output, nothing more is read from it: that is the back-pressure. May not: look into the bytes.
"""

import errno
import math
import socket
import time
from collections.abc import Callable
from contextlib import suppress

import trio

from dynafast._ext.storage.readers import ReaderPool
from dynafast._ext.wire.connection import Connection
from dynafast.core.connections.closures import Closures, Limit
from dynafast.core.node import GAP_MS, Node
from dynafast.net.sockets import Make, tell_endpoints
from dynafast.shell.stalling import NOT_SENT_MAX, STALLED_NS
from dynafast.storage.descriptors import PEERS_MAX, for_connections
from dynafast.storage.syncer import Syncer
from dynafast.storage.throttle import Throttle

ACCEPT_PAUSE_S = 0.05
READ_SIZE = 256 * 1024
STALLED_S = STALLED_NS / 1e9
TCP_NOTSENT_LOWAT: int = getattr(socket, "TCP_NOTSENT_LOWAT", 25)  # a Python built with old Linux headers lacks it


class StreamSockets:
    """See `dynafast.net.sockets.Sockets`."""

    def __init__(
        self, node: Node, turn: Callable[[], None], syncer: Syncer, reader: ReaderPool, throttle: Throttle
    ) -> None:
        self._node = node
        self._turn = turn
        self._syncer = syncer
        self._reader = reader
        self._throttle = throttle
        self._most = for_connections()
        self._closures = node.runner.component(Closures)
        self._closures.most = self._most
        self._transports: dict[Connection, Transport] = {}
        self._listeners: list[tuple[socket.socket, Make]] = []
        self._sync = trio.Event()
        self._work = trio.Event()
        self._round = trio.Event()
        self._nursery: trio.Nursery
        self.notice: Callable[[], None] = lambda: None
        self.tick_if_due: Callable[[], int] = lambda: 0
        self.rely_on_polling: Callable[..., None] = lambda **_: None

    def listen(self, listener: socket.socket, make: Make) -> None:
        """See `Sockets`."""
        self._listeners.append((listener, make))

    def add(self, sock: socket.socket, connection: Connection) -> None:
        """See `Sockets`."""
        sock.setblocking(False)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        transport = Transport(sock, connection, self._turn, self.pump, self._throttle, self._closures)
        self._transports[connection] = transport
        self._nursery.start_soon(self._serve, connection, transport)

    def pump(self) -> None:
        """See `Sockets`."""
        for connection in self._node.take_dirty():
            self.push(connection)
        self._reader.begin(self._node.coordinator)
        if self._node.sync_wanted:
            self.sync()
        if self._node.has_work:
            self._work.set()
        if self._node.requests_wait:
            self._round.set()
        self.notice()

    def push(self, connection: Connection) -> None:
        """See `Sockets`."""
        transport = self._transports.get(connection)
        if transport is not None:
            transport.push()

    def sync(self) -> None:
        """See `Sockets`."""
        self._sync.set()

    def hurry(self, *, wanted: bool) -> None:
        """See `Sockets`. Trio gives all tasks their turn anyway."""

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """See `Sockets`."""
        async with trio.open_nursery() as self._nursery:
            for listener, make in self._listeners:
                self._nursery.start_soon(self._accept, listener, make)
            self._nursery.start_soon(self._take_what_is_read)
            self._nursery.start_soon(self._run_slices)
            self._nursery.start_soon(self._begin_rounds)
            task_status.started()
            await self._sync_as_wanted()

    def close(self) -> None:
        """See `Sockets`. The tasks of the connections have closed all sockets when they ended."""
        self._reader.close()
        self._syncer.close()

    async def _serve(self, connection: Connection, transport: Transport) -> None:
        try:
            await transport.run()
        finally:
            del self._transports[connection]

    async def _accept(self, listener: socket.socket, make: Make) -> None:
        while True:
            await trio.lowlevel.wait_readable(listener)
            try:
                sock, _ = listener.accept()
            except BlockingIOError, ConnectionAbortedError:
                continue
            except OSError as error:
                if error.errno not in {errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM}:
                    raise
                self._closures.note(Limit.OPEN_FILES)
                await trio.sleep(ACCEPT_PAUSE_S)  # no file descriptor is free: serve the present connections first
                continue
            count, most = len(self._transports), self._most
            connection = make(crowded=count >= most) if count < most + PEERS_MAX else None
            if connection is not None:
                tell_endpoints(sock.fileno(), connection)
                self.add(sock, connection)
            else:
                sock.close()
                self._closures.note(Limit.OPEN_FILES)

    async def _sync_as_wanted(self) -> None:
        """Sync when asked, one sync at a time. All that arrives during one sync shares the next one."""
        while True:
            await self._sync.wait()
            self._sync = trio.Event()
            self._syncer.begin()
            await trio.lowlevel.wait_readable(self._syncer.done)
            sequence = self._syncer.end()
            self._turn()
            self._node.synced(sequence)
            self.pump()

    async def _take_what_is_read(self) -> None:
        while True:
            await trio.lowlevel.wait_readable(self._reader.done)
            self._turn()
            self._reader.end(self._node.coordinator)
            self.pump()

    async def _begin_rounds(self) -> None:
        while True:
            await self._round.wait()  # the tasks of the connections get their turns meanwhile
            self._round = trio.Event()
            self._turn()
            self._node.next_round()
            self.pump()

    async def _run_slices(self) -> None:
        eager = False
        while True:
            await self._work.wait()
            await trio.sleep(0 if eager else GAP_MS / 1000)
            self._work = trio.Event()
            self._turn()
            eager = self._node.run_slice()
            self.pump()


class Transport:
    """Moves the bytes between one socket and its connection in the core.

    Args:
        sock: a connected, non-blocking stream socket. This object owns it, and closes it.
        connection: the core's connection.
        turn: tells the core the time; called each time before the core gets anything.
        pump: sends what the core has produced for any connection; called each time after the core got something.
        throttle: tells how long the connection is not read after it has written.
        closures: is told if the connection stalls.
    """

    def __init__(
        self,
        sock: socket.socket,
        connection: Connection,
        turn: Callable[[], None],
        pump: Callable[[], None],
        throttle: Throttle,
        closures: Closures,
    ) -> None:
        self._closures = closures
        self._sock = sock
        self._connection = connection
        self._turn = turn
        self._pump = pump
        self._throttle = throttle
        self._nursery: trio.Nursery | None = None
        self._rest = memoryview(b"")
        self._sending = self._is_paced = False
        self._taken = trio.Event()

    async def run(self) -> None:
        """Serve the connection until one side closes it, then tell the core."""
        try:
            async with trio.open_nursery() as self._nursery:
                self.push()
                await self._read()
                self._nursery.cancel_scope.cancel()
        finally:
            self._nursery = None
            self._sock.close()
            self._turn()
            self._connection.drop()
            self._pump()

    def push(self) -> None:
        """Send the output of the connection. Must be called whenever there is some."""
        if self._nursery is None or self._sending:
            return
        while self._take():
            if not self._send_some():
                self._sending = True
                self._nursery.start_soon(self._drain)
                self._taken.set()  # a Redis client is read ahead now
                return
        self._taken.set()
        if self._connection.closing:
            self._nursery.cancel_scope.cancel()

    def _take(self) -> bool:
        """Take the next output from the connection. Return whether there is any."""
        self._rest = self._output()
        if not self._rest and self._connection.full:
            self._turn()
            self._connection.resume()
            self._rest = self._output()
        self._connection.left(len(self._rest))
        return bool(self._rest)

    def _output(self) -> memoryview:
        """Return what the connection has to send, encrypted if it has TLS."""
        data, tls = self._connection.take(), self._connection.filter
        if self._connection.unsent and not self._is_paced:  # small messages can pass only what the socket has not taken
            self._is_paced = True
            with suppress(OSError):
                self._sock.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, NOT_SENT_MAX)
        try:
            return memoryview(data if tls is None else tls.seal(data))
        except OSError:
            self._connection.close()
            return memoryview(b"")

    def _send_some(self) -> bool:
        """Send as much as the socket takes without waiting. Return whether nothing is left."""
        try:
            sent = self._sock.send(self._rest)
        except BlockingIOError:
            return False
        except OSError as error:
            self._rest = memoryview(b"")
            # A link ends only once all input is read, since a stopping peer says last what it has not executed.
            reads_on = isinstance(error, ConnectionError) and self._connection.role == "link"
            if self._nursery is not None and not reads_on:
                self._nursery.cancel_scope.cancel()
            return True
        self._rest = self._rest[sent:]
        self._connection.left(len(self._rest))
        return not self._rest

    async def _drain(self) -> None:
        """Send all output as the socket takes it, then end."""
        while True:
            if not self._rest and not self._take():
                break
            inbox_bytes = self._connection.inbox_bytes
            with trio.move_on_after(STALLED_S) as patience:
                await trio.lowlevel.wait_writable(self._sock)
            if patience.cancelled_caught and self._connection.inbox_bytes == inbox_bytes:
                self._closures.note(Limit.STALLED_OUTPUT, self._connection)
                break
            self._send_some()
            self._taken.set()
        stalled = bool(self._rest)
        self._sending = False
        self._pump()  # input that had to wait may have been handled, and have caused output for other connections
        self._taken.set()
        if (stalled or self._connection.closing) and self._nursery is not None:
            self._nursery.cancel_scope.cancel()

    async def _feed(self, data: bytes) -> None:
        """Hand *data* to the core, and wait if it has caused writes while writers are throttled."""
        now_ns = time.monotonic_ns()
        self._throttle.charge(now_ns)  # what others have written
        if data:
            self._connection.feed(data)
        self._pump()
        if until_ns := self._throttle.charge(now_ns):
            await trio.sleep((until_ns - now_ns) / 1e9)

    def _has_no_more_input(self) -> bool:
        """Whether the other side has closed its end, and all of its bytes are read."""
        try:
            return not self._sock.recv(1, socket.MSG_PEEK)
        except OSError as error:
            return not isinstance(error, BlockingIOError)

    async def _read(self) -> None:
        while not self._connection.closing:
            patience_s = STALLED_S if self._connection.unfinished else math.inf
            with trio.move_on_after(patience_s) as patience:
                await trio.lowlevel.wait_readable(self._sock)
            if patience.cancelled_caught:
                self._turn()
                if not self._connection.closing:
                    self._closures.note(Limit.UNFINISHED_MESSAGE, self._connection)
                self._connection.give_up()
                self._pump()
                break
            try:
                data = self._sock.recv(READ_SIZE)
            except BlockingIOError:
                continue
            except OSError:
                return
            self._turn()
            if self._connection.follows_freeze and self._has_no_more_input() and self._connection.cancel():
                return
            if not data and self._connection.end_input():
                return
            if data and (tls := self._connection.filter) is not None:
                try:
                    data = tls.open(data)
                except OSError:
                    self.push()  # says why, if the other side understands it
                    return
                self.push()  # the handshake may have something to say
            await self._feed(data)
            while not self._connection.may_read() or (self._throttle.rate and self._connection.full):
                self._taken = trio.Event()
                await self._taken.wait()
        while self._sending:  # the connection is closing: send the last response first
            self._taken = trio.Event()
            await self._taken.wait()
