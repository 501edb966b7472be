"""Checks the availability that the guarantees promise, whatever change of the members is in progress.

A put needs any W reachable hosts of its region. A get needs R, and may fail if only fallbacks respond. Most failures of
clients prove nothing about that, since the faults change while a request is in flight. So this check looks for
*islands*: healthy nodes that reach each other and no other member, and agree on all member entries. It sends each
island a put and a get for every partition, and judges the responses that come while the island is still the same.
With a primary region, an island that has all voting seats of a key must also take an atomic change.

Only a minority in which every node has restarted may refuse those, and so may nodes whose clocks disagree. A new node
of which too few members have heard does not count as a host, but the others of its island must serve.
"""

from collections import Counter
from collections.abc import Iterator
from functools import partial
from itertools import count, cycle
from typing import Any, NamedTuple

from dynafast.core.membership.introduction import Introduction
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.sim.checks.belonging import are_most_hosts
from dynafast.sim.checks.clocks import LEAD_SLACK_NS
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.faults.operators import OperatorRequest, told
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host, Process
from dynafast.sim.machines.world import MS

LOOK_NS = 100 * MS
TIMEOUT_MS = 1000
LOOKS_TO_VOUCH = 20  # in so many looks, a node hears its peers several times
REFUSALS = frozenset({"unavailable", "uncertain"})  # a timeout proves nothing, since links and disks may be slow


class Island(NamedTuple):
    """Healthy nodes that reach each other and no other member.

    Attributes:
        processes: those of the nodes.
        entries: the digests of the member entries, which all of them have.
        links: their connections with each other.
    """

    processes: tuple[Process, ...]
    entries: tuple[object, ...]
    links: tuple[object, ...]


