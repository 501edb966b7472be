"""Scenarios for the collection of tombstones in pages.

Most plant a tombstone, and the value that it has deleted, directly into the stores. Repair and barriers are held back
until the scenario calls for them.
"""

from collections.abc import Callable
from unittest.mock import patch

from dynafast._ext.clock import from_ms
from dynafast._ext.data.record import Record
from dynafast._ext.data.replica import MODE_GIVEN, Replica
from dynafast.core.gc.barrier import Barriers
from dynafast.core.gc.by_key import KeyCollection
from dynafast.core.gc.by_page import PageCollection
from dynafast.core.membership.milestones import Milestones
from dynafast.core.repair.anti_entropy import AntiEntropy
from dynafast.core.repair.corrupt_records import CorruptionRepair
from dynafast.core.repair.hinted_handoff import HintedHandoff
from dynafast.core.transfer.drop import Drop
from dynafast.core.transfer.receiver import TransferReceiver
from dynafast.protocol import Op, messages
from dynafast.protocol.limits import TIMEOUT_MAX_MS
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.disk import record_of
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import SECOND
from dynafast.sim.scenarios.cluster import KEY, SLOW, ScenarioCluster, shaped
from dynafast.sim.scenarios.handoff import NEVER_NS, views_held_back
from dynafast.storage.interface import Batch, Family

RESERVE_BYTES = 1 << 20


def _replica(host: Host) -> Replica:
    return host.node.cluster.replica


def _hold(cluster: ScenarioCluster, *, held: bool = True) -> None:
    """Stop repair, transfers and barriers on all nodes, or let them continue."""
    for host in cluster.sim.running:
        runner = host.node.runner
        runner.component(Barriers)._is_leading = held
        for kind in (AntiEntropy, HintedHandoff, CorruptionRepair, Drop, TransferReceiver):
            vars(runner.component(kind))["_next_ns"] = NEVER_NS if held else 0
        host.running.wake()


class _Deletion:
    """A key that was deleted *age_s* ago. All replicas have the tombstone, except the last one if it is *stale*."""

    def __init__(
        self,
        cluster: ScenarioCluster,
        key: bytes = KEY,
        *,
        stale: bool = False,
        age_s: int = 0,
        replicas: list[Host] | None = None,
    ) -> None:
        self.stage, self.name, self.key, self.partition = cluster, key, cluster.stored(key), cluster.partition(key)
        self.leader, self.second, self.last = self.replicas = replicas or cluster.holders(key)
        time = self.leader.node.coordinator.time - from_ms(1000 * age_s)
        self.old = Record().put(actor=1, counter=1, time=time - 1, write_id=b"the old value...", value=b"old")
        self.tombstone = self.successor(self.old, None, time)
        for host in self.replicas:
            _replica(host).merge(self.key, self.old if stale and host is self.last else self.tombstone)

    @staticmethod
    def successor(record: Record, value: bytes | None, time: int) -> Record:
        """Return the record of a write that replaces *record*."""
        counter = record.context[0][1] + 1
        id = counter.to_bytes(16, "big")
        return record.put(actor=1, counter=counter, time=time, write_id=id, value=value, context=record.context)

    def await_verification(self) -> None:
        """Wait until the tombstone needs only a barrier."""
        collection = self.leader.node.runner.component(PageCollection)
        self.stage.as_soon_as(lambda: any(self.key in page.keys for page in collection._verified), "it is verified")

    def fence(self, epoch: int | None = None) -> None:
        """Let the leader begin one barrier, and wait for what follows from it."""
        self.leader.node.runner.component(Barriers).begin(self.leader.node.coordinator.time if epoch is None else epoch)
        self.leader.running.wake()
        self.stage.wait(0.15)
        _hold(self.stage)

    def delayed_frame(self, sender: Host) -> Callable[[], None]:
        """Have a node read its record for the second replica. Return a function that lets this MERGE arrive."""
        record = _replica(sender).read(self.key)
        assert record is not None
        request = messages.Merge(self.partition, _replica(sender).epoch, [(self.key, record.encode())])

        def arrive() -> None:
            peer = sender.node.cluster.peers[self.second.id]
            sender.node.runner.call(peer, request, 1000)
            sender.running.wake()
            self.stage.wait(0.1)

        return arrive

    def is_gone(self) -> bool:
        """Whether no disk has a record of the key."""
        return not any(self.stage.stores(host, self.name) for host in self.stage.hosts)

    def expect_kept(self) -> None:
        """Check that the tombstone is still there, and let the nodes continue."""
        self.stage.expect(self.stage.stores(self.leader, self.name), "the tombstone stays")
        _hold(self.stage, held=False)

    def values(self) -> list[bytes]:
        """Let the cluster heal, and return the values of the key."""
        _hold(self.stage, held=False)
        self.stage.heal()
        record = _replica(self.stage.holders(self.name)[0]).read(self.key) or Record()
        return [version[4] for version in record.versions if version[4] is not None]

    def expect_deleted(self) -> None:
        """Check that the old value does not come back, and that the tombstone goes in the end."""
        self.stage.expect(not self.values(), "what was deleted stays deleted")
        self.stage.until(self.is_gone, "the tombstone is collected")


