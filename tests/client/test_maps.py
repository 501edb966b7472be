"""Sorted maps of both clients, against three real nodes."""

import random
import time
from collections.abc import Iterator
from typing import Any

import anyio
import pytest

from dynafast import (
    AsyncClient,
    AtomicSortedMap,
    BadRequestError,
    Client,
    ConflictError,
    DecodeError,
    RefusedError,
    SortedMap,
    TooLargeError,
)
from dynafast.client.calls import Call
from dynafast.client.calls.items import NAMES_MAX
from dynafast.testing import Cluster
from tests.client.failures import failures_of
from tests.client.server import wait_until

Map = SortedMap | AtomicSortedMap
NAMES = [b"", b"\0", b"\0\0", b"\0\x01", b"a", b"a\0", b"a\xff", b"a\xff\xff", b"ab", b"b", b"\xff", b"\xff\xff"]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(3, partitions=8) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def client(cluster: Cluster) -> Iterator[Client]:
    with cluster.client(timeout=20) as client:
        yield client


@pytest.fixture
def key(request: pytest.FixtureRequest) -> bytes:
    return f"{request.node.name}/".encode()


@pytest.fixture(params=["ordinary", "atomic"])
def items(request: pytest.FixtureRequest, client: Client, key: bytes) -> Map:
    return (client.atomic if request.param == "atomic" else client).sorted_map(key)


def test_operators_work_as_on_a_dict(items: Map) -> None:
    assert not items
    items[b"b"], items[b"a"], items[b"b"] = b"1", b"", b"2"
    assert items
    assert (items[b"a"], items[b"b"], b"a" in items, b"c" in items) == (b"", b"2", True, False)
    assert (list(items), list(reversed(items)), list(items.values())) == ([b"a", b"b"], [b"b", b"a"], [b"", b"2"])
    del items[b"a"]
    assert dict(items) == dict(items.items()) == {b"b": b"2"}
    with pytest.raises(KeyError):
        items[b"a"]
    with pytest.raises(KeyError):
        del items[b"a"]


def test_ranges_and_pages_agree_with_a_sorted_list(items: Map) -> None:
    assert items.put_many({name: name for name in NAMES}) == {}
    draw = random.Random(1)
    for _ in range(100):
        start, stop = sorted(draw.choices([*NAMES, b"aa", b"c"], k=2))
        bounds: dict[str, Any] = {"start": start, "stop": stop, "prefix": draw.choice(NAMES), "reverse": True}
        bounds = {name: value for name, value in bounds.items() if draw.random() < 0.5}
        expected = [
            name
            for name in sorted(NAMES, reverse="reverse" in bounds)
            if bounds.get("start", b"") <= name < bounds.get("stop", b"\xff" * 3)
            and name.startswith(bounds.get("prefix", b""))
        ]
        limit = draw.choice([None, 0, 1, 3])
        assert list(items.keys(limit=limit, **bounds)) == expected[:limit], bounds
        paged, cursor = items.page(limit=2, **bounds)
        while cursor is not None:
            more, cursor = items.page(limit=2, cursor=cursor, **bounds)
            assert len(more) <= 2
            paged = [*paged, *more]
        assert [(name, found.value) for name, found in paged] == [(name, name) for name in expected], bounds


def test_bulk_calls_and_limits_span_pages(items: Map) -> None:
    names = [b"%04d" % number for number in range(1200)]
    assert items.put_many((name, b"x") for name in names) == {}
    assert (items.count(), list(items.keys(limit=1100))) == (1200, names[:1100])
    assert [items.count(limit=limit) for limit in (0, 7, 1100, 5000)] == [0, 7, 1100, 1200]
    assert items.delete_range(start=names[1], stop=names[1150]) == 1149
    assert items.delete_many([names[1151], b"absent"]) == {}
    assert list(items.keys(limit=3)) == [names[0], names[1150], names[1152]]


