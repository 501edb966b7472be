"""Regions: which one a zone belongs to, and which nodes should serve each region's seats.

A seat's number fixes its region. With N = 3, seats 0 to 2 belong to the first region, and seats 3 to 5 to the second.
Each region is placed by itself, and its seats move only to its own targets. So any two quorums of one region share a
seat, just as in a cluster without regions, which this module treats as a single region.

The first region that has members keeps the seats of those that have none. Otherwise nobody could hand them over later.

May not: keep state, or do I/O.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from dynafast.core.cluster.identity import ClusterFacts
from dynafast.core.cluster.placement import Member, Placement, place


@dataclass(frozen=True, slots=True)
class Placements:
    """The placement of each region.

    Attributes:
        members: those of all regions, sorted by id.
        regions: in the order of `ClusterFacts.regions`.
        warnings: those of the regions that have members.
    """

    members: tuple[Member, ...]
    regions: tuple[Placement, ...]
    warnings: tuple[str, ...]

    def preferences(self, partition: int) -> list[list[bytes]]:
        """Return the preference list of a partition in each region, as node ids."""
        return [[one.members[index].id for index in one.ring.at(partition)] for one in self.regions]


def place_regions(
    members: Collection[Member], facts: ClusterFacts, placing: Callable[..., Placement] = place
) -> Placements:
    """Place each region. *placing* is `place`, or a version of it that remembers results."""
    ordered = tuple(sorted(members, key=lambda member: member.id))
    placed: dict[int, Placement] = {}
    for region in range(facts.region_count):
        if own := tuple(member for member in ordered if facts.region_of(member.zone) == region):
            placed[region] = placing(own, partitions=facts.partitions, replicas=facts.local_replicas)
    keepers = placed[min(placed)]
    regions = tuple(placed.get(region, keepers) for region in range(facts.region_count))
    return Placements(ordered, regions, tuple(warning for one in placed.values() for warning in one.warnings))


def in_turns(preferences: Sequence[Sequence[bytes]], partition: int) -> list[bytes]:
    """Return one order of all regions' nodes. Each region is the first for its share of the partitions.

    The first replica leads GC, and the agreements on a busy atomic key.
    """
    first = partition % len(preferences)
    return list(dict.fromkeys([id for ids in (*preferences[first:], *preferences[:first]) for id in ids]))


def zone_problem(zone: str, regions: Sequence[str]) -> str | None:
    """Say why a node in *zone* cannot belong to a cluster with these *regions*; None: it can."""
    if not regions or zone.startswith(tuple(regions)):
        return None
    return f"zone {zone!r} is in none of the cluster's regions: {zone_remedy(regions)}"


def zone_remedy(regions: Sequence[str]) -> str:
    """Return how to put a node into one of the *regions*."""
    return f"pass a --zone that begins with {' or '.join(regions)}, such as {regions[0]}-1a"
