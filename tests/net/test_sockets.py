"""What moves the bytes of a node, over real sockets: one suite for each way that this system has."""

import gc
import socket
import struct
import threading
import time
from dataclasses import replace
from typing import Any

import cbor2
import pytest
import trio
import trio.testing

from dynafast._ext.storage import readers
from dynafast._ext.wire.connection import Connection
from dynafast.core.connections.closures import Closures, Limit
from dynafast.core.membership.join import hello
from dynafast.errors import StoreError
from dynafast.net.choice import Kind
from dynafast.protocol import Op, messages
from dynafast.storage import throttle
from tests.core.harness import Cluster, framed
from tests.core.stories import okey
from tests.net.sockets import KINDS, LIMIT_S, MIB, PATIENCE_S, Client, Server, put, serving, tcp_pair, until

MODULES = {"streams": "dynafast.net.transport", "reactor": "dynafast.net.reactor"}

pytestmark = [pytest.mark.trio, pytest.mark.parametrize("kind", KINDS)]


async def test_put_then_get_answers_the_value_after_a_flush(kind: Kind) -> None:
    async with serving(kind) as server:
        client = await server.client()
        assert (await client.ask(*put(1, b"k", b"v")))[0] == Op.WRITTEN
        assert server.syncs > 0
        answer = await client.ask(Op.GET, 2, b"k", None)
        assert answer[:2] == [Op.FOUND, 2]
        assert answer[2][0][4] == b"v"


async def test_the_fsync_of_a_write_runs_beside_long_work(kind):
    if kind != "reactor":
        pytest.skip("trio decides the order of its tasks")
    async with serving(kind) as server:
        client, requests = await server.client(), server.node.coordinator
        syncing, overlaps = threading.Event(), []
        server.before_sync = syncing.set

        def work():
            if requests.writes:
                overlaps.append(syncing.wait(PATIENCE_S))
            else:
                server.node.runner.admission.later(work)

        server.node.runner.admission.later(work)
        await client.ask(Op.GET, 1, b"k", None)
        await trio.sleep(0.05)
        assert (await client.ask(*put(2, b"k", b"v")))[0] == Op.WRITTEN
        await until(lambda: overlaps)
        assert overlaps == [True]


async def test_frames_come_in_any_pieces(kind: Kind) -> None:
    async with serving(kind) as server:
        client = await server.client()
        data = framed(cbor2.dumps([int(item) if i == 0 else item for i, item in enumerate(put(1, b"k", b"v"))]))
        for byte in data + framed(cbor2.dumps([int(Op.GET), 2, b"k", None])):
            await client.stream.send_all(bytes([byte]))
        assert {(await client.receive())[0] for _ in range(2)} == {Op.WRITTEN, Op.FOUND}


async def test_many_requests_of_many_connections_are_answered(kind: Kind) -> None:
    async with serving(kind) as server:
        clients = [await server.client() for _ in range(40)]
        for number, client in enumerate(clients):
            await client.send(*[put(i, b"%d/%d" % (number, i), b"x" * i) for i in range(1, 50)])
        for number, client in enumerate(clients):
            assert {(await client.receive())[1] for _ in range(1, 50)} == set(range(1, 50))
            found = await client.ask(Op.GET, 99, b"%d/%d" % (number, 49), None)
            assert found[2][0][4] == b"x" * 49
        assert server.syncs < 40 * 49  # writes shared flushes


async def test_large_values_pass_both_ways(kind: Kind) -> None:
    value = bytes(range(256)) * (32 * 1024)  # 8 MiB, the longest
    async with serving(kind) as server:
        client = await server.client()
        assert (await client.ask(*put(1, b"large", value)))[0] == Op.WRITTEN
        assert (await client.ask(Op.GET, 2, b"large", None))[2][0][4] == value


