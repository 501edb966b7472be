"""Which nodes a client considers down, and what the program's log says of it."""

import logging

import anyio
import pytest

from dynafast import AsyncClient, Client
from dynafast._ext.client.core import RING_AGE_MAX_S
from tests.client.server import Server
from tests.client.world import Door, World


def test_node_is_down_from_its_failure_until_it_lets_us_in_again() -> None:
    world = World(3)
    world.get()
    assert world.core.down == {}
    world.kill(0)
    down = world.core.down
    assert down == {world.addresses[0]: "Connection reset by peer"}
    for _ in range(20):
        world.get()
        world.settle(1.0)
    assert world.core.down is down  # that it fails again and again is no change
    world.doors[world.addresses[0]] = Door.OPEN
    for _ in range(5):
        world.get()
        world.settle(1.0)
    assert world.core.down == {}


def test_silent_node_is_down() -> None:
    world = World(3)
    for address in world.addresses:
        world.core.link(address)
    world.perform()
    world.settle()
    world.doors[world.addresses[0]] = Door.FROZEN
    for i in range(10):
        world.get(b"%d" % i)
        world.settle(0.5)
    assert list(world.core.down) == world.addresses[:1]
    assert "silent for" in world.core.down[world.addresses[0]]


def test_node_that_the_others_do_not_reach_is_down_until_they_do() -> None:
    world = World(3, seeds=1)
    world[0].dead = {world.addresses[2]}
    world[0].serving = lambda _: [0]
    world.get()
    world.settle()
    assert world.core.down == {world.addresses[2]: "the other nodes cannot reach it"}
    world[0].dead = set()
    world.settle(RING_AGE_MAX_S + 1)
    world.get()
    world.settle()
    assert world.core.down == {}


def test_node_that_has_left_is_not_considered_any_more() -> None:
    world = World(3, seeds=1)
    world.get()
    world.kill(2)
    world.core.link(world.addresses[2])
    world.perform()
    world.settle()
    assert list(world.core.down) == [world.addresses[2]]
    world[0].peers = world[1].peers = world.addresses[:2]
    world.settle(RING_AGE_MAX_S + 1)
    world.get()
    world.settle()
    assert world.core.down == {}


def test_connections_that_the_client_ends_itself_say_nothing_of_the_nodes() -> None:
    world = World(3)
    world.get()
    world.core.disconnect("interrupted")
    world.perform()
    assert world.core.down == {}
    world.core.close()
    assert world.core.down == {}


def told(caplog: pytest.LogCaptureFixture) -> list[tuple[str, int, str]]:
    return [record for record in caplog.record_tuples if record[0] == "dynafast.client"]


def test_blocking_client_logs_a_node_that_goes_once(caplog: pytest.LogCaptureFixture) -> None:
    with Server(3) as server, Client(server.addresses) as client:
        for i in range(10):
            client.put(b"%d" % i, b"v")
        assert told(caplog) == []
        server.kill(0)
        for i in range(50):
            client.put(b"%d" % i, b"w", overwrite=True)
        ((_, level, message),) = told(caplog)
        assert level == logging.WARNING
        assert message.startswith(f"node {server.addresses[0]} is considered down: ")


@pytest.mark.parametrize("backend", ["trio", "asyncio"])
def test_async_client_logs_a_node_that_goes_once(backend: str, caplog: pytest.LogCaptureFixture) -> None:
    async def main() -> None:
        async with AsyncClient(server.addresses) as client:
            for i in range(10):
                await client.put(b"%d" % i, b"v")
            await anyio.to_thread.run_sync(server.kill, 0)
            for i in range(50):
                await client.put(b"%d" % i, b"w", overwrite=True)

    with Server(3) as server:
        anyio.run(main, backend=backend)
    ((_, level, message),) = told(caplog)
    assert level == logging.WARNING
    assert message.startswith(f"node {server.addresses[0]} is considered down: ")


def test_handler_of_the_log_may_use_the_client(caplog: pytest.LogCaptureFixture) -> None:
    class Keeper(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            client.put(b"log", record.getMessage().encode(), overwrite=True)

    keeper = Keeper()
    with Server(3) as server, Client(server.addresses) as client:
        client.get(b"k")
        logging.getLogger("dynafast.client").addHandler(keeper)
        try:
            server.kill(0)
            for i in range(20):
                client.get(b"%d" % i)
        finally:
            logging.getLogger("dynafast.client").removeHandler(keeper)
        assert b"is considered down" in (client.get(b"log").value or b"")
