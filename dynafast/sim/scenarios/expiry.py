"""Scenarios in which an agreement ends expired atomic values.

The values have a fencing token, so garbage collection does not take them as they are. A node without a seat plays the
slow leader of a renewal.
"""

from collections.abc import Callable

from dynafast._ext.clock import from_ms
from dynafast._ext.data.atomic import Register, accepted_record, holds_value, is_decided
from dynafast._ext.data.record import Record
from dynafast.core.gc.atomic_expiry import AtomicExpiry
from dynafast.core.repair.anti_entropy import AntiEntropy
from dynafast.protocol import Op
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import SECOND
from dynafast.sim.scenarios.ballots import ANSWERED, KEY, NAME, OBJECT_KEY, SILENT, _accept, _ballot, _prepare, _send
from dynafast.sim.scenarios.cluster import SLOW, ScenarioCluster, shaped
from dynafast.sim.scenarios.handoff import NEVER_NS

VALUE = bytes(20_000)
RESERVE_BYTES = len(VALUE) // 2


def _plant(cluster: ScenarioCluster, *, age_s: int = 10, hosts: list[Host] | None = None, fence: int = 1) -> int:
    """Give the replicas a value that expired *age_s* ago, and return its ballot. The sweep lags by six seconds."""
    promise = _ballot(cluster, -age_s - 1)
    record = accepted_record(Register(VALUE, end=promise + from_ms(1000), version=promise, fence=fence), promise + 1)
    for host in hosts or cluster.holders(KEY):
        host.node.cluster.replica.merge(OBJECT_KEY, record)
    return promise + 1


def _renew(hosts: list[Host], state: int) -> None:
    """Let some replicas have accepted a renewal, under the same promise as the ballot *state*."""
    for host in hosts:
        host.node.cluster.replica.merge(OBJECT_KEY, accepted_record(Register(b"renewed", version=state), state + 1))


def _record(host: Host) -> Record:
    return host.node.cluster.replica.read(OBJECT_KEY) or Record()


def _is_deleted(hosts: list[Host]) -> Callable[[], bool]:
    return lambda: all(is_decided(record) and not holds_value(record) for record in map(_record, hosts))


def _read(cluster: ScenarioCluster, host: Host) -> object:
    response = cluster.change(host, NAME, "get")
    cluster.expect(told(response) == "ok", f"the read succeeds: {response}")
    return response[2][0]


def _fill(*hosts: Host) -> None:
    for host in hosts:
        host.disk.full, host.disk.reserve = True, RESERVE_BYTES


def _ask_promise(cluster: ScenarioCluster, host: Host, ballot: int, state: int) -> str:
    return _send(cluster, host, Op.GC_PROMISE, [OBJECT_KEY], 0, ballot, state.to_bytes(8, "big"))


@shaped(nodes=3)
def expiry_without_the_first_replica(cluster: ScenarioCluster) -> None:
    """The first replica is dead. The value must leave the other disks all the same."""
    first, *others = cluster.holders(KEY)
    _plant(cluster)
    first.kill()
    cluster.until(_is_deleted(others), "the value is deleted", 10 * SECOND)


@shaped(nodes=3)
def expiry_at_a_stale_leader(cluster: ScenarioCluster) -> None:
    """A value has expired at the leader, which has missed its renewal."""
    leader, *others = cluster.holders(KEY)
    _renew(others, _plant(cluster))
    cluster.wait(1)
    cluster.rest()
    cluster.expect(_read(cluster, leader) == b"renewed", "the renewal holds")


@shaped(nodes=3)
def expiry_at_a_stale_and_full_leader(cluster: ScenarioCluster) -> None:
    """The leader has missed a renewal, and drops the expired value with its promise. The renewal must still win."""
    leader, *others = cluster.holders(KEY)
    _renew(others, _plant(cluster))
    _fill(leader)
    others[0].kill()  # so every majority includes the leader
    cluster.wait(1)
    cluster.expect(not holds_value(_record(leader)), "the leader has promised")
    cluster.heal()
    cluster.expect(_read(cluster, leader) == b"renewed", "the renewal holds")


@shaped(nodes=4)
def renewal_between_the_phases_of_expiry(cluster: ScenarioCluster) -> None:
    """A delayed renewal reaches a seat that has promised a page. The expiry would overwrite it."""
    host, state = cluster.holders(KEY)[1], _plant(cluster, age_s=0)
    cluster.expect(_ask_promise(cluster, host, _ballot(cluster, 0), state) == ANSWERED, "the seat promises")
    cluster.expect(_accept(cluster, host, state, b"renewed") == "outbid", "the renewal is refused")


