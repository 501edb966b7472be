"""The faults of a cluster with regions: one region is cut off or restarts, or it is lost or closed, and rebuilt."""

from collections.abc import Iterator
from functools import partial
from random import Random
from typing import Any

from dynafast.protocol import Op, Status
from dynafast.sim.checks import excuses
from dynafast.sim.checks.excuses import Excuse
from dynafast.sim.checks.history import KeyHistory
from dynafast.sim.checks.writes import Write
from dynafast.sim.faults.budget import Budget
from dynafast.sim.faults.clock_faults import STEPS_MS
from dynafast.sim.faults.failures import a_host, a_while, block
from dynafast.sim.faults.operators import AGAIN_NS, OperatorRequest, enter, may_be_done, remove_anyhow, told
from dynafast.sim.faults.registry import Frequency, assume, fault
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND

DRAIN_NS = 200 * MS  # between two looks whether the writes of a region have left it
DRAIN_LOOKS = 15
STEP_NS = 100 * MS  # between two looks of an operator who closes or opens a region
ONE_WAY = 0.25  # share of the cuts
WITHOUT_A_KEEPER = 0.15  # share of the cuts at whose end a node with hints is down
HINTS_NS = 3 * SECOND  # how long such a cut lasts, and then the node's outage at least
STRANDED_NS = 15 * SECOND  # in which regions compare their replicas several times
RESTARTS_APART = 0.7  # share of the restarts that find the other regions out of reach
UNSENT_NS = 1500 * MS  # for how long a region is cut off before it is lost, at most
DOWN_NS = 20 * SECOND  # how long a restarting region may be down, which is longer than other faults last
APART_NS = 8 * SECOND  # how long it then serves alone, at least


def _links(inside: list[Host], outside: list[Host]) -> list[tuple[str, str]]:
    """Return the pairs of places by which bytes leave a region."""
    return [(one.name, other.name) for one in inside for other in outside]


def _both_ways(pairs: list[tuple[str, str]]) -> list[tuple[str, str]]:
    return pairs + [(other, one) for one, other in pairs]


def _a_region(sim: SimulatedCluster, rng: Random) -> tuple[list[Host], list[Host]]:
    """Return the machines of some region, and all others."""
    region = a_host(sim, rng).region
    outside = [host for host in sim.hosts if host.region != region]
    assume(outside)
    return [host for host in sim.hosts if host.region == region], outside


@fault("regions", Frequency.ONLY_NAMED)
def cut_region(sim: SimulatedCluster, rng: Random) -> str:
    """Cut a region off from the others, now and then only in one direction. Its clients keep working."""
    inside, outside = _a_region(sim, rng)
    pairs = _links(inside, outside)
    if rng.random() < WITHOUT_A_KEEPER:
        _cut_until_a_keeper_dies(sim, rng, _both_ways(pairs))
        return f"{inside[0].zone} until a node with hints dies"
    is_one_way = rng.random() < ONE_WAY
    block(sim, rng, pairs if is_one_way else _both_ways(pairs))
    return f"{inside[0].zone}{' one way' * is_one_way}"


def _cut_until_a_keeper_dies(sim: SimulatedCluster, rng: Random, pairs: list[tuple[str, str]]) -> None:
    """Cut some links, so that nodes keep hints. Kill one of those as the links return, which chance would seldom do."""
    for pair in pairs:
        sim.network.block(*pair)
        for end in sim.network.between(*pair):
            sim.network.reset(end)

    def undo() -> None:
        keepers = [host for host in sim.hosts if host.awake and host.node.cluster.replica.hints.pending]
        if sim.faulty and keepers and all(host.awake for host in sim.hosts):
            keeper = rng.choice(keepers)
            keeper.kill()
            sim.heal_later(HINTS_NS + a_while(rng), partial(sim.restart, keeper))
        for pair in pairs:
            sim.network.unblock(*pair)

    sim.heal_later(HINTS_NS, undo)


@fault("regions", Frequency.ONLY_NAMED)
def strand_writes(sim: SimulatedCluster, rng: Random) -> str:
    """Cut W machines off while they take writes. Then keep those writes from their replicas while repair runs.

    Some of the machines die. The others reach only the other regions again, whose disks are full if none has died.
    """
    inside, outside = _a_region(sim, rng)
    assume(sim.may_continue() and not sim.changing and all(host.awake for host in sim.hosts))
    writers = rng.sample(inside, min(len(inside), sim.options.w))
    dying = rng.sample(writers, rng.randint(0, len(writers)))
    until_ns = sim.world.now + HINTS_NS + STRANDED_NS
    remote = _both_ways(_links(writers, outside))
    for pair in remote:
        sim.network.block(*pair)
    block(
        sim, rng, _both_ways(_links(writers, [host for host in inside if host not in writers])), HINTS_NS + STRANDED_NS
    )

    def reconnect() -> None:
        for pair in remote:
            for end in sim.network.between(*pair):
                sim.network.reset(end)
            sim.network.unblock(*pair)
        if not sim.faulty:
            return
        for host in [host for host in dying if host.awake]:
            host.kill()
            sim.heal_later(STRANDED_NS, partial(sim.restart, host))
        for disk in [host.disk for host in outside if not dying and not host.disk.full]:
            disk.full = True
            sim.heal_later(STRANDED_NS, partial(setattr, disk, "full", False))

    sim.heal_later(HINTS_NS, reconnect)
    sim.lasting.append(lambda: "writes are stranded" if sim.world.now < until_ns else None)
    return f"on {' '.join(host.name for host in writers)}, of which {len(dying)} die"


