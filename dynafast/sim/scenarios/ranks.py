"""Scenarios for the rules by which a write is ranked once, and for the handover of a key's home."""

from collections import Counter
from functools import partial
from typing import Any
from unittest.mock import patch

from dynafast._ext.clock import from_ms
from dynafast._ext.codec import FrameReader
from dynafast._ext.data.record import name_of
from dynafast._ext.sim.wires import End
from dynafast.client.calls import Call
from dynafast.core.cluster.heartbeats import PING_NS
from dynafast.core.health.failure_detector import FailureDetector
from dynafast.core.health.monitor import HealthMonitor
from dynafast.protocol import Op
from dynafast.sim.checks import excuses
from dynafast.sim.checks.history import NOTHING, Shown
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster, expect_outcome, shaped
from dynafast.sim.workloads.programs import Program, Script, Sleep

AHEAD_MS = 5000
RACES = 4  # since random delays decide whether the updates of one race meet
PERIOD_NS = SECOND // 20


class _Sender:
    """One write of `KEY`, sent attempt by attempt. Its stamp is the true time, or *ahead_ms* later."""

    def __init__(
        self, cluster: ScenarioCluster, value: bytes, basis: Shown = NOTHING, *, ahead_ms: int = 0, **options: Any
    ) -> None:
        cluster.sim.clocks.allow(cluster.world.now + 20 * SECOND)
        host = cluster.sim.running[0]
        host.running.at()
        self.options = {"time": from_ms(host.node.cluster.clock.steady_ms + ahead_ms), **options}
        self._stage, self._fields = cluster, (KEY, value, basis.context, value.ljust(16))
        self._responses: list[Any] = []
        self._write = cluster.history(KEY).begin_write(
            value.ljust(16), value, basis, overwrite=options.get("overwrite", False), client="story"
        )

    def send(self, host: Host, **options: object) -> None:
        """Send an attempt without waiting."""
        self._write.resent |= "repeat" in options
        self._responses = self._stage.send(host, Op.PUT, *self._fields, self.options | options)

    def outcome(self) -> str:
        """Wait for the response to the last attempt. After ``late``, take the new time, but not the rank."""
        self._stage.as_soon_as(lambda: self._responses, "the write gets a response")
        response = self._responses[0]
        if told(response) == "ok" and not self._write.acked_ns:
            strict = excuses.is_strict(self._stage.sim, Op.PUT, response[5])
            self._stage.history(KEY).acknowledge(self._write, tuple(response[2][:2]), response[2][2], strict=strict)
        elif told(response) == "late":
            self.options["time"] = response[4]["time"]
        return told(response)

    def expect(self, host: Host, *outcomes: str, **options: object) -> None:
        """Make one attempt for each of the *outcomes*. The history judges an acknowledgement that comes too early."""
        for expected in outcomes:
            self.send(host, **options)
            if (outcome := self.outcome()) == "ok":
                return
            self._stage.expect(outcome == expected, f"the write ends as {expected}, not as {outcome}")


def _settled(cluster: ScenarioCluster) -> list[Host]:
    """Wait until every partition has a settled home. Return the replicas of `KEY`, its home first."""
    cluster.wait(5)
    return cluster.holders(KEY)


@shaped(nodes=3)
def overwrite_with_an_earlier_stamp(cluster: ScenarioCluster) -> None:
    """An overwrite begins after one whose stamp is ahead. It is refused once, and wins with its new stamp."""
    home = _settled(cluster)[0]
    _Sender(cluster, b"first", ahead_ms=AHEAD_MS, overwrite=True).expect(home, "ok")
    _Sender(cluster, b"second", overwrite=True).expect(home, "late", "ok")
    expect_outcome(cluster, b"second")


