"""Placement: what `place` promises, over tables of fixed memberships and over random ones."""

import os
import random
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from fractions import Fraction
from functools import cache
from math import ceil, floor
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dynafast.core.cluster.placement import Member, Placement, place
from dynafast.errors import ConfigError
from tests.core.placement import (
    digest_of,
    digest_of_fixed_clusters,
    even_clusters,
    machines,
    node,
    nodes,
    rows,
    uneven_clusters,
)

Q, N = 1024, 3
LOAD_MAX = 1.08
MOVES_MAX = 1.35


def targets(placement: Placement, replicas: int = N) -> list[list[Member]]:
    """Return the members in the first places of each partition's list."""
    return [[placement.members[i] for i in row[:replicas]] for row in rows(placement)]


def loads(placement: Placement, replicas: int = N) -> Counter[bytes]:
    return Counter(member.id for row in targets(placement, replicas) for member in row)


def zones_of(members: Sequence[Member]) -> dict[str, str]:
    """Return the zone of each host, which is that of its first node."""
    return {member.host: member.zone for member in sorted(members, key=lambda member: member.id, reverse=True)}


def zone_limit(members: Sequence[Member], replicas: int) -> int:
    """Deal the replicas to the zones like cards, while a zone has a host left, and return the largest hand."""
    sizes = Counter(zones_of(members).values()).values()
    return sorted(card for size in sizes for card in range(1, size + 1))[:replicas][-1]


def fair_shares(members: Sequence[Member], partitions: int, replicas: int) -> dict[bytes, Fraction]:
    """Return each member's replicas: hosts fill at the rate of their weights, until they or their zones are full."""
    zone_of = zones_of(members)
    limit = zone_limit(members, replicas)
    weights: Counter[str] = Counter()
    for member in members:
        weights[member.host] += member.weight
    held = dict.fromkeys(weights, Fraction(0))
    groups = [([host], 1) for host in weights] + [(list(weights), min(replicas, len(weights)))]
    groups += [([host for host in weights if zone_of[host] == zone], limit) for zone in set(zone_of.values())]
    while True:
        rests = [(hosts, most - sum(held[host] for host in hosts)) for hosts, most in groups]
        filling = weights.keys() - {host for hosts, rest in rests if not rest for host in hosts}
        if not filling:
            return {it.id: held[it.host] * partitions * Fraction(it.weight, weights[it.host]) for it in members}
        step = min(rest / rate for hosts, rest in rests if (rate := sum(weights[host] for host in filling & {*hosts})))
        for host in filling:
            held[host] += step * weights[host]


@cache
def replica_places(members: tuple[Member, ...], partitions: int, replicas: int) -> frozenset[tuple[int, bytes]]:
    """Return every (partition, member id) where a replica belongs."""
    placement = place(members, partitions=partitions, replicas=replicas)
    return frozenset((p, member.id) for p, row in enumerate(targets(placement, replicas)) for member in row)


def moves(
    before: Sequence[Member], after: Sequence[Member], *, partitions: int = Q, replicas: int = N
) -> tuple[int, float]:
    """Return how many replicas get a new place, and how many must by weight alone."""
    new = replica_places(tuple(after), partitions, replicas) - replica_places(tuple(before), partitions, replicas)
    had, due = fair_shares(before, partitions, replicas), fair_shares(after, partitions, replicas)
    return len(new), float(sum(max(Fraction(0), share - had.get(id, 0)) for id, share in due.items()))


def moved(before: Sequence[Member], after: Sequence[Member], *, partitions: int = Q) -> float:
    """Return replicas that get a new place, over the least that must."""
    count, least = moves(before, after, partitions=partitions)
    return count / least