@shaped(nodes=4)
def renewal_before_the_fence(cluster: ScenarioCluster) -> None:
    """A delayed renewal reaches one replica just before GC. It must not surface after the others have shown nothing."""
    (leader, second, last), state = cluster.holders(KEY), _plant(cluster)
    leader.slow = 400  # the replicas verify a while before the leader begins its barrier
    for host in cluster.hosts:
        host.node.runner.component(AntiEntropy)._next_ns = NEVER_NS
    cluster.wait(2)
    _accept(cluster, last, state, b"renewed")
    cluster.wait(2)
    cluster.part([last])
    shown = _read(cluster, second)
    for host in cluster.hosts:
        host.node.runner.component(AntiEntropy)._next_ns = 0
    cluster.heal()
    cluster.expect(_read(cluster, last) == shown, "what has expired stays expired")


@shaped(nodes=4)
def expiry_below_a_promise(cluster: ScenarioCluster) -> None:
    """Both phases of a page reach a seat that has promised more."""
    host, state, ballot = cluster.holders(KEY)[1], _plant(cluster, age_s=0), _ballot(cluster, 0)
    _prepare(cluster, host, _ballot(cluster, 1))
    before = _record(host).digest()
    _ask_promise(cluster, host, ballot, state)
    proposal = accepted_record(Register(version=ballot), ballot + 1)
    _send(cluster, host, Op.GC_ACCEPT, [OBJECT_KEY], 0, [proposal.encode()])
    cluster.expect(_record(host).digest() == before, "the seat keeps its promise")


@shaped(nodes=4)
def expiry_from_an_earlier_epoch(cluster: ScenarioCluster) -> None:
    """A page arrives after a new GC epoch, before which another seat may have lost its vote."""
    host, state = cluster.holders(KEY)[1], _plant(cluster, age_s=0)
    host.node.cluster.replica.raise_epoch(1)
    cluster.expect(_ask_promise(cluster, host, _ballot(cluster, 0), state) == "stale-round", "the page is refused")


@shaped(nodes=4)
def expiry_before_its_sync(cluster: ScenarioCluster) -> None:
    """A seat's disk is slow. It must not report a promise that a power cut would undo."""
    host, state = cluster.holders(KEY)[1], _plant(cluster, age_s=0)
    host.slow = SLOW
    cluster.expect(_ask_promise(cluster, host, _ballot(cluster, 0), state) == SILENT, "the seat waits for its disk")
    host.lose_power()


@shaped(nodes=3)
def leader_of_expiry_loses_its_clock(cluster: ScenarioCluster) -> None:
    """The leader's clock ceases to be verified while a page waits. It must not judge expiry by that clock."""
    leader, *others = cluster.holders(KEY)
    _plant(cluster)
    cluster.as_soon_as(lambda: len(leader.node.runner.component(AtomicExpiry).queue.ready), "the page waits")
    leader.node.cluster.clock.verified = False
    leader.node.runner.component(AtomicExpiry).tick(leader.node.runner.now_ns)
    leader.running.pump()
    cluster.wait(0.015)
    cluster.expect(all(map(holds_value, map(_record, others))), "the leader proposes nothing")
    cluster.until(_is_deleted(others), "the value is deleted later")


@shaped(nodes=3)
def expiry_on_full_disks(cluster: ScenarioCluster) -> None:
    """All disks are full, and their reserves are smaller than the value that has expired."""
    _plant(cluster)
    _fill(*cluster.hosts)
    cluster.until(_is_deleted(cluster.hosts), "the value is deleted", 3 * SECOND)


@shaped(nodes=4)
def leader_lost_after_lean_promises(cluster: ScenarioCluster) -> None:
    """All seats have dropped a value with their promise. Its leader may yet send a renewal, so GC must not take it."""
    # With a fencing token, GC would leave the record alone in any case.
    holders, state, ballot = cluster.holders(KEY), _plant(cluster, age_s=1, fence=0), _ballot(cluster, 0)
    _fill(*holders)
    for host in holders:
        _ask_promise(cluster, host, ballot, state)
    cluster.until(_is_deleted(holders), "the value is deleted")
    cluster.expect(all(cluster.stores(host, KEY) for host in holders), "an agreement comes before GC")


@shaped(nodes=3)
def full_leader_without_the_value(cluster: ScenarioCluster) -> None:
    """The first replica was full before a value came, so repair cannot bring it there. Another one must lead."""
    first, *others = cluster.holders(KEY)
    _plant(cluster, hosts=others)
    _fill(first)
    cluster.until(_is_deleted(others), "the value is deleted", 8 * SECOND)


@shaped(nodes=3)
def expired_key_read_on_full_disks(cluster: ScenarioCluster) -> None:
    """All disks are full, and a client reads an expired key before the sweep comes to it. Writes stay refused."""
    _plant(cluster, age_s=0)
    _fill(*cluster.hosts)
    cluster.wait(2)
    cluster.expect(_read(cluster, cluster.hosts[0]) is None, "the key has no value")
    outcome = told(cluster.change(cluster.hosts[0], NAME, "set", b"new"))
    cluster.expect(outcome in ("store-error", "unavailable"), f"a write is refused: {outcome}")


@shaped(nodes=1)
def expired_key_read_on_the_only_disk(cluster: ScenarioCluster) -> None:
    """The disk of a single node is full, and a client reads an expired key."""
    expired_key_read_on_full_disks(cluster)
