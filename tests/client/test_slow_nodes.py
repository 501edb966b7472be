"""Hedged reads, the avoidance of slow nodes, and timeouts that follow progress."""

import socket
from random import Random

import pytest

from dynafast._ext.client.core import Core
from dynafast._ext.client.link import State
from dynafast.client.tcp import progress
from tests.client.fake import CHANGE, FOUND, GET, PUT
from tests.client.server import wait_until
from tests.client.world import Door, World


def reads(world, seconds):
    """Read about 80 times a second, and return the latencies."""
    end, latencies = world.now + seconds, []
    while (started := world.now) < end:
        world.get()
        latencies.append(world.now - started)
        world.settle(0.01)
    return latencies


def asked(world, op, call):
    """Return the numbers of the nodes that get an *op* during a call."""
    for node in world.nodes.values():
        node.seen.clear()
    call()
    return [number for number in range(3) if world[number].requests(op)]


def slow_first(world, share=1.0):
    rng = Random(1)
    world.delay_s = lambda address: 0.3 if address == world.addresses[0] and rng.random() < share else 0.001


@pytest.fixture
def world():
    world = World()
    reads(world, 6)
    assert world.core.hedging.hedges == 0
    return world


@pytest.mark.parametrize("share", [1.0, 0.3])
def test_a_node_that_is_slow_for_this_client_is_avoided_until_probes_find_it_well(world, share):
    slow_first(world, share)
    reads(world, 10)
    assert max(reads(world, 60)) < 0.02
    assert asked(world, PUT, world.put) == [1]
    assert asked(world, PUT, lambda: world.update(lambda _: b"v")) == [0], "other clients still ask it"
    slow_first(world, 0)
    reads(world, 1)
    assert asked(world, PUT, world.put) == [1]
    reads(world, 6)
    assert asked(world, PUT, world.put) == [0]


def test_one_short_stall_is_hedged_and_makes_no_outlier(world):
    slow_first(world)
    assert max(reads(world, 0.3)) < 0.02
    slow_first(world, 0)
    assert asked(world, PUT, world.put) == [0]


@pytest.mark.parametrize("mark", ["slow", "full"])
def test_writes_leave_a_node_that_its_peers_call_sick(world, mark):
    ring = world[1].ring()
    ring["nodes"][0][mark] = True
    world[1].ring = world[2].ring = lambda: ring
    slow_first(world)
    for _ in range(2):
        world.put(overwrite=True)
    for _ in range(10):  # also after the ring is read again, which the slow node would do without its own mark
        assert asked(world, PUT, lambda: world.update(lambda _: b"v")) == [1]
        assert asked(world, CHANGE, lambda: world.run(lambda call: call.change(b"n", "add", 1, {}, timeout=None))) == [
            1
        ]
        world.settle(11)


def test_hedges_keep_to_their_budget_and_cease_when_all_nodes_are_equally_slow(world):
    rng, hedging = Random(2), world.core.hedging
    world.delay_s = lambda _: rng.choice((0.001,) * 5 + (0.2,))
    reads(world, 100)
    assert 0.04 < hedging.hedges / hedging.requests <= 0.05 + 22 / hedging.requests, "silence may overdraw it"
    world.delay_s = lambda _: 0.1
    reads(world, 35)
    before = hedging.hedges
    reads(world, 30)
    assert (hedging.hedges, hedging.outlier) == (before, None)


def test_a_hedge_with_fallbacks_does_not_beat_the_replicas(world):
    world.put()
    world.delay_s = lambda address: 0.06 if address == world.addresses[0] else 0.001
    usual = world[1].answer
    world[1].answer = lambda item: [FOUND, item[1], [], None, [2, 2, 1, 1, 0, 1], 0] if item[0] == GET else usual(item)
    assert world.get().value == b"v"
    assert world.core.hedging.hedges == 1


def test_a_frozen_node_is_marked_down_although_hedges_rescue_the_reads(world):
    world.doors[world.addresses[0]] = Door.FROZEN
    reads(world, 5)
    assert list(world.core.down) == world.addresses[:1]


@pytest.mark.parametrize(("bytes_per_s", "nodes"), [(100_000, [0]), (0, [0, 1])])
def test_a_large_request_is_resent_only_if_its_upload_makes_no_progress(world, bytes_per_s, nodes):
    world.core.link(world.addresses[0]).progress = lambda: (int(world.now * bytes_per_s), 400_000)
    world.delay_s = lambda address: 4 if address == world.addresses[0] else 0.001
    assert asked(world, PUT, world.put) == nodes


def test_the_kernel_reports_the_progress_of_an_upload():
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()) as sender:
        start, _ = progress(sender)
        size = sender.send(bytes(32 << 20), socket.MSG_DONTWAIT)
        assert progress(sender)[1] > 0
        with listener.accept()[0] as receiver:
            receiver.recv(size, socket.MSG_WAITALL)
            wait_until(lambda: progress(sender) == (start + size, 0), "all bytes are acknowledged")
    assert progress(sender) == (0, 0)


@pytest.mark.parametrize(("address", "limit_s"), [("127.0.0.1:1", 10), ("[::1]:1", 10), ("node.invalid:1", 40)])
def test_connecting_leaves_time_for_a_slow_name_server(address, limit_s):
    now = 0
    core = Core(address, timeout_s=5, clock=lambda: now, random=Random(0))
    core.link(address)
    now = limit_s - 1
    assert core.reach(address).state == State.OPENING
    now = limit_s + 1
    assert core.reach(address).state == State.CLOSED
