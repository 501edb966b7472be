"""Locks: how long one waits, how they are extended, and what their holder learns at the end."""

import math
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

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
from tests.cluster.load import eventually

BACKENDS = pytest.mark.parametrize("backend", ["trio", "asyncio"])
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


@BACKENDS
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
