"""Checks that no join lowers the number of failed hosts that any kind of key survives, even while seats still move.

The check asks each node which seats it serves, and tries every set of failed hosts. It notes the result whenever no
seat has to move. From then on the result may not fall, until a member goes.
"""

from functools import lru_cache
from itertools import combinations

from dynafast.core.cluster.identity import ClusterFacts
from dynafast.core.cluster.state import ClusterState
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.world import MS

LOOK_NS = 100 * MS

Seated = tuple[tuple[int, int], ...]  # the hosts that serve a partition: the region of each, and its seats as bits


class ToleranceWatch:
    """Watches a cluster with regions."""

    def __init__(self, sim: SimulatedCluster) -> None:
        self._sim = sim
        self._members: frozenset[bytes] = frozenset()
        self._noted: dict[int, dict[str, int]] = {}  # partition -> what it survived with those members

    def watch(self) -> None:
        """Look at the seats again and again, for the rest of the run."""
        if self._sim.options.regions:
            self._look()
            self._sim.world.after(LOOK_NS, self.watch)

    def _look(self) -> None:
        hosts = self._sim.running
        known = {frozenset(entry.id for entry in host.node.cluster.members()) for host in hosts}
        is_shrinking = any(host.may_leave for host in self._sim.hosts)
        if is_shrinking or not all(self._members <= members for members in known):
            self._noted.clear()
        are_agreed = len(known) == 1 and not is_shrinking
        if are_agreed:
            [self._members] = known
        for partition in range(self._sim.options.partitions):
            if (seated := self._seated(partition)) is None:
                continue
            found = survived(seated, self._sim.facts)
            for kind, before in self._noted.get(partition, {}).items():
                if found[kind] < before and not self._is_exempt(kind, seated):
                    what = f"{kind} of partition {partition} survived {before} failed hosts, and now {found[kind]}"
                    raise ViolationError("join-keeps-tolerance", what)
            if are_agreed and found != self._noted.get(partition) and _is_settled(hosts[0].node.cluster, partition):
                self._noted[partition] = found

    def _seated(self, partition: int) -> Seated | None:
        """Return who serves a partition, unless a seat is down or on its way, or two workers of a host have one."""
        owners = [host for host in self._sim.running if host.counts and host.node.cluster.view.own[partition]]
        seated = tuple(sorted((host.region, host.node.cluster.view.own[partition]) for host in owners))
        is_whole = sum(seats for _, seats in seated) == (1 << self._sim.facts.replicas) - 1
        return seated if is_whole and len({host.label for host in owners}) == len(owners) else None

    def _is_exempt(self, kind: str, seated: Seated) -> bool:
        """Whether one host has all seats of its region, because the cluster's quorums need them all."""
        facts = self._sim.facts
        needs_all = facts.write_quorum == 1 or facts.local_replicas in (facts.read_quorum, facts.write_quorum)
        has_all = any(all(seats >> seat & 1 for seat in facts.seats_in(region)) for region, seats in seated)
        return needs_all and has_all and kind == "atomic keys" and not self._sim.options.primary


def _is_settled(cluster: ClusterState, partition: int) -> bool:
    groups = cluster.seat_groups(partition)
    is_whole = all(len(group.owners) == len(group.seats) for group in groups)
    return cluster.is_current and is_whole and all(set(group.owners) == set(group.targets) for group in groups)


@lru_cache(maxsize=1024)
def survived(seated: Seated, facts: ClusterFacts) -> dict[str, int]:
    """Return how many failed hosts each kind of key survives; -1 if it does not work even with all of them."""
    votes = [(host, seats) for host, (_, seats) in enumerate(seated)]
    quorums, voting = facts.quorums, facts.voting
    voters = [(host, seats & voting.scope) for host, seats in votes if seats & voting.scope]
    found = {
        "atomic keys": sum(
            all(voting.agrees(up, len(voters)) for up in combinations(voters, count))
            for count in range(1, len(voters) + 1)
        )
    }
    for region, name in enumerate(facts.regions):
        scope = sum(1 << seat for seat in facts.seats_in(region))
        local = [(host, seats & scope) for host, seats in votes if seated[host][0] == region and seats & scope]
        found[f"ordinary keys in the {name}"] = sum(
            not any(quorums.shortfall(up, quorums.usual, len(local)) for up in combinations(local, count))
            for count in range(1, len(local) + 1)
        )
    return {kind: sizes - 1 for kind, sizes in found.items()}
