"""An idle node sleeps between its heartbeats, and wakes for whatever needs ticks."""

from collections.abc import Callable
from functools import partial

import pytest

from dynafast.core.feed.log import FeedLimits
from dynafast.core.health.failure_detector import PATIENCE_MIN_NS
from dynafast.core.node import Node
from dynafast.protocol import Op
from dynafast.shell.sleeping import IDLE_NS, TICK_NS, Sleep
from tests.core.harness import MS, Cluster, Member
from tests.core.load import Load, at_rest, check_nothing_lost
from tests.core.stories import pause, run_ms


class Sleeper:
    """Lets a member tick only when a process would."""

    def __init__(self, member: Member) -> None:
        self.cluster, self.sleep, self.ticks = member.cluster, Sleep(member.node), 0
        self._tick, self._due_ns = member.node.tick, 0
        member.node.tick = self._turn
        self._answer, self._heard = member.node.handle_request, False
        member.node.handle_request = self._hear

    def _hear(self, *request: object) -> None:
        self._heard = True
        self._answer(*request)

    def _turn(self) -> None:
        heard, self._heard = self._heard, False
        if self.cluster.now_ns >= self._due_ns or (heard and self.sleep.may_tick_early):
            self.sleep.before_tick()
            self._tick()
            self._due_ns = self.cluster.now_ns + self.sleep.after_tick()
            self.ticks += 1
        elif self.sleep.is_asleep and self.sleep.is_disturbed:
            self._due_ns = min(self._due_ns, self.cluster.now_ns + TICK_NS)


def asleep(count: int = 3) -> tuple[Cluster, list[Sleeper]]:
    cluster = Cluster(count)
    cluster.skips_idle_time = False
    sleepers = [Sleeper(member) for member in cluster.members]
    run_ms(cluster, 5_000)
    assert all(sleeper.sleep.is_asleep for sleeper in sleepers)
    return cluster, sleepers


def time_until(cluster: Cluster, condition: Callable[[], bool]) -> int:
    begun_ns = cluster.now_ns
    cluster.run_until(condition)
    return cluster.now_ns - begun_ns


@pytest.mark.parametrize("count", [1, 3])
def test_an_idle_node_ticks_once_per_heartbeat_although_its_status_is_polled(count: int) -> None:
    cluster, (sleeper, *_) = asleep(count)
    client = cluster.client(0)
    run_ms(cluster, 2_000)
    before = sleeper.ticks
    for _ in range(10):
        client.ask(Op.STATUS, None)
        run_ms(cluster, 1_000)
    assert sleeper.ticks - before <= 11_000 * MS // IDLE_NS + 10  # each poll may bring one tick forward
    assert not any(name == "peer.suspected" for member in cluster.members for name, _ in member.events)


@pytest.mark.parametrize("phase_ms", [0, 100, 200])
def test_a_silent_peer_is_suspected_as_soon_as_on_a_busy_node(phase_ms: int) -> None:
    cluster, _ = asleep()
    run_ms(cluster, phase_ms)
    silent, other, _ = cluster.members
    pause(cluster, silent)
    peer = other.node.cluster.peers[silent.node.cluster.own.id]
    assert time_until(cluster, lambda: peer.suspected) <= IDLE_NS + PATIENCE_MIN_NS + 130 * MS


def test_sleeping_nodes_fall_into_step() -> None:
    cluster, sleepers = asleep()
    run_ms(cluster, 2_000)
    due = [sleeper._due_ns for sleeper in sleepers]
    assert all(min(gap := (one - due[0]) % IDLE_NS, IDLE_NS - gap) <= 20 * MS for one in due)


def test_the_timers_of_the_first_request_are_on_time() -> None:
    cluster, _ = asleep()
    client = cluster.client(0)
    cluster.run_until(lambda: cluster.members[0].node.coordinator.busy == 0)
    run_ms(cluster, 2_000)
    for member in cluster.members[1:]:
        pause(cluster, member)
    for _ in range(4):
        begun_ns = cluster.now_ns
        assert client.ask(Op.GET, b"key", {"timeout": 50})[2] == "timeout"
        assert cluster.now_ns - begun_ns <= 50 * MS + 2 * TICK_NS


def test_expired_values_are_deleted_as_soon_as_on_a_busy_node() -> None:
    def deleted_after_ns(cluster: Cluster) -> int:
        gc = cluster.members[0].node.cluster.replica.gc
        assert cluster.client(0).ask(Op.PUT, b"key", b"v", None, bytes(15) + b"1", {"ttl": 3_000})[0] == Op.WRITTEN
        return time_until(cluster, lambda: gc.expired == 1)

    awake = Cluster(1)
    awake.skips_idle_time = False
    run_ms(awake, 5_000)
    assert deleted_after_ns(asleep(1)[0]) <= deleted_after_ns(awake) + IDLE_NS


def test_a_long_poll_of_the_feed_gets_a_write_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.core.harness.Node", partial(Node, feed=FeedLimits(3_600_000, 1 << 20)))
    cluster, sleepers = asleep()
    writer, consumer = cluster.client(0), cluster.client(1)
    for number in range(1, 4):
        position = consumer.ask(Op.FEED, b"", None, 0)[2]["position"]
        consumer.send([Op.FEED, 99, b"", position, 10_000])
        run_ms(cluster, 2_000 + 100 * number)
        assert all(sleeper.sleep.is_asleep for sleeper in sleepers), "a waiting poll keeps no node awake"
        writer.send([Op.PUT, number, b"key", b"v", None, number.to_bytes(16), None])
        assert time_until(cluster, lambda: bool(consumer.received)) <= 2 * TICK_NS
        assert consumer.answers()[0][2]["keys"] == [b"key"]


def test_a_computation_wakes_the_node() -> None:
    cluster, (sleeper,) = asleep(1)
    cluster.members[0].node.computations.add(int, print)
    assert sleeper.sleep.is_disturbed


def test_a_node_joins_a_sleeping_cluster() -> None:
    cluster, sleepers = asleep()
    load = Load(cluster)
    load.fill(100)
    run_ms(cluster, 3_000)
    sleepers.append(Sleeper(cluster.add("new")))
    cluster.run_until(lambda: at_rest(cluster))
    check_nothing_lost(cluster, load)
    cluster.run_until(lambda: all(sleeper.sleep.is_asleep for sleeper in sleepers))


@pytest.mark.parametrize(
    ("has_clients", "waited_ticks", "is_light"), [(True, 1, True), (True, 2, False), (False, 1, False)]
)
def test_only_the_tick_after_a_full_one_is_light_and_only_beside_clients(has_clients, waited_ticks, is_light):
    cluster = Cluster(1)
    client, node = cluster.client(0), cluster.members[0].node
    for _ in range(200):
        cluster.step()
        if has_clients:
            client.ask(Op.GET, b"key", None)
    sleep = Sleep(node)
    sleep.before_tick()
    sleep.after_tick()
    cluster.step(waited_ticks * TICK_NS)
    assert not sleep.is_asleep
    assert sleep.may_tick_lightly == is_light
