"""Changes of membership respect free space, and a departure can be cancelled. The simulator has the races."""

import pytest

from dynafast.core.admin.status import NEARLY_FULL
from dynafast.core.transfer.receiver import TransferReceiver
from dynafast.protocol import Op
from tests.core.harness import Cluster
from tests.core.load import at_rest, check_nothing_left_over, check_nothing_lost
from tests.core.members import ask, filled, plan, seats
from tests.core.stories import run_ms


def stored(member):
    return member.store.usage()[1]


def with_disks(growth):
    """Return four nodes with disks for *growth* times their mean data, and their load."""
    cluster, load = filled(4, keys=600)
    for member in cluster.members:
        member.store.capacity = int(growth * sum(map(stored, cluster.members)) / 4)
    run_ms(cluster, 2000)
    return cluster, load


def is_paused(member):
    return bool((member.node.runner.component(TransferReceiver).metrics()["streaming"] or {}).get("paused"))


def test_a_change_that_just_fits_never_pauses():
    cluster, _ = with_disks(1.6)
    planned = plan(cluster, change="leave", name="n3")
    assert planned["warnings"] == []
    ask(cluster, 0, Op.LEAVE, "n3")
    cluster.run_until(lambda: cluster.members[3].node.ended or any(map(is_paused, cluster.members)), limit_ms=60_000)
    assert cluster.members[3].node.ended == "left"
    for disk, member in zip(planned["disks"], cluster.members[:3], strict=True):
        assert (disk["nodes"], disk["bytes_after"]) == ([member.name], pytest.approx(stored(member), rel=0.1))


def test_a_departure_that_does_not_fit_is_announced_pauses_and_can_be_cancelled():
    cluster, load = with_disks(1.1)
    before, others = seats(cluster), cluster.members[:3]
    assert len(plan(cluster, change="leave", name="n3")["warnings"]) == 3
    ask(cluster, 0, Op.LEAVE, "n3")
    cluster.run_until(lambda: all(map(is_paused, others)), limit_ms=60_000)
    run_ms(cluster, 3000)
    assert all(stored(member) < 1.1 * member.store.capacity for member in others)
    members = ask(cluster, 3, Op.STATUS, None)[2]["members"]
    assert [member["warnings"] for member in members] == [[NEARLY_FULL]] * 3 + [[]]
    assert plan(cluster, change="weight", name="n0", weight=1)["warnings"], "a plan includes what has yet to move"
    cluster.members[3].store.capacity = None
    for _ in range(2):
        assert ask(cluster, 0, Op.STAY, "n3")[0] == Op.OK
    load.run(lambda: at_rest(cluster))
    assert (seats(cluster), len(load.failed)) == (before, 0)
    check_nothing_lost(cluster, load)
    check_nothing_left_over(cluster)


def test_a_plan_adds_up_the_workers_of_one_disk():
    cluster = Cluster(3)
    cluster.add("worker", host="n0")
    for member in cluster.members:
        member.store.capacity = 10**9
    cluster.run_until(lambda: at_rest(cluster), limit_ms=60_000)
    run_ms(cluster, 2000)
    disks = plan(cluster, change="join", weight=1)["disks"]
    assert [disk["nodes"] for disk in disks] == [["n0", "worker"], ["n1"], ["n2"], []]


def test_a_cancellation_is_refused_for_a_node_that_has_left():
    cluster = Cluster(4)
    ask(cluster, 0, Op.LEAVE, "n3")
    cluster.run_until(lambda: cluster.members[3].node.ended, limit_ms=60_000)
    assert "let it join" in ask(cluster, 1, Op.STAY, "n3")[3]
