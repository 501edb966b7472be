"""Events of a drill in which operators act, often by mistake or against each other. Each request has one outcome."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from itertools import product
from random import Random
from typing import Any

from dynafast._ext.clock import from_ms
from dynafast.client.calls import Call
from dynafast.core.copies.standby import Standby
from dynafast.errors import RequestError
from dynafast.protocol import Op, Status
from dynafast.protocol.limits import WEIGHT_MAX
from dynafast.protocol.standby import ClusterRole
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.drills.drill import NOTICED_S, Drill, DrillEvent, RawRequest
from dynafast.sim.drills.users import SERVES
from dynafast.sim.faults.operators import enter, may_be_done, told
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.joining import Joiner
from dynafast.sim.workloads.programs import Begin, call_once

GUARDED = "operators-are-guarded"
COPY_ENDS = "copy-ends"
READ_ONLY = "standby-is-read-only"
WRONG_WISHES = ({"partitions": 1024}, {"replicas": 5}, {"r": 1}, {"w": 3}, {"regions": ["east", "west"]})
HORIZON_MS = 3000  # by which the source of a standby is ahead


@contextmanager
def _without_change(drill: Drill) -> Iterator[None]:
    """Check that the requests of a ``with`` block have left the members and the regions as they were."""

    def views() -> list[object]:
        clusters = [host.node.cluster for host in drill.hosts]
        return [
            (cluster.facts, sorted((one.id, one.status.value, one.weight) for one in cluster.members()))
            for cluster in clusters
        ]

    before = views()
    yield
    drill.run_for(1)
    if views() != before:
        raise ViolationError("refused-is-not-done", "a request that was refused has changed the members")


def _expect_refused_join(drill: Drill, code: str, seed: Host, **given: Any) -> None:
    """Let a new machine ask to join, with the arguments of `Joiner` that are *given*."""
    newcomer = drill.make_host()
    newcomer.counts = False
    codes: list[str | None] = []
    Joiner(newcomer, [seed.address], codes.append, **given)
    drill.until(lambda: codes, "the join ends", GUARDED)
    if codes != [code]:
        raise ViolationError(GUARDED, f"a join with {given} ends with {codes[0] or 'ok'}, not as {code}")


def _operator_errs(drill: Drill, rng: Random) -> None:
    """An operator asks for what a healthy cluster must refuse, or what needs no change."""
    at, other = rng.sample(drill.hosts, 2)
    with _without_change(drill):
        for name in (at.name, other.name, other.id.hex()):
            removals: list[RawRequest] = [
                (at, Op.REMOVE, [name, False]),
                (at, Op.REMOVE, [name, True]),
                (at, Op.FAILOVER, [name]),
            ]
            drill.expect(GUARDED, "alive", removals)
            drill.expect(
                GUARDED,
                "bad-request",
                ((at, Op.WEIGHT, [name, weight]) for weight in (0, WEIGHT_MAX + 1)),
                is_invalid=True,
            )
            drill.expect(GUARDED, "ok", [(at, Op.STAY, [name])])
        drill.expect(GUARDED, "unknown-node", _requests_about("nobody", at))
        drill.expect(GUARDED, "bad-request", _requests_about("no name", at), is_invalid=True)
        regions = (["west", None], ["west", "west"], ["no name", "east"], ["west", "west-1"], ["z", "east"])
        drill.expect(
            GUARDED, "bad-request", ((at, Op.ADD_REGION, [*names, False]) for names in regions), is_invalid=True
        )
        drill.expect(GUARDED, "ok", [(at, Op.ADD_REGION, ["west", "east", True])])
        _expect_refused_join(drill, "name-taken", at, name=other.name)
        _expect_refused_join(drill, "config-mismatch", at, wishes=rng.choice(WRONG_WISHES))
        _expect_refused_join(drill, "config-mismatch", at, address=other.address + "0")
        _expect_refused_join(drill, "unknown-node", at, replace_host="nobody")
        _expect_refused_join(drill, "alive", at, **rng.choice([{"replace": other.name}, {"replace_host": other.label}]))


def _requests_about(name: str, at: Host) -> list[RawRequest]:
    return [(at, Op.LEAVE, [name]), (at, Op.REMOVE, [name, False]), (at, Op.STAY, [name]), (at, Op.WEIGHT, [name, 2])]


def _operator_in_a_split(drill: Drill, rng: Random) -> None:
    """The smaller side of a split may not change the members. Nor may a node remove one that only it cannot reach."""
    at, unreached, *others = rng.sample(drill.hosts, len(drill.hosts))
    with drill.users.paused(), _without_change(drill):
        drill.part([at], [unreached])
        drill.run_for(NOTICED_S)
        drill.expect(GUARDED, "alive", [(at, Op.REMOVE, [unreached.name, False])])
        drill.expect(GUARDED, "unreachable", [(at, Op.LEAVE, [unreached.name]), (at, Op.WEIGHT, [unreached.name, 2])])
        drill.expect(GUARDED, "unreachable", [(at, Op.ADD_REGION, ["west", "east", False])])

        # Half of the members are too few for a departure. For a removal, they would be enough.
        near = [at, *others[: len(drill.hosts) // 2 - 1]]
        drill.part(near, drill.besides(*near))
        drill.run_for(NOTICED_S)
        for host in near:
            drill.expect(GUARDED, "unavailable", [(at, Op.LEAVE, [host.name])])
        if 2 * len(near) == len(drill.hosts):
            drill.part([at], near[1:])
            drill.run_for(NOTICED_S)
        drill.expect(GUARDED, "unavailable", [(at, Op.REMOVE, [unreached.name, False])])
        drill.network.unblock_all()
        drill.wait(drill.unrest)


def _all_try_to_leave(drill: Drill, rng: Random) -> None:
    """All nodes are told to leave, at once and then one by one. Exactly N of them stay."""
    hosts = rng.sample(drill.hosts, len(drill.hosts))
    for group in (hosts, *([host] for host in hosts)):
        asked = [host for host in group if not host.may_leave]
        for host in asked:
            host.may_leave = True
        responses = drill.send((host, Op.LEAVE, [host.name]) for host in asked)
        for host, response in zip(asked, responses, strict=True):
            host.may_leave = may_be_done(told(response))
        drill.run_for(1)
    staying = [host for host in hosts if not host.may_leave]
    if len(staying) != drill.facts.replicas:
        raise ViolationError(GUARDED, f"{len(staying)} hosts stay for {drill.facts.replicas} replicas")
    drill.until(lambda: len(drill.hosts) == len(staying), "the others leave", GUARDED)
    drill.wait(drill.unrest)
    at, other, _ = staying
    gone = next(host for host in hosts if host.may_leave)
    _expect_former(drill, at, gone)
    drill.expect(GUARDED, "too-few-hosts", [(at, Op.LEAVE, [other.name])])
    other.kill()
    drill.expect(GUARDED, "too-few-hosts", [(at, Op.REMOVE, [other.name, False])])
    other.start()
    drill.regrow()


def _expect_former(drill: Drill, at: Host, gone: Host) -> None:
    """A departure or a removal may be repeated, and nothing brings the node back."""
    requests = _requests_about(gone.name, at)
    with _without_change(drill):
        drill.expect(GUARDED, "ok", requests[:2])
        drill.expect(GUARDED, "unknown-node", requests[2:])


def _departure_is_cancelled(drill: Drill, rng: Random) -> None:
    """A node begins to leave while the other disks lack space, and then stays. Its weight changes afterwards."""
    at, host = rng.sample(drill.hosts, 2)
    for other in drill.besides(host):
        other.disk.capacity = 0
    host.may_leave = True
    drill.expect(GUARDED, "ok", [(at, Op.LEAVE, [host.name])] * 2)
    drill.expect(GUARDED, "leaving", [(at, Op.WEIGHT, [host.name, 2])])
    drill.run_for(rng.random())
    [response] = drill.expect(GUARDED, "ok unknown-node", [(at, Op.STAY, [host.name])])
    for other in drill.hosts:
        other.disk.capacity = None

    # Empty partitions need no space, so it may be too late.
    if told(response) != "ok":
        drill.until(lambda: host not in drill.hosts, "a node that cannot stay leaves", GUARDED, limit_s=10)
        drill.regrow()
        return
    host.may_leave = False
    drill.expect(GUARDED, "ok", [(at, Op.WEIGHT, [host.name, 3])])
    drill.cut_power(host, silent=False, whole_tail=True)
    host.start()
    own = host.node.cluster.own
    if (own.status, own.weight) != (Status.UP, 3):
        raise ViolationError(GUARDED, f"after a power cut, {host.name} is {own.status.value} with weight {own.weight}")


def _bury(drill: Drill, host: Host) -> None:
    host.kill()
    host.counts = False
    drill.forget(host)


def _two_machines_die(drill: Drill, rng: Random) -> None:
    """One of two dead replicas is removed. The other may have the last copy of a write, and must start again."""
    [key] = drill.new_keys(1)
    at, first, second = rng.sample(drill.replicas(key), 3)
    with drill.users.paused():
        drill.converge()
        second.kill()
        _bury(drill, first)
        drill.run_for(NOTICED_S)
        drill.expect(GUARDED, "ok", [(at, Op.REMOVE, [first.name, False])])
        drill.run_for(3)
        drill.expect(GUARDED, "would-lose too-few-hosts", [(at, Op.REMOVE, [second.name, False])])
        _expect_refused_join(drill, "would-lose", at, replace=second.name)
        _expect_refused_join(drill, "would-lose", at, replace_host=second.label)
        second.start()
        drill.wait(drill.unrest)
        first.start()
        drill.until(lambda: first.ended == "removed" and not first.up, "the removed node ends", GUARDED, limit_s=15)
    _expect_former(drill, at, first)
    drill.regrow()


def _machine_is_replaced(drill: Drill, rng: Random) -> None:
    """A machine dies, and another one joins in its place at once."""
    dead = rng.choice(drill.hosts)
    _bury(drill, dead)
    heir = drill.make_host()
    drill.changing.append(heir)
    enter(drill, heir, dead.name, change=heir)
    drill.wait(drill.unrest)


def _copies_start(drill: Drill, rng: Random) -> None:
    """Copies of a running node's directory start on other machines. Each copy ends, and the node continues."""
    live, third, *others = rng.sample(drill.hosts, len(drill.hosts))
    with drill.users.paused():
        # Once GC has finished and the node has made its last milestone, nothing shows that a copy is old.
        drill.run_for(drill.options.gc_wait_ms / 1000 + 3 * NOTICED_S)
        _start_copy(drill, live, [])
        _start_copy(drill, live, [live])
        drill.part([live], [third])
        drill.run_for(NOTICED_S)
        _start_copy(drill, live, [live, *others])
        drill.network.unblock_all()
        drill.wait(drill.unrest)


