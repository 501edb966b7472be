"""What administrators do while a cluster works: they send requests to any node, as the command line does."""

from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any

from dynafast._ext.codec import FrameReader, frame
from dynafast._ext.sim.wires import End
from dynafast.protocol import Op, meaning
from dynafast.sim.bugs.patches import nothing
from dynafast.sim.faults.budget import Budget
from dynafast.sim.faults.failures import a_host, a_while
from dynafast.sim.faults.registry import Frequency, assume, fault
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.joining import Joiner
from dynafast.sim.machines.network import Owner
from dynafast.sim.machines.world import MS, SECOND

RESPONSE_NS = 10 * SECOND
AGAIN_NS = SECOND
RECONCILE_NS = 5 * SECOND
HUNG_NS = 4 * SECOND  # how long `reweigh` holds up a link: less than the most patient clients wait
MORE_NODES = 3  # so many nodes more than at the start may join
# These refusals end a removal.
FINAL = frozenset({"too-few-hosts", "would-lose", "would-fail-over", "unknown-node", "leaving"})
_HELLO = frame([int(Op.HELLO), 0, {"version": 1, "role": "client"}])

Done = Callable[[list[Any] | None], None]


class OperatorRequest(Owner):
    """One request to one node. ``done(answer)`` is called once, with None if no answer came."""

    def __init__(self, sim: SimulatedCluster, at: Host, op: Op, fields: list[Any], done: Done = nothing) -> None:
        self.place = "operator"
        self._sim = sim
        self._done: Done | None = done
        self._reader = FrameReader()
        self._message = frame([int(op), 1, *fields])
        sim.has_accepted_loss |= op is Op.FAILOVER or (op is Op.REMOVE and fields[1])
        sim.network.connect(self, at.name, at.listening, self._connected)
        sim.world.after(RESPONSE_NS, self._end, None)

    def _end(self, answer: list[Any] | None) -> None:
        done, self._done = self._done, None
        if done is not None:
            done(answer)

    def _connected(self, end: End | None) -> None:
        if end is None:
            self._end(None)
        else:
            self._sim.network.send(end, _HELLO + self._message)

    def received(self, end: End, data: bytes) -> None:
        """See `Owner`."""
        for message in self._reader.feed(data):
            if message[0] != Op.HELLO:
                self._sim.network.close(end)
                self._end(message)
                return

    def ended(self, end: End) -> None:  # noqa: ARG002 - the protocol has it
        """See `Owner`."""
        self._end(None)


def ask(sim: SimulatedCluster, host: Host, op: Op, *fields: Any) -> list[Any] | None:
    """Send a request to a node and wait for the response; return None if none came."""
    answers: list[list[Any] | None] = []
    OperatorRequest(sim, host, op, list(fields), answers.append)
    while not answers:
        sim.world.run(sim.world.now + MS)
    return answers[0]


def told(answer: list[Any] | None) -> str:
    """Return how a request ended: ``ok``, the code of an error, or ``silent`` if no answer came."""
    if answer is None:
        return "silent"
    return str(answer[2]) if answer[0] == Op.ERROR else "ok"


def may_be_done(outcome: str) -> bool:
    """Whether a change may have taken effect whose request ended so (see `told`)."""
    return outcome in ("ok", "silent") or meaning(outcome).unknown


def remove_anyhow(sim: SimulatedCluster, at: Host, name: str, done: Done = nothing) -> None:
    """Remove a dead node with accepted losses, and as a failover if the cluster says that it is one."""

    def responded(response: list[Any] | None) -> None:
        if told(response) == "would-fail-over":
            OperatorRequest(sim, at, Op.FAILOVER, [name], done)
        else:
            done(response)

    OperatorRequest(sim, at, Op.REMOVE, [name, True], responded)


@fault("operators")
def join(sim: SimulatedCluster, rng: Random) -> str:
    """Let a new node join."""
    assume(len(sim.hosts) < sim.options.nodes + MORE_NODES and len(sim.changing) < sim.options.most_changes)
    host = sim.make_host(rng.choice([1, 1, 1, 2]))
    sim.begin_change(host)
    enter(sim, host, None, change=host)
    return host.name


