"""The driver's queues and concurrency, the translation of errors, and the bounds on connections, without a cluster."""

import asyncio
import re
from contextlib import asynccontextmanager, suppress
from random import Random
from typing import Any

import pytest
import uvloop

from dynafast import AsyncClient
from dynafast._ext.dynamodb import connections
from dynafast.dynamodb import errors
from dynafast.dynamodb.driver import Driver
from dynafast.dynamodb.memory import Memory
from dynafast.dynamodb.serving import gateway
from dynafast.dynamodb.serving.metrics import Metrics
from dynafast.dynamodb.serving.server import Application
from dynafast.dynamodb.steps import Address, InTurn, Operation, Pause, Start, Together, perform
from dynafast.errors import NotReachedError, error_for
from tests.dynamodb.gateway import echo, post

NOWHERE = "127.0.0.1:1"  # a client connects at its first call only


def run(operation: Operation[Any]) -> Any:
    return asyncio.run(Driver(AsyncClient(NOWHERE)).run(operation))


def noted(name: str, events: list[str], error: Exception | None = None) -> Operation[str]:
    events.append(f"{name} begins")
    yield Pause(0)
    events.append(f"{name} ends")
    if error is not None:
        raise error
    return name


def test_operations_on_one_item_take_turns_and_others_do_not_wait() -> None:
    events: list[str] = []
    turns = [InTurn(Address(b"key", name[0].encode()), noted(name, events)) for name in ("a1", "a2", "b1", "a3")]
    assert run(perform(Together([perform(turn) for turn in turns]))) == ["a1", "a2", "b1", "a3"]
    assert [event for event in events if event[0] == "a"] == [f"a{n} {it}" for n in "123" for it in ("begins", "ends")]
    assert events.index("b1 begins") < events.index("a1 ends")


def test_the_next_turn_waits_for_what_the_last_one_has_left_running() -> None:
    events: list[str] = []
    item, background = Address(b"key", b"a"), set()

    async def main() -> None:
        driver = Driver(AsyncClient(NOWHERE), background)
        unlocking = Start(noted("unlock", events, NotReachedError("which is dropped")), [item])
        assert await driver.run(perform(InTurn(item, perform(unlocking))))
        assert events == []
        await driver.run(perform(InTurn(item, noted("next", events))))
        assert not driver.turns.holders

    asyncio.run(main())
    assert events == ["unlock begins", "unlock ends", "next begins", "next ends"]
    assert not background


def test_an_error_cancels_nothing_and_reaches_the_operation_that_waits() -> None:
    events: list[str] = []
    item = Address(b"key", b"a")

    def parent() -> Operation[str]:
        turns = [noted("a", events, KeyError("first")), noted("b", events, KeyError("second")), noted("c", events)]
        try:
            yield Together([perform(InTurn(item, turn)) for turn in turns])
        except KeyError as error:
            return error.args[0]
        return "no error"

    assert run(parent()) == "first"
    assert events[-1] == "c ends"


def test_an_error_that_an_operation_returns_is_a_result() -> None:
    """Transactions collect their reasons for cancelling so."""
    reason = errors.ConditionalCheckFailed()

    def check() -> Operation[Exception]:
        yield Pause(0)
        return reason

    assert run(perform(Together([check(), check()]))) == [reason, reason]


@pytest.mark.parametrize(
    ("code", "name", "status"),
    [
        ("unauthenticated", "UnrecognizedClientException", 400),
        ("forbidden", "AccessDeniedException", 400),
        ("overloaded", "ThrottlingException", 400),
        ("bad-request", "ValidationException", 400),
        ("unavailable", "ServiceUnavailable", 503),
        ("uncertain", "InternalServerError", 500),
        ("timeout", "InternalServerError", 500),
    ],
)
def test_errors_of_the_cluster_become_those_of_amazon(code: str, name: str, status: int) -> None:
    error = gateway.translate(error_for(code, "the cause", {}))
    assert (error.code, error.status) == (name, status)
    assert "the cause" in str(error.body())
    assert gateway.translate(NotReachedError("refused")).status == 503


