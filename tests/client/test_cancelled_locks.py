"""A lock of `AsyncClient.atomic` is released wherever, and whenever, its holder is cancelled."""

import asyncio
from collections.abc import Iterator
from contextlib import suppress

import anyio
import pytest

from dynafast import AsyncClient, Client
from dynafast.testing import Cluster

NAME = b"lock"
BACKENDS = pytest.mark.parametrize("backend", ["trio", "asyncio"])


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, partitions=8) as cluster:
        yield cluster


@pytest.fixture
def observer(cluster: Cluster) -> Iterator[Client]:
    with cluster.client() as client:
        client.atomic.delete(NAME)
        yield client


async def hold(client: AsyncClient, held: anyio.Event) -> None:
    async with client.atomic.lock(NAME, 60):
        held.set()
        await anyio.sleep_forever()


@BACKENDS
@pytest.mark.parametrize("scope", ["inside the client", "around the client", "around sibling tasks"])
def test_a_cancelled_scope_releases_the_lock(cluster: Cluster, observer: Client, backend: str, scope: str) -> None:
    async def main() -> None:
        held = anyio.Event()

        async def own() -> None:
            async with AsyncClient(cluster.addresses) as client:
                if scope == "around the client":
                    await hold(client, held)
                group.start_soon(hold, client, held)
                await anyio.sleep_forever()

        async with AsyncClient(cluster.addresses) as outer, anyio.create_task_group() as group:
            group.start_soon(*((hold, outer, held) if scope == "inside the client" else (own,)))
            await held.wait()
            assert observer.atomic.get(NAME)
            group.cancel_scope.cancel()

    anyio.run(main, backend=backend)
    assert not observer.atomic.get(NAME)


@BACKENDS
def test_cancellation_while_the_lock_is_taken_or_released(cluster: Cluster, observer: Client, backend: str) -> None:
    async def main() -> None:
        for step in range(40):
            with anyio.CancelScope() as scope:
                async with AsyncClient(cluster.addresses) as client:
                    await client.atomic.get(NAME)
                    scope.deadline = anyio.current_time() + step * 0.0001
                    async with client.atomic.lock(NAME, 60):
                        pass
            assert not observer.atomic.get(NAME)

    anyio.run(main, backend=backend)


@pytest.mark.parametrize("how", ["repeatedly", "all tasks", "at the end of the loop"])
def test_cancellation_by_asyncio_releases_the_lock(cluster: Cluster, observer: Client, how: str) -> None:
    async def own(held: anyio.Event) -> None:
        async with AsyncClient(cluster.addresses) as client:
            await hold(client, held)

    async def main() -> None:
        held = anyio.Event()
        task = asyncio.create_task(own(held))
        await held.wait()
        if how == "at the end of the loop":
            return
        for other in asyncio.all_tasks() - {asyncio.current_task()} if how == "all tasks" else [task] * 6:
            other.cancel()
            await asyncio.sleep(0)
        with suppress(asyncio.CancelledError):
            await task
        assert task.cancelled()

    asyncio.run(main())
    assert not observer.atomic.get(NAME)
