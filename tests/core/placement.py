"""Members for tests of the placement."""

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from itertools import product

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


def machines(zones: Sequence[Sequence[int]], workers: int = 1) -> list[Member]:
    """Return the members of a cluster, given the weights of each zone's machines."""
    hosts = [(f"zone-{zone}", weight) for zone, weights in enumerate(zones) for weight in weights]
    return [
        node(number * workers + worker, weight=weight, zone=zone, host=f"host-{number}")
        for number, (zone, weight) in enumerate(hosts)
        for worker in range(workers)
    ]


def even_clusters() -> Iterator[tuple[list[Member], int]]:
    """Yield the members and N of clusters without zones, or with zones of equal weight."""
    for zones, weights, workers, replicas in product(
        (1, 2, 3, 4), [(1,), (1, 1, 1), (3, 1), (5, 2, 1, 1)], (1, 2), (2, 3, 5)
    ):
        yield machines([weights] * zones, workers), replicas
    for zones, replicas in product([[(2,), (1, 1), (1, 1)], [(6,), (3, 3), (2, 2, 2), (5, 1)]], (1, 2, 3)):
        yield machines(zones), replicas


def uneven_clusters() -> Iterator[tuple[list[Member], int]]:
    """Yield the members and N of clusters whose zones differ."""
    for sizes, weight, replicas in product(
        [(2, 1, 1), (4, 3, 3), (7, 1), (5, 2, 1, 1), (1, 1, 5)], (1, 4), (2, 3, 4, 5)
    ):
        yield machines([[weight, *[1] * (size - 1)] for size in sizes], workers=1 + replicas % 2), replicas


def digest_of(clusters: Iterable[tuple[list[Member], int]]) -> str:
    lists = [rows(place(members, partitions=64, replicas=replicas)) for members, replicas in clusters]
    return hashlib.sha256(repr(lists).encode()).hexdigest()[:16]