def _start_copy(drill: Drill, live: Host, unreached: list[Host]) -> None:
    copy = drill.make_host()
    copy.disk = live.disk.copy()
    copy.counts = False
    drill.part([copy], unreached)
    process = live.process
    copy.start()
    drill.until(lambda: not copy.up, f"a copy of {live.name} ends", COPY_ENDS, limit_s=15)
    if live.process is not process:
        raise ViolationError(COPY_ENDS, f"{live.name} has ended because of a copy")


def _role_changes(drill: Drill, rng: Random) -> None:
    """The cluster becomes a standby, gets two mirrors in turn, and is promoted while a member is down."""
    away = rng.choice(drill.hosts)
    [key] = drill.new_keys(1)
    with drill.users.paused():
        demoted = call_once(drill, Call.demote)
        _expect_read_only(drill, key)
        first = demoted._replace(generation=1, nonce=b"first", horizon=drill.time + from_ms(HORIZON_MS))
        call_once(drill, partial(Call.exchange_role, wanted=first, everybody=True))
        _expect_refusal(drill, "superseded", partial(Call.exchange_role, wanted=first._replace(nonce=b"rival")))
        _expect_mirror(drill, first, "ok")
        away.kill()
        _expect_refusal(drill, "unavailable", Call.demote)
        second = first._replace(generation=2, nonce=b"second")
        call_once(drill, partial(Call.exchange_role, wanted=second))
        _expect_mirror(drill, first, "superseded")
        _expect_mirror(drill, second, "ok")
        promoting, _ = call_once(drill, partial(Call.begin_promotion, accept_loss=False))
        _expect_mirror(drill, second, "superseded")
        _expect_read_only(drill, key)
        call_once(drill, partial(Call.end_promotion, role=promoting))
        if any(host.node.coordinator.time <= second.horizon for host in drill.running):
            raise ViolationError("promotion-works", "the time of a node is behind that of the standby's source")
        away.start()
        drill.wait(drill.unrest)
        _await_role(drill)
        _expect_mirror(drill, second, "superseded")
        drill.expect(SERVES, "ok", (drill.put(host, key, b"value") for host in drill.hosts))


