"""A running cluster gains a region."""

import pytest

from dynafast.core.cluster import identity
from dynafast.core.membership.introduction import Introduction
from dynafast.core.membership.member_changes import MemberChanges
from dynafast.errors import PeerProtocolError
from dynafast.protocol import HASH_NAME, Op
from tests.core.harness import Cluster, Pipe
from tests.core.members import ask
from tests.core.primary import add_region, client_of, copy_at, grown, increment, open_region, rest, voters_of
from tests.core.stories import damage, held, partition_of, pause, put, resume, run_ms


def regions(cluster):
    return {member.node.cluster.facts.regions for member in cluster.members}


def join(member, zone, **wishes):
    """Return the code with which a member refuses a new node in *zone*, or None."""
    pipe = Pipe(member)
    pipe.hello(role="peer", node=b"newcomer", name="new", generation=1)
    response = pipe.ask(Op.JOIN, {"node": b"newcomer", "name": "new", "zone": zone, **wishes})
    return None if response[0] == Op.OK else response[2]


@pytest.mark.parametrize("count", [1, 2, 4])
def test_the_present_nodes_claim_the_new_seats_while_they_serve(count):
    cluster = Cluster(count, partitions=4)
    first = cluster.members[0]
    assert ask(cluster, 0, Op.ADD_REGION, "us", "eu", False)[2]["vacant"] == 12
    for number in range(1, 41):
        assert increment(cluster.members[number % count]) == number
        run_ms(cluster, 500)
    rest(cluster)
    assert regions(cluster) == {("eu", "us")}
    report = ask(cluster, count - 1, Op.ADD_REGION, "us", "eu", False)[2]
    assert report == {"regions": ["eu", "us"], "primary": "eu", "new": False, "vacant": 0, "down": []}
    [far] = open_region(cluster, "us", 1)
    assert (increment(far), increment(first)) == (41, 42)
    assert far.name not in voters_of(first)


def test_a_corrupt_record_does_not_keep_the_new_seats_vacant():
    cluster = Cluster(2, partitions=4)
    put(cluster.client(0), b"key", b"v")
    assert ask(cluster, 0, Op.ADD_REGION, "us", "eu", False)[0] == Op.OK
    run_ms(cluster, 2_000)
    [member] = [one for one in cluster.members if one.node.cluster.view.own[partition_of(cluster, b"key")] == 0b101]
    damage(member, b"key")
    client_of(member).ask(Op.GET, b"key", {})
    rest(cluster)
    assert len({held(one, b"key") for one in cluster.members}) == 1


def test_a_region_is_not_ready_and_has_no_lag_until_it_can_serve_every_partition():
    cluster, eu, _ = grown(in_us=0)
    far = cluster.add("far", zone="us")
    cluster.run_until(lambda: far.node.runner.component(Introduction).is_done)
    for giver in eu[1:]:
        pause(cluster, giver)
    eu[0].node.runner.component(MemberChanges).is_surely_member = lambda: True
    cluster.run_until(lambda: far.node.serves, limit_ms=60_000)
    run_ms(cluster, 10_000)
    row = client_of(eu[0]).ask(Op.STATUS, None)[2]["regions"][1]
    assert (row["reached"], row["ready"], row["lag_seconds"]) == (1, False, None)


def test_a_dry_run_changes_nothing():
    cluster = Cluster(3, partitions=4)
    assert ask(cluster, 0, Op.ADD_REGION, "us", "eu", True)[2]["regions"] == ["eu", "us"]
    run_ms(cluster, 2_000)
    assert regions(cluster) == {()}


def test_a_third_region_is_added_in_the_same_way():
    cluster, eu, us = grown(in_us=1)
    assert increment(us[0]) == 1
    add_region(cluster, "asia")
    [far] = open_region(cluster, "asia", 1)
    assert increment(far) == 2
    run_ms(cluster, 50)
    assert {copy_at(member) for member in cluster.members} == {b"2"}
    assert voters_of(far) == {member.name for member in eu}
    assert "at most 3 regions" in ask(cluster, 0, Op.ADD_REGION, "mars", None, False)[3]


