"""Counters through both clients, on one real node. The simulator has the faults, and tests/cluster the partitions."""

import os
import time
import warnings
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from decimal import Decimal

import anyio
import pytest

from dynafast import BadRequestError, RefusedError, TooLargeError, WriteUncertainError
from dynafast.client.counters import layout, memory
from dynafast.testing import Cluster
from tests.client.loops import both_backends, run
from tests.cluster.counters import add_in_new_lane, fold_completely, names

YEARS = timedelta(days=3650)  # a window that no test outlasts


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, partitions=8) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with cluster.client() as client:
        yield client


@pytest.fixture
def key(request):
    return request.node.name


@pytest.mark.parametrize("window", [None, YEARS])
def test_a_counter_adds_subtracts_and_is_reset(cluster, client, key, window):
    counter = client.counter(key, window=window)
    assert (counter.value(), names(client, key)) == (0, [])
    assert counter.add() is None
    counter.add(-4)
    with cluster.client() as other:
        other.counter(key, window=window).add(2**63 - 1)
        other.counter(key, window=window).add(2**63 - 1)
    assert counter.value() == 2**64 - 5
    counter.reset()
    counter.add(2)
    assert counter.value() == 2
    counter.reset(to=100)
    assert (counter.value(), client.get(key).found) == (100, False)


@pytest.mark.parametrize("window", [None, YEARS])
def test_add_and_get_returns_the_count_with_its_increment(cluster, client, key, window):
    counter = client.counter(key, window=window)
    assert [counter.add_and_get(), counter.add_and_get(-4)] == [1, -3]
    with cluster.client() as other:
        assert other.counter(key, window=window).add_and_get(10, r=1, w=1) == 7
        other.counter(key, window=window).reset(to=100)
    assert [counter.add_and_get(), counter.add_and_get(0), counter.value()] == [101] * 3


def test_increments_after_a_delete_count_from_zero(cluster, client, key):
    counter = client.counter(key, window=YEARS)
    counter.add(1000)
    with cluster.client() as other:
        other.sorted_map(key).delete_range()
    with ThreadPoolExecutor(8) as pool:
        assert sorted(pool.map(lambda _: counter.add_and_get(), range(20))) == list(range(1, 21))


def test_an_idle_lane_continues_while_it_is_stored(client, key, monkeypatch):
    counter = client.counter(key, window=YEARS)
    counter.add(5)
    monkeypatch.setattr(layout.Tuning, "idle_s", 0.0)
    assert (counter.add_and_get(), len(names(client, key))) == (6, 1)


def test_a_failed_read_does_not_pass_for_a_refused_increment(client, key):
    with pytest.raises(WriteUncertainError, match="has been counted"):
        client.counter(key).add_and_get(r=8)
    assert client.counter(key).value() == 1


def test_threads_that_share_a_put_get_different_counts(client, key):
    counter = client.counter(key, window=YEARS)
    with ThreadPoolExecutor(16) as pool:
        assert sorted(pool.map(lambda _: counter.add_and_get(), range(200))) == list(range(1, 201))


def test_each_length_of_window_is_a_counter_of_its_own(client, key):
    for amount, window in enumerate((None, YEARS, YEARS - timedelta(days=1)), 1):
        client.counter(key, window=window).add(amount)
    assert [client.counter(key, window=window).value() for window in (None, YEARS.total_seconds())] == [1, 2]


def test_a_window_becomes_the_previous_one_and_then_disappears(client, key, monkeypatch):
    tries, now = client.counter(key, window=60), 1000 * int(time.time()) // 60_000 * 60_000
    for offset_ms, amount in ((0, 1), (59_999, 2), (60_000, 4)):
        monkeypatch.setattr(memory.Memory, "time", lambda *_, at=now + offset_ms: at)
        tries.add(amount)
    assert (tries.value(), tries.value(previous=True)) == (4, 3)
    monkeypatch.setattr(memory.Memory, "time", lambda *_: now + 120_000)
    assert (tries.value(), tries.value(previous=True)) == (0, 4)
    expiries = [found.expires for _, found in client.sorted_map(key).range()]
    assert expiries[0] == pytest.approx(now / 1000 + 210, abs=2)


def test_threads_share_one_lane_and_its_puts(client, key):
    counter = client.counter(key, window=YEARS)
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(lambda _: counter.add(), range(800)))
    [(puts, total)] = client.typed().sorted_map(key).values()
    assert (counter.value(), total) == (800, 800)
    assert puts < 800


