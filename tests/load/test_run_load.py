"""`run_load` and `run_load_async` give the percentiles that arithmetic predicts, and hide no failure."""

import asyncio
import sqlite3
import threading
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import closing
from functools import partial
from io import BytesIO
from math import inf

import pytest
import trio

from dynafast import AsyncClient
from dynafast.testing import run_load, run_load_async


def predicted_ms(percentile, pause_s, seconds):
    """A call that is due x seconds into a pause waits for the rest of it."""
    return 1000 * max(0, pause_s - seconds * (1 - percentile / 100))


@pytest.mark.trio
@pytest.mark.parametrize("concurrency", [1, 1000])
async def test_a_pause_in_virtual_time_gives_the_predicted_percentiles(autojump_clock, concurrency):
    resumed, start = trio.Event(), trio.current_time()

    async def request(_):
        if trio.current_time() >= start + 4:
            await resumed.wait()

    async def resume():
        resumed.set()

    result = await run_load_async(request, rate=100, seconds=10, warmup=1, events={5: resume}, concurrency=concurrency)
    for percentile in (50, 80, 85, 90, 99, 99.9, 100):
        assert result.percentile_ms(percentile) == pytest.approx(predicted_ms(percentile, 2, 10), rel=0.001, abs=0.01)
    result.assert_sla("p80=1ms", "p99.9=2s")
    with pytest.raises(AssertionError, match=r"(?s)p90=505ms missed.*150 exceeded.*allows 100.*resume at 5\.0 s"):
        result.assert_sla("p80=1ms", "p90=505ms")


@pytest.mark.alone
@pytest.mark.trio
@pytest.mark.dynafast(nodes=1)
@pytest.mark.parametrize("blocking", [True, False])
async def test_a_paused_node_gives_the_predicted_percentiles(dynafast_cluster, blocking):
    [node] = dynafast_cluster.nodes
    load = {"rate": 100, "seconds": 3, "events": {0.5: node.pause, 2.5: node.resume}, "concurrency": 10}
    if blocking:
        with dynafast_cluster.client(timeout=30) as client:
            result = run_load(lambda _: client.get("key"), **load)
    else:
        async with AsyncClient(node.address, timeout=30) as client:
            result = await run_load_async(lambda _: client.get("key"), **load)
    at_s = {name: at_s for at_s, name in result.events}
    for percentile in (25, 50, 75, 90, 99):
        found, predicted = (
            result.percentile_ms(percentile),
            predicted_ms(percentile, at_s["n1.resume"] - at_s["n1.pause"], 3),
        )
        print(f"p{percentile}: {found:.0f} ms, predicted {predicted:.0f} ms")
        assert found == pytest.approx(predicted, abs=600)  # the machine may pause too


@pytest.mark.trio
async def test_errors_count_against_the_sla_but_a_failed_assertion_always_fails(autojump_clock):
    async def request(number):
        if number == 7:
            raise error

    error = OSError("no route")
    result = await run_load_async(request, rate=100, seconds=1)
    assert (result.errors, result.failed, result.percentile_ms(100)) == ({"OSError": 1}, 1, inf)
    result.assert_sla("p99=1ms")
    with pytest.raises(AssertionError, match="1 OSError, first: no route"):
        result.assert_sla("p100=1s")
    error = AssertionError("wrong cart")
    with pytest.raises(AssertionError, match=r"(?s)no SLA allows.*wrong cart"):
        (await run_load_async(request, rate=100, seconds=1)).assert_sla("p99=1ms")


def test_calls_that_hang_end_the_load_as_unfinished_and_unsent():
    load, released = {"rate": 1000, "seconds": 0.01, "concurrency": 2, "timeout": 0.7}, threading.Event()
    blocking = run_load(lambda _: released.wait(), **load)
    released.set()
    on_asyncio = asyncio.run(run_load_async(lambda _: asyncio.sleep(60), **load))
    for result in (blocking, on_asyncio):
        assert (result.errors, result.failed) == ({"unfinished": 2, "unsent": 8}, 10)


def test_each_number_is_called_once_and_the_warm_up_does_not_count():
    numbers = []
    result = run_load(numbers.append, rate=1000, seconds=0.05, warmup=0.01)
    assert (sorted(numbers), result.requests, result.failed) == (list(range(60)), 50, 0)


def on_trio(function, **load):
    return trio.run(lambda: run_load_async(function, **load))


def numbers(number):
    yield number


async def async_numbers(number):
    yield number


def future_of(outcome):
    future = Future()
    (future.set_exception if isinstance(outcome, Exception) else future.set_result)(outcome)
    return future


def returning(function):
    """Return an async function with the result of a blocking one."""

    async def call(number):
        return function(number)

    return call