class AvailabilityWatch:
    """Probes the islands of a cluster.

    Attributes:
        served: how many probes had to succeed, and did.
    """

    def __init__(self, sim: SimulatedCluster) -> None:
        self._sim = sim
        self._numbers = count()
        self._seen: list[Island] = []  # at the last look
        self._probed: list[Island] = []
        self._unvouched: Counter[tuple[Island, Process]] = Counter()  # for how many looks in a row, without a reason
        self.served = 0

    def watch(self) -> None:
        """Probe each island once it has lasted for a moment. Do so until the faults end."""
        if self._sim.faulty:
            islands = self._islands()
            self._check_vouched(islands)
            lasting = [island for island in islands if island in self._seen and _is_vouched(island)]
            for island in lasting:
                if island not in self._probed:
                    self._probe(island)
            self._seen, self._probed = islands, lasting
            self._sim.world.after(LOOK_NS, self.watch)

    def probe(self) -> None:
        """Probe the present islands, and run until the responses are due."""
        for island in filter(_is_vouched, self._islands()):
            self._probe(island)
        self._sim.world.run(self._sim.world.now + TIMEOUT_MS * MS)

    def _check_vouched(self, islands: list[Island]) -> None:
        """Fail if a node waits for witnesses although it has them."""
        waiting = [(island, one) for island in islands for one in island.processes if _waits_needlessly(island, one)]
        self._unvouched = Counter({key: self._unvouched[key] + 1 for key in waiting})
        for (island, process), looks in self._unvouched.items():
            if looks > LOOKS_TO_VOUCH and not self._was_held_up(island, self._sim.world.now - looks * LOOK_NS):
                names = " ".join(one.place for one in island.processes)
                raise ViolationError("any-hosts-serve", f"{process.place} is unvouched, although it meets {names}")

    def _islands(self) -> list[Island]:
        found: list[Island] = []
        for host in self._sim.running:
            if _is_unknown(host) or any(host.process in island.processes for island in found):
                continue
            if island := self._island_of(host):
                found.append(island)
        return found

    def _island_of(self, host: Host) -> Island | None:
        """Return the island of a running node. Return None if it has none, or if no replica is missing there."""
        cluster, reached = host.node.cluster, _reached(host)
        if not reached or (len(reached) == len(cluster.view.peers) and not cluster.seats.lost):
            return None
        hosts = [other for other in self._sim.running if other.id in reached]
        entries = _entries(host)
        if len(hosts) < len(reached) or not all(
            _is_healthy(other) and _reached(other) == reached and _entries(other) == entries for other in hosts
        ):
            return None
        links = tuple(peer.link for other in hosts for peer in other.node.cluster.view.peers if peer.usable)
        return Island(tuple(other.running for other in hosts if not _is_unknown(other)), entries, links)

    def _probe(self, island: Island) -> None:
        sim, cluster = self._sim, island.processes[0].node.cluster
        ids = {process.id for process in island.processes}
        reaches_all = len(_reached(island.processes[0].host)) == len(cluster.members())
        for (partition, key), process in zip(self._new_keys(), cycle(island.processes)):
            local = process.node.cluster.local_members()
            # A host counts as reachable if all of its workers are.
            hosts = len({entry.host for entry in local} - {entry.host for entry in local if entry.id not in ids})
            if _is_being_filled(process, partition):
                continue
            if reaches_all and len(cluster.seats.lost.get(partition, ())) < _unowned(process, partition):
                continue  # a seat is moving between healthy nodes, and clients retry until it has arrived
            requests: list[tuple[Op, list[Any]]] = []
            if hosts >= sim.options.w:
                requests.append((Op.PUT, [key, b"", None, key.rjust(16)[-16:]]))
            if hosts >= sim.options.r and ids.intersection(_local_holders(process, partition)):
                requests.append((Op.GET, [key]))
            for op, fields in requests:
                what = f"{op.name} of partition {partition} at {process.place}, which reaches {hosts} hosts"
                judge = partial(self._judge, island, what, sim.world.now, sim.faults.total())
                OperatorRequest(sim, process.host, op, [*fields, {"timeout": TIMEOUT_MS}], judge)
        if sim.options.primary:
            self._probe_voters(island)

    def _probe_voters(self, island: Island) -> None:
        """Change atomic keys of which the island has every voting seat. Other regions must not matter."""
        sim, cluster = self._sim, island.processes[0].node.cluster
        ids = {process.id for process in island.processes}
        for process in island.processes:
            key = b"available-%d" % next(self._numbers)
            owners = cluster.seats.owners[sim.partition(ATOMIC_PREFIX + key)]
            if all(seat in owners and owners[seat].node in ids for seat in sim.voting_seats):
                what = f"CHANGE of {key!r} at {process.place}, which reaches all voting seats"
                judge = partial(self._judge, island, what, sim.world.now, sim.faults.total(), is_atomic=True)
                fields = [key, "add", 1, key.rjust(16)[-16:], {"timeout": TIMEOUT_MS}]
                OperatorRequest(sim, process.host, Op.CHANGE, fields, judge)

    def _new_keys(self) -> Iterator[tuple[int, bytes]]:
        """Yield each partition with a key in it that has never been used."""
        left = set(range(self._sim.options.partitions))
        while left:
            key = b"available-%d" % next(self._numbers)
            if (partition := self._sim.partition(key)) in left:
                left.remove(partition)
                yield partition, key

    def _judge(
        self,
        island: Island,
        what: str,
        asked_ns: int,
        faults: int,
        response: list[Any] | None,
        *,
        is_atomic: bool = False,
    ) -> None:
        """Check the response to a probe, which was sent when so many *faults* had struck."""
        outcome = told(response)
        self.served += outcome == "ok"
        if outcome not in REFUSALS or self._sim.faults.total() > faults:
            return

        # A relay reports the timeout of its replica as uncertain, and an agreement reports its own as either refusal.
        if (outcome == "uncertain" or is_atomic) and self._had_slow_disk(island, asked_ns):
            return
        if island in self._islands() and not self._was_held_up(island, asked_ns):
            raise ViolationError("any-hosts-serve", f"a {what}, has failed: {response}")

    def _had_slow_disk(self, island: Island, since_ns: int) -> bool:
        """Whether a fault has made a read or an fsync of the island last beyond half of the timeout of a probe."""
        return any(process.host.slow_until_ns >= since_ns + TIMEOUT_MS * MS // 2 for process in island.processes)

    def _was_held_up(self, island: Island, since_ns: int) -> bool:
        """Whether an earlier fault may have held up bytes between two nodes of the island."""
        network, processes = self._sim.network, island.processes
        wires = [end for end in network.ends.values() if end.owner in processes and end.far.owner in processes]
        return any(network.troubled_since(end, since_ns) for end in wires)


def _is_vouched(island: Island) -> bool:
    return all(process.node.coordinator.unvouched is None for process in island.processes)


def _waits_needlessly(island: Island, process: Process) -> bool:
    """Whether a node is unvouched among most hosts, or beside a local node that is vouched for, with right clocks."""
    if process.node.coordinator.unvouched is None:
        return False
    if any(one.host.skew_ms or one.offset_ns() > LEAD_SLACK_NS for one in island.processes):
        return False
    local = [one for one in island.processes if one.host.region == process.host.region]
    is_beside_one = any(one.node.coordinator.unvouched is None for one in local)
    return is_beside_one or are_most_hosts(process.host, {one.id for one in island.processes})


def _is_unknown(host: Host) -> bool:
    return not host.node.runner.component(Introduction).is_done


def _reached(host: Host) -> set[bytes]:
    return {peer.id for peer in host.node.cluster.view.peers if peer.usable}


def _entries(host: Host) -> tuple[object, ...]:
    return tuple(entry.digest for entry in host.node.cluster.members())


def _unowned(process: Process, partition: int) -> int:
    cluster = process.node.cluster
    return cluster.facts.replicas - len(cluster.seats.owners[partition])


def _local_holders(process: Process, partition: int) -> list[bytes]:
    return [peer.id for peer in process.node.cluster.local_view.holders[partition]]


def _is_being_filled(process: Process, partition: int) -> bool:
    """Whether a node's region lacks seats that it needs, because it was empty or lost, or is closing."""
    cluster = process.node.cluster
    seats = cluster.facts.seats_in(cluster.region)
    owners = [cluster.peers[owner.node] for seat, owner in cluster.seats.owners[partition].items() if seat in seats]
    held = sum(not peer.remote for peer in owners)
    is_kept = held < len(owners) and held < cluster.facts.quorums.to_serve
    return bool(cluster.facts.regions) and (is_kept or not owners)


def _is_healthy(host: Host) -> bool:
    """Whether a node takes requests, can read and write, and believes that of the peers that it reaches."""
    cluster, requests = host.node.cluster, host.node.coordinator
    if not host.awake or (requests.starting and not _is_unknown(host)) or requests.draining or cluster.clock.ahead:
        return False
    if host.disk.full or host.disk.unreadable or cluster.replica.corrupt_partitions:
        return False
    return not any(peer.full for peer in cluster.view.peers if peer.usable)