@shaped(nodes=3)
def refused_write_of_a_hot_key(cluster: ScenarioCluster) -> None:
    """Another overwrite overtakes one that was refused. That one is concurrent, so it causes no second refusal."""
    home = _settled(cluster)[0]
    _Sender(cluster, b"first", ahead_ms=AHEAD_MS, overwrite=True).expect(home, "ok")
    slow = _Sender(cluster, b"slow", overwrite=True)
    slow.expect(home, "late")
    _Sender(cluster, b"fast", ahead_ms=2 * AHEAD_MS, overwrite=True).expect(home, "ok")
    slow.expect(home, "ok")
    expect_outcome(cluster, b"fast")


@shaped(nodes=3)
def overwrite_at_a_new_home_that_lags(cluster: ScenarioCluster) -> None:
    """The home dies, and its successor has missed an overwrite whose stamp is ahead. The next overwrite still wins."""
    home, successor, _ = _settled(cluster)
    _fill_unnoticed(cluster, successor)
    _Sender(cluster, b"first", ahead_ms=AHEAD_MS, overwrite=True).expect(home, "ok")
    _kill_home(cluster, home)
    _Sender(cluster, b"second", overwrite=True).expect(successor, "late", "ok")
    expect_outcome(cluster, b"second")


def overwrite_beside_a_replica_in_an_old_epoch(cluster: ScenarioCluster) -> None:
    """A replica with a full disk misses a write and a GC epoch. An overwrite that asks all replicas still succeeds."""
    home, other, full = _settled(cluster)
    _Sender(cluster, b"first", overwrite=True).expect(home, "ok")
    cluster.rest()
    cluster.fill_disks(full)
    _Sender(cluster, b"second", ahead_ms=AHEAD_MS, overwrite=True).expect(home, "ok")
    for host in home, other:
        host.node.cluster.replica.raise_epoch(full.node.cluster.replica.epoch + 1)
    _Sender(cluster, b"third", overwrite=True, w=3).expect(home, "late", "ok")
    expect_outcome(cluster, b"third")


@shaped(nodes=3)
def retry_across_an_epoch(cluster: ScenarioCluster) -> None:
    """A retry finds its first copy, and is sent again in a new GC epoch, by when an overwrite has replaced it.

    The record with that copy is freed meanwhile. Under ``make sanitize``, this shows that nothing points into it.
    """
    home, *others = _settled(cluster)
    first = _Sender(cluster, b"first", overwrite=True)
    first.expect(home, "ok")
    cluster.rest()
    epoch = home.node.cluster.replica.epoch + 1

    def begin_epoch_at_a_store(_end: End, data: bytes) -> None:
        if any(message[0] == Op.STORE for message in FrameReader().feed(data)):
            cluster.sim.network.watch = None
            for host in others:
                host.node.cluster.replica.raise_epoch(epoch)

    cluster.sim.network.watch = begin_epoch_at_a_store
    first.send(home, repeat=True)
    cluster.as_soon_as(lambda: cluster.sim.network.watch is None, "the retry is replicated")
    _Sender(cluster, b"second", overwrite=True).expect(home, "ok")
    cluster.expect(first.outcome() == "ok", "the retry is acknowledged")
    cluster.expect(home.node.cluster.replica.epoch >= epoch, "the home has followed the epoch")
    expect_outcome(cluster, b"second")


@shaped(nodes=3)
def put_that_races_the_first_overwrite(cluster: ScenarioCluster) -> None:
    """A replica takes a put, unaware of the key's first overwrite, which drops it. No attempt may be acknowledged."""
    home, other, _ = _settled(cluster)
    cluster.part([home], [other])
    _Sender(cluster, b"overwrite", ahead_ms=AHEAD_MS, overwrite=True).expect(home, "ok")
    other.node.coordinator.suspect(other.node.cluster.peers[home.id])
    put = _Sender(cluster, b"put")
    put.expect(other, "uncertain")
    put.expect(home, "uncertain", "uncertain", repeat=True)
    expect_outcome(cluster, b"overwrite")


