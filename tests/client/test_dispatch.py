"""How the asynchronous client runs its calls: one send for many, callbacks instead of tasks, one alarm for all."""

import asyncio
import gc
from contextlib import suppress
from contextvars import ContextVar
from functools import partial

import anyio
import pytest

from dynafast import AsyncClient, DynafastError, NotReachedError, RequestTimeoutError
from dynafast._ext.client import limiter
from dynafast.client.loops import Connection
from dynafast.client.streams import Running, Streams
from tests.client.fake import CHANGE, GET, OK, PUT, Twist, always
from tests.client.loops import all_loops, both_backends, run
from tests.client.server import Server, wait_until
from tests.client.values import expected, fill


class Outcomes(list):
    """A callback that keeps what it is told."""

    def __call__(self, result, error):
        self.append(error or result)

    async def reach(self, count):
        while len(self) < count:
            await anyio.sleep(0.002)


@all_loops
def test_calls_of_one_turn_leave_in_one_send(backend, monkeypatch):
    sent = []
    output = Connection.output
    monkeypatch.setattr(Connection, "output", lambda self: sent.append(output(self)) or sent[-1])

    async def main():
        async with AsyncClient(server.addresses) as client:
            await client.get(keys[0])
            sent.clear()
            async with anyio.create_task_group() as tasks:
                for key in keys:
                    tasks.start_soon(client.get, key)
        (data,) = (data for data in sent if any(key in data for key in keys))  # a slow response also causes a PING
        assert all(key in data for key in keys)

    with Server() as server:
        keys = fill(server, 50)
        run(backend, main)


def test_calls_cost_no_task_and_no_timer(monkeypatch):
    """The clocks stand still, because the shared alarm is set again whenever it has rung."""
    monkeypatch.setattr("dynafast.client.transports.monotonic_s", lambda: 100.0)

    async def main():
        loop, made = asyncio.get_running_loop(), []

        monkeypatch.setattr(loop, "time", lambda: 100.0)

        def counted(function, *arguments, **options):
            made.append(function)
            return function(*arguments, **options)

        async with AsyncClient(server.addresses, timeout=60) as client:
            await client.get(b"k")
            for name in ("create_task", "call_at"):
                monkeypatch.setattr(loop, name, partial(counted, getattr(loop, name)))
            for _ in range(100):
                await client.get(b"k")
            assert made == []

    with Server() as server:
        asyncio.run(main())


@both_backends
def test_a_callback_comes_later_and_once_with_the_result_or_the_error(backend):
    async def main():
        told = Outcomes()
        async with AsyncClient(server.addresses) as client:
            start = Streams.of(client).start
            start(lambda call: call.get(5), told)
            found = start(lambda call: call.get(keys[0]), told)
            assert told == []
            await told.reach(2)
            found.cancel()
            assert (await client.get(keys[0])).found
        assert [type(told[0]), told[1].value, len(told)] == [TypeError, expected(keys[0]), 2]

    with Server() as server:
        keys = fill(server, 1)
        run(backend, main)


@both_backends
def test_a_callback_may_start_and_cancel_calls_and_its_error_harms_no_other(backend, caplog):
    async def main():
        told = Outcomes()

        def first(_result, _error):
            second.cancel()
            start(lambda call: call.update(b"k", lambda _: b"v"), told)
            raise ZeroDivisionError

        async with AsyncClient(server.addresses) as client:
            start = Streams.of(client).start
            start(lambda call: call.put(b"never", b"v"), told).cancel()
            start(lambda call: call.get(b"k"), first)
            second = start(lambda call: call.get(b"k"), told)
            start(lambda call: call.get(b"k"), told)
            await told.reach(2)
        assert [type(one).__name__ for one in told] == ["GetResult", "PutResult"]

    with Server() as server:
        run(backend, main)
        assert len(server[0].requests(PUT)) == 1
    assert "ZeroDivisionError" in caplog.text