def test_each_item_has_its_own_ttl(items: Map) -> None:
    items.put_many({b"gone": b"x"}, ttl=0.001)
    items.put(b"later", b"x", ttl=100)
    items[b"never"] = b"x"
    deadline = time.monotonic() + 20
    while b"gone" in items and time.monotonic() < deadline:
        pass
    expiries = {name: found.expires for name, found in items.range()}
    assert expiries == {b"later": pytest.approx(time.time() + 100, abs=30), b"never": None}


@pytest.mark.parametrize(
    ("options", "error", "text"),
    [
        ({"start": b"b", "stop": b"a"}, BadRequestError, "start must not be above stop"),
        ({"start": 7}, TypeError, "start must be bytes"),
        ({"prefix": None}, TypeError, "prefix must be bytes"),
        ({"stop": bytes(5000)}, (BadRequestError, TooLargeError), "stop"),
        ({"limit": -1}, BadRequestError, "limit"),
        ({"limit": 0}, BadRequestError, "limit"),
        ({"limit": 1.5}, TypeError, "limit"),
        ({"reverse": "yes"}, TypeError, "reverse"),
        ({"cursor": b"nonsense"}, BadRequestError, "cursor"),
        ({"r": 4}, BadRequestError, r"\br\b|replicas"),
    ],
)
def test_bad_bounds_are_named_and_delete_nothing(items: Map, options: dict[str, Any], error: Any, text: str) -> None:
    items[b"a"] = b"x"
    with pytest.raises(error, match=text):
        items.page(**options)
    with pytest.raises((BadRequestError, TooLargeError, TypeError)):
        items.delete_range(**options)
    assert list(items) == [b"a"]


def test_an_unknown_option_is_named_with_the_known_ones(items: Map) -> None:
    with pytest.raises(TypeError, match=r"^a range has no option 'cursor': pass it to page"):
        items.keys(cursor=b"c")
    for method, arguments in (("page", ()), ("put_many", ({},)), ("delete_many", ([],)), ("delete_range", ())):
        with pytest.raises(TypeError, match=rf"^{method}\(\) has no option 'end': it takes .*timeout"):
            getattr(items, method)(*arguments, end=b"b")


def test_a_cursor_belongs_to_its_key_and_direction(client: Client, items: Map) -> None:
    items.put_many({b"a": b"", b"b": b"", b"c": b""})
    cursor = items.page(limit=1).cursor
    for other, reverse in ((items, True), (client.sorted_map(b"other"), False)):
        with pytest.raises(BadRequestError, match="cursor"):
            other.page(cursor=cursor, reverse=reverse)


def test_sizes_are_checked_for_each_item(items: Map, key: bytes) -> None:
    longest = b"n" * (NAMES_MAX - len(key))
    with pytest.raises(TooLargeError, match=f"at most {NAMES_MAX} bytes together"):
        items[longest + b"n"] = b"x"
    failed = failures_of(items.put_many, {longest: b"x", longest + b"n": b"x", b"large": bytes(8 * 2**20 + 1)})
    assert {name: type(error) for name, error in failed.items()} == dict.fromkeys(
        [longest + b"n", b"large"], TooLargeError
    )
    assert list(failures_of(items.delete_many, [longest + b"n"])) == [longest + b"n"]
    assert (list(items), list(items.keys(start=longest + b"\0"))) == ([longest], [])


def test_a_key_and_its_two_kinds_of_items_are_separate(client: Client, key: bytes) -> None:
    client.put(key, b"own")
    client.sorted_map(key)[b"a"] = b"ordinary"
    client.sorted_map(key + b"\0")[b"b"] = b"neighbour"
    client.atomic.sorted_map(key)[b"a"] = b"atomic"
    assert (list(client.scan(key)), list(client.atomic.scan(key))) == ([key], [])
    client.delete(key)
    assert sorted((name, item, found.value) for name, item, found in client.scan_items(key)) == [
        (key, b"a", b"ordinary"),
        (key + b"\0", b"b", b"neighbour"),
    ]
    assert [(*names, found.value) for *names, found in client.atomic.scan_items(key)] == [(key, b"a", b"atomic")]
    for choice, count in ((None, 3), (False, 0)):
        assert sum(len(page) for page, _ in client.pages(key, atomic=True, items=choice)) == count