@shaped(nodes=3)
def retry_of_a_replaced_overwrite(cluster: ScenarioCluster) -> None:
    """An overwrite is retried after a later one has replaced it. The retry succeeds, and brings nothing back."""
    home = _settled(cluster)[0]
    first = _Sender(cluster, b"first", overwrite=True)
    first.expect(home, "ok")
    cluster.wait(1)
    cluster.put(home, KEY, b"second", overwrite=True)
    first.expect(home, "ok", repeat=True)
    expect_outcome(cluster, b"second")


@shaped(nodes=3)
def overwrite_among_updates(cluster: ScenarioCluster) -> None:
    """Updates keep overtaking an overwrite. They are held back until it wins, so that the key gets no siblings."""
    home = _settled(cluster)[0]
    _Sender(cluster, b"first", ahead_ms=AHEAD_MS, overwrite=True).expect(home, "ok")
    slow = _Sender(cluster, b"slow", overwrite=True)
    slow.expect(home, "late")
    cluster.put(home, KEY, b"update", cluster.get(home, KEY), only=True)
    slow.expect(home, "late")
    cluster.expect(len(cluster.get(home, KEY).values) == 1, "the outcome is one value")
    _Sender(cluster, b"held back", cluster.get(home, KEY), only=True, time=0).expect(home, "conflict")
    slow.expect(home, "ok")
    cluster.expect(cluster.get(home, KEY).values == (b"slow",), "the outcome is the overwrite")
    cluster.put(home, KEY, b"last", cluster.get(home, KEY), only=True)


def overwrites_with_one_stamp(cluster: ScenarioCluster) -> None:
    """Two overwrites tie, and the loser is updated before they meet. The update does not drop the winner."""
    here, there, _ = cluster.split(KEY)
    loser, winner = sorted((b"one", b"two"), key=lambda value: name_of(value.ljust(16)))
    first = _Sender(cluster, loser, overwrite=True)
    first.expect(here, "ok")
    _Sender(cluster, winner, **first.options).expect(there, "ok")
    cluster.update(here, b"update", KEY)
    expect_outcome(cluster, b"update", winner)


@shaped(nodes=4, latency_us=5000)
def updates_through_every_node(cluster: ScenarioCluster) -> None:
    """Each node gets an update of one value at the same time. Exactly one succeeds."""
    home = _settled(cluster)[0]
    for _ in range(RACES):
        seen = cluster.put(home, KEY, b"old at %d" % cluster.world.now, cluster.get(home, KEY), w=3)
        _race(cluster, seen, [*cluster.besides(home), home])
        cluster.wait(0.1)


@shaped(nodes=3, latency_us=5000)
def updates_while_views_differ(cluster: ScenarioCluster) -> None:
    """A replica learns that the home is slow before the home does. Both get an update, and exactly one succeeds."""
    home, successor, _ = _settled(cluster)
    seen = cluster.put(home, KEY, b"old", w=3)
    with patch.object(successor.node.runner.component(HealthMonitor), "_count_votes", lambda _members: {home.id}):
        cluster.until(lambda: successor.node.cluster.peers[home.id].slow, "the verdict is renewed")
        cluster.wait(0.1)
        _race(cluster, seen, [successor, home])


@shaped(nodes=3)
def update_at_a_new_home_that_lags(cluster: ScenarioCluster) -> None:
    """The successor of the home has missed an update. It refuses a second update of the same value all the same."""
    home, successor, _ = _settled(cluster)
    seen = cluster.put(home, KEY, b"old", w=3)
    _fill_unnoticed(cluster, successor)
    cluster.put(home, KEY, b"first", seen, only=True)
    _kill_home(cluster, home)
    _Sender(cluster, b"second", seen, only=True).expect(successor, "conflict")
    expect_outcome(cluster, b"first")