def _await_role(drill: Drill) -> None:
    def agree() -> bool:
        return len({host.node.runner.component(Standby).role.rank for host in drill.running}) == 1

    drill.until(agree, "all nodes hear of the role", "promotion-works", limit_s=5)


def _expect_read_only(drill: Drill, key: bytes) -> None:
    _await_role(drill)
    for host, write in product(drill.running, (partial(drill.put, value=b""), partial(drill.change, action="delete"))):
        drill.expect(READ_ONLY, "standby", [write(host, key)])
    drill.expect(READ_ONLY, "standby", (_empty_apply(drill, host, None) for host in drill.running))
    drill.expect(SERVES, "ok", ((host, Op.GET, [key, None]) for host in drill.running))


def _empty_apply(drill: Drill, at: Host, mirror: list[int] | None) -> RawRequest:
    return at, Op.APPLY, [[mirror, 1, 2, drill.running[0].node.coordinator.time], []]


def _expect_mirror(drill: Drill, role: ClusterRole, outcome: str) -> None:
    _await_role(drill)
    drill.expect(READ_ONLY, outcome, (_empty_apply(drill, at, [role.term, role.generation]) for at in drill.running))


def _expect_refusal(drill: Drill, code: str, begin: Begin) -> None:
    outcome = "ok"
    try:
        call_once(drill, begin)
    except RequestError as error:
        outcome = error.code
    if outcome != code:
        raise ViolationError(GUARDED, f"a change of the role ends with {outcome}, not as {code}")


EVENTS: dict[str, DrillEvent] = {
    "operator_errs": _operator_errs,
    "operator_in_a_split": _operator_in_a_split,
    "all_try_to_leave": _all_try_to_leave,
    "departure_is_cancelled": _departure_is_cancelled,
    "two_machines_die": _two_machines_die,
    "machine_is_replaced": _machine_is_replaced,
    "copies_start": _copies_start,
    "role_changes": _role_changes,
}
