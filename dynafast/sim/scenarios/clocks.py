"""Scenarios with wrong clocks, one for each rule of `dynafast.core.health.timekeeper`, and for the recovery."""

from collections.abc import Mapping
from typing import Any

from dynafast._ext.clock import from_ms
from dynafast.core.cluster import identity
from dynafast.errors import DynafastError
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.sim.faults.clock_faults import YEAR_MS, check_recovered, reset_clock
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import EPOCH_MS, MS
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster, shaped
from dynafast.sim.workloads.programs import Program

HALF_HOUR: dict[str, Any] = {"ttl": 1_800_000}


class _User(Program):
    """A user of the client library, who changes one atomic key when the scenario says so."""

    def change(self, action: str, argument: object, options: Mapping[str, object]) -> object:
        """Return the result of a change, or its error."""
        try:
            return self.call(lambda call: call.change(KEY, action, argument, dict(options), timeout=5))[0]
        except DynafastError as error:
            return error


def one_clock_a_year_ahead(cluster: ScenarioCluster) -> None:
    """One clock is a year ahead for three seconds. Its node warns, and nothing expires."""
    host = cluster.holders(KEY)[0]
    cluster.put(host, KEY, b"value", **HALF_HOUR)
    host.set_clock(YEAR_MS)
    cluster.wait(3)
    cluster.expect("365 days ahead" in _warnings(cluster, host), "the node warns of its clock")
    cluster.put(host, b"meanwhile", b"value")
    host.set_clock(0)
    cluster.restart(host)
    cluster.wait(2)
    cluster.expect(cluster.get(host, KEY).values and not _warnings(cluster, host), "all is as before")
    check_recovered(cluster.sim)


def all_clocks_step_back(cluster: ScenarioCluster) -> None:
    """All clocks step back ten minutes. Time goes on, also across a restart of all nodes."""
    for host in cluster.hosts:
        host.set_clock(-600_000)
    check_recovered(cluster.sim)
    cluster.restart(*cluster.hosts)
    cluster.wait(2)
    cluster.expect("10 minutes behind" in _warnings(cluster, cluster.hosts[0]), "the node warns of its clock")
    check_recovered(cluster.sim)


def clocks_ahead_in_turn(cluster: ScenarioCluster) -> None:
    """Three of five clocks are ahead one after the other, and old reports make that look like a majority."""
    one, two, three, *_ = cluster.hosts
    for host in (one, two):
        host.set_clock(YEAR_MS)
        cluster.wait(1)
        cluster.part([host], [three])
        host.set_clock(0)
    three.set_clock(YEAR_MS)
    cluster.wait(2)
    cluster.expect(not _is_ahead(cluster, three), "no node has stepped")


def most_clocks_step_forward(cluster: ScenarioCluster) -> None:
    """Most clocks step forward a day. All nodes follow, and a client that has not noticed still gets a real lock."""
    client = _User(cluster.sim, "user")
    client.change("add", 1, {})
    before = cluster.sim.time
    for host in cluster.hosts[:3]:
        host.set_clock(86_400_000)
    cluster.wait(3)
    cluster.expect(all(_is_ahead(cluster, host) for host in cluster.hosts), "all nodes have stepped")
    client.change("set", b"held", HALF_HOUR)
    cluster.expect(client.change("get", None, {}) == b"held", "the lock is held")

    # A client need not give its change a deadline. Then only the change's age can make it late.
    response = cluster.change(cluster.hosts[0], b"other", "set", b"held", time=before, **HALF_HOUR)
    if response[2] != "late":
        _, _, (value, *_) = cluster.change(cluster.hosts[0], b"other", "get")
        cluster.expect(value == b"held", "the lock is held without a deadline too")
    check_recovered(cluster.sim)


def started_alone_a_year_ahead(cluster: ScenarioCluster) -> None:
    """A node starts with a wrong clock and reaches no peer. It takes writes, and keeps the time that it had."""
    host = cluster.holders(KEY)[0]
    cluster.put(host, KEY, b"value", w=3, **HALF_HOUR)
    host.kill()
    host.set_clock(YEAR_MS)
    cluster.part([host])
    host.start()
    cluster.wait(15)
    cluster.expect(cluster.get(host, KEY, r=1).values, "the value has not expired")
    cluster.put(host, KEY, b"another", w=1)
    cluster.expect("not verified" in _warnings(cluster, host), "the node warns")


