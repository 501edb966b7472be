"""Scenarios in which garbage collection (GC) takes an expired atomic value as it is, without a tombstone.

Repair and barriers are held back until the scenario calls for them.
"""

from dynafast._ext.clock import from_ms
from dynafast._ext.data.atomic import Register, accepted_record, holds_value, register_of
from dynafast.core.cluster import identity
from dynafast.core.gc.barrier import Barriers
from dynafast.core.gc.by_page import PageCollection
from dynafast.core.repair.hinted_handoff import HintedHandoff
from dynafast.protocol import Op
from dynafast.protocol.limits import TIMEOUT_MAX_MS
from dynafast.sim.faults.clock_faults import YEAR_MS, reset_clock
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import SECOND
from dynafast.sim.scenarios.ballots import KEY, NAME, OBJECT_KEY, _accept
from dynafast.sim.scenarios.cluster import NOTICED_S, ScenarioCluster, shaped
from dynafast.sim.scenarios.expiry import RESERVE_BYTES, _read, _record
from dynafast.sim.scenarios.fences import _hold, _replica
from dynafast.storage.interface import Batch

SETTLED_S = 7  # by then, a node raises its watermark again after a start or a step of its clock
STAYS_EXPIRED = "what has expired stays expired"


class _Lease:
    """An atomic value that all replicas have. It has just become due for the sweep, which lags by six seconds."""

    def __init__(self, cluster: ScenarioCluster, *, fence: int = 0, wait_s: int = SETTLED_S) -> None:
        cluster.wait(wait_s)
        _hold(cluster)
        self.cluster = cluster
        self.replicas = cluster.holders(KEY)
        self.leader, self.second, self.last = self.replicas
        self.expiry = self.leader.node.coordinator.time - from_ms(6500)
        self.ballot = ((self.expiry - from_ms(1000)) & ~0xFFFF) + 1
        self.record = accepted_record(Register(b"old", end=self.expiry, version=self.ballot, fence=fence), self.ballot)
        self.renewal = accepted_record(Register(b"renewed", version=self.ballot + 1), self.ballot + 1)
        for host in self.replicas:
            _replica(host).merge(OBJECT_KEY, self.record)

    def barrier(self) -> None:
        """Let the leader begin one barrier, and wait for what follows from it."""
        self.leader.node.runner.component(Barriers).begin(self.leader.node.coordinator.time)
        self.leader.running.wake()
        self.cluster.wait(0.15)
        _hold(self.cluster)

    def open(self) -> None:
        """Pass the opening barrier. The replicas verify only two seconds after the sweep has found the value."""
        self.cluster.as_soon_as(lambda: len(self.leader.node.runner.component(PageCollection).queue), "it is queued")
        self.barrier()

    def reap_at_majority(self) -> None:
        """Take all steps, but let the last replica lose power before it deletes the value."""
        self.open()
        self.cluster.wait(3)
        del self.last.node.runner._handlers[Op.GC_REAP]
        self.barrier()
        self.last.lose_power(silent=False, whole_tail=True)
        self.cluster.expect(self.holders() == [self.last], "only the last replica is left with the value")

    def holders(self) -> list[Host]:
        """Return the replicas whose disks have a record of the key."""
        return [host for host in self.replicas if self.cluster.stores(host, KEY)]

    def expect_one_outcome(self) -> None:
        """Check that a renewal which only the last replica may have does not surface after a read without it."""
        cluster = self.cluster
        cluster.part([self.last])
        shown = _read(cluster, self.second)
        _hold(cluster, held=False)
        cluster.heal()
        cluster.expect(_read(cluster, self.last) == shown, STAYS_EXPIRED)

    def expect_expired_after_start(self) -> None:
        """Start the replica that still has the value, and one other. Check that they do not show it."""
        self.cluster.start(self.second, self.last)
        self.cluster.wait(NOTICED_S)
        self.cluster.expect(_read(self.cluster, self.last) is None, STAYS_EXPIRED)

    def expect_tombstone(self, hosts: list[Host], limit_s: float) -> None:
        """Check that an agreement ends the value in time, and let the nodes continue."""

        def is_ended() -> bool:
            return all(record.context and not holds_value(record) for record in map(_record, hosts))

        self.cluster.until(is_ended, "an agreement ends the value", int(limit_s * SECOND))
        _hold(self.cluster, held=False)


def _set_clocks(cluster: ScenarioCluster, skew_ms: int) -> None:
    for host in cluster.hosts:
        host.set_clock(skew_ms)


def _reset_all(cluster: ScenarioCluster) -> None:
    _set_clocks(cluster, 0)
    for host in cluster.hosts:
        reset_clock(host)


@shaped(nodes=3)
def value_goes_without_a_tombstone(cluster: ScenarioCluster) -> None:
    """All members are up. The record stays as it is until it is deleted, and the key's next version is higher."""
    lease = _Lease(cluster)
    _hold(cluster, held=False)

    def is_gone() -> bool:
        cluster.expect(all(_record(host).digest() == lease.record.digest() for host in lease.holders()), "no write")
        return not lease.holders()

    cluster.as_soon_as(is_gone, "the value is collected")
    version = cluster.change(lease.last, NAME, "set", b"new", version=0)[2][0]
    cluster.expect(version > register_of(lease.record).version, "versions keep rising")