@pytest.mark.parametrize(
    ("run", "function", "options", "error", "message"),
    [
        (run_load, trio.sleep, {}, TypeError, "run_load_async"),
        (run_load, lambda _: trio.sleep(0), {}, TypeError, "run_load_async"),
        (run_load, numbers, {}, TypeError, "function has returned an iterator"),
        (run_load, async_numbers, {}, TypeError, "iterator"),
        (run_load, lambda _: map(abs, [1]), {}, TypeError, "iterator"),
        (run_load, lambda _: Future(), {}, TypeError, "future"),
        (run_load, lambda _: [1, trio.sleep(0), trio.sleep(0)], {}, TypeError, "coroutine"),
        (run_load, lambda n: {"carts": [(n, numbers(n))]}, {}, TypeError, "iterator"),
        (run_load, lambda n: future_of(numbers(n)), {}, TypeError, "iterator"),
        (run_load, lambda _: wait([Future()], timeout=0), {}, TypeError, "future"),
        (run_load, lambda _: [future_of(OSError()), trio.sleep(0)], {}, TypeError, "coroutine"),
        (run_load, abs, {"events": {0: lambda: [AssertionError("no leader")]}}, AssertionError, "no leader"),
        (run_load, abs, {"events": {0: partial(numbers, 1)}}, TypeError, "event has returned an iterator"),
        (on_trio, returning(trio.sleep), {}, TypeError, "coroutine"),
        (on_trio, returning(async_numbers), {}, TypeError, "iterator"),
        (on_trio, trio.sleep, {"events": {0: partial(numbers, 1)}}, TypeError, "event has returned an iterator"),
        (on_trio, abs, {}, TypeError, "not async"),
        (run_load, lambda: None, {}, TypeError, "one argument"),
        (run_load, abs, {"rate": 0}, ValueError, "rate"),
        (run_load, abs, {"events": {61: print}}, ValueError, "events"),
        (run_load, abs, {"events": {1: None}}, ValueError, "events"),
        (run_load, abs, {"events": {0: lambda: 1 / 0}}, ZeroDivisionError, "zero"),
        (on_trio, trio.sleep, {"events": {0: lambda: 1 / 0}}, ZeroDivisionError, "zero"),
        (run_load, lambda _: pytest.fail("stop"), {}, pytest.fail.Exception, "stop"),
    ],
)
def test_a_mistake_in_the_test_ends_the_load(run, function, options, error, message):
    with pytest.raises(error, match=message):
        run(function, **{"rate": 10, "seconds": 60} | options)


def test_a_call_may_return_finished_work_or_a_response():
    def request(number):
        generator, mapped, future = numbers(number), map(abs, [1]), Future()
        future.set_result([*generator, *mapped])
        with closing(sqlite3.connect(":memory:")) as database:
            return generator, mapped, future, BytesIO(b"body"), database.execute("select 1"), range(3), {"a": [1]}

    run_load(request, rate=1000, seconds=0.01, concurrency=2).assert_sla("p100=10s")


def test_a_call_may_return_data_that_contains_itself_or_an_error():
    data = {"errors": {"key": OSError()}}
    data["rows"] = [data] * 2000
    run_load(lambda _: data, rate=1000, seconds=0.01, concurrency=2).assert_sla("p100=10s")


async def in_nursery(error):
    async with trio.open_nursery():
        raise error


async def as_cause(error):
    raise OSError from error


async def before_a_failed_cleanup(error):
    try:
        raise error
    finally:
        raise OSError


async def before_a_cleanup_that_hangs(error):
    try:
        raise error
    finally:
        await trio.sleep_forever()


async def as_gather_returns_it(error):
    return [None, error]


async def in_the_second_future(error):
    return [future_of(OSError()), future_of(error)]


async def as_wait_returns_it(error):
    return wait([future_of(error)])


@pytest.mark.trio
@pytest.mark.parametrize("failing", [3, 30], ids=["warm-up", "load"])
@pytest.mark.parametrize(
    "raise_it",
    [
        in_nursery,
        as_cause,
        before_a_failed_cleanup,
        before_a_cleanup_that_hangs,
        as_gather_returns_it,
        in_the_second_future,
        as_wait_returns_it,
    ],
)
async def test_a_failed_assertion_counts_wherever_it_is_and_no_other_error_does(autojump_clock, raise_it, failing):
    async def load(error):
        async def request(number):
            if number in (failing - 1, failing):  # the first error of that name is a harmless one
                return await raise_it(error if number == failing else KeyError())
            return None

        return await run_load_async(request, rate=100, seconds=1, warmup=0.1)

    (await load(KeyError())).assert_sla("p90=1ms")
    with pytest.raises(AssertionError, match=f"failed in call {failing}.*: wrong cart"):
        (await load(AssertionError("wrong cart"))).assert_sla("p90=1ms")


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("error", [AssertionError("wrong cart"), KeyError()], ids=["assertion", "other"])
def test_an_assertion_that_ends_a_thread_fails_the_load(monkeypatch, error, is_async):
    reported = []
    monkeypatch.setattr(threading, "excepthook", reported.append)

    def check():
        raise error

    def request(number):
        if number == 3:
            thread = threading.Thread(target=check, name="checker")
            thread.start()
            thread.join()

    load = {"rate": 1000, "seconds": 0.01, "concurrency": 2}
    result = on_trio(returning(request), **load) if is_async else run_load(request, **load)
    problem = "An assertion failed in the thread checker, which no SLA allows: wrong cart"
    assert result.problems == [problem] * isinstance(error, AssertionError)
    assert ([report.exc_value for report in reported], threading.excepthook) == ([error], reported.append)


