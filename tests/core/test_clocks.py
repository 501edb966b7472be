"""What nodes make of the clocks of their peers. The simulator has the scenarios (`dynafast.sim.scenarios.clocks`)."""

import pytest

from dynafast._ext.clock import from_ms, to_ms
from dynafast.core.cluster import identity
from dynafast.core.health.timekeeper import Timekeeper
from dynafast.protocol import Op, messages
from tests.core.harness import EPOCH_MS, MS, Cluster, Member, Pipe
from tests.core.stories import run_ms

DAY_MS = 86_400_000


def skew(cluster: Cluster, monkeypatch: pytest.MonkeyPatch, **skews_ms: int) -> None:
    def enter(member: Member) -> None:
        member.node.at(cluster.now_ns, EPOCH_MS + cluster.now_ns // MS + skews_ms.get(member.name, 0))

    monkeypatch.setattr(cluster, "enter", enter)


def days_ahead(cluster: Cluster) -> set[int]:
    return {round((to_ms(member.node.coordinator.time) - EPOCH_MS) / DAY_MS) for member in cluster.members}


def warnings(cluster: Cluster, name: str) -> list[str]:
    members = cluster.client(0).ask(Op.STATUS, None)[2]["members"]
    return next(member["warnings"] for member in members if member["name"] == name)  # type: ignore[no-any-return]


def test_a_wrong_clock_is_logged_once_and_shown_at_every_node(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(3)
    skew(cluster, monkeypatch, n2=3 * DAY_MS)
    run_ms(cluster, 1500)
    assert warnings(cluster, "n2") == ["the system clock is 3 days ahead of the cluster's time: correct it"]
    clock = cluster.client(2).ask(Op.STATUS, None)[2]["clock"]
    assert clock == {"offset_ms": pytest.approx(3 * DAY_MS, abs=10), "verified": True, "wrong": True}
    skew(cluster, monkeypatch)
    run_ms(cluster, 1000)
    assert warnings(cluster, "n2") == []
    assert [event for event, _ in cluster.members[2].events if "clock" in event] == ["clock.wrong", "clock.ok"]


def test_the_workers_of_a_host_have_one_vote(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(3)
    for name in ("w1", "w2"):
        cluster.add(name, host="n0")
    cluster.settle()
    skew(cluster, monkeypatch, n0=DAY_MS, w1=DAY_MS, w2=DAY_MS)
    run_ms(cluster, 2000)
    assert days_ahead(cluster) == {0}
    skew(cluster, monkeypatch, n0=DAY_MS, w1=DAY_MS, w2=DAY_MS, n1=DAY_MS)
    run_ms(cluster, 2000)
    assert days_ahead(cluster) == {1}


@pytest.mark.parametrize("clock", [None, [], [-1, 0, True, 0], [2**63, 0, True, 0], ["a", 0, True, 0], [0, 0, 1, 0]])
def test_a_malformed_report_changes_nothing(clock: object) -> None:
    cluster = Cluster(3)
    node = cluster.members[0].node
    peer = node.cluster.linked_peers()[0]
    heartbeat = messages.Ping().decode_response({"time": 2**64 - 1, "clock": clock})
    node.runner.component(Timekeeper).hear(peer, heartbeat, cluster.now_ns)
    run_ms(cluster, 300)
    assert days_ahead(cluster) == {0}


def test_an_epoch_from_the_far_future_is_refused() -> None:
    cluster = Cluster(3)
    state = cluster.members[0].node.cluster
    state.follow_epoch(from_ms(EPOCH_MS + DAY_MS))
    run_ms(cluster, 50)
    assert state.replica.epoch == 0


@pytest.mark.parametrize(("role", "name", "warns"), [("peer", "n7", 1), ("client", "n7", 0), ("peer", "\x1b[2J", 0)])
def test_a_member_of_another_cluster_causes_one_warning(role: str, name: str, warns: int) -> None:
    cluster = Cluster(1)
    member = cluster.members[0]
    for _ in range(3):
        assert Pipe(member).hello(role=role, cluster=bytes(16), name=name)[2] == "wrong-cluster"
    assert [text[:21] for text in warnings(cluster, "n0")] == ["n7 of another cluster"] * warns
    assert sum(event == "cluster.foreign-caller" for event, _ in member.events) == warns


@pytest.mark.parametrize(
    ("size", "is_provisional", "to", "ended"),
    [(1, True, bytes(8), "disputed"), (1, True, None, None), (1, False, bytes(8), None), (2, True, bytes(8), None)],
)
def test_another_cluster_ends_only_a_lone_node_that_nobody_has_asked_to_create_one(size, is_provisional, to, ended):
    member = Cluster(size).members[0]
    if is_provisional:
        identity.save_provisional(member.node.cluster.store)
    assert Pipe(member).hello(role="peer", cluster=bytes(16), name="n7", to=to)[2] == "wrong-cluster"
    assert member.node.ended == ended