# ---- late renewals


@shaped(nodes=4)
def renewal_after_the_verification(cluster: ScenarioCluster) -> None:
    """A renewal from before the expiry reaches one replica when all could have verified, just before a barrier."""
    lease = _Lease(cluster)
    cluster.wait(3)
    _accept(cluster, lease.last, lease.ballot, b"renewed")
    lease.barrier()
    lease.expect_one_outcome()


@shaped(nodes=4)
def renewal_by_a_lagging_member(cluster: ScenarioCluster) -> None:
    """A member's time lags at the first barrier. So it may renew the value under that epoch."""
    lease, [other] = _Lease(cluster), cluster.others(KEY)
    watermark = other.node.runner.component(Barriers)._watermark
    vars(watermark)["advance"] = lambda: 1
    lease.open()
    del vars(watermark)["advance"]
    cluster.wait(3)
    _replica(lease.last).merge(OBJECT_KEY, lease.renewal)
    lease.barrier()
    lease.expect_one_outcome()


@shaped(nodes=4)
def renewal_kept_as_a_hint(cluster: ScenarioCluster) -> None:
    """Only a node that is no replica has a renewal at the opening. It hands that over after the verification."""
    lease, [other] = _Lease(cluster), cluster.others(KEY)
    _replica(other).merge(OBJECT_KEY, lease.renewal, lease.last.id)
    lease.open()
    cluster.wait(2.5)
    vars(other.node.runner.component(HintedHandoff))["_next_ns"] = 0
    cluster.as_soon_as(lambda: not _replica(other).hints.pending, "the hint is delivered")
    lease.barrier()
    lease.expect_one_outcome()


@shaped(nodes=3)
def renewal_lost_after_the_opening(cluster: ScenarioCluster) -> None:
    """A replica sends its renewal under the new epoch, and then loses it. The copy arrives after the verification."""
    lease = _Lease(cluster)
    replica, partition = _replica(lease.second), cluster.partition(KEY)
    replica.merge(OBJECT_KEY, lease.renewal)
    lease.open()
    replica.put_clearance(batch := Batch(), partition)
    lease.second.disk.write(batch)
    replica.cleared(partition)
    replica.merge(OBJECT_KEY, lease.record)
    cluster.wait(3)
    _replica(lease.last).merge(OBJECT_KEY, lease.renewal)
    lease.barrier()
    lease.expect_one_outcome()


# ---- times that go back


@shaped(nodes=3)
def restart_amid_a_reap(cluster: ScenarioCluster) -> None:
    """Two replicas have deleted a value. All restart with slow system clocks, so they have only their saved times."""
    lease = _Lease(cluster, wait_s=30)
    lease.reap_at_majority()
    cluster.kill(lease.leader, lease.second)
    _set_clocks(cluster, -YEAR_MS)
    lease.expect_expired_after_start()


@shaped(nodes=3)
def reset_amid_a_reap(cluster: ScenarioCluster) -> None:
    """The cluster is a year ahead, and two replicas have deleted a value. Then all clocks are reset."""
    _set_clocks(cluster, YEAR_MS)
    lease = _Lease(cluster, wait_s=2 * SETTLED_S)
    lease.reap_at_majority()
    cluster.expect(_read(cluster, lease.second) is None, "the value has expired")
    _reset_all(cluster)
    lease.expect_expired_after_start()


@shaped(nodes=3)
def join_amid_a_collection(cluster: ScenarioCluster) -> None:
    """A node joins after the opening, and copies the value. A reset must drop that copy too."""
    _set_clocks(cluster, YEAR_MS)
    lease = _Lease(cluster, wait_s=2 * SETTLED_S)
    lease.open()
    joiner = cluster.join()
    cluster.as_soon_as(lambda: joiner.up and joiner.node.cluster.replica.mode(cluster.partition(KEY)), "it copies")
    _replica(joiner).merge(OBJECT_KEY, lease.record)
    reset_clock(joiner)
    joiner.start()
    cluster.expect(not holds_value(_record(joiner)), STAYS_EXPIRED)
    _hold(cluster, held=False)


@shaped(nodes=3)
def barrier_just_after_a_wrong_step(cluster: ScenarioCluster) -> None:
    """One node steps a year ahead, begins a barrier and stops. Its reset must not cost a value that is valid."""
    cluster.wait(SETTLED_S)
    leader, second, last = cluster.holders(KEY)
    cluster.change(leader, NAME, "set", b"valid", ttl=3_600_000)
    cluster.wait(1)
    cluster.part([leader])
    clock, time = leader.node.cluster.clock, leader.node.coordinator.time
    leader.set_clock(YEAR_MS)
    cluster.sim.clocks.allow(2 * YEAR_MS * 1_000_000)
    clock.step(clock.steady_ms + YEAR_MS)
    leader.node.runner.component(Barriers).begin(time)
    leader.set_clock(0)
    reset_clock(leader)
    second.kill()  # so every majority includes the leader
    cluster.unite()
    leader.start()
    cluster.wait(NOTICED_S)
    cluster.expect(_read(cluster, leader) == _read(cluster, last) == b"valid", "the valid value survives")