@both_backends
def test_a_cancelled_sender_leaves_its_put_to_the_others(cluster, backend, key):
    async def main():
        async with cluster.async_client(timeout=30) as client, anyio.create_task_group() as tasks:
            counter, sender, done = client.counter(key), anyio.CancelScope(), []
            await counter.add(1)

            async def add(amount, scope):
                with scope:
                    await counter.add(amount)
                    done.append(amount)
                    if amount == 10:  # the next batch has just been sent
                        sender.cancel()

            for amount in (10, 100, 1000):
                tasks.start_soon(add, amount, sender if amount == 100 else anyio.CancelScope())
                await anyio.lowlevel.checkpoint()
            while 1000 not in done:
                await anyio.sleep(0.01)
            assert await counter.value() in ({1111} if 100 in done else {1011, 1111})

    run(backend, main)


def test_forked_children_count_in_lanes_of_their_own(client, key):
    counter, children = client.counter(key), []
    counter.add(1000)
    for _ in range(3):
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # of a fork beside threads
            children.append(os.fork())
        if not children[-1]:
            try:
                for _ in range(10):
                    counter.add()
            finally:
                os._exit(0)
    counter.add(1000)
    assert [os.waitpid(pid, 0)[1] for pid in children] == [0] * 3
    assert counter.value() == 2030


def test_a_reopened_client_takes_no_total_along(cluster, client, key):
    reused = cluster.async_client()

    async def add():
        async with reused:
            await reused.counter(key).add(5)

    run("asyncio", add)
    client.sorted_map(key).delete_range()  # as a new cluster would look
    run("asyncio", add)
    assert client.counter(key).value() == 5


def test_a_client_remembers_only_so_many_counters(client, key, monkeypatch):
    monkeypatch.setattr(memory, "ENTRIES_MAX", 2)
    counters = [client.counter(f"{key}/{number}") for number in range(3)]
    for counter in counters * 2:
        counter.add()
    assert [counter.value() for counter in counters] == [2, 2, 2]
    assert {len(table) for table in vars(client._core.counters).values() if isinstance(table, dict)} <= {0, 2}


@pytest.mark.slow
def test_ended_lanes_are_folded_and_deleted(client, key):
    for amount in range(1, 301):
        add_in_new_lane(client, key, amount)
    client.counter(key).reset(to=7)
    fold_completely(client, key, 7)
    assert names(client, key) == [b"base", b"zero"]


@pytest.mark.parametrize("amount", [1.0, "1", b"1", None, True, Decimal(1), 2**63, -(2**63) - 1])
def test_an_amount_must_be_an_integer_of_64_bits(client, key, amount):
    for change in (client.counter(key).add, client.counter(key).add_and_get, client.counter(key).reset):
        with pytest.raises(BadRequestError if type(amount) is int else TypeError, match="must be an integer"):
            change(amount)
    assert names(client, key) == []
    client.counter(key).add(-(2**63))


@pytest.mark.parametrize("window", [0, -1, 0.0001, float("nan"), float("inf"), timedelta(0), 10**9, "60", True])
def test_a_bad_window_is_refused(client, window):
    with pytest.raises(TypeError if type(window) in (str, bool) else BadRequestError, match="window must be"):
        client.counter("key", window=window)
    assert client.counter("key", window=0.001).value() == 0


def test_other_bad_arguments_are_refused(client, key):
    with pytest.raises(BadRequestError, match="must not be empty"):
        client.counter("")
    with pytest.raises(TooLargeError):
        client.counter("k" * 4000)
    client.counter("k" * 3900, window=YEARS).add()
    with pytest.raises(BadRequestError, match="pass window"):
        client.counter(key).value(previous=True)
    with pytest.raises(BadRequestError, match="w must be"):
        client.counter(key).add(w=0)
    assert names(client, key) == []


@pytest.mark.parametrize("item", [b"milk", b"", b"\0\0\0\1", b"\xff"])
@pytest.mark.parametrize("method", ["add", "add_and_get", "value", "reset"])
def test_a_key_with_other_items_is_refused(client, key, item, method):
    client.sorted_map(key).put(item, "2")
    with pytest.raises(RefusedError, match="no part of a counter: choose another key") as refused:
        getattr(client.counter(key), method)()
    assert (refused.value.code, list(client.sorted_map(key))) == ("wrong-type", [item])


def test_values_atomic_items_and_deleted_items_are_not_in_the_way(client, key):
    client.put(key, "value")
    client.atomic.sorted_map(key).put("milk", "2")
    client.sorted_map(key).put("milk", "2")
    client.sorted_map(key).delete("milk")
    client.counter(key).add()
    assert client.counter(key).value() == 1


@pytest.mark.parametrize(("item", "value"), [("base", "7"), ("base", '{"a":[1]}'), ("zero", "x"), ("5", "[1,2]")])
def test_a_malformed_item_is_never_taken_for_a_count(client, key, item, value):
    client.sorted_map(key).put(f"#counter/0/0/{item}", value)
    with pytest.raises(RefusedError, match="no part of a counter"):
        client.counter(key).value()