async def test_a_client_that_does_not_read_is_not_read_from_and_holds_up_nobody(kind: Kind) -> None:
    async with serving(kind) as server:
        greedy, other = await server.client(), await server.client()
        await other.ask(*put(1, b"k", b"x" * MIB))
        asked = 0

        async def ask_on() -> None:
            nonlocal asked
            while True:
                # These wait while the socket fills, and a node may refuse them after a quarter of their timeout.
                await greedy.send(*[[Op.GET, asked + i, b"k", {"timeout": 60_000}] for i in range(10)])
                asked += 10

        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask_on)
            before = -1
            with trio.fail_after(PATIENCE_S):
                while before != asked:  # until the node takes no more
                    before = asked
                    for _ in range(20):
                        assert (await other.ask(Op.GET, 1, b"none", None))[0] == Op.FOUND
                    await trio.sleep(0.1)
            nursery.cancel_scope.cancel()
        assert max(end.unsent for end in ends()) <= 6 * MIB
        with trio.fail_after(PATIENCE_S):
            for _ in range(50):  # once it reads, it gets what it asked for
                assert (await greedy.receive())[2][0][4] == b"x" * MIB


def ends() -> list[Connection]:
    """Every connection of the node's clients."""
    # Not isinstance: it would wake up the lazy objects of libraries that other tests have loaded.
    return [found for found in gc.get_objects() if type(found) is Connection and found.role == "client"]