@pytest.mark.trio
@pytest.mark.parametrize(
    ("first_takes_s", "second_at_s", "call_takes_s", "is_late"),
    [(2.5, 1, 0, False), (5, 1, 0, True), (5, 1, 4, True), (0, 3, 0, False), (5, 3, 1, False)],
)
async def test_an_event_after_the_load_fails_it(autojump_clock, first_takes_s, second_at_s, call_takes_s, is_late):
    async def kill():
        pass

    events = {0.2: partial(trio.sleep, first_takes_s), second_at_s: kill}
    result = await run_load_async(lambda _: trio.sleep(call_takes_s), rate=10, seconds=3, events=events)
    assert len(result.problems) == is_late
    if is_late:
        with pytest.raises(AssertionError, match=f"event kill was due at {second_at_s} s .* after the last call"):
            result.assert_sla("p50=10s")


def test_a_blocking_event_after_the_load_fails_it():
    ended = threading.Event()
    events = {0: ended.wait, 0.001: list}
    result = run_load(lambda n: n == 9 and ended.set(), rate=1000, seconds=0.01, concurrency=1, events=events)
    assert "event list was due" in result.problems[-1]


def test_an_event_may_hand_its_work_to_a_pool():
    began, released = threading.Barrier(3), threading.Event()

    def restart(_node):
        began.wait(10)
        released.wait(10)

    def event():
        work = pool.submit(restart, "n1"), pool.map(restart, ["n2"])
        began.wait(10)
        return work

    with ThreadPoolExecutor() as pool:
        result = run_load(abs, rate=1000, seconds=0.01, concurrency=2, events={0.01: event})
        released.set()
    result.assert_sla("p100=10s")


@pytest.mark.trio
async def test_the_future_of_an_event_must_begin_and_must_not_fail(autojump_clock):
    async def problems(then):
        future = Future()
        events = {1: partial(returning(lambda _: future), 0), 2: partial(returning(then), future)}
        return (await run_load_async(returning(abs), rate=10, seconds=3, events=events)).problems

    assert await problems(Future.set_running_or_notify_cancel) == []
    assert await problems(lambda future: future.add_done_callback(id)) == []
    for then in (id, Future.cancel):
        [problem] = await problems(then)
        assert "event at 1 s has returned a future that was cancelled or never began" in problem
    with pytest.raises(OSError, match="no restart"):
        await problems(lambda future: future.set_exception(OSError("no restart")))


async def cancelled_at_five(number=5):
    if number == 5:
        future = asyncio.get_running_loop().create_future()
        future.cancel()
        await future


def test_a_call_that_is_cancelled_fails_alone():
    load = {"rate": 1000, "seconds": 0.02, "concurrency": 1}
    on_asyncio = asyncio.run(run_load_async(cancelled_at_five, **load))
    blocking = run_load(lambda number: asyncio.run(cancelled_at_five(number)), **load)
    for result in (on_asyncio, blocking):
        assert (result.errors, result.failed, result.problems) == ({"CancelledError": 1}, 1, [])


def test_a_load_can_be_cancelled_from_outside():
    load = run_load_async(lambda _: asyncio.sleep(60), rate=1000, seconds=60)
    with pytest.raises(TimeoutError):
        asyncio.run(asyncio.wait_for(load, 0.05))


def test_a_load_whose_event_is_cancelled_has_ended_early():
    result = asyncio.run(run_load_async(returning(abs), rate=1000, seconds=0.1, events={0.09: cancelled_at_five}))
    with pytest.raises(AssertionError, match="ended early"):
        result.assert_sla("p50=10s")


def test_a_load_that_repeats_a_failed_test_does_not_inherit_its_assertion():
    try:
        raise AssertionError("the first try")  # noqa: TRY301
    except AssertionError:
        result = on_trio(returning(lambda number: 1 / number), rate=1000, seconds=0.01)
    assert (result.errors, result.problems) == ({"ZeroDivisionError": 1}, [])


def test_an_annotation_that_only_type_checkers_know_is_not_evaluated():
    def call(_number: Unknown) -> None: ...  # noqa: F821

    assert run_load(call, rate=100, seconds=0.01).requests == 1