def nested(random: Random, depth: int, held: set[Address], first_item: int = 0) -> Operation[Any]:
    """Return a random tree of steps. It takes items in ascending order, and checks that nobody else holds them."""

    def child(first: int = first_item) -> Operation[Any]:
        return nested(Random(random.random()), depth - 1, held, first)

    def holding(item: Address, operation: Operation[Any]) -> Operation[Any]:
        assert item not in held
        held.add(item)
        try:
            return (yield from operation)
        finally:
            held.remove(item)

    outcomes = []
    for kind in random.choices(["pause", "raise", "together", "turn"], [2, 1, 3 * depth, 3 * depth], k=depth + 1):
        if kind == "raise":
            raise KeyError(random.random())
        step: Any = Pause(0)
        if kind == "together":
            step = Together([child() for _ in range(random.randrange(4))])
        elif kind == "turn":
            item = Address(b"key", b"%d" % (number := random.randrange(first_item, first_item + 2)))
            step = InTurn(item, holding(item, child(number + 1)))
        try:
            outcomes.append((yield step))
        except KeyError as error:
            outcomes.append(error.args)
    return outcomes


def test_random_operations_end_as_they_do_one_step_at_a_time() -> None:
    def outcome(runner: Any, seed: int) -> object:
        try:
            return runner(nested(Random(seed), 3, set()))
        except KeyError as error:
            return error.args

    for seed in range(100):
        assert outcome(run, seed) == outcome(Memory().run, seed)


def test_a_cancelled_operation_gives_up_its_turns_and_its_place_in_a_queue() -> None:
    events: list[str] = []
    item = Address(b"key", b"a")

    async def main() -> None:
        driver = Driver(AsyncClient(NOWHERE))
        stuck = [perform(InTurn(item, perform(Pause(3600)))), perform(InTurn(item, noted("cancelled", events)))]
        first = asyncio.create_task(driver.run(perform(Together(stuck))))
        second = asyncio.create_task(driver.run(perform(InTurn(item, noted("next", events)))))
        await asyncio.sleep(0)
        first.cancel()
        assert await asyncio.wait_for(second, 10) == "next"
        assert not driver.turns.holders
        assert not driver.turns.waiting

    asyncio.run(main())
    assert events == ["next begins", "next ends"]


def test_thousands_of_operations_that_never_wait_need_no_stack() -> None:
    def at_once(number: int) -> Operation[int]:
        yield from ()
        return number

    def many() -> Operation[list[int]]:
        for number in range(3000):
            assert (yield Together([at_once(number), at_once(0)])) == [number, 0]
        item = Address(b"key", b"a")
        turns = [perform(Pause(0)), *map(at_once, range(3000))]
        return (yield Together([perform(InTurn(item, turn)) for turn in turns]))

    assert run(many()) == [None, *range(3000)]


def test_a_request_that_takes_too_long_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gateway, "REQUEST_S", 0)
    monkeypatch.setattr(gateway, "WATCH_S", 0.01)
    monkeypatch.setattr(gateway, "perform", lambda *_: perform(Pause(3600)))

    async def main() -> None:
        front = gateway.Gateway([NOWHERE], None, None, has_duties=False)
        application = Application(front, Metrics(), loopback=True)
        async with front.running(), connected(application.handle) as (reader, writer):
            writer.write(b"POST / HTTP/1.0\r\nX-Amz-Target: DynamoDB_20120810.PutItem\r\nAuthorization: a\r\n")
            writer.write(b"Content-Length: 2\r\n\r\n{}")
            assert re.match(rb"(?s)HTTP/1.1 500 .*may have taken effect", await reader.read())

    asyncio.run(main())


@asynccontextmanager
async def connected(handle):
    """Serve a handler, and yield the streams of one connection."""
    loop = asyncio.get_running_loop()
    async with await loop.create_server(lambda: connections.HttpConnection(handle, set()), "127.0.0.1", 0) as server:
        reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
        async with asyncio.timeout(20):
            yield reader, writer
        writer.close()
        await asyncio.sleep(0.01)