def _verified(cluster: ScenarioCluster) -> _Deletion:
    _hold(cluster)
    deletion = _Deletion(cluster)
    deletion.await_verification()
    return deletion


# ---- the verification


@shaped(nodes=3)
def replica_without_the_tombstone(cluster: ScenarioCluster) -> None:
    """One replica has missed a delete. The others must keep the tombstone."""
    _hold(cluster)
    deletion = _Deletion(cluster, stale=True)
    cluster.wait(3)
    deletion.fence()
    deletion.expect_deleted()


@shaped(nodes=4)
def verified_after_the_fence(cluster: ScenarioCluster) -> None:
    """A replica passes a barrier, sends its old value, and only then gets the tombstone. The barrier must not count."""
    _hold(cluster)
    deletion, [other] = _Deletion(cluster, stale=True), cluster.others(KEY)
    cluster.wait(1.8)
    other.slow = 100  # so that its result can be held back
    other.node.runner.component(Barriers).begin(epoch := other.node.coordinator.time)
    other.running.wake()
    cluster.as_soon_as(lambda: all(_replica(host).epoch == epoch for host in cluster.hosts), "all enter the fence")
    cluster.sim.network.clog(*(held := cluster.sim.network.between(other.name, deletion.leader.name)))
    arrive = deletion.delayed_frame(deletion.last)
    _replica(deletion.last).merge(deletion.key, deletion.tombstone)
    deletion.await_verification()
    cluster.sim.network.unclog(*held)
    cluster.wait(0.2)
    arrive()
    deletion.expect_deleted()


@shaped(nodes=3)
def healed_before_the_fence(cluster: ScenarioCluster) -> None:
    """A verified tombstone becomes corrupt, and an older copy replaces it."""
    deletion = _verified(cluster)
    repair = deletion.last.node.runner.component(CorruptionRepair)
    deletion.last.disk.corrupt_record(deletion.key)
    repair._lost.add(deletion.key)
    repair.offer(deletion.key, deletion.old)
    deletion.fence()
    deletion.expect_deleted()


@shaped(nodes=3)
def cleared_before_the_fence(cluster: ScenarioCluster) -> None:
    """A replica clears the partition of a verified tombstone, and a late frame brings it the old value."""
    deletion, batch = _verified(cluster), Batch()
    replica = _replica(deletion.last)
    replica.put_clearance(batch, deletion.partition)
    deletion.last.disk.write(batch)
    replica.cleared(deletion.partition)
    replica.merge(deletion.key, deletion.old)
    deletion.fence()
    deletion.expect_deleted()


@shaped(nodes=3)
def restarted_before_the_fence(cluster: ScenarioCluster) -> None:
    """A replica verifies a tombstone, and restarts on a disk that has lost it."""
    cluster.wait(3)  # if its member entry changed after the copy, the node would refuse to start on it
    _hold(cluster)
    deletion = _Deletion(cluster, stale=True)
    # The disk comes back before the node's next milestone, so nobody recognises it.
    deletion.last.node.runner.component(Milestones)._next_ns = cluster.world.now + 60 * SECOND
    cluster.wait(0.1)
    before = deletion.last.disk.copy()
    _replica(deletion.last).merge(deletion.key, deletion.tombstone)
    deletion.await_verification()
    deletion.last.kill()
    deletion.last.disk = before
    deletion.last.start()
    _hold(cluster)
    cluster.wait(3)
    deletion.fence()
    deletion.expect_deleted()


@shaped(nodes=4)
def target_changes_before_the_fence(cluster: ScenarioCluster) -> None:
    """A node with a hint of the old value becomes a target, and so reports nothing, but it has not verified."""
    _hold(cluster)
    taker = cluster.hosts[0]
    key = next(
        key for key in map(cluster.key_in, range(cluster.sim.options.partitions)) if taker in cluster.others(key)
    )
    deletion = _Deletion(cluster, key)
    _replica(taker).merge(deletion.key, deletion.old, deletion.second.id)
    deletion.await_verification()
    cluster.operate(taker, Op.WEIGHT, taker.name, 4)
    cluster.wait(3)
    cluster.expect(taker in cluster.holders(key), "the node is a target")
    deletion.fence()
    deletion.expect_deleted()


