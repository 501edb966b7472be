"""A lock covers the work that it was given, and only its holder renews or releases it."""

import gc
import inspect
import os
import warnings
from contextlib import asynccontextmanager, contextmanager, nullcontext
from functools import wraps

import anyio
import pytest

from dynafast import LockHeldError, LockLostError
from dynafast.testing import Cluster
from tests.client.loops import both_backends, run


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, partitions=4, durability="interval") as cluster:
        yield cluster


@pytest.fixture
def atomic(cluster):
    with cluster.client() as client:
        yield client.atomic


@pytest.fixture
def name(request):
    return request.node.name


def hidden(function):
    """A decorator that does not keep the kind of its function."""
    return wraps(function)(lambda *args: function(*args))


def as_it_is(function):
    return function


with_and_without_wrapper = pytest.mark.parametrize("wrap", [as_it_is, hidden])


@with_and_without_wrapper
def test_a_generator_holds_the_lock_from_its_first_step_to_its_end(atomic, name, wrap):
    @atomic.lock(name, 60)
    @wrap
    def echo():
        return (yield bool(atomic.get(name)))

    steps = echo()
    assert not atomic.get(name)
    assert next(steps)
    with pytest.raises(StopIteration, match="7"):
        steps.send(7)
    assert not atomic.get(name)
    assert next(echo())
    gc.collect()
    assert not atomic.get(name)


@both_backends
@with_and_without_wrapper
def test_coroutines_take_turns_with_the_lock_of_either_client(cluster, atomic, name, backend, wrap):
    events = []

    async def work():
        events.append("begin" if atomic.get(name) else "unlocked")
        await anyio.sleep(0.01)
        events.append("end")

    async def main():
        async with cluster.async_client() as client, anyio.create_task_group() as group:
            for owner in (atomic, client.atomic) * 2:
                group.start_soon(owner.lock(name, 60, timeout=30)(wrap(work)))

    run(backend, main)
    assert events == ["begin", "end"] * 4
    assert inspect.iscoroutinefunction(atomic.lock(name, 60)(work))


def test_a_blocking_lock_is_renewed_for_a_coroutine_and_released_when_that_is_cancelled(atomic, name):
    @atomic.lock(name, 1.5, renew=True)
    async def work(scope):
        first = atomic.get(name).version
        while atomic.get(name).version == first:
            await anyio.sleep(0.05)
        assert atomic.get(name)
        scope.cancel()
        await anyio.sleep_forever()

    async def main():
        with anyio.CancelScope() as scope:
            await work(scope)

    run("trio", main)
    assert not atomic.get(name)


@both_backends
@pytest.mark.parametrize("is_blocking", [False, True])
def test_an_async_generator_gets_what_is_sent_and_thrown(cluster, atomic, name, backend, is_blocking):
    seen = []

    async def body():
        try:
            seen.append((yield 1))
            yield 2
        except KeyError:
            yield 3
        finally:
            seen.append(bool(atomic.get(name)))

    async def main():
        async with cluster.async_client() as client:
            locked = (atomic if is_blocking else client.atomic).lock(name, 60)(body)
            steps = locked()
            assert [await anext(steps), await steps.asend("sent"), await steps.athrow(KeyError())] == [1, 2, 3]
            await steps.aclose()
            assert not atomic.get(name)
            assert [step async for step in locked()] == [1, 2]

    run(backend, main)
    assert seen == ["sent", True, None, True]
    assert not atomic.get(name)


def test_an_async_generator_that_is_collected_releases_its_lock(cluster, atomic, name):
    async def main():
        async with cluster.async_client() as client:

            @client.atomic.lock(name, 600, renew=True)
            async def steps():
                yield bool(atomic.get(name))

            assert await anext(steps())
            while await client.atomic.get(name):
                await anyio.sleep(0.01)

    run("asyncio", main)


def test_a_body_that_the_lock_cannot_cover_is_refused(cluster, atomic, name):
    def steps():
        yield bool(atomic.get(name))

    async def async_steps():
        yield

    for function in (steps, asynccontextmanager(async_steps)):
        with pytest.raises(TypeError, match="directly above"):
            cluster.async_client().atomic.lock(name, 60)(function)
    lock = atomic.lock(name, 60)
    with pytest.raises(TypeError, match="directly above"):
        lock(contextmanager(steps))()
    with contextmanager(lock(steps))() as is_held:
        assert is_held


def test_a_result_that_only_looks_like_a_body_is_returned_as_it_is(atomic, name):
    lock = atomic.lock(name, 60)
    for result in ((number for number in range(3)), nullcontext()):
        assert lock(lambda result=result: result)() is result


@pytest.mark.parametrize("enters_again", [False, True])
def test_a_forked_child_leaves_the_lock_to_its_parent(atomic, name, enters_again):
    lock = atomic.lock(name, 60, timeout=0, renew=True)
    child = None
    status = 1
    try:
        with lock as token, warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            if child := os.fork():
                assert os.waitpid(child, 0)[1] == 0
                assert (lock.held, atomic.get(name).version) == (True, token)
            else:
                assert not lock.held
                with pytest.raises(LockLostError, match="after the fork"):
                    lock.extend()
                if enters_again:
                    with pytest.raises(LockHeldError), lock:
                        pass
        status = 0
    finally:
        if child == 0:
            os._exit(status)
    assert not atomic.get(name)
