"""Views, maps, counters and `atomic` behave like the client: in bulk calls, with expiry and fences, and pickled."""

import asyncio
import gc
import pickle
import time

import anyio
import pytest

from dynafast import BadRequestError, BulkError, NotReachedError, RefusedError, UnavailableError, WriteUncertainError
from dynafast.client.calls import bulk, tally
from dynafast.testing import Cluster
from tests.client.failures import failures_of

TOO_LONG = "x" * 5000
# Each makes a handle of a client and a name. All take the value "1", which a view stores as a number.
ORDINARY = {
    "client": lambda client, _: client,
    "map": lambda client, name: client.sorted_map(name),
    "view": lambda client, name: client.typed(name, (str, bytes.decode)),
    "view's map": lambda client, name: client.typed(name, (str, bytes.decode)).sorted_map("m"),
}
ATOMIC_MAPS = {
    "atomic map": lambda client, name: client.atomic.sorted_map(name),
    "view's atomic map": lambda client, name: client.typed(name, (str, bytes.decode)).atomic.sorted_map("m"),
}
ATOMIC = {
    "atomic": lambda client, _: client.atomic,
    "view's atomic": lambda client, name: client.typed(name, (str, bytes.decode)).atomic,
    **ATOMIC_MAPS,
}


def each(makers):
    return pytest.mark.parametrize("make", makers.values(), ids=makers)


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, partitions=4, durability="interval", options=["--feed", "1h"]) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def client(cluster):
    with cluster.client() as client:
        yield client


@pytest.fixture
def name(request):
    return request.node.name


def left_s(found):
    return found.expires and round(found.expires - time.time(), -2)


@each(ORDINARY | ATOMIC_MAPS)
def test_a_bulk_write_tries_all_keys_and_then_raises(client, name, make):
    handle = make(client, name)
    names = [TOO_LONG, *(f"{name}/{number}" for number in range(bulk.WRITES_COUNT + 1))]
    listed = [TOO_LONG if "Typed" in type(handle).__name__ else TOO_LONG.encode()]
    assert list(failures_of(handle.put_many, dict.fromkeys(names, "1"))) == listed
    assert handle.get(names[-1])
    assert list(failures_of(handle.delete_many, names)) == listed
    assert not handle.get(names[-1])


def test_an_asynchronous_bulk_call_raises_too(cluster, name):
    async def main():
        async with cluster.async_client() as client:
            view = client.typed(name)
            with pytest.raises(BulkError):
                await view.put_many({TOO_LONG: 1, "good": 2})
            reads = view.get_many([TOO_LONG, "good"])
            assert (await anext(reads))[1].value == 2
            with pytest.raises(BulkError) as raised:
                await anext(reads)
            assert list(raised.value.failed) == [TOO_LONG]

    anyio.run(main)


def test_a_bulk_call_gives_up_after_too_many_failures(client, monkeypatch):
    monkeypatch.setattr(tally, "FAILURES_MAX", 10)
    with pytest.raises(BulkError, match="507 more, and the rest was not tried") as raised:
        client.delete_many(f"{TOO_LONG}{number}" for number in range(10**9))
    assert not raised.value.tried_all


def then_raise(rows, error):
    yield from rows
    raise error


@each(ORDINARY | ATOMIC_MAPS)
def test_a_bad_row_is_raised_only_when_all_before_it_are_written(client, name, make):
    handle = make(client, name)
    good = [(f"{name}/{number}", "1") for number in range(bulk.WRITES_COUNT + 2)]
    with pytest.raises(TypeError, match="The first 514 keys of the input were written"):
        handle.put_many([*good, (7, "1"), (name, "1")])
    assert (bool(handle.get(good[-1][0])), bool(handle.get(name))) == (True, False)
    with pytest.raises(OSError, match="The first 1 keys"):
        handle.delete_many(then_raise([good[-1][0]], OSError()))
    assert not handle.get(good[-1][0])


@each(ORDINARY | ATOMIC_MAPS)
def test_a_bad_row_hides_no_failure(client, name, make):
    handle = make(client, name)
    calls = [lambda: handle.put_many([(TOO_LONG, "1"), (name, "1"), (7, "1")])]
    calls += [lambda: handle.delete_many([TOO_LONG, name, 7])]
    if hasattr(handle, "get_many"):
        calls += [lambda: list(handle.get_many([TOO_LONG, name, 7]))]
    for call in calls:
        with pytest.raises(BulkError) as raised:
            call()
        error = raised.value
        assert (len(error.failed), error.tried, error.tried_all, type(error.__cause__)) == (1, 2, False, TypeError)


