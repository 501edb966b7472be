"""Scans and calls for many keys, of the shipped clients, on a real cluster."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import anyio
import pytest

from dynafast import AsyncClient, BadRequestError, BulkError, Client, Version, lww
from dynafast._ext.client.caller import Caller
from dynafast.client.calls import Call, batches
from dynafast.protocol import ATOMIC_PREFIX, RESERVED_PREFIX
from dynafast.protocol.limits import KEY_MAX, VALUE_MAX
from dynafast.testing import Cluster
from tests.client.failures import failures_of
from tests.cluster.command import run


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """Three nodes with 300 carts and 100 users; a test that changes them puts them back."""
    with Cluster(3) as cluster, cluster.client() as client:
        for number in range(300):
            client.put(b"cart:%d" % number, b"milk")
        for number in range(100):
            client.put(b"user:%d" % number, b"name %d" % number)
        yield cluster


def test_scan_yields_each_key_once_and_items_what_a_get_returns(cluster: Cluster) -> None:
    with Client(cluster.addresses, resolver=lww) as client:
        assert sorted(client.scan()) == sorted(
            [b"cart:%d" % number for number in range(300)] + [b"user:%d" % number for number in range(100)]
        )
        found = dict(client.items(b"user:"))
        assert len(found) == 100
        assert found[b"user:7"].value == client.get(b"user:7").value == b"name 7"
        assert client.put(b"user:7", b"name 7", context=found[b"user:7"].context).live == 1
        assert list(client.scan(b"nobody")) == []
        with pytest.raises(BadRequestError):
            next(client.scan(b"x" * 5000))
        with pytest.raises(TypeError):
            next(client.scan(7))  # type: ignore[arg-type]


@pytest.mark.parametrize("partitions", [1, 4, 1024])
@pytest.mark.slow
def test_a_scan_in_segments_yields_each_key_once(partitions: int) -> None:
    """Keys of 4 kB end a page early, so that segments take several pages, which end inside partitions."""
    keys = [b"%04000d" % number for number in range(1500)]
    with Cluster(1, partitions=partitions) as cluster, cluster.client() as client:
        assert client.put_many([(key, b"") for key in keys]) == {}
        assert sorted(client.scan()) == keys


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_async_scan_yields_the_same(cluster: Cluster, backend: str) -> None:
    async def main() -> None:
        async with AsyncClient(cluster.addresses) as client:
            assert len({key async for key in client.scan(b"cart:")}) == 300
            assert {found.value async for _, found in client.items(b"cart:")} == {b"milk"}

    anyio.run(main, backend=backend)


@pytest.mark.slow
def test_scan_goes_on_when_a_node_dies(cluster: Cluster) -> None:
    with cluster.client() as client:
        keys = client.scan()
        found = [next(keys)]
        cluster.nodes[1].kill()
        found += keys
        assert len(found) == len(set(found)) == 400
        cluster.nodes[1].start()
        cluster.wait_until_up()


def test_many_keys_are_written_read_and_deleted_each_with_its_outcome(cluster: Cluster) -> None:
    items = {b"many:%d" % number: b"value %d" % number for number in range(1000)}
    with cluster.client() as client:
        assert client.put_many(items.items()) == {}
        assert {key: found.value for key, found in client.get_many(items)} == items
        reads = client.get_many([b"", b"many:1"])
        assert next(reads)[0] == b"many:1"
        with pytest.raises(BulkError, match="failed for b'': the key must not be empty") as raised:
            next(reads)
        assert isinstance(raised.value.failed[b""], BadRequestError)
        assert client.delete_many(key for key in items) == {}
        assert list(client.scan(b"many:")) == []


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_async_client_does_the_same(cluster: Cluster, backend: str) -> None:
    async def main() -> None:
        async with AsyncClient(cluster.addresses) as client:
            assert await client.put_many((b"some:%d" % number, b"value") for number in range(300)) == {}
            found = [result async for _, result in client.get_many(b"some:%d" % number for number in range(300))]
            assert all(found)
            assert await client.delete_many(b"some:%d" % number for number in range(300)) == {}

    anyio.run(main, backend=backend)


def test_restored_siblings_are_written_once(cluster: Cluster) -> None:
    with cluster.client() as client:
        for value in (b"1", b"2", b"3"):
            client.put(b"several", value)
        versions = client.get(b"several").versions
        for outcome in ("written", "left"):
            assert list(client.restore_many([(b"restored", versions)])) == [(b"restored", outcome)]
        assert sorted(client.get(b"restored").values) == [b"1", b"2", b"3"]
        client.put(b"restored", b"merged", context=client.get(b"restored").context)
        assert list(client.restore_many([(b"restored", versions)])) == [(b"restored", "left")]
        assert client.get(b"restored").values == [b"merged"]
        client.delete_many([b"several", b"restored"])


@pytest.mark.parametrize("replace", [False, True])
def test_an_invalid_key_fails_alone_in_a_restore(cluster, replace):
    def saved(value):
        return [Version(1, 1, 1, bytes(16), value)]

    # The large values put the valid keys into several requests, of which some are applied before one is refused.
    valid = {mark + b"alone:%d" % n: saved(bytes(300_000)) for n in range(3) for mark in (b"", ATOMIC_PREFIX)}
    invalid = {key: saved(b"1") for key in (b"", bytes(KEY_MAX + 1), ATOMIC_PREFIX, RESERVED_PREFIX + b"?")}
    invalid[b"alone:large"] = saved(bytes(VALUE_MAX + 1))
    outcomes = {}
    with cluster.client() as client:
        for key, versions in invalid.items():
            with pytest.raises(BulkError) as raised:
                outcomes.update(client.restore_many({key: versions} | valid, replace=replace))
            assert list(raised.value.failed) == [key]
            assert outcomes == dict.fromkeys(valid, "written")
            assert len(list(client.scan("alone:"))) == len(list(client.atomic.scan("alone:"))) == 3
            client.typed("alone:").clear()
            client.typed("alone:").atomic.clear()
            valid = {name + b"+": one for name, one in valid.items()}
            outcomes.clear()


def test_a_delete_leaves_nothing_of_a_touch_at_the_same_time(cluster: Cluster) -> None:
    with cluster.client() as client, ThreadPoolExecutor(1) as pool:
        for number in range(60):
            client.put(b"session", b"s", overwrite=True, ttl=100)
            touched = pool.submit(client.touch, b"session", 100)
            if number % 2:
                client.delete(b"session")
            else:
                assert client.delete_many([b"session"]) == {}
            touched.result()
            assert client.get(b"session").values == []


@pytest.mark.parametrize("many", [False, True])
def test_a_delete_succeeds_although_the_key_is_written_after_each_of_its_reads(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, many: bool
) -> None:
    with cluster.client(timeout=2) as client, cluster.client() as rival:

        def writing(call: Call, result: Any, key: bytes, value: bytes | None, *rest: Any) -> Any:
            if value is None:
                rival.put(key, b"in between", overwrite=True)
            return Caller._writing(call, result, key, value, *rest)

        monkeypatch.setattr(Call, "_writing", writing)
        client.put(b"busy", b"first", overwrite=True)
        if many:
            assert client.delete_many([b"busy"]) == {}
        else:
            assert client.delete(b"busy") is not None
        assert client.get(b"busy").values == []


@pytest.mark.slow
def test_a_delete_takes_away_what_an_expired_newer_value_hides(cluster: Cluster) -> None:
    """For a client with which the last writer wins, there is no value, but the older one is still there."""
    with cluster.client() as client, Client(cluster.addresses, resolver=lww) as last:
        for delete in (last.delete, lambda key: last.delete_many([key])):
            client.put(b"hidden", b"old")
            found = client.put(b"hidden", b"new", ttl=2)
            assert found.live == 2
            deadline = time.monotonic() + 10
            while last.get(b"hidden").found or len(client.get(b"hidden").values) > 1:  # they may ask different nodes
                assert time.monotonic() < deadline
            assert client.get(b"hidden").values == [b"old"]
            delete(b"hidden")
            assert client.get(b"hidden").values == []


def test_large_values_are_written_and_read_in_small_batches() -> None:
    items = [(b"small", b"1")] * 200 + [(b"large", bytes(3 * 1024 * 1024))] * 3 + [(b"small", b"1")]
    sizes = [len(batch) for batch, _ in batches(items, lambda item: item[1:])]
    assert sizes == [128, 74, 2]


@pytest.mark.slow
def test_many_writes_go_on_when_a_node_dies(cluster: Cluster) -> None:
    with cluster.client() as client:
        client.put(b"begun", b"")

        def items() -> Iterator[tuple[bytes, bytes]]:
            for number in range(600):
                if number == 200:
                    cluster.nodes[2].kill()
                yield b"late:%d" % number, b"value"

        assert client.put_many(items()) == {}
        assert sum(bool(found) for _, found in client.get_many(b"late:%d" % number for number in range(600))) == 600
        cluster.nodes[2].start()
        cluster.wait_until_up()


@pytest.mark.slow
def test_bulk_deletes_work_with_one_replica_if_r_allows_it(cluster: Cluster) -> None:
    names = ["a", "b"]
    with Client(cluster.addresses[0]) as client:
        keys, items = client.typed("lone/"), client.sorted_map("lone")
        assert keys.put_many(dict.fromkeys([*names, "c"], 1), w=3) == {}
        assert items.put_many(dict.fromkeys([*names, "c"], "1"), w=3) == {}
        with pytest.raises(BadRequestError, match="r does not apply to atomic items"):
            client.atomic.sorted_map("lone").delete_many(names, r=1)
        try:
            for node in cluster.nodes[1:]:
                node.kill()
            assert list(failures_of(keys.delete_many, names, w=1)) == names  # r is not derived from w
            assert list(failures_of(keys.delete_many, names, r=1, pr=2, w=1)) == names
            assert keys.delete_many(names, r=1, pr=1, w=1) == items.delete_many(names, r=1, pr=1, w=1) == {}
            assert items.delete_range(r=1, pr=1, w=1) == 1
            assert run(cluster, "delete", "--prefix", "lone/", "--yes", "--r", "1", "--w", "1").stdout == "deleted 1\n"
            assert (list(client.scan("lone/", r=1)), items.count(r=1)) == ([], 0)
        finally:
            for node in cluster.nodes[1:]:
                node.start()
            cluster.wait_until_up()
