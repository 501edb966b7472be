"""The client takes text for bytes, a mapping for pairs, and a timedelta for seconds. It still returns bytes."""

import asyncio
import enum
import time
from collections.abc import Iterator
from datetime import timedelta
from types import MappingProxyType

import pytest

from dynafast import AsyncClient, BadRequestError, Client, ConfigError, TooLargeError, Version
from dynafast.protocol.limits import KEY_MAX, VALUE_MAX
from dynafast.testing import Cluster
from tests.client.failures import failures_of

HOUR = timedelta(hours=1)
WAIT = timedelta(seconds=30)


@pytest.fixture(scope="module")
def client() -> Iterator[Client]:
    with Cluster(1, partitions=8) as cluster, Client(cluster.addresses, timeout=WAIT) as client:
        yield client


def in_an_hour() -> object:
    return pytest.approx(time.time() + 3600, abs=120)


def test_ordinary_keys(client: Client) -> None:
    key = "plain/é".encode()
    client.put("plain/é", "мілк", ttl=HOUR, timeout=WAIT)
    assert client.get(key).value == client.get("plain/é", timeout=WAIT).value == "мілк".encode()
    assert client.get(key).expires == in_an_hour()
    client.update("plain/é", lambda old: old.decode() + "!", ttl=2 * HOUR, timeout=WAIT)
    client.touch("plain/é", HOUR, timeout=WAIT)
    assert [(k, found.value, found.expires) for k, found in client.items("plain/", timeout=WAIT)] == [
        (key, "мілк!".encode(), in_an_hour())
    ]
    assert list(client.scan("plain/é", timeout=WAIT)) == [key]
    assert [k for page, _ in client.pages("plain/", timeout=WAIT) for k, _ in page] == [key]
    assert client.ring("plain/é") == client.ring(key)
    assert client.check(timeout=WAIT)["unreachable"] == []
    assert client.delete("plain/é", timeout=WAIT)
    assert not client.get(key)


def test_bulk_calls(client: Client) -> None:
    assert client.put_many({"many/a": "1", b"many/b": b"2"}, ttl=HOUR, timeout=WAIT) == {}
    assert client.put_many(MappingProxyType({"many/c": "3"})) == client.put_many([("many/d", "4")]) == {}
    assert dict(client.restore_many({"many/e": [Version(1, 1, 1, bytes(16), b"5")]})) == {b"many/e": "written"}
    keys = [f"many/{letter}" for letter in "abcde"]
    found = {key: result.value for key, result in client.get_many(keys, timeout=WAIT)}
    assert found == {b"many/a": b"1", b"many/b": b"2", b"many/c": b"3", b"many/d": b"4", b"many/e": b"5"}
    assert client.delete_many(keys, timeout=WAIT) == {}
    assert list(client.scan("many/")) == []
    assert list(failures_of(client.put_many, {"": "v"})) == list(failures_of(client.delete_many, [""])) == [b""]


def test_atomic_keys(client: Client) -> None:
    atomic = client.atomic
    version = atomic.put("atom/é", "é", ttl=HOUR, timeout=WAIT)
    assert atomic.get("atom/é".encode()) == ("é".encode(), version, in_an_hour())
    assert atomic.update("atom/é", lambda old: "new", ttl=HOUR, timeout=WAIT) == b"new"
    assert atomic.expire("atom/é", HOUR, timeout=WAIT)
    assert [(key, found.value) for key, found in atomic.items("atom/", timeout=WAIT)] == [("atom/é".encode(), b"new")]
    assert atomic.delete("atom/é", timeout=WAIT)
    assert atomic.increment("atom/n", ttl=HOUR, timeout=WAIT) == 1
    assert list(atomic.scan("atom/", timeout=WAIT)) == [b"atom/n"]
    with atomic.lock("atom/lock", HOUR, timeout=WAIT):
        assert atomic.get(b"atom/lock").expires == in_an_hour()
    assert not atomic.get("atom/lock")


@pytest.mark.parametrize("atomic", [False, True])
def test_items(client: Client, atomic: bool) -> None:
    owner = client.atomic if atomic else client
    items = owner.sorted_map("map/é")
    items["a"] = "é"
    items.put("b", "2", ttl=HOUR, timeout=WAIT)
    items.update("b", lambda old: "two", ttl=HOUR)
    assert items.put_many({"c": "3", "d": "4"}, ttl=HOUR, timeout=WAIT) == {}
    assert (items.expire if atomic else items.touch)("a", HOUR)
    assert [found.expires for _, found in items.range(timeout=WAIT)] == [in_an_hour()] * 4
    assert owner.sorted_map("map/é".encode())[b"a"] == items["a"] == "é".encode()
    assert list(items.items(start="b", stop=b"d")) == [(b"b", b"two"), (b"c", b"3")]
    assert [name for name, _ in items.page(prefix="c").items] == [b"c"]
    assert [name for _, name, _ in owner.scan_items("map/", timeout=WAIT)] == [b"a", b"b", b"c", b"d"]
    del items["a"]
    assert "a" not in items
    assert items.delete_many(["b"], timeout=WAIT) == {}
    assert items.delete_range(start="d", timeout=WAIT) == 1
    assert list(items) == [b"c"]


def test_the_asynchronous_client(client: Client) -> None:
    async def main() -> bytes | None:
        async with AsyncClient(client._core.seeds, timeout=WAIT) as other:
            await other.put_many({"async": "é"}, ttl=HOUR)
            return (await other.get("async", timeout=WAIT)).value

    assert asyncio.run(main()) == "é".encode()


def test_a_string_enum_is_its_value(client: Client) -> None:
    name = enum.Enum("Name", {"KEY": "enum"}, type=str).KEY
    client.put(name, name)
    assert client.get(b"enum").value == b"enum"


def test_one_string_is_not_taken_for_keys_or_for_a_pair(client: Client) -> None:
    items = client.sorted_map("letters")
    client.put("a", "kept")
    items["a"] = "kept"
    for call in (client.delete_many, items.delete_many, lambda keys: list(client.get_many(keys))):
        with pytest.raises(TypeError, match="put the key in a list"):
            call("ab")
    for call in (client.put_many, items.put_many):
        with pytest.raises(TypeError, match="expected a mapping or"):
            call(("ab", "cd"))
    assert client.get("a").values == items.get("a").values == [b"kept"]


def test_limits_count_bytes_and_apply_to_timedeltas(client: Client) -> None:
    with pytest.raises(TooLargeError):
        client.get("é" * (KEY_MAX // 2 + 1))
    with pytest.raises(TooLargeError):
        client.put("large", "é" * (VALUE_MAX // 2 + 1))
    with pytest.raises(UnicodeEncodeError):
        client.put("\ud800", "v")
    with pytest.raises(BadRequestError, match="ttl must be more than 0"):
        client.put("k", "v", ttl=timedelta(0))
    with pytest.raises(ConfigError, match="timeout must be"):
        client.get("k", timeout=HOUR)
