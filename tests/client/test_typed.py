"""Typed views: text keys under a prefix, decoded values, and errors that name the key."""

import asyncio
import copy
import json
import pickle
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

import msgspec
import pydantic
import pytest

from dynafast import AsyncClient, BadRequestError, Client, ConflictError, DecodeError, RefusedError, lww
from dynafast.testing import Cluster
from tests.client.failures import failures_of


@dataclass
class User:
    name: str
    age: int


USER = (lambda user: json.dumps(asdict(user)), lambda data: User(**json.loads(data)))
ADA, BOB = User("Ada", 36), User("Bob", 7)


@dataclass
class Team:
    members: list[User]
    founded: datetime
    budgets: dict[int, Decimal] = field(default_factory=dict)
    tags: frozenset[str] = frozenset()
    deputy: User | None = None
    _secret: bytes = b""


class Point(msgspec.Struct, rename="camel"):
    owned_by: User


class Profile(pydantic.BaseModel, extra="forbid"):
    user: User
    age: int = pydantic.Field(0, gt=-1, serialization_alias="years")
    nick_name: str = pydantic.Field("", alias="nickName")

    @pydantic.computed_field
    def adult(self) -> bool:
        return self.age >= 18


@pydantic.dataclasses.dataclass
class Stock:
    count: int = pydantic.Field(ge=0)


PROFILE = Profile(user=ADA, age=36, nickName="Countess")


def union(siblings: list[list[str]]) -> list[str]:
    return sorted(set().union(*siblings))


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, partitions=8, options=["--feed", "1h"]) as cluster:
        yield cluster


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Client]:
    with cluster.client(timeout=30) as client:
        yield client


def test_json_is_the_default_and_null_is_a_value(client: Client) -> None:
    view = client.typed("json/")
    view.put("é", {"a": [1, 2.5, "é"]})
    assert client.get("json/é").value == '{"a":[1,2.5,"é"]}'.encode()
    found = view.get("é")
    found.value["b"] = None
    view.put("é", found.value, context=found.context)
    assert view.get("é").values == [{"a": [1, 2.5, "é"], "b": None}]
    view.put("null", None)
    view.sorted_map("null")["item"] = None
    assert (bool(view.get("null")), view.get("null").value, view.sorted_map("null")["item"]) == (True, None, None)
    assert (bool(view.get("none")), view.get("none").value, view.get("none").values) == (False, None, [])
    for bad, error in ((float("nan"), ValueError), (ADA, TypeError)):
        with pytest.raises(error):
            view.put("bad", bad)
    assert not client.get("json/bad")


def test_a_strict_view_refuses_another_class_in_every_write(client: Client) -> None:
    view, fields = client.typed("strict/", User, strict=True), {"name": "Ada", "age": 36}
    for write in (view.put, view.atomic.put, view.sorted_map("team").put):
        with pytest.raises(TypeError, match="strict=True forbids"):
            write("ada", fields)
    view.put("ada", ADA)
    with pytest.raises(TypeError, match="strict=True forbids"):
        view.update("ada", lambda _: fields)
    assert view.get("ada").value == ADA


def test_the_calls_on_keys(client: Client) -> None:
    users = client.typed("user/", USER)
    client.put("users", "outside the prefix")
    assert users.put_many({"ada": ADA}) == users.put_many([("user/bob", BOB)]) == {}
    users.update("ada", lambda old: User(old.name, old.age + 1))
    assert users.touch("ada", timedelta(hours=1))
    assert users.get("ada").expires
    everyone = {"ada": User("Ada", 37), "user/bob": BOB}
    assert {key: found.value for key, found in users.get_many(everyone)} == everyone
    assert {key: found.value for key, found in users.items()} == everyone
    assert {key: found.value for page, _ in users.pages() for key, found in page} == everyone
    assert list(users.scan("a")) == ["ada"]
    assert users.delete("ada")
    assert users.delete_many(["user/bob"]) == {}
    assert list(users.scan()) == []
    assert list(failures_of(users.put_many, {"x" * 5000: ADA})) == ["x" * 5000]
    assert isinstance(failures_of(client.typed().get_many, [""])[""], BadRequestError)