def drawn_request(random: Random) -> tuple[bytes, bytes | None]:
    """Return a request for `echo`, and the body of its response."""
    body = bytes(random.choices(b"ab\r\n:", k=random.choice([0, 1, 50])))
    lines = random.choice(["", "Connection: Upgrade\r\nUpgrade: h2c\r\n", "Expect: 100-continue\r\n"])
    chunks = b"".join(b"%x\r\n%b\r\n" % (len(piece), piece) for piece in (body[:1], body[1:]) if piece)
    chunked = f"POST /b?query HTTP/1.1\r\n{lines}Transfer-Encoding: chunked\r\n\r\n".encode() + chunks
    return random.choice(
        [
            (post("/a", body, lines), b"</a %b>" % body),
            (post("/early", body, lines), b"</early >"),
            (chunked + b"0\r\nTrailer: t\r\n\r\n", b"</b %b>" % body),
            (b"HEAD /head HTTP/1.1\r\n\r\n", None),
        ]
    )


def test_pipelined_requests_get_their_responses_in_order_however_they_are_cut() -> None:
    async def exchange(random: Random, sent: bytes) -> bytes:
        async with connected(echo) as (reader, writer):
            while sent:
                cut = random.choice([1, 1, 7, 40, 1000])
                writer.write(sent[:cut])
                sent = sent[cut:]
                await asyncio.sleep(0)
            return await reader.read()

    for random in map(Random, range(40)):
        pairs = [*(drawn_request(random) for _ in range(6)), (post("/c", b"", "Connection: close\r\n"), b"</c >")]
        received = uvloop.run(exchange(random, b"".join(request for request, _ in pairs)))
        assert received.count(b"HTTP/1.1 200 OK\r\n") == len(pairs)
        assert re.findall(rb"(?s)<.*?>", received) == [body for _, body in pairs if body]


def test_no_request_begins_while_the_client_reads_no_responses() -> None:
    begun = []

    def large(request):
        begun.append(request)
        yield from ()
        return 200, b"", bytes(2**24)

    async def main() -> None:
        async with connected(large) as (reader, writer):
            writer.write(b"GET / HTTP/1.1\r\n\r\n" * 3 + b"GET / HTTP/1.0\r\n\r\n")
            await reader.readline()
            await asyncio.sleep(0.05)
            assert len(begun) == 1
            assert len(await reader.read()) > 4 * 2**24

    asyncio.run(main())


def test_the_body_of_a_connection_that_breaks_takes_no_room() -> None:
    application = Application(gateway.Gateway([NOWHERE], None, None), Metrics(), loopback=True)

    async def main() -> None:
        async with connected(application.handle) as (_, writer):
            writer.write(post("/", bytes(100), "X-Amz-Target: DynamoDB_20120810.PutItem\r\nAuthorization: a\r\n")[:-1])
            for expected in (99, 0):
                while application._bodies != expected:
                    await asyncio.sleep(0.001)
                writer.close()

    asyncio.run(main())


@pytest.mark.parametrize(
    ("bound", "value", "sent", "responses"),
    [
        ("CONNECTIONS_MAX", 0, b"", 0),
        ("STALLED_S", 0.01, b"POST / HTTP/1.1\r\nHost:", 0),
        ("IDLE_S", 0.1, b"GET / HTTP/1.1\r\n\r\n", 1),
        ("PIPELINE_MAX", 2, b"GET /silent HTTP/1.1\r\n\r\n" * 4, 0),
    ],
)
def test_a_connection_beyond_a_bound_is_closed(
    monkeypatch: pytest.MonkeyPatch, bound: str, value: float, sent: bytes, responses: int
) -> None:
    monkeypatch.setattr(connections, bound, value)

    async def main() -> None:
        async with connected(echo) as (reader, writer):
            writer.write(sent)
            with suppress(ConnectionError):
                assert (await reader.read()).count(b"HTTP/1.1") == responses

    asyncio.run(main())