def test_an_interruption_keeps_its_type_and_tells_the_failures(client, name):
    rows = [(TOO_LONG, 1), *((str(number), 1) for number in range(bulk.WRITES_COUNT + 5))]
    with pytest.raises(KeyboardInterrupt) as raised:
        client.typed(name).put_many(then_raise(rows, KeyboardInterrupt()))
    assert (list(raised.value.__cause__.failed), raised.value.__cause__.tried) == ([TOO_LONG], bulk.WRITES_COUNT)


def test_a_cancellation_names_the_keys_in_flight(cluster, name):
    async def main():
        async with cluster.async_client() as client:
            with pytest.raises(TimeoutError) as raised:
                async with asyncio.timeout(0):
                    await client.typed(name).put_many({"a": 1, "b": 2})
        failed = raised.value.__cause__.__cause__.failed
        assert {key: type(why) for key, why in failed.items()} == dict.fromkeys("ab", WriteUncertainError)

    asyncio.run(main())


def test_only_the_refusal_of_a_first_batch_may_say_that_nothing_was_written():
    def refuse(number):
        with tally.Tally([([b"a"], 1), ([b"b"], 1), ([b"c"], 1)], writes=True) as batches:
            for index, _ in enumerate(batches):
                if index == number:
                    raise NotReachedError("not sent")

    with pytest.raises(NotReachedError):
        refuse(0)
    with pytest.raises(BulkError, match="b'b', and the rest was not tried: not sent") as raised:
        refuse(1)
    assert raised.value.tried == 2


@each(ORDINARY)
def test_siblings_with_equal_bytes_are_no_conflict(client, name, make):
    handle = make(client, name)
    for _ in range(2):
        handle.put(name, "1")
    found = handle.get(name)
    assert [found.value] * 2 == found.values
    if hasattr(handle, "count"):
        assert list(handle.values()) == [found.value]
    assert handle.update(name, lambda old: old * 2).live == 1
    assert handle.get(name).value == found.value * 2


def test_a_resolver_gets_equal_siblings_too(cluster, name):
    with cluster.client(resolver=b"".join) as client:
        client.put_many([(name, "1")] * 2)
        assert client.get(name).value == b"11"
        assert client.typed().get(name).value == 11
        assert client.typed(resolver=sum).get(name).value == 2
        client.typed(resolver=sum).update(name, abs)
        assert client.get(name).values == [b"2"]


def test_an_unknown_outcome_speaks_for_all_failures():
    assert str(BulkError({b"a": UnavailableError("down"), b"b": WriteUncertainError("unknown")})).endswith("unknown")


@each(ORDINARY | ATOMIC)
def test_an_update_keeps_the_expiry_unless_it_is_given_one(client, name, make):
    handle = make(client, name)
    for options, expected in [
        ({"ttl": 1000, "keep_ttl": True}, 1000),
        ({}, 1000),
        ({"ttl": 2000, "keep_ttl": True}, 1000),
        ({"ttl": 3000}, 3000),
    ]:
        handle.update(name, lambda _: "1", **options)
        assert left_s(handle.get(name)) == expected


def test_many_updates_do_not_wear_the_expiry_down(client, name):
    client.put(name, "1", ttl=1000)
    first = client.get(name).expires
    for _ in range(400):
        client.update(name, bytes)
    assert client.get(name).expires > first - 0.1


@each(ATOMIC)
def test_every_atomic_write_takes_a_fence(client, name, make):
    handle = make(client, name)
    writes = [
        lambda fence: handle.increment(name, fence=fence),
        lambda fence: handle.update(name, lambda _: "1", fence=fence),
        lambda fence: handle.expire(name, 1000, fence=fence),
        lambda fence: handle.delete(name, fence=fence),
    ]
    if make in ATOMIC_MAPS.values():
        writes += [
            lambda fence: handle.put_many({name: "2"}, fence=fence),
            lambda fence: handle.delete_many([name], fence=fence),
            lambda fence: handle.delete_range(fence=fence),
            lambda fence: handle.pop(name, fence=fence),
            lambda fence: handle.renew(1000, fence=fence),
        ]
    if hasattr(handle, "clear"):
        writes.append(lambda fence: handle.clear(fence=fence))
    for fence, write in enumerate(writes, 2):
        version = handle.put(name, "1", fence=fence)
        with pytest.raises((RefusedError, BulkError), match="higher fencing token"):
            write(fence - 1)
        assert handle.get(name).version == version
        write(fence)
        assert handle.get(name).version != version