def test_the_calls_on_atomic_keys(client: Client) -> None:
    users = client.typed("atomic/", USER).atomic
    version = users.put("ada", ADA, if_absent=True)
    with pytest.raises(RefusedError, match="version"):
        users.put("ada", BOB, if_version=version + 1)
    assert (users.get("ada").value, users.get("ada").version) == (ADA, version)
    assert users.update("bob", lambda old: old or BOB) == BOB
    assert users.expire("bob", 3600)
    assert users.get("bob").expires
    assert {key: found.value for key, found in users.items()} == {"ada": ADA, "bob": BOB}
    with users.lock("lock", 60) as token:
        assert client.atomic.get("atomic/lock")
        assert users.delete("ada", fence=token)
    assert list(users.scan()) == ["bob"]
    assert (bool(users.get("ada")), users.get("ada").value) == (False, None)
    counters = client.typed("count/").atomic
    assert counters.increment("visits", 2) == counters.get("visits").value == 2


@pytest.mark.parametrize("atomic", [False, True])
def test_the_calls_on_items(client: Client, atomic: bool) -> None:
    view = client.typed("team/", USER)
    owner = view.atomic if atomic else view
    team = owner.sorted_map("red")
    team["a"] = BOB
    team["a"] = ADA
    assert team.put_many({"b": BOB, "c": BOB, "é": BOB}) == {}
    team.update("c", lambda old: User("Cy", old.age))
    assert (team["a"], team.get("c").value, "z" in team, bool(team)) == (ADA, User("Cy", 7), False, True)
    assert list(team) == list(reversed(team))[::-1] == ["a", "b", "c", "é"]
    assert list(team.items(start="b", stop="c")) == [("b", BOB)]
    assert list(team.values(prefix="é")) == [BOB]
    first = team.page(limit=1)
    assert [(name, found.value) for name, found in team.page(limit=1, cursor=first.cursor).items] == [("b", BOB)]
    assert json.loads((client.atomic if atomic else client).sorted_map("team/red")["a"]) == asdict(ADA)
    del team["é"]
    assert (team.delete_many(["b"]), team.delete_range(start="c"), team.count()) == ({}, 1, 1)
    assert [(key, name, found.value) for key, name, found in owner.scan_items()] == [("red", "a", ADA)]
    with pytest.raises(KeyError):
        team["b"]


@pytest.mark.parametrize("of_client", [None, lww, b"".join], ids=["none", "lww", "join"])
@pytest.mark.parametrize("items", [False, True])
def test_the_views_resolver_sees_all_siblings_decoded(cluster: Cluster, of_client: object, items: bool) -> None:
    with cluster.client(resolver=of_client, timeout=30) as client:
        view = client.typed("cart/", resolver=union)
        carts = view.sorted_map("all") if items else view
        for change, after in (
            (lambda: None, [["milk"], ["bread"]]),
            (lambda: carts.update("ada", lambda old: [*old, "tea"]), [["bread", "milk", "tea"]]),
            (lambda: carts.touch("ada", 60), [["milk"], ["bread"]]),
        ):
            carts.put("ada", ["milk"], overwrite=True)
            carts.put("ada", ["bread"])
            assert carts.get("ada").value == ["bread", "milk"]
            change()
            assert carts.get("ada").values == after


def test_siblings_without_a_resolver_of_the_view(cluster: Cluster, client: Client) -> None:
    view = client.typed("level/")
    view.put("ada", 12)
    view.put("ada", 9)
    assert view.touch("ada", 60)
    for call in (lambda: view.get("ada").value, lambda: view.update("ada", abs)):
        with pytest.raises(ConflictError) as raised:
            call()
        assert raised.value.values == [12, 9]
    assert client.typed("level/", resolver=lww).get("ada").value == 9
    with cluster.client(resolver=lambda siblings: max(siblings, key=int), timeout=30) as other:
        assert other.typed("level/").get("ada").value == 12