@shaped(nodes=4)
def target_that_only_it_knows_of(cluster: ScenarioCluster) -> None:
    """A node with a hint of the old value becomes a target. Its peers have its entry, but still the old placement.

    So they do not ask it to verify, and as a target it reports no hint.
    """
    _hold(cluster)
    taker = cluster.hosts[0]
    key = next(
        key for key in map(cluster.key_in, range(cluster.sim.options.partitions)) if taker in cluster.others(key)
    )
    replicas = cluster.holders(key)
    with views_held_back(cluster.besides(taker)):
        cluster.operate(taker, Op.WEIGHT, taker.name, 4)
        cluster.wait(3)
        cluster.expect(taker.id in taker.node.cluster.targets(cluster.partition(key)), "the node is a target")
        deletion = _Deletion(cluster, key, replicas=replicas)
        _replica(taker).merge(deletion.key, deletion.old, deletion.second.id)
        for host in cluster.hosts:
            host.node.runner.component(Barriers)._is_leading = False
        cluster.wait(20)
    deletion.expect_deleted()


@shaped(nodes=4)
def target_that_seems_nearly_full(cluster: ScenarioCluster) -> None:
    """A target has the old value. Its peers take its disk for nearly full, and so do not send it the tombstone."""
    _hold(cluster)
    taker = cluster.hosts[0]
    key = next(
        key for key in map(cluster.key_in, range(cluster.sim.options.partitions)) if taker in cluster.others(key)
    )
    owner = cluster.holders(key)[0]
    for host in cluster.besides(taker):
        vars(host.node.cluster)["_is_nearly_full"] = lambda id: id == taker.id
    cluster.operate(taker, Op.WEIGHT, taker.name, 4)
    cluster.wait(3)
    cluster.expect(taker in cluster.holders(key), "the node is a target")
    seen = cluster.put(owner, key, b"old", w=3)
    _replica(taker).merge(cluster.stored(key), record_of(owner.disk.present(cluster.stored(key)) or b""))
    cluster.put(owner, key, None, seen, w=3)
    for host in cluster.hosts:
        host.node.runner.component(Barriers)._is_leading = False
    cluster.wait(20)
    cluster.expect(cluster.stores(owner, key), "the tombstone outlasts the old value")
    _hold(cluster, held=False)


# ---- the barrier


@shaped(nodes=4)
def epoch_adopted_before_the_fence(cluster: ScenarioCluster) -> None:
    """A fallback adopts the epoch early and sends its hint twice. One copy is confirmed, so it reports nothing."""
    deletion, [other] = _verified(cluster), cluster.others(KEY)
    _replica(other).merge(deletion.key, deletion.old, deletion.second.id)
    _replica(other).raise_epoch(epoch := other.node.coordinator.time)
    arrive = deletion.delayed_frame(other)
    _replica(other).hints.end(deletion.second.id, deletion.key, deletion.old.digest())
    deletion.fence(epoch)
    arrive()
    deletion.expect_deleted()


@shaped(nodes=4)
def hint_arrives_before_the_fence(cluster: ScenarioCluster) -> None:
    """A late write reaches a fallback after the replicas have verified its tombstone."""
    deletion, [other] = _verified(cluster), cluster.others(KEY)
    _replica(other).merge(deletion.key, deletion.old, deletion.second.id)
    deletion.fence()
    deletion.expect_deleted()


@shaped(nodes=4)
def former_owner_at_the_fence(cluster: ScenarioCluster) -> None:
    """A node that has given its seat away still has the old value, which it pushes before it drops the partition."""
    deletion, [other] = _verified(cluster), cluster.others(KEY)
    other.node.cluster.change_modes(Batch(), {deletion.partition: (MODE_GIVEN, b"")})
    other.node.runner.partitions_changed({deletion.partition})
    _hold(cluster)
    _replica(other).merge(deletion.key, deletion.old)
    deletion.fence()
    deletion.expect_deleted()


@shaped(nodes=3)
def corrupt_at_the_fence(cluster: ScenarioCluster) -> None:
    """A verified tombstone is corrupt at the barrier. Its repair may already have fetched an older copy."""
    deletion = _verified(cluster)
    deletion.last.disk.corrupt_record(deletion.key)
    _replica(deletion.last).scan(deletion.partition, b"", 1)
    deletion.fence()
    deletion.expect_kept()