def test_a_pop_of_a_missing_item_stores_its_fence(client, name):
    items = client.atomic.sorted_map(name)
    assert items.pop("missing", None, fence=5) is None
    with pytest.raises(RefusedError, match="higher fencing token"):
        items.put("missing", "stale", fence=4)


def test_ordinary_items_refuse_a_fence(client, name):
    items = client.sorted_map(name)
    items["a"] = "1"
    for write in (
        lambda: items.put_many({"a": "2"}, fence=1),
        lambda: items.delete_many(["a"], fence=1, overwrite=True),
    ):
        with pytest.raises(BadRequestError, match="only atomic"):
            write()
    assert items["a"] == b"1"


def test_the_ttl_of_a_view_is_the_default_of_all_its_writes(client, name):
    view = client.typed(name, int, ttl=1000)
    for handle in (view, view.atomic, view.sorted_map("m"), view.atomic.sorted_map("m")):
        handle.put("put", 1)
        handle.update("update", lambda _: 1)
        handle.put("own", 1, ttl=2000)
        assert [left_s(handle.get(key)) for key in ("put", "update", "own")] == [1000, 1000, 2000]
    view.put_many({"many": 1})
    view.atomic.increment("increment")
    assert left_s(view.get("many")) == left_s(view.atomic.get("increment")) == 1000
    with pytest.raises(BadRequestError, match="ttl"):
        client.typed(name, ttl=0)


def test_a_view_has_counters_which_its_changes_and_scans_leave_out(client, name):
    view, cursor = client.typed(name, int), client.change_cursor()
    view.counter("likes").add(2)
    view.sorted_map("m")["a"] = 1
    view.atomic.put("k", 3)
    assert client.counter(f"{name}likes").value() == 2
    assert [(key, item) for key, item, _ in view.scan_items()] == [("m", "a")]
    for handle, expected in ((view, {("m", 1)}), (view.atomic, {("k", 3)})):
        pages = list(handle.change_pages(cursor=cursor, follow=False))
        assert {(change.key, change.value) for page in pages for change in page.changes} == expected
        assert pages[-1].caught_up
        assert list(handle.changes(cursor=pages[-1].cursor, follow=False)) == []


def test_a_quiet_view_still_gets_new_cursors(client, name):
    cursor = client.change_cursor()
    client.put("somebody else's", "1")
    *_, last = client.typed(name).change_pages(cursor=cursor, follow=False)
    assert last.changes == []
    assert last.cursor != cursor


@each(ORDINARY | ATOMIC)
def test_a_pickled_handle_works_without_its_client(cluster, name, make):
    with cluster.client() as closed:
        handle = make(closed, name)
    twin, copy = pickle.loads(pickle.dumps((closed, handle)))
    with twin:
        copy.put(name, "1")
        assert make(twin, name).get(name)


def test_pickled_handles_keep_their_defaults(cluster, client, name):
    view = client.typed(name, int, ttl=1000, overwrite=True)
    with cluster.client(w=8) as demanding:
        handles = (client, demanding, view.sorted_map("m"), view.counter("c"), demanding.counter("c"))
        twin, other, items, counter, refused = pickle.loads(pickle.dumps(handles))
    with twin, other:
        items.put("a", 1)
        items.put("a", 2)
        assert (items["a"], left_s(items.get("a")), counter.add_and_get()) == (2, 1000, 1)
        with pytest.raises(BadRequestError, match="quorum of 8"):
            refused.add()


def test_asynchronous_handles_use_the_client_that_is_pickled_with_them(cluster, name):
    original = cluster.async_client()
    client, lock, counter = pickle.loads(
        pickle.dumps((original, original.atomic.lock(name, 60), original.counter(name)))
    )

    async def main():
        async with client, lock:
            return await counter.add_and_get()

    assert anyio.run(main) == 1


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # asyncio cannot close the transports of a loop that has ended
@pytest.mark.parametrize("is_left", [False, True])
def test_an_asynchronous_client_is_entered_again_after_its_loop_has_ended(cluster, name, is_left):
    client = cluster.async_client()

    async def start_up():
        await client.__aenter__()
        await client.put(name, "1")

    async def later():
        if is_left:
            await client.__aexit__(None, None, None)
        async with client:
            return (await client.get(name)).value

    asyncio.run(start_up())
    assert asyncio.run(later()) == b"1"
    gc.collect()