def _has_company(sim: SimulatedCluster, host: Host) -> bool:
    """Whether a region keeps another machine. Only `close_region` takes the last, since it also moves the clients."""
    staying = [other for other in sim.hosts if other.region == host.region and other.counts and not other.may_leave]
    return not sim.options.regions or any(other is not host for other in staying)


@fault("operators")
def leave(sim: SimulatedCluster, rng: Random) -> str:
    """Let a node leave. Perhaps other disks lack the space for a while, and perhaps the operator cancels it."""
    host, at = a_host(sim, rng), a_host(sim, rng)
    assume(_has_company(sim, host))
    assume(sim.begin_change(host))
    could_leave, host.may_leave = host.may_leave, True
    course = sim.world.random(f"leave/{host.name}/{sim.world.now}")
    for other in course.sample(sim.hosts, course.randrange(len(sim.hosts))):
        other.disk.capacity = 0
        sim.heal_later(a_while(course), partial(setattr, other.disk, "capacity", None))

    def done(answer: list[Any] | None) -> None:
        sim.world.trace(f"leave {host.name} {told(answer)}")
        if not may_be_done(told(answer)):
            host.may_leave = could_leave
        if told(answer) == "ok" and course.random() < 0.5:
            sim.world.after(a_while(course) // 4, OperatorRequest, sim, at, Op.STAY, [host.name], cancelled)
        else:
            sim.end_change(host)

    def cancelled(answer: list[Any] | None) -> None:
        sim.world.trace(f"stay {host.name} {told(answer)}")
        if told(answer) == "ok":
            host.may_leave = could_leave  # an earlier LEAVE that got no response may still arrive
        sim.end_change(host)

    OperatorRequest(sim, at, Op.LEAVE, [host.name], done)
    return f"{host.name} at {at.name}"


@fault("operators")
def weight(sim: SimulatedCluster, rng: Random) -> str:
    """Give a node another weight."""
    host, at = a_host(sim, rng), a_host(sim, rng)
    assume(sim.begin_change(host))
    _set_weight(sim, host, value := rng.randint(1, 3), at)
    return f"{host.name} {value} at {at.name}"


@fault("operators", Frequency.SELDOM)
def reweigh(sim: SimulatedCluster, rng: Random) -> str:
    """Give all nodes new weights at once, while a link hangs between the two nodes that get the smallest weights."""
    running = [host for host in sim.hosts if host.awake]
    assume(len(running) >= MORE_NODES and len(sim.changing) < sim.options.most_changes)
    one, two = rng.sample(running, 2)
    for end in sim.network.between(one.name, two.name):
        if not end.clogged:
            sim.network.clog(end)
            sim.heal_later(HUNG_NS, partial(sim.network.unclog, end))
    for host in running:
        if sim.begin_change(host):
            _set_weight(sim, host, 1 if host in (one, two) else rng.randint(3, 5), rng.choice(running))
    return f"least {one.name} {two.name}"


def _set_weight(sim: SimulatedCluster, host: Host, value: int, at: Host) -> None:
    OperatorRequest(sim, at, Op.WEIGHT, [host.name, value], lambda _answer: sim.end_change(host))


def destroy(sim: SimulatedCluster, host: Host) -> Host:
    """Kill a machine whose data will be lost, if the budget allows, and begin a change of its membership."""
    assume(Budget(sim).allows_death(host) and sim.begin_change(host))
    Budget(sim).strike(host)
    host.kill()
    return host


@fault("operators")
def remove(sim: SimulatedCluster, rng: Random) -> str:
    """Let a machine die for good, and remove its node. Perhaps the machine comes back later."""
    host = a_host(sim, rng)
    # The cluster would let the last machine of a region go if that has not joined yet.
    assume(_has_company(sim, host))
    destroy(sim, host)
    host.counts, host.doomed = False, True
    back_ns = a_while(rng) if rng.random() < 0.5 else None

    def ask() -> None:
        if sim.running:
            OperatorRequest(sim, rng.choice(sim.running), Op.REMOVE, [host.name, False], done)
        else:
            sim.world.after(AGAIN_NS, ask)

    def done(answer: list[Any] | None) -> None:
        outcome = told(answer)
        sim.world.trace(f"remove {host.name} {outcome}")
        # A name is ambiguous only if its node has gone, and another has joined its host since.
        if outcome in ("ok", "name-taken"):
            sim.forget(host)
            sim.end_change(host)
            if back_ns is not None:
                sim.world.after(back_ns, host.start)
        elif outcome in FINAL:
            host.counts, host.doomed = True, False
            sim.restart(host)
            sim.end_change(host)
        else:
            sim.world.after(AGAIN_NS, ask)

    ask()
    return host.name


@fault("operators")
def replace(sim: SimulatedCluster, rng: Random) -> str:
    """Let a machine die for good, and let a new one join in its place."""
    host = destroy(sim, a_host(sim, rng))
    host.counts = False
    sim.forget(host)
    heir = sim.make_host(1, host.zone)
    enter(sim, heir, host.name, change=host)
    return f"{host.name} by {heir.name}"


@fault("nodes")
def wipe(sim: SimulatedCluster, rng: Random) -> str:
    """Let a machine lose its disk. It joins again as a new node that replaces the old one."""
    host = destroy(sim, a_host(sim, rng))
    start_over(sim, host, replaced=host.name)
    return host.name


def reconcile_members(sim: SimulatedCluster, strangers: frozenset[str] = frozenset()) -> None:
    """Make the machines that operators count as members agree with the real members, again and again.

    They differ if a node died after it had accepted a removal and before it told others, or if a removal by name met an
    earlier node of that name, which was removed already. A surplus member whose machine runs is counted as a member
    again. One that runs nowhere is removed.

    A node may also have lost its power just after it was let in, and find that everybody who knew it was replaced
    meanwhile. Then it joins anew. *strangers* are the machines that nobody knew the last time.

    A primary that was closed or lost gets further machines until it can take its seats back.
    """
    unknown: set[str] = set()
    up = sim.running
    at = max(up, key=lambda host: len(host.node.cluster.linked_peers()), default=None)
    if at is not None and not sim.changing:
        known = at.node.cluster.membership.entries
        unknown = {host.name for host in up if host.id not in known and not host.node.cluster.linked_peers()}
        for stranger in [host for host in up if host.name in unknown & strangers]:
            stranger.kill()
            start_over(sim, stranger, replaced=None)
            unknown.discard(stranger.name)
        running = {host.id: host for host in sim.every_host if host.up}
        ids = {host.id for host in sim.hosts}
        for entry in at.node.cluster.membership.members():
            if entry.id in ids:
                continue
            host = running.get(entry.id)
            if host is None:
                remove_anyhow(sim, at, entry.id.hex())
            else:
                host.counts, host.doomed = True, False
                sim.welcome(host)
        if sim.primary_lacks_hosts() and not sim.procedures:
            sim.begin_change(added := sim.make_host(zone=sim.facts.primary))
            enter(sim, added, None, change=added)
    sim.world.after(RECONCILE_NS, reconcile_members, sim, frozenset(unknown))


def start_over(sim: SimulatedCluster, host: Host, *, replaced: str | None) -> None:
    """Let a machine join as a new node with an empty disk, in the place of the member named *replaced*, if any."""
    sim.lose_records(host)
    host.counts = False
    host.wipe()
    enter(sim, host, replaced, change=host)


def enter(sim: SimulatedCluster, host: Host, replaced: str | None, *, change: Host) -> None:
    """Let a machine ask to join until a seed lets it in. That ends the change of members that *change* stands for.

    *replaced* is the name of the node whose place it takes, or None.
    """

    def done(code: str | None) -> None:
        sim.world.trace(f"join {host.name} {code or 'ok'}")
        if code is None:
            host.counts = True
            sim.welcome(host)
            sim.end_change(change)
            return
        # The budget has made sure that nothing is lost.
        if code in ("would-lose", "would-fail-over") and replaced and sim.running:
            remove_anyhow(sim, sim.running[0], replaced)
        sim.world.after(AGAIN_NS, again)

    def again() -> None:
        if seeds := [other.address for other in sim.running if other is not host]:
            Joiner(host, seeds, done, replace=replaced)
        else:
            sim.world.after(AGAIN_NS, again)

    again()