def check(placement: Placement, partitions: int, replicas: int) -> None:
    """Assert what holds for every membership, however odd."""
    members = placement.members
    hosts = {member.host for member in members}
    zone_of = zones_of(members)
    wanted = min(replicas, len(hosts))
    due = fair_shares(members, partitions, replicas)
    weight = sum(member.weight for member in members)
    zone_due: Counter[str] = Counter()
    for member in members:
        zone_due[zone_of[member.host]] += due[member.id]

    for row in rows(placement):
        assert Counter(members[i].host for i in row) == Counter(hosts)  # every host, once
        held = Counter(zone_of[members[i].host] for i in row[:wanted])
        assert max(held.values()) <= zone_limit(members, replicas)
        if all(share <= partitions for share in zone_due.values()):
            assert max(held.values()) == 1
            if len(zone_due) > wanted:
                assert zone_of[members[row[wanted]].host] not in held  # the first fallback is in yet another zone
        for zone, share in zone_due.items():
            assert held[zone] <= ceil(share / partitions)
    firsts = Counter(members[row[0]].id for row in rows(placement))
    held_by = loads(placement, wanted)
    for member in members:
        share = Fraction(partitions * member.weight, weight)
        if len(hosts) == len(members):
            assert floor(share) <= firsts[member.id] <= ceil(share)
        assert abs(firsts[member.id] - share) <= 1  # nodes of one host may have too few replicas to choose from
        assert held_by[member.id] <= max(ceil(due[member.id] * Fraction(106, 100)), due[member.id] * LOAD_MAX)
    assert placement.ring.count == partitions
    assert list(members) == sorted(members, key=lambda member: member.id)


@pytest.mark.parametrize("count", range(1, 17))
def test_equal_nodes_have_equal_loads(count: int) -> None:
    """First places by share, rounded; replicas within 8 %; nothing to warn of but too few hosts."""
    placement = place(nodes(count), partitions=Q, replicas=N)
    check(placement, Q, N)
    held = loads(placement)
    assert max(held.values()) * count / sum(held.values()) <= LOAD_MAX
    assert min(held.values()) * count / sum(held.values()) >= 2 - LOAD_MAX
    assert bool(placement.warnings) == (count < N)


@pytest.mark.parametrize("count", range(3, 17))
@pytest.mark.parametrize("weights", [(1,), (1, 2), (3, 1, 1, 2)])
def test_join_leave_and_new_weight_move_little_more_than_they_must(count: int, weights: tuple[int, ...]) -> None:
    before = nodes(count, weights=weights)
    joined = [*before, node(100)]
    assert moved(before, joined) <= MOVES_MAX
    assert moved(joined, before) <= MOVES_MAX
    assert moved(joined, [*before, node(100, weight=2)]) <= MOVES_MAX


@pytest.mark.parametrize(("count", "partitions"), [(8, 256), (30, 1024), (60, 4096)])
def test_join_moves_little_with_fewer_replicas_per_node(count: int, partitions: int) -> None:
    assert moved(nodes(count), nodes(count + 1), partitions=partitions) <= MOVES_MAX


@pytest.mark.parametrize("zones", [2, 3, 4, 5])
@pytest.mark.parametrize("count", [6, 9, 12, 16])
def test_join_moves_little_with_zones(count: int, zones: int) -> None:
    """Zones cost more: who enters a zone takes rows from it first, and its other nodes must be made up for."""
    assert moved(nodes(count, zones=zones), nodes(count + 1, zones=zones)) <= 1.55


def test_second_process_on_a_host_moves_little() -> None:
    before = [node(i, host=f"host-{i // 2}") for i in range(15)]
    assert moved(before, [*before, node(15, host="host-7")]) <= MOVES_MAX


def test_node_of_weight_two_among_eight_holds_twice_the_replicas() -> None:
    placement = place([node(0, weight=2), *nodes(8, start=1)], partitions=Q, replicas=N)
    held = loads(placement)
    heavy = held.pop(node(0).id)
    assert 2 * 0.92 <= heavy / (sum(held.values()) / 8) <= 2 * 1.08
    assert placement.warnings == ()


def test_node_too_heavy_to_be_served_holds_every_partition_and_is_named() -> None:
    """Weight 6 of 10 would be 1.8 replicas of every partition: it gets one, the other four share the rest evenly."""
    placement = place([node(0, weight=6), *nodes(4, start=1)], partitions=Q, replicas=N)
    held = loads(placement)
    assert held.pop(node(0).id) == Q
    assert all(abs(count - Q / 2) <= 0.04 * Q / 2 for count in held.values())
    assert placement.warnings == (
        "host host-0 has 60 % of the weight, but can hold only one replica of each partition",
    )
    check(placement, Q, N)


