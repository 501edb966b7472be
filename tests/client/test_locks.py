"""Locks: how long one waits, how they are extended, which work they cover, and what their holder learns."""

import gc
import inspect
import math
import os
import threading
import time
import warnings
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager, nullcontext
from datetime import timedelta
from functools import wraps

import anyio
import pytest

from dynafast import (
    ConfigError,
    LockHeldError,
    LockLostError,
    NotReachedError,
    RefusedError,
    UnavailableError,
    WriteUncertainError,
)
from dynafast.client.locks import tenure
from dynafast.testing import Cluster
from tests.client.loops import both_backends, run
from tests.cluster.load import eventually

SHORT_S = 1.5  # a TTL that survives a pause of the machine between two renewals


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


def fail_changes(monkeypatch, *errors, applied):
    """Let the next changes of locks raise *errors*, after they have taken effect if *applied*."""
    real, left = tenure.change, list(errors)

    def change(*arguments, **options):
        if not left:
            return (yield from real(*arguments, **options))
        if applied:
            yield from real(*arguments, **options)
        raise left.pop(0)

    monkeypatch.setattr(tenure, "change", change)


@pytest.mark.parametrize("timeout", [0, 61, timedelta(hours=1), math.inf])
def test_a_free_lock_is_taken_with_any_timeout(atomic, name, timeout):
    with atomic.lock(name, 60, timeout=timeout) as token:
        assert type(token) is int
    assert not atomic.get(name)


@pytest.mark.parametrize(("timeout", "error"), [(-1, ConfigError), (math.nan, ConfigError), ("1", TypeError)])
def test_a_bad_timeout_is_refused(atomic, timeout, error):
    with pytest.raises(error, match="timeout"):
        atomic.lock("lock", 60, timeout=timeout)


def test_a_held_lock_an_existing_key_and_another_version_have_their_own_messages(atomic, name):
    with atomic.lock(name, 60):
        with pytest.raises(LockHeldError, match="held by somebody else") as held, atomic.lock(name, 60, timeout=0):
            pass
        with pytest.raises(RefusedError, match="exists already") as existing:
            atomic.put(name, "", if_absent=True)
        with pytest.raises(RefusedError, match="another version") as other:
            atomic.put(name, "", if_version=1)
    assert {held.value.code, existing.value.code, other.value.code} == {"conflict"}


def test_a_waiter_outlasts_the_timeout_of_its_client_and_gets_its_whole_ttl(cluster, atomic, name):
    atomic.put(name, "a holder that has crashed", ttl=1)
    with cluster.client(timeout=0.7) as client, client.atomic.lock(name, 600, timeout=math.inf):
        assert atomic.get(name).expires > time.time() + 599


def test_closing_the_client_ends_a_wait_without_limit(cluster, atomic, name):
    atomic.put(name, "another holder")
    client = cluster.client()
    threading.Timer(0.1, client.close).start()
    with (
        pytest.raises((NotReachedError, WriteUncertainError, LockHeldError)),
        client.atomic.lock(name, 60, timeout=math.inf),
    ):
        pass


@pytest.mark.parametrize("how", ["extend", "expire", "made permanent"])
def test_the_release_frees_a_lock_however_it_was_extended(atomic, name, how):
    lock = atomic.lock(name, 60)
    with lock:
        if how == "extend":
            lock.extend(600)
        else:
            atomic.expire(name, 600 if how == "expire" else None)
        assert (atomic.get(name).expires or math.inf) > time.time() + 500
    assert not atomic.get(name)


def test_an_extension_never_shortens_a_lock(atomic, name):
    lock = atomic.lock(name, 60)
    with lock:
        atomic.expire(name, 600)
        lock.extend()
        assert atomic.get(name).expires > time.time() + 500


def test_a_block_that_has_lost_its_lock_raises_and_leaves_the_next_holder_alone(atomic, name):
    lock = atomic.lock(name, 0.05)

    def outlast():
        with lock:
            eventually(lambda: not atomic.get(name), "the lock expires")
            atomic.put(name, "the next holder")
            with pytest.raises(LockLostError):
                lock.extend(60)
            assert not lock.held

    with pytest.raises(LockLostError, match="renew=True"):
        outlast()
    assert atomic.get(name).value == b"the next holder"


def test_an_exception_of_the_block_is_not_hidden_by_the_loss(atomic, name):
    with pytest.raises(ZeroDivisionError), atomic.lock(name, 60):
        _ = atomic.delete(name) / 0


@pytest.mark.parametrize("applied", [False, True])
def test_a_waiter_continues_after_an_unknown_outcome(atomic, name, monkeypatch, applied):
    fail_changes(monkeypatch, WriteUncertainError("lost"), applied=applied)
    with atomic.lock(name, 600) as token:
        assert atomic.get(name).version == token
    assert not atomic.get(name)


def test_a_single_try_with_an_unknown_outcome_leaves_no_lock(atomic, name, monkeypatch):
    fail_changes(monkeypatch, WriteUncertainError("lost"), applied=True)
    with pytest.raises(WriteUncertainError), atomic.lock(name, 600, timeout=0):
        pass
    assert not atomic.get(name)


def test_a_failed_release_raises_only_if_the_lock_may_have_expired(atomic, name, monkeypatch):
    def hold(ttl):
        with atomic.lock(f"{name}/{ttl}", ttl):
            time.sleep(0.02)
            fail_changes(monkeypatch, UnavailableError("no majority"), applied=False)

    hold(600)
    with pytest.raises(LockLostError, match="may have expired"):
        hold(0.01)


def test_renewal_outlasts_the_ttl_and_an_outage_and_notices_a_loss(atomic, name, monkeypatch):
    lock = atomic.lock(name, SHORT_S, renew=True)

    def hold():
        with lock:
            first = atomic.get(name).expires
            fail_changes(monkeypatch, UnavailableError("no majority"), applied=False)
            eventually(lambda: time.time() > first, "the first TTL ends")
            assert lock.held
            assert atomic.delete(name)
            eventually(lambda: not lock.held, "the holder notices")

    with pytest.raises(LockLostError):
        hold()
    assert not atomic.get(name)


@both_backends
def test_a_task_renews_its_lock_and_more_waiters_than_calls_in_flight_hinder_nobody(cluster, atomic, name, backend):
    async def wait(client):
        async with client.atomic.lock(name, 60, timeout=math.inf):
            await anyio.sleep_forever()

    async def main():
        async with cluster.async_client() as client, anyio.create_task_group() as group:
            async with client.atomic.lock(name, 2 * SHORT_S, renew=True) as token:
                for _ in range(300):
                    group.start_soon(wait, client)
                while (await client.atomic.get(name)).version == token:
                    await anyio.sleep(0.05)
            group.cancel_scope.cancel()

    anyio.run(main, backend=backend)


def test_one_object_serves_one_block_but_a_decorator_any_number(atomic, name):
    lock = atomic.lock(name, 60, timeout=60)
    with lock, pytest.raises(RuntimeError, match="in use"), lock:
        pass
    with pytest.raises(RuntimeError, match="not held"):
        lock.extend()

    @lock
    def count(_):
        atomic.put(f"{name}/count", str(int(atomic.get(f"{name}/count").value or 0) + 1))

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(count, range(12)))
    assert atomic.get(f"{name}/count").value == b"12"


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