@shaped(nodes=3)
def update_beside_a_broken_link(cluster: ScenarioCluster) -> None:
    """A replica cannot reach the home. Its updates take a second hop, so they neither wait nor become siblings."""
    home, _, last = _settled(cluster)
    seen = cluster.put(home, KEY, b"old", w=3)
    cluster.cut_off([home], [last])
    began_ns = cluster.world.now
    _race(cluster, seen, [last, home])
    cluster.expect(cluster.world.now - began_ns < SECOND, "no update waits for a handover")


@shaped(nodes=3)
def updates_while_members_change(cluster: ScenarioCluster) -> None:
    """Programs count by `update` while all nodes restart in turn, one joins and one leaves. Every update counts."""
    counts = Counter[bytes]()
    keys = [cluster.key_in(partition) for partition in range(0, cluster.sim.options.partitions, 2)]

    def count(program: Program) -> Script[None]:
        while keys:
            yield Sleep(PERIOD_NS - cluster.world.now % PERIOD_NS)  # all programs update the same key at once
            for key in keys[:]:
                yield from program.calling(partial(Call.update, key=key, function=_incremented))
                counts[key] += 1

    programs = [Program(cluster.sim, f"counter-{number}") for number in range(3)]
    tasks = [program.spawn(count(program)) for program in programs]
    for host in cluster.hosts:
        host.running.stop()
        cluster.until(lambda host=host: not host.up, "the node has stopped")
        cluster.start(host)
        cluster.settle()
    cluster.join()
    cluster.wait(5)
    cluster.leave(cluster.hosts[0], at=cluster.hosts[1])
    cluster.wait(5)
    keys.clear()
    cluster.until(lambda: all(task.done for task in tasks), "the programs end")
    cluster.expect(not any(task.error for task in tasks), f"no update fails: {[task.error for task in tasks]}")
    for key, total in counts.items():
        values = programs[0].call(partial(Call.get, key=key)).values
        cluster.expect(list(values) == [b"%d" % total], f"the outcome is {total}, not {values}")


def _incremented(old: bytes | None) -> bytes:
    return b"%d" % (int(old or 0) + 1)


@shaped(nodes=3, latency_us=5000)
def home_dies_under_a_relayed_write(cluster: ScenarioCluster) -> None:
    """A write without a stamp, as from a Redis client, loses its home at each step. Its relay retries it."""
    for delay_ms in range(5, 60, 5):
        home, relay, _ = _settled(cluster)
        write = _Sender(cluster, b"%d" % delay_ms, overwrite=True, time=0)
        write.send(relay)
        cluster.wait(delay_ms / 1000)
        cluster.kill(home)
        cluster.expect(write.outcome() == "ok", "the write succeeds")
        expect_outcome(cluster, b"%d" % delay_ms)


def _fill_unnoticed(cluster: ScenarioCluster, host: Host) -> None:
    """Fill a disk just after a round of heartbeats and verdicts, so that its node can still become a home."""
    monitor, watches = host.node.runner.component(HealthMonitor), host.node.runner.component(FailureDetector)
    cluster.as_soon_as(
        lambda: min(monitor._check_ns, watches._round_ns) > host.node.runner.now_ns + PING_NS // 2, "a round is over"
    )
    cluster.wait(0.01)
    cluster.fill_disks(host)


def _kill_home(cluster: ScenarioCluster, home: Host) -> None:
    cluster.wait(0.01)
    cluster.kill(home)
    cluster.fill_disks()
    cluster.wait(0.01)


def _race(cluster: ScenarioCluster, seen: Shown, hosts: list[Host]) -> None:
    updates = [
        _Sender(cluster, b"%b at %d" % (host.name.encode(), cluster.world.now // MS), seen, only=True) for host in hosts
    ]
    for update, host in zip(updates, hosts, strict=True):
        if host is hosts[-1]:
            cluster.wait(0.01)  # the others have read a quorum by then, but not written to it
        update.send(host)
    outcomes = sorted(update.outcome() for update in updates)
    cluster.expect(outcomes == ["conflict"] * (len(hosts) - 1) + ["ok"], f"exactly one update succeeds: {outcomes}")
