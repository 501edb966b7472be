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
from dynafast.sim.scenarios.cluster import KEY, Stage, shaped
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


def one_clock_a_year_ahead(stage: Stage) -> None:
    """One clock is a year ahead for three seconds. Its node warns, and nothing expires."""
    host = stage.holders(KEY)[0]
    stage.put(host, KEY, b"value", **HALF_HOUR)
    host.set_clock(YEAR_MS)
    stage.wait(3)
    stage.expect("365 days ahead" in _warnings(stage, host), "the node warns of its clock")
    stage.put(host, b"meanwhile", b"value")
    host.set_clock(0)
    stage.restart(host)
    stage.wait(2)
    stage.expect(stage.get(host, KEY).values and not _warnings(stage, host), "all is as before")
    check_recovered(stage.sim)


def all_clocks_step_back(stage: Stage) -> None:
    """All clocks step back ten minutes. Time goes on, also across a restart of all nodes."""
    for host in stage.hosts:
        host.set_clock(-600_000)
    check_recovered(stage.sim)
    stage.restart(*stage.hosts)
    stage.wait(2)
    stage.expect("10 minutes behind" in _warnings(stage, stage.hosts[0]), "the node warns of its clock")
    check_recovered(stage.sim)


def clocks_ahead_in_turn(stage: Stage) -> None:
    """Three of five clocks are ahead one after the other, and old reports make that look like a majority."""
    one, two, three, *_ = stage.hosts
    for host in (one, two):
        host.set_clock(YEAR_MS)
        stage.wait(1)
        stage.part([host], [three])
        host.set_clock(0)
    three.set_clock(YEAR_MS)
    stage.wait(2)
    stage.expect(not _is_ahead(stage, three), "no node has stepped")


def most_clocks_step_forward(stage: Stage) -> None:
    """Most clocks step forward a day. All nodes follow, and a client that has not noticed still gets a real lock."""
    client = _User(stage.sim, "user")
    client.change("add", 1, {})
    for host in stage.hosts[:3]:
        host.set_clock(86_400_000)
    stage.wait(3)
    stage.expect(all(_is_ahead(stage, host) for host in stage.hosts), "all nodes have stepped")
    client.change("set", b"held", HALF_HOUR)
    stage.expect(client.change("get", None, {}) == b"held", "the lock is held")
    check_recovered(stage.sim)


def started_alone_a_year_ahead(stage: Stage) -> None:
    """A node starts with a wrong clock and reaches no peer. It takes writes, and keeps the time that it had."""
    host = stage.holders(KEY)[0]
    stage.put(host, KEY, b"value", w=3, **HALF_HOUR)
    host.kill()
    host.set_clock(YEAR_MS)
    stage.part([host])
    host.start()
    stage.wait(15)
    stage.expect(stage.get(host, KEY, r=1).values, "the value has not expired")
    stage.put(host, KEY, b"another", w=1)
    stage.expect("not verified" in _warnings(stage, host), "the node warns")


def saved_time_a_year_ahead(stage: Stage) -> None:
    """A node's saved time and epoch are a year ahead. It harms nobody, and ``reset-clock`` brings it back."""
    host = stage.holders(ATOMIC_PREFIX + KEY)[0]
    others = stage.besides(host)
    key = stage.key_in(stage.partition(ATOMIC_PREFIX + KEY))
    stage.put(host, key, b"value", w=3, **HALF_HOUR)
    stage.change(host, KEY, "set", b"held", **HALF_HOUR)
    stage.rest()
    kept = len(host.disk.object_keys())
    epoch = _poison(stage, host, epoch=True)
    stage.part([host])
    host.start()
    stage.wait(10)
    stage.expect(len(host.disk.object_keys()) == kept, "the node deletes nothing as expired")
    stage.unite()
    stage.settle()
    stage.expect(stage.change(host, KEY, "get")[2] == "clock-ahead", "the node refuses requests")
    stage.expect("reset-clock" in _warnings(stage, host), "the node names the remedy")
    stage.put(next(other for other in stage.holders(key) if other is not host), key, b"another")
    stage.wait(2)
    stage.expect(not any(_is_ahead(stage, other) for other in others), "no peer follows its time")
    stage.expect(all(other.node.cluster.replica.round < epoch for other in others), "no peer follows its epoch")
    reset_clock(host)
    stage.restart(host)
    stage.wait(2)
    stage.expect(host.node.cluster.replica.round >= epoch, "the epoch is not lowered")
    stage.expect(stage.change(host, KEY, "get")[2][0] == b"held", "the lock is still held")
    check_recovered(stage.sim)