@pytest.mark.parametrize(
    ("sizes", "replicas", "most", "is_warned"),
    [
        ((2, 2, 2), 3, 1, False),
        ((2, 1, 1), 3, 1, False),
        ((4, 4, 3), 3, 1, False),
        ((9, 1, 1, 1), 3, 1, False),
        ((7, 1), 2, 1, False),
        ((7, 1), 3, 2, True),
        ((2, 2), 3, 2, True),
        ((6, 1, 1), 4, 2, True),
        ((8, 2, 1), 5, 2, False),
        ((1, 1, 5), 5, 3, True),  # the first two zones have no further hosts
        ((4,), 3, 3, False),  # zones are not in use
    ],
)
def test_zones_outrank_weights(sizes: tuple[int, ...], replicas: int, most: int, *, is_warned: bool) -> None:
    placement = place(machines([[1] * size for size in sizes]), partitions=Q, replicas=replicas)
    check(placement, Q, replicas)
    held = [Counter(member.zone for member in row) for row in targets(placement, replicas)]
    assert max(max(zones.values()) for zones in held) == most
    warning = f"holds {most} of the {replicas} replicas of some partitions, so its loss leaves them no majority"
    assert [one.endswith(warning) for one in placement.warnings] == [True] * is_warned


def test_weights_divide_the_data_within_a_zone_and_a_lone_machine_holds_all_of_it() -> None:
    members = machines([(3, 1), (1, 1), (1,)], workers=2)
    placement = place(members, partitions=Q, replicas=N)
    held = loads(placement)
    shares = [3 / 8, 3 / 8, 1 / 8, 1 / 8, 1 / 4, 1 / 4, 1 / 4, 1 / 4, 1 / 2, 1 / 2]
    assert [held[member.id] / Q for member in members] == pytest.approx(shares, rel=0.08)
    assert placement.notes == ("host host-4 holds all the data, since zone zone-2 has no other host",)


def test_a_machine_that_joins_one_of_three_zones_moves_data_only_there() -> None:
    before = nodes(8, zones=3)
    after = (*before, node(100, zone="zone-0"))
    changed = replica_places(after, Q, N) ^ replica_places(tuple(before), Q, N)
    assert {member.zone for member in after if member.id in {id for _, id in changed}} == {"zone-0"}


def test_clusters_without_zones_or_with_equal_ones_keep_the_lists_of_0_6_0() -> None:
    """That release has computed the digest."""
    assert digest_of(even_clusters()) == "3a41f6cc9e2ab59b"


def test_beside_a_member_of_0_6_0_unequal_zones_keep_its_lists() -> None:
    """That release has computed the digest."""
    beside = [([replace(it, is_beside_0_6=True) for it in members], n) for members, n in uneven_clusters()]
    assert digest_of(beside) == "c44ddbe51e0cf232" != digest_of(uneven_clusters())


def test_nodes_of_one_host_share_its_load_and_never_a_partition() -> None:
    members = [node(i, host=f"host-{i // 4}", weight=1 + i % 2) for i in range(20)]
    placement = place(members, partitions=Q, replicas=N)
    check(placement, Q, N)
    due = fair_shares(members, Q, N)
    assert all(loads(placement)[m.id] == pytest.approx(float(due[m.id]), rel=0.08) for m in members)


def test_lone_host_of_four_processes_shares_everything_by_weight() -> None:
    members = [node(i, host="only", weight=1 + i) for i in range(4)]
    placement = place(members, partitions=Q, replicas=N)
    check(placement, Q, N)
    assert placement.warnings == ("1 host for 3 replicas: every partition has only 1",)


def test_host_in_two_zones_counts_for_the_zone_of_its_first_node() -> None:
    members = sorted((node(i, host="one", zone=f"zone-{i}") for i in range(2)), key=lambda member: member.id)
    placement = place([*members, node(2), node(3)], partitions=16, replicas=2)
    assert placement.warnings[0] == f"host one has nodes in zones zone-0, zone-1: using {members[0].zone}"
    check(placement, 16, 2)


