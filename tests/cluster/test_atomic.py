"""Atomic keys of real nodes, also while nodes are killed and paused."""

import threading
import time
from collections.abc import Iterator

import anyio
import pytest
import trio

from dynafast import (
    AsyncClient,
    BadRequestError,
    Client,
    DynafastError,
    RefusedError,
    UnavailableError,
    WriteUncertainError,
)
from dynafast.testing import Cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=3) as cluster:
        yield cluster


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Client]:
    with cluster.client() as client:
        yield client


def test_versions_and_values(client: Client) -> None:
    atomic = client.atomic
    assert not atomic.get(b"name")
    version = atomic.put(b"name", b"ada", if_absent=True)
    with pytest.raises(RefusedError, match="exists already"):
        atomic.put(b"name", b"bob", if_absent=True)
    assert atomic.get(b"name") == (b"ada", version, None)
    assert atomic.put(b"name", b"eve", if_version=version) > version
    assert atomic.delete(b"name")
    assert not atomic.delete(b"name")
    assert atomic.update(b"name", lambda old: (old or b"") + b"x") == b"x"
    assert not client.get(b"name"), "other keys are apart"


def test_any_node_takes_the_request(cluster: Cluster) -> None:
    for number, node in enumerate(cluster.nodes, 1):
        with Client(node.address) as one:
            assert one.atomic.increment(b"asked") == number


def test_keys_are_listed_apart_from_the_others(client: Client) -> None:
    for number in range(300):
        client.atomic.put(b"row/%d" % number, b"%d" % number)
    client.atomic.delete(b"row/7")
    client.put(b"row/other", b"")
    found = dict(client.atomic.items(b"row/"))
    assert {key: found[key].value for key in found} == {b"row/%d" % n: b"%d" % n for n in range(300) if n != 7}
    assert list(client.scan(b"row/")) == [b"row/other"]


def test_values_expire(client: Client) -> None:
    client.atomic.put(b"brief", b"value", ttl=60)
    assert client.atomic.get(b"brief").expires == pytest.approx(time.time() + 60, abs=10)
    client.atomic.put(b"brief", b"value", ttl=0.3)
    deadline = time.monotonic() + 10
    while client.atomic.get(b"brief"):
        assert time.monotonic() < deadline


def test_one_holder_at_a_time_and_a_late_one_is_fenced_off(client: Client) -> None:
    with (
        client.atomic.lock(b"lock", 30) as first,
        pytest.raises(RefusedError),
        client.atomic.lock(b"lock", 30, timeout=0.2),
    ):
        pass
    with client.atomic.lock(b"lock", 30) as second:
        client.atomic.put(b"result", b"second", fence=second)
        with pytest.raises(RefusedError) as refusal:
            client.atomic.put(b"result", b"first", fence=first)
    assert refusal.value.code == "fenced"
    assert first < second


def test_the_asynchronous_client(cluster: Cluster) -> None:
    async def count() -> int:
        async with AsyncClient(cluster.addresses) as client:
            async with client.atomic.lock(b"async lock", 30):
                await client.atomic.put(b"async", b"41")
            return await client.atomic.increment(b"async")

    assert trio.run(count) == 42


@pytest.mark.parametrize("backend", ["trio", "asyncio"])
def test_a_cancelled_holder_frees_its_lock(cluster: Cluster, backend: str) -> None:
    async def hold() -> None:
        async with AsyncClient(cluster.addresses) as client:
            with anyio.CancelScope() as scope:
                async with client.atomic.lock(b"cancelled", 60):
                    scope.cancel()
                    await anyio.sleep_forever()
            for number in range(20):  # also while it takes the lock
                with anyio.move_on_after(number * 0.0002):
                    async with client.atomic.lock(b"cancelled", 60):
                        pass
            async with client.atomic.lock(b"cancelled", 60):
                pass

    anyio.run(hold, backend=backend)


@pytest.mark.parametrize(("by", "kind"), [(2**63, BadRequestError), (1.5, TypeError), (True, TypeError)])
def test_a_bad_increment_is_refused_and_harms_no_other_call(
    cluster: Cluster, client: Client, by: int, kind: type[Exception]
) -> None:
    async def count() -> int:
        async with AsyncClient(cluster.addresses) as client:
            with pytest.raises(kind):
                await client.atomic.increment(b"increments", by)
            return await client.atomic.increment(b"increments", -1)

    with pytest.raises(kind):
        client.atomic.increment(b"increments", by)
    assert client.atomic.increment(b"increments") == 1
    assert trio.run(count) == 0


def test_counters_are_exact_while_a_node_is_killed_and_another_paused() -> None:
    acknowledged: list[int] = []
    unknown: list[DynafastError] = []

    def count(addresses: list[str]) -> None:
        with Client(addresses, timeout=10) as one:
            for _ in range(50):
                while True:
                    try:
                        acknowledged.append(one.atomic.increment(b"count"))
                    except WriteUncertainError as error:
                        unknown.append(error)
                    except DynafastError:
                        continue  # nothing was done
                    break

    with Cluster(nodes=3) as cluster:
        threads = [threading.Thread(target=count, args=(cluster.addresses,)) for _ in range(8)]
        for thread in threads:
            thread.start()
        _until(lambda: len(acknowledged) > 60)
        cluster.nodes[1].kill()
        _until(lambda: len(acknowledged) > 150)
        cluster.nodes[1].start()
        _until(lambda: len(acknowledged) > 220)
        cluster.nodes[2].pause()
        _until(lambda: len(acknowledged) > 300)
        cluster.nodes[2].resume()
        for thread in threads:
            thread.join()
        with cluster.client() as client:
            total = int(client.atomic.get(b"count").value or b"0")
    assert len(acknowledged) + len(unknown) == 400
    assert len(set(acknowledged)) == len(acknowledged)
    assert len(acknowledged) <= total <= 400


def test_a_minority_says_so_in_time() -> None:
    with Cluster(nodes=3) as cluster, cluster.client(timeout=3) as client:
        client.atomic.put(b"key", b"value")
        cluster.nodes[1].kill()
        cluster.nodes[2].kill()
        began = time.monotonic()
        with pytest.raises((UnavailableError, WriteUncertainError)):
            client.atomic.put(b"key", b"other")
        with pytest.raises(DynafastError):
            client.atomic.get(b"key")
        assert time.monotonic() - began < 8


def _until(condition: object) -> None:
    deadline = time.monotonic() + 60
    while not condition():  # type: ignore[operator]
        assert time.monotonic() < deadline
        time.sleep(0.005)
