"""Before its first request, a client compares the cluster ids of its addresses."""

import anyio
import pytest

from dynafast import AccessDeniedError, AsyncClient, Client, NotReachedError, RefusedError
from dynafast._ext.client.probe import STRAGGLER_S
from tests.client.failures import failures_of
from tests.client.fake import PUT
from tests.client.server import Server
from tests.client.world import Door, World

OTHER = b"O" * 16


@pytest.mark.parametrize("stranger", [0, 1, 2])
def test_addresses_of_two_clusters_raise_and_nothing_is_sent(stranger: int) -> None:
    world = World(probe=True)
    world[stranger].cluster = OTHER
    for _ in range(2):
        with pytest.raises(RefusedError, match=f"{OTHER.hex()} at {world.addresses[stranger]}") as caught:
            world.put()
        assert caught.value.code == "wrong-cluster"
    world.settle()
    assert [node.seen for node in world.nodes.values()] == [[], [], []]


def test_the_client_works_once_the_other_cluster_is_gone() -> None:
    world = World(probe=True)
    world[0].cluster = OTHER
    with pytest.raises(RefusedError):
        world.put()
    world.kill(0)
    assert world.put().live == 1


@pytest.mark.parametrize(
    ("nodes", "door", "wait_s"),
    [
        (3, Door.OPEN, 0),
        (3, Door.REFUSES, 0),
        (3, Door.HANGS, 0.1),
        (3, Door.FROZEN, 0.1),
        (2, Door.FROZEN, STRAGGLER_S),
    ],
)
def test_only_a_silent_node_delays_and_only_the_first_call(nodes: int, door: Door, wait_s: float) -> None:
    world = World(nodes, probe=True)
    world.doors[world.addresses[0]] = door
    begun = world.now
    world.put()
    world.get()
    assert world.now - begun == pytest.approx(wait_s, abs=0.05)


@pytest.mark.parametrize("seconds", [(0.4, 0.2, 0.2), (0.4, 0.4, 0.001)])
def test_a_slow_address_is_compared_unless_most_others_are_much_faster(seconds: tuple[float, ...]) -> None:
    world = World(probe=True)
    world[0].cluster = OTHER
    world.delay_s = dict(zip(world.addresses, seconds, strict=True)).__getitem__
    with pytest.raises(RefusedError, match="different clusters"):
        world.put()


def test_a_distant_address_is_not_considered_down() -> None:
    world = World(probe=True)
    world.delay_s = dict(zip(world.addresses, (0.3, 0.001, 0.001), strict=True)).__getitem__
    world.put()
    assert world.core.down == {}


def test_a_short_timeout_shortens_the_wait() -> None:
    world = World(probe=True, timeout_s=0.2)
    world.doors[world.addresses[0]] = Door.HANGS
    assert world.put().live == 1


def test_a_late_hello_of_another_cluster_stops_further_requests() -> None:
    world = World(2, probe=True)
    world[0].cluster, world[0].peers = OTHER, world.addresses[:1]
    world.doors[world.addresses[1]] = Door.SLOW
    world.get()
    world.settle(1.0)
    world.doors[world.addresses[1]] = Door.OPEN
    with pytest.raises(RefusedError, match="different clusters"):
        world.put()
    assert world[0].requests(PUT) == []


def test_nodes_that_come_up_during_a_call_are_compared_too() -> None:
    world = World(probe=True)
    world[0].cluster = OTHER
    world.doors = dict.fromkeys(world.addresses, Door.REFUSES)
    world.later(lambda: world.doors.update(dict.fromkeys(world.addresses, Door.OPEN)), 0.1)
    with pytest.raises(RefusedError, match="different clusters"):
        world.put()


def test_a_running_client_avoids_a_node_that_returns_with_another_cluster() -> None:
    world = World(probe=True)
    world.put()
    world.kill(0)
    world[0].cluster, world[0].seen, world.doors[world.addresses[0]] = OTHER, [], Door.OPEN
    for _ in range(5):
        world.put()
        world.settle(1.0)
    assert world[0].seen == []


@pytest.mark.parametrize("door", [Door.REFUSES, Door.HANGS, Door.FROZEN])
def test_without_any_hello_nothing_is_reached_in_time(door: Door) -> None:
    world = World(probe=True)
    world.doors = dict.fromkeys(world.addresses, door)
    begun = world.now
    with pytest.raises(NotReachedError):
        world.put()
    assert world.now - begun <= world.core.timeout_s


def test_a_refused_hello_is_reported() -> None:
    world = World(probe=True)
    world.doors[world.addresses[2]] = Door.REFUSES
    world[0].hello_error = world[1].hello_error = ("unauthenticated", "no token")
    with pytest.raises(AccessDeniedError):
        world.get()


def test_both_clients_compare() -> None:
    async def put() -> None:
        async with AsyncClient(server.addresses) as client:
            await client.put(b"k", b"v")

    with Server(3) as server, Client(server.addresses) as client:
        server[0].cluster = OTHER
        failed = failures_of(client.put_many, [(b"a", b""), (b"b", b"")])
        assert {error.code for error in failed.values()} == {"wrong-cluster"}
        with pytest.raises(RefusedError, match="different clusters"):
            anyio.run(put)
        assert server.store.written == []


def test_a_client_from_before_the_regions_stays_in_the_first():
    world = World(2, probe=True)
    world.put()
    for node, region in zip(world.nodes.values(), ("us", "eu"), strict=True):
        node.hello |= {"region": region, "first_region": "eu"}
        node.seen.clear()
    world.kill(0)
    world.kill(1)
    world.doors[world.addresses[0]] = Door.OPEN
    with pytest.raises(NotReachedError):
        world.put()
    world.doors[world.addresses[1]] = Door.OPEN
    world.put()
    assert [len(node.requests(PUT)) for node in world.nodes.values()] == [0, 1]
