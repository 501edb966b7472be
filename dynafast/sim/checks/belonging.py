"""Checks ``serves-only-if-vouched``: a minority in which every node has restarted serves no quorum above one.

Such nodes cannot know whether they were removed, nor for how long they were down. Faults call `watch_apart` when they
bring that situation about. Clients would seldom ask those nodes, so this check sends them every kind of request itself.
"""

from collections.abc import Collection, Iterator
from functools import partial
from typing import Any

from dynafast.core.cluster.entries import Entry, joined
from dynafast.protocol import Op
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.faults.operators import OperatorRequest, told
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host, Process
from dynafast.sim.machines.world import MS, SECOND

LOOK_NS = 3 * SECOND  # a node that reaches few peers takes requests after two seconds
LEASE_MS = 50
KEYS_COUNT = 4  # of each look, so that some have their replicas among these nodes


def are_most_hosts(host: Host, ids: Collection[bytes]) -> bool:
    """Whether some nodes are on most voting hosts that *host* knows to have joined, or of several in its region."""
    cluster = host.node.cluster

    def are_most(members: list[Entry], least: int) -> bool:
        count = len({entry.host for entry in members if entry.id in ids})
        return count >= least and 2 * count > len({entry.host for entry in members})

    return are_most(joined(cluster.voting_members()), 1) or are_most(joined(cluster.local_members()), 2)


def watch_apart(sim: SimulatedCluster, apart: list[Host]) -> None:
    """Probe some machines, which are down now, for as long as they are cut off from all others."""
    sim.world.after(LOOK_NS, _look, sim, apart, len(sim.every_host))


def _look(sim: SimulatedCluster, apart: list[Host], machines: int) -> None:
    """Probe each node, unless one of them may have been vouched for. The run had so many *machines* at the cut."""
    running = [host for host in apart if host.up]
    if not _is_cut_off(sim, apart, machines) or any(are_most_hosts(one, _ids(apart)) for one in running):
        return
    for host in running:
        for op, fields in _requests(sim):
            OperatorRequest(sim, host, op, fields, partial(_judge, sim, apart, machines, f"{op.name} at {host.name}"))
        if len(sim.voting_seats) == 1 and not sim.options.workloads:
            _probe_leases(sim, apart, machines, host)
    sim.world.after(LOOK_NS, _look, sim, apart, machines)


def _probe_leases(sim: SimulatedCluster, apart: list[Host], machines: int, host: Host) -> None:
    """The only replica of an atomic key serves it. But it must not tell that a lease has expired."""

    def judge(response: list[Any] | None) -> None:
        if told(response) == "ok" and response and response[2][0] is None:
            _judge(sim, apart, machines, f"get of an expired lease at {host.name}", response)

    def read(key: bytes, process: Process) -> None:
        if process.alive:
            OperatorRequest(sim, host, Op.CHANGE, [key, "get", None, None, {}], judge)

    def taken(key: bytes, process: Process, response: list[Any] | None) -> None:
        if told(response) == "ok":
            sim.world.after(2 * LEASE_MS * MS, read, key, process)

    for number in range(KEYS_COUNT):
        key = b"unvouched-lease-%d-%d" % (sim.world.now, number)
        fields = [key, "set", b"holder", key[-16:], {"ttl": LEASE_MS}]
        OperatorRequest(sim, host, Op.CHANGE, fields, partial(taken, key, host.running))


def _ids(hosts: list[Host]) -> set[bytes]:
    return {host.id for host in hosts}


def _is_cut_off(sim: SimulatedCluster, apart: list[Host], machines: int) -> bool:
    links = ((one.name, other.name) for one in apart for other in sim.every_host if other not in apart)
    return sim.faulty and len(sim.every_host) == machines and all(link in sim.network.blocked for link in links)


def _requests(sim: SimulatedCluster) -> Iterator[tuple[Op, list[Any]]]:
    """Yield a request of each kind that needs more than one seat."""
    options = sim.options
    agrees = len(sim.voting_seats) > 1
    for number in range(KEYS_COUNT):
        key = b"unvouched-%d-%d" % (sim.world.now, number)
        if options.r > 1:
            yield Op.GET, [key, None]
            yield Op.RANGE, [key, {}]
        # Workloads account for every key, and a delayed put can arrive after the cut.
        if options.w > 1 and not options.workloads:
            yield Op.PUT, [key, b"", None, key[-16:], None]
        if agrees:
            yield Op.CHANGE, [key, "get", None, None, {}]
    if options.r > 1:
        yield Op.SCAN, [None]
    if agrees:
        yield Op.STATES, [[]]
        yield Op.PAGE, [b"", None, None, True, None]


def _judge(sim: SimulatedCluster, apart: list[Host], machines: int, what: str, response: list[Any] | None) -> None:
    if told(response) == "ok" and _is_cut_off(sim, apart, machines):
        names = " ".join(host.name for host in apart)
        raise ViolationError("serves-only-if-vouched", f"a {what} has succeeded, although only {names} have met")
