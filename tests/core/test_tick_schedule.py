"""A node ticks only when something is due, and nothing waits longer for that than on a node that always ticks."""

from collections.abc import Callable
from functools import partial
from itertools import pairwise
from statistics import median

import pytest

from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.state import ClusterState
from dynafast.core.components import COMPONENTS
from dynafast.core.feed.log import FeedLimits
from dynafast.core.health.monitor import CHECK_NS, HealthMonitor
from dynafast.core.health.peer_watch import PATIENCE_MIN_NS
from dynafast.core.node import Node
from dynafast.protocol import Op
from dynafast.shell.tick_schedule import IDLE_NS, TICK_NS
from tests.core.harness import MS, STEP_NS, Cluster
from tests.core.load import Load, at_rest, check_nothing_lost
from tests.core.stories import contents, hints, pause, put, resume, run_ms


class Watcher(BackgroundTask):
    """Notes the times of its ticks. Unless it has a deadline, those are the node's full ticks."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self.ticks: list[int] = []
        self.deadline_ns = 0

    def tick(self, now_ns: int) -> None:
        self.ticks.append(now_ns)
        self.is_time(self.deadline_ns)


class OtherWatcher(Watcher):
    """A second task of that kind."""


@pytest.fixture(autouse=True)
def _watched(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dynafast.core.node.COMPONENTS", (*COMPONENTS, Watcher, OtherWatcher))


def watcher(cluster: Cluster, number: int = 0, kind: type[Watcher] = Watcher) -> Watcher:
    return cluster.members[number].node.runner.component(kind)


def asleep(count: int = 3) -> Cluster:
    cluster = Cluster(count)
    run_ms(cluster, 5_000)
    cluster.run_until(lambda: all(member.schedule.is_asleep for member in cluster.members))
    for number in range(count):
        watcher(cluster, number).ticks.clear()
    return cluster


def time_until(cluster: Cluster, condition: Callable[[], object]) -> int:
    begun_ns = cluster.now_ns
    cluster.run_until(lambda: bool(condition()), limit_ms=60_000)
    return cluster.now_ns - begun_ns


def gaps(times: list[int]) -> list[int]:
    return [later - earlier for earlier, later in pairwise(times)]


@pytest.mark.parametrize("count", [1, 3])
def test_an_idle_node_ticks_once_per_heartbeat_although_its_status_is_polled(count: int) -> None:
    cluster = asleep(count)
    client = cluster.client(0)
    for _ in range(10):
        client.ask(Op.STATUS, None)
        run_ms(cluster, 1_000)
    ticks = watcher(cluster).ticks
    assert len(ticks) <= 10_000 * MS // IDLE_NS + 10  # the others are for anti-entropy
    assert max(gaps(ticks)) <= IDLE_NS + TICK_NS
    assert not any(name == "peer.suspected" for member in cluster.members for name, _ in member.events)


def test_a_write_costs_each_node_one_or_two_full_ticks() -> None:
    cluster = asleep()
    client = cluster.client(0)
    for number in range(10):
        begun_ns = cluster.now_ns
        put(client, b"key %d" % number, b"v")
        run_ms(cluster, 1_000)
        assert any(begun_ns < tick_ns <= begun_ns + 3 * TICK_NS for tick_ns in watcher(cluster, 1).ticks)
    assert all(len(watcher(cluster, number).ticks) <= 10_000 * MS // IDLE_NS + 30 for number in range(3))


def test_a_deadline_brings_a_tick_for_its_task_alone() -> None:
    cluster = asleep(1)
    task, other = watcher(cluster), watcher(cluster, kind=OtherWatcher)
    cluster.run_until(lambda: bool(task.ticks))
    task.deadline_ns = cluster.now_ns + 2 * IDLE_NS + 110 * MS
    run_ms(cluster, 1_000)
    assert task.deadline_ns in task.ticks
    assert task.deadline_ns not in other.ticks


def test_a_busy_node_alternates_full_and_light_ticks() -> None:
    cluster = asleep(1)
    client = cluster.client(0)
    for number in range(200):
        put(client, b"key %d" % number, b"v")
    between = gaps(watcher(cluster).ticks[1:])
    assert max(between) == median(between) == 2 * TICK_NS  # a round of heartbeats can bring one forward


def test_a_node_sleeps_while_its_hints_wait_for_a_dead_peer() -> None:
    cluster = asleep()
    cluster.kill(cluster.members[2])
    put(cluster.client(0), b"key", b"v")
    run_ms(cluster, 3_000)
    assert hints(cluster)
    for number in range(2):
        watcher(cluster, number).ticks.clear()
    run_ms(cluster, 3_000)
    assert all(len(watcher(cluster, number).ticks) <= 3_000 * MS // IDLE_NS + 5 for number in range(2))


@pytest.mark.parametrize("phase_ms", [0, 70, 140, 210, 280])
@pytest.mark.parametrize("event_ms", [0, 250, 550])
def test_a_silent_peer_is_suspected_as_soon_as_on_a_busy_node(phase_ms: int, event_ms: int) -> None:
    cluster = asleep()
    run_ms(cluster, phase_ms)
    silent, other, _ = cluster.members
    pause(cluster, silent)
    run_ms(cluster, event_ms)
    other.node.runner.agenda.note_event()  # its tick must not put the next look off
    peer = other.node.cluster.peers[silent.node.cluster.own.id]
    assert event_ms * MS + time_until(cluster, lambda: peer.suspected) <= IDLE_NS + PATIENCE_MIN_NS + 130 * MS


def test_sleeping_nodes_fall_into_step() -> None:
    cluster = asleep()
    cluster.kill(cluster.members[1])
    run_ms(cluster, 1_130)
    cluster.restart(cluster.members[1])
    run_ms(cluster, 5_000)
    due = [member.node.runner.agenda.all_ns for member in cluster.members]
    assert all(min(gap := (one - due[0]) % IDLE_NS, IDLE_NS - gap) <= TICK_NS for one in due)


def test_the_timers_of_the_first_request_are_on_time() -> None:
    cluster = asleep()
    client = cluster.client(0)
    run_ms(cluster, 2_000)
    for member in cluster.members[1:]:
        pause(cluster, member)
    for _ in range(4):
        begun_ns = cluster.now_ns
        assert client.ask(Op.GET, b"key", {"timeout": 50})[2] == "timeout"
        assert cluster.now_ns - begun_ns <= 50 * MS + TICK_NS + STEP_NS


def deliver_hints(cluster: Cluster) -> int:
    pause(cluster, cluster.members[2])
    run_ms(cluster, 2_000)
    client = cluster.client(0)
    for number in range(50):
        put(client, b"key %d" % number, b"v")
    assert hints(cluster)
    resume(cluster, cluster.members[2])
    return time_until(cluster, lambda: not hints(cluster))


def step_down(cluster: Cluster) -> int:
    for member in cluster.members[1:]:
        pause(cluster, member)
    return time_until(cluster, lambda: cluster.members[0].node.runner.component(HealthMonitor).stepped_down)


def expire(cluster: Cluster) -> int:
    replica = cluster.members[0].node.cluster.replica
    put(cluster.client(0), b"key", bytes(2000), ttl=3_000)
    return time_until(cluster, lambda: replica.expired)


def collect(cluster: Cluster) -> int:
    client = cluster.client(0)
    put(client, b"key", b"v")
    client.ask(Op.PUT, b"key", None, client.ask(Op.GET, b"key", None)[3], bytes(16), None)
    return time_until(cluster, lambda: not any(any(contents(member).values()) for member in cluster.members))


def join(cluster: Cluster) -> int:
    load = Load(cluster)
    load.fill(100)
    run_ms(cluster, 3_000)
    cluster.add("new")
    took_ns = time_until(cluster, lambda: at_rest(cluster))
    check_nothing_lost(cluster, load)
    return took_ns


@pytest.mark.parametrize(
    ("work", "slack_ns"),
    [(deliver_hints, 250 * MS), (step_down, CHECK_NS), (expire, IDLE_NS), (collect, IDLE_NS), (join, 250 * MS)],
)
def test_background_work_is_as_quick_as_with_a_tick_in_every_step(
    work: Callable[[Cluster], int], slack_ns: int
) -> None:
    """The slack allows for random pauses, and for the phase of a periodic check."""
    awake = asleep()
    awake.skips_idle_time = False
    assert work(asleep()) <= work(awake) + slack_ns


def test_a_long_poll_of_the_feed_gets_a_write_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.core.harness.Node", partial(Node, feed=FeedLimits(3_600_000, 1 << 20)))
    cluster = asleep()
    writer, consumer = cluster.client(0), cluster.client(1)
    for number in range(1, 4):
        position = consumer.ask(Op.FEED, b"", None, 0)[2]["position"]
        consumer.send([Op.FEED, 99, b"", position, 10_000])
        watcher(cluster, 1).ticks.clear()
        run_ms(cluster, 2_000 + 100 * number)
        assert len(watcher(cluster, 1).ticks) <= 15, "a waiting poll keeps no node awake"
        writer.send([Op.PUT, number, b"key", b"v", None, number.to_bytes(16), None])
        assert time_until(cluster, lambda: consumer.received) <= 2 * TICK_NS
        assert consumer.answers()[0][2]["keys"] == [b"key"]
    consumer.send([Op.FEED, 99, b"", consumer.ask(Op.FEED, b"", None, 0)[2]["position"], 430])
    assert time_until(cluster, lambda: consumer.received) <= 430 * MS + 2 * TICK_NS


def test_a_computation_wakes_the_node() -> None:
    (member,) = asleep(1).members
    member.node.computations.add(int, print)
    assert member.schedule.wait_ns() <= TICK_NS