@pytest.mark.parametrize(
    ("replicas", "name", "first", "problem"),
    [
        (3, "us", None, "pass --first"),
        (3, "us", "us", "another name"),
        (3, "u s", "eu", "letters, digits"),
        (3, "eu2", "eu", "would be in region 'eu' too"),
        (3, "z", "eu", "has the zone z"),
        (5, "us", "eu", "N=5"),
    ],
)
def test_what_cannot_be_added_is_refused(replicas, name, first, problem):
    cluster = Cluster(1, partitions=4, replicas=replicas)
    assert problem in ask(cluster, 0, Op.ADD_REGION, name, first, False)[3]
    assert regions(cluster) == {()}


def test_every_member_must_be_up():
    cluster = Cluster(3, partitions=4)
    cluster.crash(cluster.members[1])
    assert ask(cluster, 0, Op.ADD_REGION, "us", "eu", False)[2] == "unreachable"
    assert regions(cluster) == {()}


def test_two_operators_cannot_add_different_regions_at_once():
    cluster = Cluster(3, partitions=4)
    cluster.delays = {(one.name, other.name): 20_000_000 for one in cluster.members for other in cluster.members}
    pipes = [cluster.client(0), cluster.client(1)]
    for pipe, name in zip(pipes, ("us", "asia"), strict=True):
        pipe.send([Op.ADD_REGION, 1, name, "eu", False])
    run_ms(cluster, 3_000)
    assert [pipe.answers()[0][0] for pipe in pipes].count(Op.OK) <= 1
    assert len(regions(cluster)) == 1


def test_the_region_opens_only_once_a_member_that_was_away_has_heard_of_it():
    cluster = Cluster(3, partitions=4)
    first, _, last = cluster.members
    first.syncing = False
    cluster.client(0).send([Op.ADD_REGION, 1, "us", "eu", False])
    run_ms(cluster, 20)
    pause(cluster, last)
    first.syncing = True
    run_ms(cluster, 25_000)
    assert regions(cluster) == {(), ("eu", "us")}
    assert join(first, "us-1") == "change-in-progress"
    assert increment(first) == 1
    cluster.crash(first)
    cluster.restart(first)
    resume(cluster, last)
    rest(cluster)
    assert regions(cluster) == {("eu", "us")}
    assert join(first, "us-1") is None


def test_a_node_that_has_joined_too_early_moves_to_its_region():
    cluster = Cluster(3, partitions=4)
    first = cluster.members[0]
    first.syncing = False
    cluster.client(0).send([Op.ADD_REGION, 1, "us", "eu", False])
    run_ms(cluster, 20)
    early = cluster.add("early", zone="us")
    first.syncing = True
    cluster.run_until(lambda: regions(cluster) == {("eu", "us")})
    rest(cluster)
    assert [entry.name for entry in early.node.cluster.local_members()] == ["early"]
    assert "early" not in voters_of(first)
    put(client_of(early), b"key", b"v")


def test_nodes_still_join_with_the_zones_and_regions_that_the_cluster_had():
    cluster, eu, _ = grown(in_eu=1, in_us=0)
    add_region(cluster, "asia")
    assert [join(eu[0], zone) for zone in ("z", "eu-1", "ue-1", None)] == [None, None, *["config-mismatch"] * 2]
    assert join(eu[0], "z", regions="eu,us", primary="eu") is None
    assert join(eu[0], "z", regions="eu,asia") == "config-mismatch"
    assert join(eu[0], "z", primary="us") == "config-mismatch"


def test_the_stored_facts_name_a_hash_that_release_0_5_0_refuses():
    _, eu, _ = grown(in_eu=1, in_us=0)
    fields = identity.load(eu[0].store).facts.to_wire()
    assert fields["hash"].removesuffix(" in regions") != HASH_NAME
    with pytest.raises(PeerProtocolError, match="none of the regions"):
        identity.ClusterFacts.from_wire(fields | {"primary": "asia"})