def test_a_value_that_does_not_decode_names_its_key(client: Client) -> None:
    view = client.typed("bad/", USER, resolver=lambda users: users[0])
    for owner in (client, client.atomic):
        owner.put("bad/k", b"\xff")
        owner.sorted_map("bad/k")["i"] = '{"name": "no age"}'
    view.put("siblings", ADA)
    client.put("bad/siblings", "{")
    key, item = "of key 'bad/k': UnicodeDecodeError", "of item 'i' of key 'bad/k': TypeError.*age"
    reads = [(lambda: view.get("k").values, key), (lambda: dict(view.get_many(["k"]))["k"].value, key)]
    reads += [(lambda: view.update("siblings", id), "'bad/siblings'"), (lambda: view.get("siblings").value, "siblings")]
    for owner in (view, view.atomic):
        reads += [
            (lambda owner=owner: owner.get("k").value, key),
            (lambda owner=owner: owner.update("k", id), key),
            (lambda owner=owner: dict(owner.items())["k"].value, key),
            (lambda owner=owner: owner.sorted_map("k")["i"], item),
            (lambda owner=owner: list(owner.sorted_map("k").values()), item),
            (lambda owner=owner: next(owner.scan_items())[2].value, item),
        ]
    for read, message in reads:
        with pytest.raises(DecodeError, match=message) as raised:
            read()
        assert raised.value.__cause__ is not None
    copy = pickle.loads(pickle.dumps(raised.value))
    assert (copy.key, copy.item, str(copy)) == ("bad/k", "i", str(raised.value))
    view.put("k", ADA, context=view.get("k").context)
    assert view.get("k").values == [ADA]


def test_a_key_that_is_not_utf8_is_listed_and_can_be_deleted(client: Client) -> None:
    view = client.typed("stray/")
    client.put(b"stray/\xff", "1")
    (key,) = view.scan()
    assert view.get(key).value == 1
    assert view.delete(key)
    assert not client.get(b"stray/\xff")


def test_bad_arguments_are_named(client: Client) -> None:
    view = client.typed("args/")
    for call, message in (
        (lambda: view.get(7), "must be str, not int"),
        (lambda: view.delete_many("ab"), "put the key in a list"),
        (lambda: view.put_many(["ab"]), "expected a mapping or"),
        (lambda: client.typed("args/", (User,)), "a codec must be a pair"),
        (lambda: client.typed("args/", json.dumps), "a codec must be a pair"),
        (lambda: client.typed("args/", Client), "or a type with a JSON form"),
        (lambda: client.typed("args/", quorum=1), "typed.. has no option 'quorum'"),
        (lambda: view.clear(ttl=1), "clear.. has no option 'ttl'"),
        (lambda: view.sorted_map("k").touch("i", 1, rw=1), "touch.. has no option 'rw'"),
        (lambda: client.typed("args/", (asdict, User)).put("k", ADA), "codec's encode function must be bytes"),
    ):
        with pytest.raises(TypeError, match=message):
            call()
    assert list(view.scan()) == []


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Team, Team([ADA], datetime(2020, 1, 2, tzinfo=UTC), {1: Decimal("0.10")}, frozenset("a"), BOB, b"\xff")),
        (Point, Point(ADA)),
        (Profile, PROFILE),
        (Stock, Stock(3)),
        (dict[str, list[Profile]], {"all": [PROFILE]}),
        (User | None, None),
        (int, 2**70),
    ],
)
def test_a_type_is_a_codec(client: Client, kind: Any, value: object) -> None:
    view = client.typed("kind/", kind)
    view.put("k", value, overwrite=True)
    view.atomic.sorted_map("k")["i"] = value
    copy = pickle.loads(pickle.dumps(view))
    with copy._raw:
        assert copy.get("k").values == [value] == list(copy.atomic.sorted_map("k").values())


def test_a_type_reads_what_a_pair_of_functions_has_stored_and_the_reverse(client: Client) -> None:
    model = pydantic.create_model("Name", name=(str, ...))
    for kind, pair, value in (
        (User, USER, User("Zoë", 1)),
        (model, (model.model_dump_json, model.model_validate_json), model(name="Zoë")),
    ):
        for writer, reader in ((pair, kind), (kind, pair)):
            client.typed("old/", writer).put("k", value, overwrite=True)
            assert client.typed("old/", reader).get("k").value == value


def test_a_type_checks_what_is_written_and_read(client: Client) -> None:
    for kind, value, message in (
        (User, User("Ada", "old"), r"Expected `int`, got `str` - at `\$.age`"),
        (User, "Ada", "Expected `object`"),
        (Profile, ADA, "does not match the view's type"),
        (list[float], [float("nan")], "got `null`"),
        (User, User("Ada", object()), "has no JSON form.*object"),
    ):
        with pytest.raises(TypeError, match=message):
            client.typed("checked/", kind).put("k", value)
    assert not client.get("checked/k")
    client.put("checked/k", '{"count": -1}')
    for kind, message in ((User, "missing required field `name`"), (Stock, "greater than or equal to 0")):
        with pytest.raises(DecodeError, match=f"(?s)'checked/k'.*{message}"):
            _ = client.typed("checked/", kind).get("k").value