def saved_time_a_year_ahead(cluster: ScenarioCluster) -> None:
    """A node's saved time and epoch are a year ahead. It harms nobody, and ``reset-clock`` brings it back."""
    host = cluster.holders(ATOMIC_PREFIX + KEY)[0]
    others = cluster.besides(host)
    key = cluster.key_in(cluster.partition(ATOMIC_PREFIX + KEY))
    cluster.put(host, key, b"value", w=3, **HALF_HOUR)
    cluster.change(host, KEY, "set", b"held", **HALF_HOUR)
    cluster.rest()
    kept = len(host.disk.object_keys())
    epoch = _poison(cluster, host, epoch=True)
    cluster.part([host])
    host.start()
    cluster.wait(10)
    cluster.expect(len(host.disk.object_keys()) == kept, "the node deletes nothing as expired")
    cluster.expect(host.node.cluster.replica.expired == 0, "the node deletes nothing of a value")
    cluster.unite()
    cluster.settle()
    cluster.expect(cluster.change(host, KEY, "get")[2] == "clock-ahead", "the node refuses requests")
    cluster.expect("reset-clock" in _warnings(cluster, host), "the node names the remedy")
    cluster.put(next(other for other in cluster.holders(key) if other is not host), key, b"another")
    cluster.wait(2)
    cluster.expect(not any(_is_ahead(cluster, other) for other in others), "no peer follows its time")
    cluster.expect(all(other.node.cluster.replica.epoch < epoch for other in others), "no peer follows its epoch")
    reset_clock(host)
    cluster.restart(host)
    cluster.wait(2)
    cluster.expect(host.node.cluster.replica.epoch >= epoch, "the epoch is not lowered")
    cluster.expect(cluster.change(host, KEY, "get")[2][0] == b"held", "the lock is still held")
    check_recovered(cluster.sim)


@shaped(nodes=3, replicas=1, r=1, w=1)
def minority_with_a_wrong_time(cluster: ScenarioCluster) -> None:
    """The only replica of a lock starts without the other hosts, a year ahead. It must not release the lock."""
    [one] = cluster.holders(ATOMIC_PREFIX + KEY)
    cluster.change(one, KEY, "set", b"held", **HALF_HOUR)
    _poison(cluster, one, epoch=False)
    cluster.part([one])
    cluster.start(one)
    cluster.wait(5)
    answer = cluster.change(one, KEY, "set", b"taken", version=0)
    cluster.expect(answer[0] == Op.ERROR, "the lock is not released")
    reset_clock(one)


def whole_cluster_reset(cluster: ScenarioCluster) -> None:
    """All clocks were a year ahead while keys changed and GC ran. After ``reset-clock`` everything works."""
    client = _User(cluster.sim, "user")
    for host in cluster.hosts:
        host.set_clock(YEAR_MS)
    cluster.wait(3)
    for _ in range(70):  # more than an atomic key remembers
        client.change("add", 1, {})
    version = cluster.change(cluster.hosts[0], KEY, "get")[2][1]
    _collect(cluster, b"before")
    for host in cluster.hosts:
        host.set_clock(0)
        reset_clock(host)
    cluster.restart(*cluster.hosts)
    cluster.wait(2)
    cluster.expect(
        not any(_is_ahead(cluster, host) or _warnings(cluster, host) for host in cluster.hosts), "time is right"
    )
    cluster.expect(client.change("add", 1, {}) == 71, "a client from before goes on counting")
    cluster.expect(cluster.change(cluster.hosts[0], KEY, "get")[2][1] > version, "versions go on rising")
    cluster.expect(client.core.time < _true_time(cluster) + from_ms(5000), "the client has the right time too")
    put = cluster.ask(cluster.hosts[0], Op.PUT, KEY, b"value", None, bytes(16), {"time": client.core.time, **HALF_HOUR})
    cluster.expect(put[0] == Op.WRITTEN, "a put is on time")
    _collect(cluster, b"after")
    check_recovered(cluster.sim)


def monotonic_clock_jumps(cluster: ScenarioCluster) -> None:
    """The monotonic clock of one node jumps by a year. Its peers and its clients do not follow."""
    client = _User(cluster.sim, "user")
    client.change("add", 1, {})
    host, *others = cluster.hosts
    cluster.sim.clocks.allow(YEAR_MS * MS)
    host.running.jump(YEAR_MS * MS)
    client.core.hear(_true_time(cluster) + from_ms(YEAR_MS), host.address)
    cluster.expect(client.core.time < _true_time(cluster) + from_ms(5000), "the client does not follow")
    cluster.wait(5)
    cluster.expect(not any(_is_ahead(cluster, other) for other in others), "no peer follows")
    cluster.expect("reset-clock" in _warnings(cluster, host), "the node names the remedy")


