"""How many hosts may fail, whichever they are, without stopping a key.

The numbers hold once all seats have reached their targets. They leave out fallbacks, with which ordinary keys may
survive more.

May not: keep state, or do I/O.
"""

from collections import Counter
from collections.abc import Callable, Collection
from functools import partial
from typing import NamedTuple

from dynafast._ext.request.counting import Quorums
from dynafast.core.cluster.identity import ClusterFacts
from dynafast.core.cluster.placement import Member
from dynafast.core.cluster.regions import group_seats

Votes = list[tuple[int, int]]  # hosts, each with its seats as bits


class Tolerance(NamedTuple):
    """The failed hosts that each kind of key survives.

    Attributes:
        atomic: for atomic keys.
        ordinary: for the ordinary keys in each region; None if it has no hosts.
    """

    atomic: int
    ordinary: list[int | None]


def tolerance_of(members: Collection[Member], facts: ClusterFacts) -> Tolerance:
    """Return what a cluster of these *members* survives."""
    places = {(facts.region_of(member.zone), member.host) for member in members}
    hosts = Counter(region for region, _ in places)
    targets = [
        [bytes([region, rank]) for rank in range(min(hosts[region], facts.local_replicas))]
        for region in range(facts.region_count)
    ]
    # In the worst case, every seat that is left over goes to the same target.
    seats: Counter[bytes] = Counter()
    for group in group_seats(facts, targets, {}):
        for rank, seat in enumerate(group.seats):
            seats[group.targets[rank if rank < len(group.targets) else 0]] += 1 << seat
    ordinary: list[int | None] = []
    for region, local in enumerate(targets):
        quorums = facts.quorums_in(region)
        masks = [seats[id] & quorums.scope for id in local]
        ordinary.append(_survived(masks, partial(_serves, quorums)) if local else None)
    voting = [mask & facts.voting.scope for mask in seats.values() if mask & facts.voting.scope]
    return Tolerance(_survived(voting, facts.voting.agrees), ordinary)


def _serves(quorums: Quorums, votes: Votes, hosts: int) -> bool:
    return quorums.shortfall(votes, quorums.usual, hosts) is None


def _survived(masks: Collection[int], is_quorum: Callable[[Votes, int], bool]) -> int:
    """Return how many of the hosts with these seats may fail. Those with the most seats fail first."""
    votes = list(enumerate(sorted(masks, key=int.bit_count, reverse=True)))
    return sum(is_quorum(votes[failed:], len(votes)) for failed in range(1, len(votes)))
