"""A plan tells what a change then moves; weights are shares of the data."""

from collections import Counter
from typing import Any

import pytest

from dynafast.protocol import Op
from dynafast.sim.scenarios.cluster import ScenarioCluster
from tests.core.harness import Cluster
from tests.core.load import Load, at_rest
from tests.core.members import plan, seats


def test_plan_of_a_weight_is_what_then_moves() -> None:
    cluster = Cluster(5, partitions=64)
    load = Load(cluster)
    load.fill(300)
    planned = plan(cluster, change="weight", name="n2", weight=3)
    before = seats(cluster)
    assert cluster.client(0).ask(Op.WEIGHT, "n2", 3)[0] == Op.OK
    cluster.run_until(lambda: at_rest(cluster), limit_ms=60_000)
    after = seats(cluster)
    gained = {name: len(after[name] - before[name]) for name in after if after[name] - before[name]}
    found = Counter[str]()
    for move in planned["moves"]:
        found[move["to"]] += move["partitions"]
    assert dict(found) == gained
    assert planned["partitions"] == sum(gained.values())
    assert planned["bytes"] > 0
    assert planned["bytes"] == sum(move["bytes"] for move in planned["moves"])


@pytest.mark.parametrize("change", ["leave", "remove"])
def test_plan_of_a_leave_names_who_takes_over(change: str) -> None:
    cluster = Cluster(5)
    planned = plan(cluster, change=change, name="n4")
    assert "n4" in {move["from"] for move in planned["moves"]}
    assert "n4" not in {move["to"] for move in planned["moves"]}
    assert planned["partitions"] >= len(seats(cluster)["n4"])
    assert planned["warnings"] == []


def test_plan_of_a_leave_below_the_replicas_warns() -> None:
    assert "2 hosts for 3 replicas" in plan(Cluster(3), change="leave", name="n2")["warnings"][0]


def test_plan_of_a_join_counts_what_the_new_node_gets() -> None:
    planned = plan(Cluster(5, partitions=64), change="join", weight=2)
    to_new = sum(move["partitions"] for move in planned["moves"] if move["to"] is None)
    assert abs(to_new - 64 * 3 * 2 / 7) <= 5


@pytest.mark.slow
def test_plan_of_a_join_names_the_machines_that_are_alone_in_their_zones() -> None:
    stage = ScenarioCluster(nodes=3, zones=3, partitions=16)
    stage.begin()

    def planned(**zone: str) -> Any:
        return stage.ok(stage.hosts[0], Op.PLAN, {"change": "join", "weight": 1, **zone})

    assert planned(zone="z0")["warnings"] == [
        "host n1 holds all the data, since zone z1 has no other host",
        "host n2 holds all the data, since zone z2 has no other host",
    ]
    assert [move["from"] for move in planned(zone="z0")["moves"]] == ["n0"]
    assert planned(zone="another")["warnings"] == []
    assert "pass --zone" in planned()["warnings"][0]
    assert plan(Cluster(3), change="join", weight=1)["warnings"] == []


@pytest.mark.parametrize("how", ["upgrade", "leave", "remove"])
def test_plan_shows_what_moves_when_the_last_member_of_0_6_0_goes(how: str) -> None:
    stage = ScenarioCluster(nodes=5, zones=3, partitions=32)
    stage.begin()
    asked, *_, last = stage.hosts
    last.runs_0_6 = True
    stage.restart(last)
    stage.rest()

    def places() -> set[tuple[str, int]]:
        return {(host.name, seat.partition) for host in stage.hosts for seat in host.node.cluster.own_seats()}

    assert asked.node.cluster.warnings[0].endswith("as long as any member runs release 0.6.0")
    before = places()
    planned = stage.ok(asked, Op.PLAN, {"change": how} | ({} if how == "upgrade" else {"name": last.name}))
    if how == "upgrade":
        last.runs_0_6 = False
        stage.restart(last)
    elif how == "leave":
        stage.leave(last, at=asked)
        stage.until(lambda: last not in stage.hosts, "the node has left")
    else:
        stage.bury(last, at=asked, after_s=10)
    stage.rest()
    found = Counter[str]()
    for move in planned["moves"]:
        found[move["to"]] += move["partitions"]
    assert found == Counter(name for name, _ in places() - before) != Counter()
    assert planned["warnings"][-1] == "host n2 holds all the data, since zone z2 has no other host"
    assert asked.node.cluster.warnings == ()
    assert stage.ok(asked, Op.PLAN, {"change": "upgrade"})["moves"] == []


@pytest.mark.parametrize(
    ("change", "code"),
    [
        ({"change": "join", "weight": 1, "zone": "a b"}, "bad-request"),
        ({"change": "leave", "name": "n1", "zone": "z"}, "bad-request"),
        ({"change": "leave", "name": "n9"}, "unknown-node"),
        ({"change": "upgrade", "name": "n1"}, "bad-request"),
        ({"change": "grow"}, "bad-request"),
        ({"change": "join", "weight": 0}, "bad-request"),
        ({"change": "join", "weight": 1, "name": "x"}, "bad-request"),
        ({"change": "weight", "name": "n1", "weight": "2"}, "bad-request"),
        (7, "bad-request"),
    ],
)
def test_bad_plans_are_refused(change: object, code: str) -> None:
    assert Cluster(2).client(0).ask(Op.PLAN, change)[2] == code


@pytest.mark.slow
def test_of_eight_nodes_one_of_weight_two_serves_twice_as_much() -> None:
    """First places by share, give or take one; replicas within 8 %; everybody has what it should."""
    cluster = Cluster(7, partitions=1024)
    cluster.add("heavy", weight=2)
    cluster.run_until(lambda: at_rest(cluster), limit_ms=60_000)
    firsts = Counter[str]()
    for holders in cluster.members[0].node.cluster.view.holders:
        firsts[holders[0].name] += 1
    replicas = {name: len(partitions) for name, partitions in seats(cluster).items()}
    share = 1024 / 9
    assert abs(firsts["heavy"] - 2 * share) <= 1
    assert all(abs(firsts[f"n{number}"] - share) <= 1 for number in range(7))
    others = sum(replicas[f"n{number}"] for number in range(7)) / 7
    assert 2 * 0.92 <= replicas["heavy"] / others <= 2 * 1.08
