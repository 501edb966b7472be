"""No node gets a seat before a member has reached it at its advertised address."""

import pytest

from dynafast.core.connections.links import Links
from dynafast.core.health.alarms import Alarms
from dynafast.core.transfer import claim, seating, sender
from dynafast.protocol import Op, Status
from tests.core.harness import Cluster
from tests.core.members import ask
from tests.core.stories import run_ms


@pytest.fixture
def hidden(monkeypatch):
    """Return the set of hosts whose nodes can dial out, but can be dialled only from such hosts."""
    hosts, wanted = set(), Links.wanted

    def reachable(links):
        cluster = links._cluster
        entries = cluster.membership.entries
        found = wanted(links).items()
        return {id: address for id, address in found if cluster.own.host in hosts or entries[id].host not in hosts}

    monkeypatch.setattr(Links, "wanted", reachable)
    return hosts


@pytest.mark.parametrize("replaces", [False, True])
@pytest.mark.parametrize("unchecking", ["members", "joiners"])
def test_workers_that_only_reach_each_other_get_no_seat_until_they_are_reached(
    monkeypatch, hidden, unchecking, replaces
):
    if unchecking == "members":
        for module in (sender, claim):
            monkeypatch.setattr(module, "may_seat", lambda *_: True)
    else:
        monkeypatch.setattr(seating, "is_unreached", lambda *_: False)
    cluster = Cluster(3)
    if replaces:
        cluster.kill(cluster.members.pop())
        assert ask(cluster, 0, Op.REMOVE, "n2", True)[0] == Op.OK
    hidden.add("m")
    workers = [cluster.add(f"m-{index}", host="m") for index in range(2)]
    run_ms(cluster, 6_000)
    for worker in workers:
        own = worker.node.cluster.own
        assert (own.status, own.seats) == (Status.JOINING, b"")
        [warning] = worker.node.runner.component(Alarms).sentences()
        assert f"reached this node at {own.address}" in warning
        assert [fields for event, fields in worker.events if event == "node.unreached"] == [{"problem": warning}]

    hidden.clear()
    cluster.settle()
    for worker in workers:
        assert worker.node.cluster.own.seats
        assert worker.node.runner.component(Alarms).sentences() == []


def test_a_worker_joins_a_cluster_that_has_no_other_host():
    cluster = Cluster(1)
    worker = cluster.add("worker", host="n0")
    cluster.settle()
    assert worker.node.cluster.own.seats


def test_a_node_joins_although_one_member_is_down():
    cluster = Cluster(4)
    cluster.kill(cluster.members[0])
    joiner = cluster.add("new")
    cluster.run_until(lambda: joiner.node.cluster.own.status is Status.UP)
    assert joiner.node.cluster.own.seats
    assert all(event != "node.unreached" for event, _ in joiner.events)


def test_a_worker_joins_while_every_other_host_is_dead():
    cluster = Cluster(2)
    cluster.kill(cluster.members[1])
    worker = cluster.add("worker", host="n0")
    run_ms(cluster, 6_000)
    assert worker.node.cluster.own.seats
    assert all(event != "node.unreached" for event, _ in worker.events)


def test_a_worker_that_alone_is_cut_off_from_the_other_hosts_does_not_take_them_for_dead(monkeypatch):
    def reachable(links):
        own, entries = links._cluster.own, links._cluster.membership.entries
        return {id: address for id, address in wanted(links).items() if {own.name, entries[id].name} != cut}

    cut, wanted = {"worker", "n1"}, Links.wanted
    monkeypatch.setattr(Links, "wanted", reachable)
    cluster = Cluster(2)
    worker = cluster.add("worker", host="n0")
    run_ms(cluster, 6_000)
    assert not worker.node.cluster.own.seats
    assert any(event == "node.unreached" for event, _ in worker.events)