def test_a_view_follows_its_changes(client: Client) -> None:
    users = client.typed("feed/", User, resolver=lambda users: max(users, key=lambda user: user.age))
    users.put("gone", BOB)
    cursor = client.change_cursor()
    users.put("ada", ADA, ttl=3600)
    users.put("ada", BOB, ttl=3600)
    users.delete("gone")
    users.sorted_map("team")["é"] = BOB
    users.atomic.put("boss", ADA)
    client.put("feed/bad", "{")
    client.put("feeds", "outside the prefix")
    seen = {(change.key, change.item): change for change in users.changes(cursor=cursor, follow=False)}
    with pytest.raises(DecodeError, match="'feed/bad'"):
        _ = seen.pop(("bad", None)).value
    assert {name: (change.value, change.deleted, bool(change.expires)) for name, change in seen.items()} == {
        ("ada", None): (ADA, False, True),
        ("gone", None): (None, True, False),
        ("team", "é"): (BOB, False, False),
    }
    assert seen["ada", None].values == [ADA, BOB]
    assert {change.key for change in users.changes("te", cursor=cursor, follow=False)} == {"team"}
    assert {change.key: change.value for change in users.atomic.changes(cursor=cursor, follow=False)} == {"boss": ADA}


def test_clear_deletes_the_keys_and_items_under_its_prefix_only(client: Client) -> None:
    view, beside = client.typed("clear/"), client.typed("clear")
    for owner in (view, view.atomic, beside, beside.atomic):
        owner.put("k", 1)
        owner.sorted_map("k").put_many({"a": 1, "b": 2})
    view.put_many({f"many/{number}": number for number in range(300)})
    client.put("clear/bad", b"\xff")
    assert (view.clear("many/"), view.clear(), view.clear()) == (300, 4, 0)
    assert [*view.scan(), *view.scan_items()] == []
    assert view.atomic.clear() == 3
    for owner in (beside, beside.atomic):
        assert (list(owner.scan()), [key for key, *_ in owner.scan_items()]) == (["k"], ["k", "k"])
    with pytest.raises(BadRequestError, match="needs a prefix"):
        client.typed().clear()


def test_the_asynchronous_view(cluster: Cluster) -> None:
    async def main() -> None:
        async with AsyncClient(cluster.addresses, resolver=lww, timeout=30) as client:
            carts = client.typed("async/", resolver=union)
            await carts.put("ada", ["milk"])
            await carts.put("ada", ["bread"])
            await carts.update("ada", lambda old: [*old, "tea"])
            assert [(key, found.value) async for key, found in carts.items()] == [("ada", ["bread", "milk", "tea"])]
            async with carts.atomic.lock("lock", 60) as token:
                await carts.atomic.sorted_map("ada").put("paid", [], fence=token)
            assert [pair async for pair in carts.atomic.sorted_map("ada").items()] == [("paid", [])]
            assert [change.value async for change in carts.changes(existing=True, follow=False)][-1][-1] == "tea"
            assert (await carts.clear(), await carts.atomic.clear()) == (1, 1)

    asyncio.run(main())


def test_overwrite_is_the_default_of_a_view_and_its_maps(client: Client) -> None:
    view = client.typed("overwriting/", overwrite=True)
    for target in (view, copy.copy(view), view.sorted_map("m")):
        target.put("k", 1)
        context = target.get("k").context
        target.put("k", 2)
        assert target.get("k").value == 2
        target.put_many({"k": 3})
        target.put("k", 4, context=context)
        target.put("k", 5, overwrite=False)
        assert target.get("k").values == [3, 4, 5]
    for target in (client.typed("overwriting/"), view.sorted_map("m", overwrite=False)):
        target.put("other", 1)
        target.put("other", 2)
        with pytest.raises(ConflictError, match="overwrite=True"):
            _ = target.get("other").value


def test_many_atomic_keys_are_read_at_once(client: Client) -> None:
    view = client.typed("many-atomic/", User).atomic
    view.put("7", ADA, ttl=3600)
    keys = [str(number) for number in range(40)]
    found = dict(view.get_many(iter(keys)))
    assert [(key, one.value) for key, one in found.items()] == [(key, ADA if key == "7" else None) for key in keys]
    assert found["7"].raw == client.atomic.get("many-atomic/7")
    assert failures_of(view.get_many, ["k" * 5000, "7"])["k" * 5000].code == "too-large"
    with pytest.raises(TypeError, match="put the key in a list"):
        list(client.atomic.get_many("key"))
