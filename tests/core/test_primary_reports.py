"""STATUS and PLAN know the primary region, and where its voting seats are."""

from dynafast.protocol import Op
from tests.core.primary import client_of, grown, open_region, rest
from tests.core.stories import run_ms


def roles(member):
    rows = client_of(member).ask(Op.STATUS, None)[2]["regions"]
    return [(row["primary"], row["votes"], row["ready"]) for row in rows]


def plan(member, **change):
    return client_of(member).ask(Op.PLAN, change)[2]


def test_they_follow_the_voting_seats_out_of_the_primary_and_back():
    cluster, [eu], [us] = grown(in_eu=1, in_us=1)
    moving = "the voting seats would move from region "
    assert roles(us) == [(True, True, True), (False, False, True)]
    assert not any(moving in warning for warning in plan(us, change="leave", name=us.name)["warnings"])
    assert plan(us, change="leave", name=eu.name)["warnings"][0].startswith(f"{moving}eu to us, so")
    assert "needs --failover" in plan(us, change="remove", name=eu.name)["warnings"][0]

    assert client_of(eu).ask(Op.LEAVE, eu.name)[0] == Op.OK
    cluster.run_until(lambda: eu.node.ended == "left", limit_ms=60_000)
    rest(cluster)
    assert roles(us) == [(True, False, False), (False, True, True)]
    run_ms(cluster, 10_000)
    assert client_of(us).ask(Op.STATUS, None)[2]["regions"][1]["lag_seconds"] < 3, "or no backup would be complete"
    waiting = plan(us, change="join", weight=1, zone="eu")
    assert waiting["partitions"] == 0
    assert waiting["warnings"][0] == "the primary region, eu, serves nothing until it has 3 hosts"
    assert waiting["survives"][0] == {"region": "eu", "before": None, "after": None}

    open_region(cluster, "eu", 2)
    assert roles(us) == [(True, False, False), (False, True, True)]
    third = plan(us, change="join", weight=1, zone="eu")
    assert third["partitions"] == 3 * cluster.facts.partitions
    assert third["warnings"][0].startswith(f"{moving}us to eu")
    assert third["survives"][-1] == {"region": None, "before": 0, "after": 1}
    cluster.add("third", zone="eu")
    rest(cluster)
    assert roles(us) == [(True, True, True), (False, False, True)]