@fault("regions", Frequency.ONLY_NAMED)
def lose_region(sim: SimulatedCluster, rng: Random) -> str:
    """Destroy all machines of a region, remove them, and let new ones join.

    The region's clients lose it first. Its machines die once the budget allows that, since a write that has not left
    the region would rightly be lost.
    """
    inside, _ = _a_region(sim, rng)
    assume(not sim.changing and not sim.faults["lose_region"] and all(host.awake for host in sim.hosts))
    assume(not sim.procedures and sim.begin_change(*inside))
    for host in inside:
        sim.network.block("clients", host.name)
    _destroy(sim, rng, inside, DRAIN_LOOKS)
    return str(inside[0].zone)


def _destroy(sim: SimulatedCluster, rng: Random, hosts: list[Host], looks: int) -> None:
    budget = Budget(sim, together=hosts)
    is_allowed = looks < DRAIN_LOOKS and budget.allows_lost_region()
    if not is_allowed and looks and sim.faulty:
        sim.world.after(DRAIN_NS, _destroy, sim, rng, hosts, looks - 1)
        return
    for host in hosts:
        sim.network.unblock("clients", host.name)
        if not is_allowed:
            sim.end_change(host)
    if is_allowed:
        _bury(sim, rng, hosts)


@fault("regions", Frequency.ONLY_NAMED)
def lose_unsent(sim: SimulatedCluster, rng: Random) -> str:
    """Cut a region off while its clients write, and destroy it with those writes. Then do as `lose_region` does."""
    inside, outside = _a_region(sim, rng)
    assume(not sim.changing and not sim.procedures and not sim.excused[Excuse.LOST_REGION.label])
    assume(all(host.awake for host in sim.hosts) and sim.begin_change(*inside))
    pairs = _links(inside, outside)
    for pair in pairs:
        sim.network.block(*pair)

    def strike() -> None:
        unsent = Budget(sim, together=inside).unsent_writes() if sim.faulty else None
        if unsent:
            _lose_with(sim, rng, inside, unsent)
        else:
            for host in inside:
                sim.end_change(host)
        for pair in pairs:
            sim.network.unblock(*pair)

    sim.heal_later(rng.randrange(UNSENT_NS), strike)
    return str(inside[0].zone)


def _lose_with(sim: SimulatedCluster, rng: Random, hosts: list[Host], unsent: dict[KeyHistory, list[Write]]) -> None:
    """Destroy a region's machines, and with them all that they have sent but not delivered."""
    for end in list(sim.network.ends.values()):
        if any(end.owner is host.process for host in hosts):
            sim.network.reset(end)
    for history, writes in unsent.items():
        excuses.granted(Excuse.LOST_REGION, len(writes))
        history.retract(writes)
    _bury(sim, rng, hosts)


