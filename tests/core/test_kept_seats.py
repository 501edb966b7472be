"""Who gets the seats of regions with few hosts, in any order of joins and handovers, and what that survives."""

from itertools import count
from random import Random

import pytest

from dynafast.core.cluster.identity import ClusterFacts
from dynafast.core.cluster.placement import Member
from dynafast.core.cluster.regions import group_seats
from dynafast.core.cluster.tolerance import Tolerance, tolerance_of
from dynafast.sim.checks.tolerance import survived
from dynafast.text.hosts import may_lose_host

NAMES = ("eu", "us", "asia")


def facts_of(regions, replicas, r=None, w=None):
    majority = replicas // 2 + 1
    return ClusterFacts(
        cluster=bytes(16),
        partitions=1,
        replicas=regions * replicas,
        read_quorum=r or majority,
        write_quorum=w or majority,
        regions=NAMES[:regions],
    )


def promised(facts, counts):
    members = [
        Member(id=b"", weight=1, zone=name, host=f"{name}{number}")
        for name, hosts in zip(NAMES, counts, strict=False)
        for number in range(hosts)
    ]
    return tolerance_of(members, facts)


def measured(facts, owners):
    """Return what the seats survive. The first byte of a node's id is its region."""
    masks = {id: sum(1 << seat for seat, owner in owners.items() if owner == id) for id in owners.values()}
    return survived(tuple(sorted((id[0], mask) for id, mask in masks.items())), facts)


def handovers(facts, targets, owners):
    return [
        (seat, taker)
        for group in group_seats(facts, targets, owners)
        for seat in group.seats
        for taker in group.targets
        if group.may_give(owners[seat], taker)
    ]


@pytest.mark.parametrize(("regions", "replicas"), [(2, 1), (2, 2), (2, 3), (2, 4), (3, 1), (3, 2), (3, 3)])
def test_no_join_lowers_the_failures_survived_and_plans_promise_no_more(regions, replicas):
    facts = facts_of(regions, replicas)
    for rng in map(Random, range(60)):
        targets = [[] for _ in range(regions)]
        founder = bytes([rng.randrange(regions), 0])
        targets[founder[0]].append(founder)
        owners = dict.fromkeys(range(facts.replicas), founder)
        for number in range(1, facts.replicas + 4):
            before = measured(facts, owners)
            local = targets[region := rng.randrange(regions)]
            local.append(bytes([region, number]))
            rng.shuffle(local)
            del local[replicas:]
            for step in count():
                if not (possible := handovers(facts, targets, owners)):
                    break
                assert step < 3 * facts.replicas, "seats keep moving"
                seat, owners[seat] = rng.choice(possible)
                now = measured(facts, owners)
                assert all(now[kind] >= before[kind] for kind in now), (targets, owners)
            atomic, *ordinary = measured(facts, owners).values()
            plan = promised(facts, map(len, targets))
            assert atomic >= plan.atomic
            assert ordinary == [-1 if figure is None else figure for figure in plan.ordinary]


def test_the_table_of_the_reference():
    found = [promised(facts_of(2, 3), [3, hosts]) for hosts in range(4)]
    assert found == [Tolerance(1, [1, None]), Tolerance(1, [1, 0]), Tolerance(1, [1, 0]), Tolerance(2, [1, 1])]


@pytest.mark.parametrize(("r", "w"), [(1, 3), (3, 1), (1, 1)])
def test_a_plan_shows_the_cost_of_quorums_that_need_all_seats(r, w):
    assert [promised(facts_of(2, 3, r, w), [3, hosts]).atomic for hosts in (0, 1, 2)] == [1, 0, 1]


@pytest.mark.parametrize(
    ("staying", "may_leave", "may_be_removed"),
    [
        ({"us": 3}, True, True),
        ({"us": 2}, False, False),
        ({"us": 2, "eu": 3}, True, False),
        ({"us": 2, "eu": 2}, False, False),
        ({"eu": 1}, True, False),
    ],
)
def test_only_the_largest_region_must_keep_its_hosts(staying, may_leave, may_be_removed):
    assert may_lose_host(staying, "us", 3, closing=True) == may_leave
    assert may_lose_host(staying, "us", 3, closing=False) == may_be_removed
