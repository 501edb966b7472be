"""A node and a client on real sockets, in the process of the test."""

import socket
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from typing import Any

import cbor2
import trio

from dynafast._ext.storage.readers import ReaderPool
from dynafast.errors import StoreError
from dynafast.net.choice import Kind, make_sockets
from dynafast.net.sockets import Sockets
from dynafast.protocol import Op
from dynafast.storage.syncer import ThreadSyncer
from dynafast.storage.throttle import Throttle
from dynafast.system.monotonic import monotonic_ns
from tests.core.harness import Cluster, Member, framed

PATIENCE_S = 20.0
LIMIT_S = 60.0
MIB = 1024 * 1024
KINDS = ["streams", *["reactor"] * (sys.platform == "linux")]


def tcp_pair() -> tuple[socket.socket, socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        near = socket.create_connection(listener.getsockname())
        far, _ = listener.accept()
    return near, far


async def until(condition: Callable[[], bool]) -> None:
    with trio.fail_after(PATIENCE_S):
        while not condition():
            await trio.sleep(0.005)


class Server:
    """One node behind real sockets, on a free port of loopback."""

    def __init__(self, kind: Kind, member: Member | None = None) -> None:
        member = member or Cluster(1, partitions=1, replicas=1, r=1, w=1).members[0]
        self.node, self.store = member.node, member.store
        self.syncs = 0
        self._turned_ns = 0
        self.may_read = threading.Event()  # a slow disk: reads of it hang until this is set
        self.may_read.set()
        self.clients: list[Client] = []
        self.before_sync: Callable[[], None] = lambda: None
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.listener.setblocking(False)
        self.reader = ReaderPool(self._get_many)
        self.throttle = Throttle(lambda: self.store._accepted_bytes)
        self.sockets: Sockets = make_sockets(
            kind, self.node, self._turn, ThreadSyncer(self._sync), self.reader, self.throttle
        )
        self.sockets.listen(self.listener, self.node.accept)

    def _turn(self) -> None:
        """Tell the time. This node has no ticks, so a pause ends in steps, or it would count as a freeze."""
        now_ns, wall_ms = monotonic_ns(), time.time_ns() // 1_000_000
        for ago_ms in (600, 300, 0):
            if (step_ns := now_ns - ago_ms * 1_000_000) >= self._turned_ns:
                self.node.at(step_ns, wall_ms - ago_ms)
        self._turned_ns = now_ns

    def _sync(self) -> int:
        self.before_sync()
        self.syncs += 1
        return self.node.cluster.store.sync()

    def _get_many(self, keys: Sequence[bytes]) -> list[bytes | StoreError | None]:
        self.may_read.wait(PATIENCE_S)
        return self.store.get_many(keys)

    @contextmanager
    def holding_syncs(self) -> Iterator[None]:
        """Let flushes hang meanwhile."""
        held = [True]

        def wait() -> None:
            deadline = time.monotonic() + PATIENCE_S
            while held and time.monotonic() < deadline:
                time.sleep(0.001)

        self.before_sync = wait
        try:
            yield
        finally:
            held.clear()

    async def client(self) -> Client:
        stream = await trio.open_tcp_stream(*self.listener.getsockname())
        return await self.greet(stream)

    async def greet(self, stream: trio.SocketStream) -> Client:
        client = Client(stream)
        self.clients.append(client)
        assert (await client.ask(Op.HELLO, 0, {"version": 1, "role": "client"}))[0] == Op.HELLO
        return client


class Client:
    """A client's end; reads frames with plain cbor2."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self.stream = stream
        self._rest = b""

    async def send(self, *messages: list[Any]) -> None:
        await self.stream.send_all(b"".join(framed(cbor2.dumps([int(op), *rest])) for op, *rest in messages))

    async def _need(self, size: int) -> None:
        while len(self._rest) < size:
            data = await self.stream.receive_some()
            assert data, "the node closed the connection"
            self._rest += data

    async def receive(self) -> list[Any]:
        await self._need(4)
        size = int.from_bytes(self._rest[:4], "big")
        await self._need(4 + size)
        message, self._rest = self._rest[4 : 4 + size], self._rest[4 + size :]
        return list(cbor2.loads(message))

    async def ask(self, *message: Any) -> list[Any]:
        await self.send(list(message))
        return await self.receive()


@asynccontextmanager
async def serving(kind: Kind, member: Member | None = None) -> AsyncIterator[Server]:
    server = Server(kind, member)
    try:
        with trio.fail_after(LIMIT_S):
            async with trio.open_nursery() as nursery:
                await nursery.start(server.sockets.run)
                yield server
                nursery.cancel_scope.cancel()
    finally:
        server.sockets.close()
        server.listener.close()
        for client in server.clients:
            await trio.aclose_forcefully(client.stream)


def put(id: int, key: bytes, value: bytes) -> list[Any]:
    return [Op.PUT, id, key, value, None, id.to_bytes(16, "big"), {"overwrite": True}]