async def test_clients_above_the_limit_are_refused_and_those_that_there_are_served(
    kind: Kind, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """The store keeps the descriptors it needs; once some are free again, others come in."""
    monkeypatch.setattr(f"{MODULES[kind]}.for_connections", lambda: 3)
    async with serving(kind) as server:
        clients = [await server.client() for _ in range(3)]
        for _ in range(20):
            with pytest.raises(AssertionError):  # a peer would get in, but a client is refused
                await server.client()
        assert (await clients[0].ask(*put(1, b"k", b"v")))[0] == Op.WRITTEN
        await until(lambda: server.node.runner.component(Closures).counts[Limit.OPEN_FILES] == 20)
        await clients[2].stream.aclose()
        with trio.fail_after(PATIENCE_S):
            while True:
                try:
                    newcomer = await server.client()
                    break
                except AssertionError, trio.BrokenResourceError:  # it was closed: the one that left is still counted
                    await trio.sleep(0.005)
        assert (await newcomer.ask(Op.GET, 1, b"k", None))[0] == Op.FOUND


async def test_a_peer_gets_in_when_clients_have_all_connections(kind: Kind, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"{MODULES[kind]}.for_connections", lambda: 1)
    async with serving(kind) as server:
        await server.client()
        own = replace(server.node.cluster.own, id=b"87654321", name="new")
        peer = Client(await trio.open_tcp_stream(*server.listener.getsockname()))
        server.clients.append(peer)
        assert (await peer.ask(Op.HELLO, 0, hello(own, cluster=None, to=None)))[0] == Op.HELLO


async def test_connections_that_stall_are_counted_by_their_limit(kind: Kind, monkeypatch: pytest.MonkeyPatch) -> None:
    async with serving(kind) as server:
        deaf, mute, idle = await server.client(), await server.client(), await server.client()
        await idle.ask(*put(1, b"k", b"x" * MIB))
        monkeypatch.setattr(f"{MODULES[kind]}.{'STALLED_S' if kind == 'streams' else 'STALLED_NS'}", 0)
        await deaf.send(*[[Op.GET, number, b"k", None] for number in range(40)])
        await mute.stream.send_all(b"\0\0")
        counts = server.node.runner.component(Closures).counts
        await until(lambda: sum(counts.values()) == 2)
        assert (counts[Limit.STALLED_OUTPUT], counts[Limit.UNFINISHED_MESSAGE]) == (1, 1)
        assert (await idle.ask(Op.GET, 2, b"none", None))[0] == Op.FOUND


async def test_lost_framing_is_answered_then_closed(kind: Kind) -> None:
    async with serving(kind) as server:
        client = await server.client()
        await client.stream.send_all(b"\xff\xff\xff\xff")
        assert (await client.receive())[:3] == [Op.ERROR, 0, "bad-request"]
        assert await client.stream.receive_some() == b""


async def test_a_client_that_goes_is_forgotten_with_its_requests(kind: Kind) -> None:
    async with serving(kind) as server:
        client, other = await server.client(), await server.client()
        with server.holding_syncs():
            await client.send(put(1, b"k", b"v"))
            await until(lambda: server.node.busy > 0)
            await client.stream.aclose()
            assert (await other.ask(Op.GET, 1, b"none", None))[0] == Op.FOUND  # a flush under way holds up no read
        await until(lambda: server.node.busy == 0)
        assert (await other.ask(Op.GET, 2, b"k", None))[2][0][4] == b"v"


async def test_what_arrives_during_a_flush_shares_the_next_one(kind: Kind) -> None:
    async with serving(kind) as server:
        clients = [await server.client() for _ in range(20)]
        with server.holding_syncs():
            for number, client in enumerate(clients):
                await client.send(put(1, b"%d" % number, b"v"))
            await until(lambda: server.node.busy >= 2 * len(clients))  # each is pending and waits for a flush
        for client in clients:
            assert (await client.receive())[0] == Op.WRITTEN
        assert server.syncs <= 3


async def test_a_failed_flush_ends_the_service_and_answers_nothing(kind: Kind) -> None:
    def fail() -> None:
        raise StoreError("the disk is gone")

    told: list[Any] = []
    with pytest.RaisesGroup(StoreError, flatten_subgroups=True, allow_unwrapped=True):
        async with serving(kind) as server:
            server.before_sync = fail
            client = await server.client()
            await client.send(put(1, b"k", b"v"))
            told.append(await client.stream.receive_some())
    assert told in ([], [b""])


async def test_a_dialled_connection_is_served(kind: Kind) -> None:
    async with serving(kind) as server:
        near, far = tcp_pair()
        far.setblocking(False)
        server.sockets.add(far, server.node.accept())
        near.setblocking(False)
        client = await server.greet(trio.SocketStream(trio.socket.from_stdlib_socket(near)))
        assert (await client.ask(Op.GET, 1, b"none", None))[0] == Op.FOUND


async def test_all_connections_end_with_the_service(kind: Kind) -> None:
    async with serving(kind) as server:
        near, far = tcp_pair()
        far.setblocking(False)
        server.sockets.add(far, server.node.accept())
        await server.client()
    with near:
        near.settimeout(PATIENCE_S)
        assert near.recv(1) == b""


def cold(server: Server) -> None:
    """From now on everything is on the disk alone, and reads of it hang."""
    server.store.cold = None
    server.node.cluster.replica.hot.drop(okey(b"cold"))
    server.may_read.clear()


async def filled(server: Server) -> Client:
    client = await server.client()
    for id, key in enumerate((b"cold", b"hot"), 1):
        assert (await client.ask(Op.PUT, id, key, b"1", None, key.ljust(16), {}))[0] == Op.WRITTEN
    return client


async def begin_a_read(server: Server) -> None:
    """Let a read of the disk hang."""
    client = await filled(server)
    cold(server)
    await client.send([Op.GET, 900, b"cold", {}])
    with trio.fail_after(PATIENCE_S):
        while not server.reader.busy:
            await trio.sleep(0.001)


async def test_reads_of_a_disk_that_hangs_hold_up_nothing_else(kind: Kind) -> None:
    """What is in memory is read, new keys are written and pings are answered while reads of the disk hang."""
    async with serving(kind) as server:
        client = await filled(server)
        cold(server)
        await client.send([Op.GET, 900, b"cold", {}])
        for id in range(100, 200):
            assert (await client.ask(Op.GET, id, b"hot", {}))[:2] == [Op.FOUND, id]
            assert (await client.ask(Op.PING, 1000 + id))[1] == 1000 + id
        server.may_read.set()
        assert (await client.receive())[:2] == [Op.FOUND, 900]


async def test_the_throttle_delays_writers_and_refuses_nothing(kind: Kind) -> None:
    async with serving(kind) as server:
        writer, reader = await filled(server), await server.client()
        server.throttle.adjust(1.0)
        begun = time.monotonic()
        for id in range(10, 14):
            assert (await writer.ask(*put(id, b"%d" % id, bytes(throttle.RATE_MIN // 10))))[:2] == [Op.WRITTEN, id]
        assert time.monotonic() - begun > 0.3
        delayed_ns = server.throttle.delayed_ns
        for id in range(20, 40):
            assert (await reader.ask(Op.GET, id, b"hot", {}))[:2] == [Op.FOUND, id]
        assert server.throttle.delayed_ns == delayed_ns


async def test_requests_are_answered_while_a_scan_goes_on(kind: Kind) -> None:
    async with serving(kind) as server:
        client = await server.client()
        keys = [b"%d" % number for number in range(400)]
        server.store.scan_limit = 64
        for id, key in enumerate(keys, 1):
            assert (await client.ask(Op.PUT, id, key, b"1", None, key.ljust(16), {}))[0] == Op.WRITTEN
        await client.send([Op.SCAN, 900, None], [Op.GET, 901, b"1", {}])
        assert (await client.receive())[:2] == [Op.FOUND, 901]
        op, id, answer = await client.receive()
        assert (op, id, sorted(answer["keys"])) == (Op.OK, 900, sorted(keys))


async def test_many_cold_reads_are_all_answered(kind: Kind) -> None:
    async with serving(kind) as server:
        client = await filled(server)
        server.store.cold = None
        await client.send(*[[Op.GET, id, b"%d" % (id % 400), {}] for id in range(100, 900)])
        assert sorted([(await client.receive())[1] for _ in range(100, 900)]) == list(range(100, 900))


async def test_a_bug_in_a_reading_thread_ends_the_node(kind: Kind) -> None:
    with pytest.RaisesGroup(ZeroDivisionError, flatten_subgroups=True, allow_unwrapped=True):
        async with serving(kind) as server:
            client = await filled(server)
            server.store.get_many = lambda _keys: 1 // 0  # type: ignore[assignment]
            server.store.cold = {b"cold"}
            server.node.cluster.replica.hot.drop(okey(b"cold"))
            await client.send([Op.GET, 900, b"cold", {}])
            await trio.sleep(LIMIT_S)


async def test_closing_waits_for_a_read_of_a_disk_that_hangs_and_not_for_ever(
    kind: Kind, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(readers, "JOIN_S", 0.2)
    servers = []

    async def end_during_a_read() -> None:
        async with serving(kind) as server:
            servers.append(server)
            await begin_a_read(server)

    with pytest.raises(StoreError, match="a read did not finish"):
        await end_during_a_read()
    servers[0].may_read.set()


async def test_closing_during_a_read_ends_as_it_does(kind: Kind) -> None:
    async with serving(kind) as server:
        await begin_a_read(server)
        threading.Timer(0.05, server.may_read.set).start()
    assert not any(thread.name == "read" and thread.is_alive() for thread in threading.enumerate())


@pytest.mark.parametrize("how", ["closed", "reset"])
async def test_requests_that_arrived_are_executed_though_their_client_is_gone(kind: Kind, how: str) -> None:
    """So it is after a pause too; the simulator does the same."""
    async with serving(kind) as server:
        client = socket.create_connection(server.listener.getsockname())  # from here on the event loop has no turn
        hello = [int(Op.HELLO), 0, {"version": 1, "role": "client"}]
        client.sendall(b"".join(framed(cbor2.dumps(message)) for message in (hello, put(1, b"key", b"value"))))
        if how == "reset":
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.close()
        await until(lambda: server.store.get(okey(b"key")) is not None)


async def test_the_notice_of_a_stopping_peer_is_read_although_a_request_to_it_fails_first(kind):
    cluster = Cluster(2)
    member, stopping = cluster.members
    peer = member.node.cluster.peers[stopping.node.cluster.own.id]
    async with serving(kind, member) as server:
        near, far = tcp_pair()
        near.setblocking(False)
        server.sockets.add(near, peer.link)
        await trio.testing.wait_all_tasks_blocked()
        far.sendall(framed(cbor2.dumps([int(Op.ERROR), 0, "stopping", "not executed", {}])))
        far.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))  # closing resets it
        far.close()
        errors = []
        member.node.runner.call(peer, messages.Ping(), 60_000, lambda _result, error: errors.append(error))
        server.sockets.pump()
        await until(lambda: errors)
        assert errors[0].code == "stopping"