@shaped(nodes=3)
def request_in_flight_at_the_fence(cluster: ScenarioCluster) -> None:
    """A get waits for a replica. It may hold an old value, with which it would repair the others."""
    # A cut link stands for a slow read. It must not hold up the milestones, for which the barrier waits.
    with patch.object(Milestones, "once_known", lambda _self, response, respond: respond(response, None)):
        deletion = _verified(cluster)
        cluster.part([deletion.second], [deletion.last])
        cluster.send(deletion.second, Op.GET, KEY, {"r": 3})
        cluster.wait(0.01)
        deletion.fence()
        deletion.expect_kept()


@shaped(nodes=4)
def fence_before_its_sync(cluster: ScenarioCluster) -> None:
    """A member's disk is slow. After a power cut it would accept old frames again, so the barrier must wait."""
    deletion, [other] = _verified(cluster), cluster.others(KEY)
    other.slow = SLOW
    deletion.fence()
    deletion.expect_kept()
    other.lose_power()


@shaped(nodes=3)
def fence_older_than_the_tombstone(cluster: ScenarioCluster) -> None:
    """A barrier for older records would not make a retry of the deleted put late."""
    deletion = _verified(cluster)
    deletion.fence(0)
    deletion.expect_kept()


@shaped(nodes=3, gc_wait_ms=TIMEOUT_MAX_MS)
def slow_put_across_a_fence(cluster: ScenarioCluster) -> None:
    """A retry takes half a minute to arrive, during which another key is collected. It must not be late."""
    deletion = _Deletion(cluster, b"other", age_s=70)
    cluster.until(deletion.is_gone, "the tombstone is collected")
    options = {"time": deletion.leader.node.coordinator.time - from_ms(30_000), "repeat": True}
    response = cluster.ask(deletion.leader, Op.PUT, KEY, b"value", None, b"the delayed put.", options)
    cluster.expect(told(response) == "ok", f"the put is on time: {response}")


# ---- the reap


@shaped(nodes=3)
def written_before_the_reap(cluster: ScenarioCluster) -> None:
    """A key is written again after its tombstone was verified."""
    deletion = _verified(cluster)
    written = deletion.successor(deletion.tombstone, b"new", deletion.leader.node.coordinator.time)
    for host in deletion.replicas:
        _replica(host).merge(deletion.key, written)
    deletion.fence()
    cluster.expect(deletion.values() == [b"new"], "the new value survives")


@shaped(nodes=3)
def repair_during_a_reap(cluster: ScenarioCluster) -> None:
    """One replica cannot reap yet, and repair sends its tombstone to one that has. It must not spread again."""
    deletion = _verified(cluster)
    barriers = deletion.leader.node.runner.component(Barriers)
    barriers.begin(deletion.leader.node.coordinator.time)
    cluster.as_soon_as(lambda: not barriers._is_leading, "the barrier has passed")
    cluster.fill_disks(deletion.last)
    cluster.wait(2)
    deletion.delayed_frame(deletion.last)()
    cluster.expect(not cluster.stores(deletion.second, KEY), "the tombstone does not spread")
    deletion.expect_deleted()


@shaped(nodes=3)
def tombstone_on_full_disks(cluster: ScenarioCluster) -> None:
    """All disks are full. The barrier and the reap use the reserve."""
    deletion = _Deletion(cluster)
    for host in cluster.hosts:
        host.disk.full, host.disk.reserve = True, RESERVE_BYTES
    cluster.until(deletion.is_gone, "the tombstone is collected", 5 * SECOND)


@shaped(nodes=4, gc_wait_ms=TIMEOUT_MAX_MS)
def tombstone_goes_in_time(cluster: ScenarioCluster) -> None:
    """In a healthy cluster, no replica makes a tombstone a candidate, and no other member reads anything."""
    deletion, [other] = _Deletion(cluster, age_s=70), cluster.others(KEY)
    other.disk.unreadable = True
    cluster.until(deletion.is_gone, "the tombstone is collected", 5 * SECOND)
    pointers = [host.disk.scan(Family.META, b"index/k", b"index/l", limit=1) for host in cluster.hosts]
    cluster.expect(not any(pointers), "no replica has written a pointer")


# ---- collection by key


@shaped(nodes=3, gc_wait_ms=TIMEOUT_MAX_MS)
def deleted_again_before_its_round(cluster: ScenarioCluster) -> None:
    """A record changes while it waits for `KeyCollection`. The new tombstone must rest for its own minute."""
    _hold(cluster)
    deletion = _Deletion(cluster, age_s=70)
    deletion.leader.node.runner.component(KeyCollection).add(deletion.key, deletion.tombstone.digest())
    again = deletion.successor(deletion.tombstone, None, deletion.leader.node.coordinator.time)
    for host in deletion.replicas:
        _replica(host).merge(deletion.key, again)
    cluster.wait(6)
    deletion.expect_kept()
