"""What the reactor alone has: it gives up stalled ends when it is asked to look (streams: `test_transport`)."""

import os
import sys
import time

import cbor2
import pytest
import trio

from dynafast.core.node import Node
from dynafast.protocol import Op
from dynafast.system.monotonic import monotonic_ns
from tests.core.harness import framed
from tests.net.sockets import MIB, PATIENCE_S, put, serving

pytestmark = [
    pytest.mark.trio,
    pytest.mark.skipif(sys.platform != "linux", reason="the reactor is made of epoll, which Linux alone has"),
]


async def test_half_a_frame_and_then_silence_is_answered_and_closed() -> None:
    async with serving("reactor") as server:
        client = await server.client()
        await client.stream.send_all(framed(cbor2.dumps([int(Op.GET), 2, b"k", None]))[:-1])
        with trio.fail_after(PATIENCE_S):
            answer = None
            while answer is None:
                server.sockets._reactor.check(0)  # type: ignore[attr-defined]
                with trio.move_on_after(0.01):
                    answer = await client.receive()
        assert answer[:3] == [Op.ERROR, 0, "bad-request"]
        assert await client.stream.receive_some() == b""


async def test_silence_between_frames_is_no_fault() -> None:
    async with serving("reactor") as server:
        client = await server.client()
        assert (await client.ask(Op.GET, 1, b"k", None))[0] == Op.FOUND
        server.sockets._reactor.check(0)  # type: ignore[attr-defined]
        assert (await client.ask(Op.GET, 2, b"k", None))[0] == Op.FOUND


async def test_the_reactor_does_not_wait_while_another_task_needs_its_turn() -> None:
    async with serving("reactor") as server:
        server.sockets.hurry(wanted=True)
        begun = time.monotonic()
        assert server.sockets._reactor.turn(10**11, 60_000)  # type: ignore[attr-defined]
        assert time.monotonic() - begun < 30


async def test_an_end_that_takes_no_output_is_given_up() -> None:
    async with serving("reactor") as server:
        client, other = await server.client(), await server.client()
        await other.ask(*put(1, b"k", b"x" * MIB))
        await client.send(*[[Op.GET, number, b"k", None] for number in range(40)])
        with trio.fail_after(PATIENCE_S):
            while len(server.sockets._reactor) == 2:  # type: ignore[attr-defined]
                await trio.sleep(0.01)
                server.sockets._reactor.check(0)  # type: ignore[attr-defined]
        assert (await other.ask(Op.GET, 2, b"none", None))[0] == Op.FOUND


async def test_a_message_never_meets_a_clock_reading_from_before_a_stall(monkeypatch):
    """A peer's report of its time would seem to be ahead by the stall, and the whole cluster would follow it."""
    readings, stalls, answer = [], [], Node.handle_request

    def stalling(node, *request):
        readings.append(node.runner.now_ns)
        time.sleep(0.02)
        stalls.append(monotonic_ns())
        return answer(node, *request)

    monkeypatch.setattr(Node, "handle_request", stalling)
    async with serving("reactor") as server:
        clients = [await server.client(), await server.client()]
        readings.clear()
        stalls.clear()
        for client in clients:  # without a checkpoint, so that both arrive in one wake-up
            os.write(client.stream.socket.fileno(), framed(cbor2.dumps([int(Op.STATUS), 1, None])))
        for client in clients:
            assert (await client.receive())[0] == Op.OK
    assert readings[1] >= stalls[0]


async def test_a_patient_reactor_returns_in_time_for_the_next_tick() -> None:
    async with serving("reactor") as server:
        begun = time.monotonic()
        assert server.sockets._reactor.turn(10**6, 60_000)
        assert time.monotonic() - begun < 30