def minority_with_a_wrong_time(stage: Stage) -> None:
    """Two replicas of a lock start without the other hosts, one a year ahead. It must not release the lock."""
    one, two, _ = stage.holders(ATOMIC_PREFIX + KEY)
    stage.change(one, KEY, "set", b"held", **HALF_HOUR)
    _poison(stage, one, epoch=False)
    two.kill()
    stage.part([one, two])
    stage.start(one, two)
    stage.wait(5)
    answer = stage.change(one, KEY, "set", b"taken", version=0)
    stage.expect(answer[0] == Op.ERROR, "the lock is not released")
    reset_clock(one)


def whole_cluster_reset(stage: Stage) -> None:
    """All clocks were a year ahead while keys changed and GC ran. After ``reset-clock`` everything works."""
    client = _User(stage.sim, "user")
    for host in stage.hosts:
        host.set_clock(YEAR_MS)
    stage.wait(3)
    for _ in range(70):  # more than an atomic key remembers
        client.change("add", 1, {})
    version = stage.change(stage.hosts[0], KEY, "get")[2][1]
    _collect(stage, b"before")
    for host in stage.hosts:
        host.set_clock(0)
        reset_clock(host)
    stage.restart(*stage.hosts)
    stage.wait(2)
    stage.expect(not any(_is_ahead(stage, host) or _warnings(stage, host) for host in stage.hosts), "time is right")
    stage.expect(client.change("add", 1, {}) == 71, "a client from before goes on counting")
    stage.expect(stage.change(stage.hosts[0], KEY, "get")[2][1] > version, "versions go on rising")
    stage.expect(client.core.time < _true_time(stage) + from_ms(5000), "the client has the right time too")
    put = stage.ask(stage.hosts[0], Op.PUT, KEY, b"value", None, bytes(16), {"time": client.core.time, **HALF_HOUR})
    stage.expect(put[0] == Op.WRITTEN, "a put is on time")
    _collect(stage, b"after")
    check_recovered(stage.sim)


def monotonic_clock_jumps(stage: Stage) -> None:
    """The monotonic clock of one node jumps by a year. Its peers and its clients do not follow."""
    client = _User(stage.sim, "user")
    client.change("add", 1, {})
    host, *others = stage.hosts
    stage.sim.clocks.allow(YEAR_MS * MS)
    host.running.jump(YEAR_MS * MS)
    client.core.hear(_true_time(stage) + from_ms(YEAR_MS), host.address)
    stage.expect(client.core.time < _true_time(stage) + from_ms(5000), "the client does not follow")
    stage.wait(5)
    stage.expect(not any(_is_ahead(stage, other) for other in others), "no peer follows")
    stage.expect("reset-clock" in _warnings(stage, host), "the node names the remedy")


