"""Members for tests of the placement."""

import hashlib
from collections.abc import Sequence

from dynafast.core.cluster.placement import Member, Placement, place


def node(number: int, *, weight: int = 1, zone: str = "zone-0", host: str | None = None) -> Member:
    """Return a member whose id looks random, but depends on its number alone."""
    id = hashlib.sha256(f"node {number}".encode()).digest()[:8]
    return Member(id=id, weight=weight, zone=zone, host=host or f"host-{number}")


def nodes(count: int, *, start: int = 0, zones: int = 1, weights: Sequence[int] = (1,)) -> list[Member]:
    return [
        node(start + i, zone=f"zone-{i % zones}", weight=weights[i % len(weights)])  # round and round
        for i in range(count)
    ]


def rows(placement: Placement) -> list[tuple[int, ...]]:
    return [placement.ring.at(i) for i in range(placement.ring.count)]


def digest_of_fixed_clusters() -> str:
    """Return a digest of the lists of four clusters: plain, zoned, too heavy a zone, everything mixed."""
    clusters = [
        nodes(7),
        nodes(16, zones=5, weights=(1, 2)),
        nodes(11, zones=3),
        [node(i, weight=1 + i % 3, zone=f"zone-{i % 4}", host=f"host-{i % 11}") for i in range(13)],
    ]
    lists = [rows(place(set(members), partitions=256, replicas=3)) for members in clusters]
    return hashlib.sha256(repr(lists).encode()).hexdigest()[:16]