@pytest.mark.parametrize("remove", ["delete", "delete_many", "delete_range"])
def test_an_addition_survives_a_removal_that_has_not_seen_it(
    cluster: Cluster, client: Client, key: bytes, remove: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    cart = client.sorted_map(key)
    cart[b"milk"] = b"1"
    writing = Call._writing

    def add_before_the_tombstone(call: Call, result: Any, name: bytes, value: bytes | None, *rest: Any) -> Any:
        if value is None:
            with cluster.client() as other:
                other.sorted_map(key).put(b"milk", b"2", overwrite=True, w=3)
        return writing(call, result, name, value, *rest)

    monkeypatch.setattr(Call, "_writing", add_before_the_tombstone)
    getattr(cart, remove)(*{"delete": [b"milk"], "delete_many": [[b"milk"]], "delete_range": []}[remove])
    assert dict(cart.items()) == {b"milk": b"2"}


def test_siblings_of_an_item_come_with_a_context(client: Client, key: bytes) -> None:
    cart = client.sorted_map(key)
    cart.put(b"milk", b"1", w=3)
    cart.put(b"milk", b"2", w=3)
    with pytest.raises(ConflictError):
        list(cart.items())
    ((_, found),) = cart.range(r=3)
    assert (found.values, found.receipt.replicas) == ([b"1", b"2"], 3)
    cart.put(b"milk", b"3", context=found.context)
    cart.update(b"milk", lambda old: (old or b"") + b"0")
    cart.touch(b"milk", 100)
    assert (cart[b"milk"], cart.get(b"milk").expires is None) == (b"30", False)


def test_atomic_items_have_conditions_and_counters(client: Client, key: bytes) -> None:
    seats = client.atomic.sorted_map(key)
    version = seats.put(b"a", b"1", if_absent=True)
    assert [found.version for _, found in seats.range()] == [version]
    assert (seats.increment(b"a", 2), seats.update(b"a", lambda old: (old or b"") * 2)) == (3, b"33")
    with pytest.raises(RefusedError):
        seats.delete(b"a", if_version=version)
    with pytest.raises(BadRequestError, match="w does not apply to atomic items"):
        seats.put_many({b"b": b""}, w=1)
    assert (seats.expire(b"a", 100), seats.expire(b"b", 100)) == (True, False)


def test_the_async_maps_do_the_same(cluster: Cluster, key: bytes) -> None:
    async def main() -> None:
        async with AsyncClient(cluster.addresses, timeout=20) as client:
            for owner in (client, client.atomic):
                items = owner.sorted_map(key)
                with pytest.raises(TypeError, match="no truth value"):
                    bool(items)
                with pytest.raises(TypeError, match="no option 'limit'"):
                    await items.delete_range(limit=1)
                assert await items.put_many(dict.fromkeys((b"a", b"b", b"c", b"d"), b"1")) == {}
                await items.put(b"e", b"2")
                await items.update(b"e", lambda old: (old or b"") * 2)
                assert await items.delete(b"a")
                assert await items.delete_many([b"b"]) == {}
                assert [name async for name in items] == [b"c", b"d", b"e"]
                assert [value async for value in items.values(reverse=True, limit=2)] == [b"22", b"1"]
                assert (await items.page(limit=1)).items[0][0] == b"c"
                assert (await items.delete_range(stop=b"e"), await items.count()) == (2, 1)
                assert [item async for _, item, _ in owner.scan_items(key)] == [b"e"]
            assert await client.sorted_map(key).touch(b"e", 100)
            counters = client.atomic.sorted_map(key)
            assert (await counters.increment(b"e"), await counters.expire(b"e", 100)) == (23, True)
            assert (await counters.get(b"e")).expires
            assert (await client.sorted_map(key).get(b"e")).expires

    anyio.run(main)


@pytest.mark.parametrize("typed", [False, True])
@pytest.mark.parametrize("atomic", [False, True])
def test_a_default_ttl_reaches_every_write_and_renew_every_item(client, key, atomic, typed):
    def hours_left():
        return {round((found.expires - client.cluster_time()) / 3600) for _, found in cart.range()}

    owner = client.typed("typed/") if typed else client
    owner = owner.atomic if atomic else owner
    cart = owner.sorted_map(key.decode(), ttl=3600)
    cart["milk"] = "1"
    cart.update("tea", lambda _: "1")
    assert not cart.put_many({str(number): "1" for number in range(150)})
    assert hours_left() == {1}
    cart.put("coupon", "1", ttl=7200)
    assert hours_left() == {1, 2}
    del cart["milk"]
    assert (cart.renew(5 * 3600), hours_left()) == (152, {5})
    assert (cart.renew(), hours_left()) == (152, {1})
    with pytest.raises(BadRequestError, match="needs a TTL"):
        owner.sorted_map("other").renew()
    with pytest.raises(BadRequestError, match="ttl must be"):
        owner.sorted_map("other", ttl=0)


def test_a_conflict_names_its_item_and_renew_needs_no_resolver(client, key):
    cart = client.sorted_map(key, ttl=3600)
    cart.put_many([("bread", "1"), ("milk", "10"), ("milk", "9")])
    dots = [version[:2] for name in ("bread", "milk") for version in cart.get(name).versions]
    for items in (cart, client.typed().sorted_map(key.decode(), ttl=3600)):
        assert items.renew() == 2
        with pytest.raises(ConflictError, match="item 'milk' of key 'test_a_conflict") as caught:
            dict(items.items())
        assert (caught.value.key, caught.value.item) == (key.decode(), "milk")
    renewed = [version[:2] for name in ("bread", "milk") for version in cart.get(name).versions]
    assert renewed == dots, "a new version could undo a concurrent delete"


def test_increment_with_keep_ttl_sets_the_expiry_of_a_new_key_only(client, key):
    name = key.decode()
    for counters in (client.atomic, client.atomic.sorted_map(key), client.typed("typed/").atomic):
        assert counters.increment(name, ttl=3600, keep_ttl=True) == 1
        expires = counters.get(name).expires
        assert counters.increment(name, ttl=7200, keep_ttl=True) == 2
        assert counters.get(name).expires == expires
        counters.expire(name, 0.001)
        wait_until(lambda counters=counters: not counters.get(name), "the counter expires")
        assert counters.increment(name, ttl=7200, keep_ttl=True) == 1
        assert counters.get(name).expires > expires + 3000


def test_pop_and_clear_work_as_on_a_dict(items: Map) -> None:
    items.put_many({"a": "", "b": "2", "c": "3"})
    assert (items.pop("a", timeout=20), items.pop("a", None), items.pop("a", 7)) == (b"", None, 7)
    with pytest.raises(KeyError, match="'a'"):
        items.pop("a")
    with pytest.raises(TypeError, match="no option 'prefix'"):
        items.clear(prefix="b")
    assert (items.clear(), items.clear(), list(items)) == (2, 0, [])


@pytest.mark.parametrize(
    ("kind", "popped", "left"), [("ordinary", "old", ["new"]), ("overwrite", "old", []), ("atomic", "new", [])]
)
def test_a_write_in_the_middle_of_a_pop(client: Client, key: bytes, kind: str, popped: str, left: list[str]) -> None:
    def decode(data: bytes) -> str:
        if data == b"old":
            items["job"] = "new"
        return data.decode()

    view = client.typed(key, (str.encode, decode), overwrite=kind == "overwrite")
    items = (view.atomic if kind == "atomic" else view).sorted_map("jobs")
    items["job"] = "old"
    assert (items.pop("job"), list(items.values())) == (popped, left)


def test_pop_leaves_what_it_cannot_return(client: Client, key: bytes) -> None:
    raw, typed = client.sorted_map(key), client.typed(key).sorted_map("")
    raw.put_many([("twice", "1"), ("twice", "2"), ("bad", "{"), ("none", "null")])
    with pytest.raises(ConflictError, match="item 'twice'"):
        raw.pop("twice")
    with pytest.raises(DecodeError):
        typed.pop("bad", None)
    assert (typed.pop("none", 7), list(typed), typed.clear()) == (None, ["bad", "twice"], 2)