def leader_of_gc_loses_its_clock(cluster: ScenarioCluster) -> None:
    """The monotonic clock of a node jumps while a tombstone waits there. GC waits until the clock is reset."""
    first = cluster.hosts[0]
    cluster.put(first, KEY, None, cluster.put(first, KEY, b"value", w=3), w=3)
    leader = next(host for host in cluster.hosts if host.node.cluster.view.holders[cluster.partition(KEY)][0].me)
    cluster.until(lambda: cluster.operate(leader, Op.STATUS, None)[2]["tombstones"]["waiting"], "the tombstone waits")
    epoch = leader.node.cluster.replica.epoch
    cluster.sim.clocks.allow(YEAR_MS * MS)
    leader.running.jump(YEAR_MS * MS)
    cluster.wait(10)
    cluster.expect(not leader.node.cluster.clock.verified, "the clock is not verified")
    cluster.expect(leader.disk.object_keys() and leader.node.cluster.replica.epoch == epoch, "it leads no collection")
    reset_clock(leader)
    cluster.restart(leader)
    cluster.wait(2)
    cluster.until(lambda: not any(host.disk.object_keys() for host in cluster.hosts), "the tombstone is collected")


def client_a_year_ahead(cluster: ScenarioCluster) -> None:
    """Requests carry a time from the far future. No node follows it, and no TTL counts from it."""
    host = cluster.holders(KEY)[0]
    options = {"time": _true_time(cluster) + from_ms(YEAR_MS), **HALF_HOUR}
    put = cluster.ask(host, Op.PUT, KEY, b"value", None, bytes(16), options)
    cluster.expect(not _is_ahead(cluster, host), "the node does not follow")
    codes = [put[2], cluster.change(host, KEY, "set", b"value", **options)[2]]
    cluster.expect(codes == ["future-time"] * 2, "the writes are refused")


def epoch_rises_between_changes(cluster: ScenarioCluster) -> None:
    """On a healthy cluster GC raises the epoch at every moment of a change of an atomic key. No change fails."""
    for turn in range(40):
        key = b"new-%d" % turn
        cluster.world.after(turn * MS // 10, _raise_epoch, cluster)
        answer = cluster.change(cluster.holders(ATOMIC_PREFIX + key)[0], key, "set", b"value")
        cluster.expect(answer[0] == Op.OK, f"the change is done, not {answer[2]!r}")
        cluster.wait(0.01)
    cluster.sim.check_no_errors()


@shaped(nodes=1)
def epoch_rises_at_a_single_node(cluster: ScenarioCluster) -> None:
    """The same with one node, which has no peer that could tell it of the new epoch."""
    epoch_rises_between_changes(cluster)


def _true_time(cluster: ScenarioCluster) -> int:
    return from_ms(EPOCH_MS + cluster.world.now // MS)


def _is_ahead(cluster: ScenarioCluster, host: Host) -> bool:
    return host.node.coordinator.time > _true_time(cluster) + from_ms(5000)


def _warnings(cluster: ScenarioCluster, host: Host) -> str:
    """Return the warnings that ``status`` shows for a node."""
    status = cluster.operate(host, Op.STATUS, None)[2]
    return " ".join(text for member in status["members"] if member["name"] == host.name for text in member["warnings"])


@shaped(nodes=3)
def ahead_when_the_faults_end(cluster: ScenarioCluster) -> None:
    """The data has converged before the operator resets a node that is ahead. The final checks must wait for that."""
    host = cluster.hosts[0]
    _poison(cluster, host, epoch=False)
    cluster.sim.end_faults()
    cluster.rest()
    check_recovered(cluster.sim)


def _poison(cluster: ScenarioCluster, host: Host, *, epoch: bool) -> int:
    """Stop a node, and leave its disk as a clock does that is a year ahead. Return that time."""
    time = _true_time(cluster) + from_ms(YEAR_MS)
    if epoch:
        host.node.cluster.replica.raise_epoch(time)
    identity.save_clock(host.disk, time, 0)
    cluster.sim.clocks.allow(YEAR_MS * MS)
    host.kill()
    return time


def _collect(cluster: ScenarioCluster, key: bytes) -> None:
    """Delete an atomic key, and wait until GC has taken it away."""
    host = cluster.holders(ATOMIC_PREFIX + key)[0]
    for action, argument in (("set", b"value"), ("delete", None)):
        cluster.expect(cluster.change(host, key, action, argument)[0] == Op.OK, f"{action} is done")
    cluster.until(lambda: not any(cluster.stores(one, ATOMIC_PREFIX + key) for one in cluster.hosts), "GC collects it")


def _raise_epoch(cluster: ScenarioCluster) -> None:
    for host in cluster.hosts:
        host.node.cluster.replica.raise_epoch(host.node.cluster.replica.epoch + 1)