@both_backends
@pytest.mark.alone
def test_a_short_timeout_is_not_held_up_by_the_alarm_of_a_long_one(backend):
    async def main():
        told = Outcomes()
        async with AsyncClient(server.addresses, timeout=60) as client:
            Streams.of(client).start(lambda call: call.get(b"k"), told)
            await anyio.to_thread.run_sync(wait_until, lambda: server[0].requests(GET), "the first get")
            with anyio.fail_after(2), pytest.raises((RequestTimeoutError, NotReachedError)):  # its alarm: after 3 s
                await client.get(b"k", timeout=0.1)
            assert told == []

    with Server() as server:
        server[0].rule = always(GET, Twist.MUTE)
        run(backend, main)


@all_loops
def test_closing_ends_the_calls_in_flight_and_in_the_queue(backend, monkeypatch):
    async def main():
        told = Outcomes()
        async with AsyncClient(server.addresses, timeout=60) as client:
            for _ in range(10):
                Streams.of(client).start(lambda call: call.get(b"k"), told)
            await anyio.to_thread.run_sync(wait_until, lambda: len(server[0].requests(GET)) == 3, "gets")
        await told.reach(10)
        assert all(isinstance(error, NotReachedError) for error in told)

    monkeypatch.setattr(limiter, "CALLS_MAX_COUNT", 3)
    with Server() as server:
        server[0].rule = always(GET, Twist.MUTE)
        run(backend, main)


@both_backends
def test_a_function_of_the_user_runs_in_the_task_that_called(backend):
    name = ContextVar("name")

    async def main():
        async with AsyncClient(server.addresses) as client:
            name.set(b"mine")
            await client.update(b"k", lambda _: name.get())
            assert (await client.get(b"k")).value == b"mine"

    with Server() as server:
        run(backend, main)


def test_a_task_that_is_cancelled_as_its_response_arrives_harms_nobody():
    async def main():
        async with AsyncClient(server.addresses) as client:
            await client.get(b"k")
            Streams.of(client).start(lambda call: call.get(b"k"), lambda *_: tasks[0].cancel())
            tasks = [asyncio.create_task(client.get(b"k")) for _ in range(2)]
            cancelled, other = await asyncio.gather(*tasks, return_exceptions=True)
            assert isinstance(cancelled, asyncio.CancelledError)
            assert not other.found
        assert server.accepted == 1

    with Server() as server:
        asyncio.run(main())


@both_backends
def test_a_call_that_has_ended_is_freed_without_the_garbage_collector(backend):
    def count():
        return sum(type(one) is Running for one in gc.get_objects())

    async def main():
        async with AsyncClient(server.addresses) as client:
            before = count()
            for _ in range(20):
                await client.put(b"k", b"v", overwrite=True)
            assert count() <= before + 1

    gc.disable()
    try:
        with Server() as server:
            run(backend, main)
    finally:
        gc.enable()


@both_backends
def test_a_read_and_a_lock_do_not_wait_behind_writes(backend):
    """The node responds to no put, so the writes fill both the client's queue and that of the connection."""

    async def write(call, *arguments):
        with suppress(DynafastError):
            await call(*arguments)

    async def main():
        async with AsyncClient(server.addresses, timeout=60) as client, anyio.create_task_group() as tasks:
            lock = client.atomic.lock("lock", 600)
            async with lock:
                tasks.start_soon(write, client.put_many, [(b"%d" % number, b"") for number in range(512)])
                for _ in range(limiter.CALLS_MAX_COUNT):
                    tasks.start_soon(write, client.put, b"empty", b"")
                while len(server[0].requests(PUT)) < 512:
                    await anyio.sleep(0.002)
                with anyio.fail_after(10):
                    assert (await client.get(key)).value == expected(key)
                    await lock.extend()
            assert [request[3] for request in server[0].requests(CHANGE)] == ["set", "set", "delete"]
            tasks.cancel_scope.cancel()

    with Server() as server:
        (key,) = fill(server, 1)
        server[0].rule = always(PUT, Twist.IGNORE)
        respond = server[0].answer
        server[0].answer = lambda item: [OK, item[1], [1, 1, 0, 1000]] if item[0] == CHANGE else respond(item)
        run(backend, main)