def _bury(sim: SimulatedCluster, rng: Random, hosts: list[Host]) -> None:
    budget = Budget(sim, together=hosts)
    for host in hosts:
        budget.strike(host)
    sim.world.trace(f"region {hosts[0].zone} is lost")
    for host in hosts:
        host.kill()
        host.counts, host.doomed = False, True
        sim.forget(host)
    sim.heal_later(a_while(rng) // 4, partial(_remove, sim, rng, hosts, 0))


def _remove(sim: SimulatedCluster, rng: Random, dead: list[Host], count: int) -> None:
    """Remove the *dead* machines, of which *count* are gone already. Then let new ones join at their addresses."""

    def done(response: list[Any] | None) -> None:
        sim.world.trace(f"remove {dead[count].name} {told(response)}")
        if told(response) in ("ok", "unknown-node", "name-taken"):
            _remove(sim, rng, dead, count + 1)
        else:
            sim.world.after(AGAIN_NS, _remove, sim, rng, dead, count)

    if count == len(dead):
        pause_ns = a_while(rng) // 2
        for host in dead:
            heir = sim.make_host(zone=host.zone)
            heir.swap_addresses(host)
            sim.heal_later(pause_ns + a_while(rng) // 8, partial(enter, sim, heir, None, change=host))
    elif sim.running:
        remove_anyhow(sim, rng.choice(sim.running), dead[count].name, done)
    else:
        done(None)


@fault("regions", Frequency.ONLY_NAMED)
def restart_region(sim: SimulatedCluster, rng: Random) -> str:
    """Stop all machines of a region, and start them again later. Mostly the link to the others returns after them."""
    inside, outside = _a_region(sim, rng)
    assume(not sim.changing and all(host.awake for host in inside))
    return _restart(sim, rng, inside, outside, rng.randrange(DOWN_NS))


@fault("clocks", Frequency.ONLY_NAMED)
def misdate_region(sim: SimulatedCluster, rng: Random) -> str:
    """Restart a region as `restart_region` does, but soon, and with some of its clocks ahead for a while."""
    inside, outside = _a_region(sim, rng)
    assume(not sim.changing and all(host.awake for host in inside))
    # A host that has just joined does not count for the nodes that have not heard of it.
    known_count = min(len(sim.hosts), *(len(host.node.cluster.members()) for host in inside))
    restarted = _restart(sim, rng, inside, outside, rng.randrange(SECOND))
    wrong, by_ms = rng.sample(inside, rng.randint(1, len(inside))), rng.choice(STEPS_MS)
    if "dynamodb" in sim.options.workloads:
        # Most clocks of the cluster would rightly expire items, which the gateway's checks expect to outlast the run.
        del wrong[(len(inside) if sim.facts.primary else known_count) // 2 :]
    for host in wrong:
        host.set_clock(by_ms)
        sim.heal_later(APART_NS, partial(host.set_clock, 0))
    return f"{restarted}, {' '.join(host.name for host in wrong)} {by_ms} ms ahead"


def _restart(sim: SimulatedCluster, rng: Random, inside: list[Host], outside: list[Host], down_ns: int) -> str:
    is_apart = rng.random() < RESTARTS_APART
    loses_power = all(map(Budget(sim, together=inside).allows_lost_tail, inside))
    for host in inside:
        if loses_power:
            sim.cut_power(host)
        else:
            host.kill()
        sim.heal_later(down_ns + rng.randrange(SECOND), partial(sim.restart, host))
    if is_apart:
        pairs = _links(inside, outside)
        block(sim, rng, _both_ways(pairs), more_ns=down_ns + APART_NS)
    return f"{inside[0].zone} after {down_ns // MS} ms{', cut off' * is_apart}"


@fault("regions", Frequency.ONLY_NAMED)
def close_region(sim: SimulatedCluster, rng: Random) -> str:
    """Close a region and open it again as the manual says, one machine at a time, while other faults strike."""
    inside, _ = _a_region(sim, rng)
    assume(not sim.procedures and not sim.changing and not sim.faults["lose_region"])
    sim.procedures.append(procedure := _close_and_open(sim, rng, inside))
    advance(sim, procedure)
    return str(inside[0].zone)


def advance(sim: SimulatedCluster, procedure: Iterator[int]) -> None:
    """Take the next step of a procedure, which yields for how many nanoseconds to pause."""
    pause_ns = next(procedure, None)
    if pause_ns is None:
        sim.procedures.remove(procedure)
    else:
        sim.world.after(pause_ns if sim.faulty else STEP_NS, advance, sim, procedure)


def _close_and_open(sim: SimulatedCluster, rng: Random, hosts: list[Host]) -> Iterator[int]:
    """Let *hosts* leave, until the faults end. Then let new machines join at their addresses, which clients know."""
    for host in hosts:
        if sim.faulty:
            yield from let_leave(sim, rng, host)
    for former in [host for host in hosts if host.ended == "left"]:
        yield a_while(rng) // 8
        while former.up:
            yield STEP_NS
        heir = sim.make_host(zone=former.zone)
        heir.swap_addresses(former)
        enter(sim, heir, None, change=heir)
        while not heir.id or (heir.up and heir.node.cluster.own.status is Status.JOINING and sim.faulty):
            yield STEP_NS


def let_leave(sim: SimulatedCluster, rng: Random, host: Host) -> Iterator[int]:
    """Ask until a machine has gone, or the cluster has too few hosts for that."""
    while host in sim.hosts:
        is_leaving = host.up and host.node.cluster.own.status in (Status.LEAVING, Status.LEFT)
        if is_leaving or not sim.running or not sim.begin_change(host):
            yield STEP_NS
            continue
        could_leave = host.may_leave
        host.may_leave = True
        responses: list[list[Any] | None] = []
        OperatorRequest(sim, rng.choice(sim.running), Op.LEAVE, [host.name], responses.append)
        while not responses:
            yield STEP_NS
        outcome = told(responses[0])
        sim.world.trace(f"leave {host.name} {outcome}")
        sim.end_change(host)
        host.may_leave = could_leave or may_be_done(outcome)
        if outcome == "too-few-hosts":
            return
        yield STEP_NS
