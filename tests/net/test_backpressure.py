"""Input that must wait, and output that a socket does not take, over real sockets and with each shell."""

import socket

import pytest
import trio

from dynafast._ext.codec import FrameReader
from dynafast.protocol import Op
from tests.core.harness import Cluster
from tests.net.sockets import KINDS, MIB, Server, put, serving, tcp_pair, until
from tests.oracle import resp

pytestmark = [pytest.mark.trio, pytest.mark.parametrize("kind", KINDS)]


def redis_client(server: Server) -> trio.SocketStream:
    near, far = tcp_pair()
    near.setblocking(False)
    server.sockets.add(near, server.node.accept_redis())
    return trio.SocketStream(trio.socket.from_stdlib_socket(far))


async def receive(stream, size):
    data = bytearray()
    while len(data) < size and (piece := await stream.receive_some(MIB)):
        data += piece
    return bytes(data)


async def test_far_more_requests_than_a_round_begins_are_all_served(kind):
    async with serving(kind) as server:
        server.node.coordinator.budget.allowance = 32
        client = await server.client()
        await client.send(*[[Op.GET, id, b"key", {"timeout": 60_000}] for id in range(1, 5001)])
        assert [(await client.receive())[:2] for _ in range(5000)] == [[Op.FOUND, id] for id in range(1, 5001)]


async def test_requests_that_wait_are_executed_although_their_client_sends_no_more(kind):
    async with serving(kind) as server:
        client = await server.client()
        with server.holding_syncs():
            await client.send(*[put(id, b"%d" % id, b"value") for id in range(1, 701)])
            await client.stream.send_eof()
            await until(lambda: server.node.coordinator.budget.in_flight == 512)
            await trio.sleep(0.05)  # the node reads the end of the input
        await until(lambda: server.node.coordinator.writes == 700)


async def test_a_redis_client_may_send_a_long_pipeline_before_it_reads(kind):
    word = b"x" * 4000
    async with serving(kind) as server, redis_client(server) as stream:
        await stream.send_all(resp.command(b"ECHO", word) * 10_000)
        replies = b"$4000\r\n%b\r\n" % word * 10_000
        assert await receive(stream, len(replies)) == replies
        assert server.node.coordinator.inbox_bytes == 0


async def test_a_pipeline_that_is_never_read_takes_bounded_memory(kind):
    commands = resp.command(b"ECHO", b"x" * 4000) * 250
    async with serving(kind) as server, redis_client(server) as stream:
        requests = server.node.coordinator
        async with trio.open_nursery() as nursery:

            async def send():
                while True:
                    await stream.send_all(commands)

            nursery.start_soon(send)
            await until(lambda: requests.inbox_bytes >= 128 * MIB)
            other = await server.client()
            assert (await other.ask(*put(1, b"key", b"value")))[0] == Op.WRITTEN
            await trio.sleep(0.1)
            assert requests.inbox_bytes < 129 * MIB
            nursery.cancel_scope.cancel()
        await stream.aclose()
        await until(lambda: requests.inbox_bytes == 0)


async def test_a_small_write_passes_a_large_one_that_a_peers_socket_has_not_taken(kind):
    cluster = Cluster(2, replicas=2)
    member, other = cluster.members
    link = member.node.cluster.peers[other.node.cluster.own.id].link
    async with serving(kind, member) as server:
        near, far = tcp_pair()
        far.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 * 1024)
        near.setblocking(False)
        server.sockets.add(near, link)
        client, reader, keys, before = await server.client(), FrameReader(), [], 0
        await client.send(put(1, b"large", bytes(8 * MIB)), put(2, b"small", b"value"))
        await until(lambda: server.node.coordinator.budget.begun >= 1024 + 2)
        async with trio.SocketStream(trio.socket.from_stdlib_socket(far)) as stream:
            while len(keys) < 2:
                data = await stream.receive_some()
                keys += [message[2] for message in reader.feed(data)]
                before += 0 if keys else len(data)
        assert keys == [b"small", b"large"]
        assert before < MIB