@shaped(nodes=3)
def value_written_after_a_reset(cluster: ScenarioCluster) -> None:
    """A store has its watermark a year ahead, as a reset before release 0.5.0 left it. Later comes another reset."""
    _set_clocks(cluster, YEAR_MS)
    lease = _Lease(cluster, wait_s=2 * SETTLED_S)
    lease.open()
    watermarks = [identity.load_watermark(host.disk) for host in cluster.hosts]
    _reset_all(cluster)
    cluster.start(*cluster.hosts)
    cluster.settle()
    cluster.change(lease.leader, NAME, "set", b"valid", ttl=3_600_000)
    _set_clocks(cluster, 600_000)
    cluster.wait(SETTLED_S)
    for host, watermark in zip(cluster.hosts, watermarks, strict=True):
        identity.save_watermark(host.disk, *watermark)
    _reset_all(cluster)
    cluster.restart(*cluster.hosts)
    cluster.expect(_read(cluster, lease.leader) == b"valid", "the valid value survives")


# ---- values that need an agreement


@shaped(nodes=4)
def value_while_a_member_is_down(cluster: ScenarioCluster) -> None:
    """A member that is no replica is dead, so GC cannot run. The value must not wait for it."""
    cluster.take_down(*cluster.others(KEY))
    lease = _Lease(cluster)
    lease.expect_tombstone(lease.replicas, 2)


@shaped(nodes=3)
def value_beside_a_full_disk(cluster: ScenarioCluster) -> None:
    """A replica's disk is full. The value must not wait for GC."""
    full = cluster.holders(KEY)[1]
    full.disk.full, full.disk.reserve = True, RESERVE_BYTES
    cluster.fill(3)
    cluster.wait(SETTLED_S)
    full.disk.full = False
    lease = _Lease(cluster, wait_s=0)
    full.disk.full = True
    lease.expect_tombstone(lease.replicas, 2)


@shaped(nodes=3)
def value_that_gc_does_not_take(cluster: ScenarioCluster) -> None:
    """No barrier ever succeeds, although all members seem ready. After the grace period, an agreement steps in."""
    lease = _Lease(cluster)
    lease.expect_tombstone(lease.replicas, 12)


@shaped(nodes=3, gc_wait_ms=TIMEOUT_MAX_MS)
def expired_value_with_a_fencing_token(cluster: ScenarioCluster) -> None:
    """A value that is over a minute old expires. The key must remember its fencing token permanently."""
    host = cluster.holders(KEY)[0]
    cluster.change(host, NAME, "set", b"fenced", ttl=70_000, fence=5)
    cluster.wait(70 + 120)
    cluster.expect(told(cluster.change(host, NAME, "set", b"stale", fence=4)) == "fenced", "the stale holder is fenced")


@shaped(nodes=3)
def fencing_token_without_a_value(cluster: ScenarioCluster) -> None:
    """A delete finds nothing. The key must keep its fencing token all the same."""
    host = cluster.holders(KEY)[0]
    cluster.change(host, NAME, "delete", None, fence=5)
    cluster.wait(20)
    cluster.expect(told(cluster.change(host, NAME, "set", b"stale", fence=4)) == "fenced", "the stale holder is fenced")


@shaped(nodes=3, gc_wait_ms=TIMEOUT_MAX_MS)
def retry_after_a_short_ttl(cluster: ScenarioCluster) -> None:
    """A value expires after a second. Its record must stay for a minute, since a change in it may be retried."""
    host = cluster.holders(KEY)[0]
    cluster.change(host, NAME, "set", b"1", ttl=1000)
    fields = [NAME, "add", 1, b"the add's own id"]
    options = {"time": host.node.coordinator.time}
    cluster.ok(host, Op.CHANGE, *fields, options)
    cluster.wait(50)
    response = cluster.ask(host, Op.CHANGE, *fields, options | {"repeat": True})
    cluster.expect(told(response) == "ok" and response[2][0] == 2, f"the retry finds its outcome: {response}")


@shaped(nodes=3, gc_wait_ms=TIMEOUT_MAX_MS)
def compaction_after_an_expiry(cluster: ScenarioCluster) -> None:
    """An operator compacts a replica to erase an expired value that is waiting for GC, before and after a restart."""
    leader, _, last = cluster.holders(KEY)
    for restarts in (False, True):
        cluster.change(leader, NAME, "set", b"secret", ttl=1000)
        cluster.wait(15)
        if restarts:
            cluster.restart(last)
        cluster.ok(last, Op.COMPACT, True)
        cluster.until(lambda: cluster.ok(last, Op.COMPACT, False)["state"] != "waiting", "it begins", 150 * SECOND)
        cluster.expect(not holds_value(_record(last)), "the compaction waits for the value")