def leader_of_gc_loses_its_clock(stage: Stage) -> None:
    """The monotonic clock of a node jumps while a tombstone waits there. GC waits until the clock is reset."""
    first = stage.hosts[0]
    stage.put(first, KEY, None, stage.put(first, KEY, b"value", w=3), w=3)
    leader = next(host for host in stage.hosts if host.node.cluster.view.holders[stage.partition(KEY)][0].me)
    stage.until(lambda: stage.operate(leader, Op.STATUS, None)[2]["tombstones"]["waiting"], "the tombstone waits")
    epoch = leader.node.cluster.replica.round
    stage.sim.clocks.allow(YEAR_MS * MS)
    leader.running.jump(YEAR_MS * MS)
    stage.wait(10)
    stage.expect(not leader.node.cluster.clock.verified, "the clock is not verified")
    stage.expect(leader.disk.object_keys() and leader.node.cluster.replica.round == epoch, "it leads no collection")
    reset_clock(leader)
    stage.restart(leader)
    stage.wait(2)
    stage.until(lambda: not any(host.disk.object_keys() for host in stage.hosts), "the tombstone is collected")


def client_a_year_ahead(stage: Stage) -> None:
    """Requests carry a time from the far future. No node follows it, and no TTL counts from it."""
    host = stage.holders(KEY)[0]
    options = {"time": _true_time(stage) + from_ms(YEAR_MS), **HALF_HOUR}
    put = stage.ask(host, Op.PUT, KEY, b"value", None, bytes(16), options)
    stage.expect(not _is_ahead(stage, host), "the node does not follow")
    codes = [put[2], stage.change(host, KEY, "set", b"value", **options)[2]]
    stage.expect(codes == ["future-time"] * 2, "the writes are refused")


def epoch_rises_between_changes(stage: Stage) -> None:
    """On a healthy cluster GC raises the epoch at every moment of a change of an atomic key. No change fails."""
    for turn in range(40):
        key = b"new-%d" % turn
        stage.world.after(turn * MS // 10, _raise_epoch, stage)
        answer = stage.change(stage.holders(ATOMIC_PREFIX + key)[0], key, "set", b"value")
        stage.expect(answer[0] == Op.OK, f"the change is done, not {answer[2]!r}")
        stage.wait(0.01)
    stage.sim.check_no_errors()


@shaped(nodes=1)
def epoch_rises_at_a_single_node(stage: Stage) -> None:
    """The same with one node, which has no peer that could tell it of the new epoch."""
    epoch_rises_between_changes(stage)


def _true_time(stage: Stage) -> int:
    return from_ms(EPOCH_MS + stage.world.now // MS)


def _is_ahead(stage: Stage, host: Host) -> bool:
    return host.node.coordinator.time > _true_time(stage) + from_ms(5000)


def _warnings(stage: Stage, host: Host) -> str:
    """Return the warnings that ``status`` shows for a node."""
    status = stage.operate(host, Op.STATUS, None)[2]
    return " ".join(text for member in status["members"] if member["name"] == host.name for text in member["warnings"])


@shaped(nodes=3)
def ahead_when_the_faults_end(stage: Stage) -> None:
    """The data has converged before the operator resets a node that is ahead. The final checks must wait for that."""
    host = stage.hosts[0]
    _poison(stage, host, epoch=False)
    stage.sim.end_faults()
    stage.rest()
    check_recovered(stage.sim)


def _poison(stage: Stage, host: Host, *, epoch: bool) -> int:
    """Stop a node, and leave its disk as a clock does that is a year ahead. Return that time."""
    time = _true_time(stage) + from_ms(YEAR_MS)
    if epoch:
        host.node.cluster.replica.raise_round(time)
    identity.save_clock(host.disk, time, 0)
    stage.sim.clocks.allow(YEAR_MS * MS)
    host.kill()
    return time


def _collect(stage: Stage, key: bytes) -> None:
    """Delete an atomic key, and wait until GC has taken it away."""
    host = stage.holders(ATOMIC_PREFIX + key)[0]
    for action, argument in (("set", b"value"), ("delete", None)):
        stage.expect(stage.change(host, key, action, argument)[0] == Op.OK, f"{action} is done")
    stage.until(lambda: not any(stage.stores(one, ATOMIC_PREFIX + key) for one in stage.hosts), "GC collects it")


def _raise_epoch(stage: Stage) -> None:
    for host in stage.hosts:
        host.node.cluster.replica.raise_round(host.node.cluster.replica.round + 1)