def test_load_of_a_dead_node_falls_to_all_others() -> None:
    """What stands in first for a node is spread over the others: no neighbour gets it all."""
    placement = place(nodes(10), partitions=Q, replicas=N)
    dead = placement.members[0].id
    stand_ins = Counter(
        row[N]
        for row, held in zip(rows(placement), targets(placement), strict=True)
        if dead in {member.id for member in held}
    )
    assert len(stand_ins) == 9
    assert max(stand_ins.values()) <= 2 * sum(stand_ins.values()) / 9


def test_members_with_hardly_more_replicas_than_first_places_get_their_first_places() -> None:
    """Tolerance would leave the four smallest too few replicas: 125 of host a's 128 partitions have it first."""
    weights = [6, 34, 1, 1, 1]
    members = [node(-1, host="b"), *(node(i, host="a", weight=weight) for i, weight in enumerate(weights))]
    check(place(members, partitions=128, replicas=2), 128, 2)


@st.composite
def memberships(draw: st.DrawFn) -> tuple[list[Member], int, int]:
    count = draw(st.integers(1, 14))
    zones, hosts = draw(st.integers(1, 5)), draw(st.integers(1, 20))
    weight = st.integers(1, 4) if draw(st.booleans()) else st.integers(1, 1000)
    start = draw(st.integers(0, 2**32))
    members = []
    for i in range(count):
        host = draw(st.integers(0, hosts - 1))
        members.append(node(start + i, weight=draw(weight), zone=f"zone-{host % zones}", host=f"host-{host}"))
    return members, 2 ** draw(st.integers(0, 9)), draw(st.integers(1, 5))


@settings(max_examples=100)
@given(memberships(), st.randoms(use_true_random=False))
def test_every_membership_keeps_the_rules_in_any_order(case: tuple[list[Member], int, int], rng: random.Random) -> None:
    members, partitions, replicas = case
    placement = place(members, partitions=partitions, replicas=replicas)
    check(placement, partitions, replicas)
    shuffled = rng.sample(members, len(members))
    again = place(shuffled, partitions=partitions, replicas=replicas)
    assert (rows(again), again.members, again.warnings) == (rows(placement), placement.members, placement.warnings)


@settings(max_examples=30)
@given(memberships(), st.integers(1, 4))
def test_join_to_any_membership_moves_no_more_than_twice_the_minimum(
    case: tuple[list[Member], int, int], weight: int
) -> None:
    """However odd weights and zones are. Rounding may move one more per node, and a zone its tolerance."""
    members, _, replicas = case
    count, least = moves(members, [*members, node(-1, weight=weight)], replicas=replicas)
    assert count <= 2 * least + 0.1 * replicas * Q


PRINT_DIGEST = """
from tests.core.placement import digest_of_fixed_clusters
print(digest_of_fixed_clusters())
"""


def test_lists_are_the_same_in_every_process_and_version() -> None:
    """Nodes that disagree would hold the wrong data; a version that computes other lists would move all of it."""
    out = subprocess.run(
        [sys.executable, "-c", PRINT_DIGEST],
        env={**os.environ, "PYTHONHASHSEED": "1", "PYTHONPATH": str(Path(__file__).parents[2])},
        check=True,
        capture_output=True,
        text=True,
    )
    assert out.stdout.strip() == digest_of_fixed_clusters() == "4409fa19cd859ac3"


@pytest.mark.parametrize(
    ("members", "partitions", "replicas", "message"),
    [
        ([], 8, 3, "members"),
        (nodes(3), 0, 3, "partitions"),
        (nodes(3), 12, 3, "partitions"),
        (nodes(3), 131_072, 3, "partitions"),
        (nodes(3), 8, 0, "replicas"),
        (nodes(3), 8, 9, "replicas"),
        ([node(1), replace(node(1), host="other")], 8, 1, "ids"),
        ([node(1), node(2, weight=0)], 8, 1, "weight"),
    ],
)
def test_bad_arguments_are_refused_by_name(members: list[Member], partitions: int, replicas: int, message: str) -> None:
    with pytest.raises(ConfigError, match=f"^{message}"):
        place(members, partitions=partitions, replicas=replicas)
