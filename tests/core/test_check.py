"""CHECK finds what is not as it should be, in time, and nothing else."""

from typing import Any

from dynafast.core.membership.gossip import Gossip
from dynafast.protocol import Op
from dynafast.sim.registry import injected
from tests.core.harness import Cluster
from tests.core.stories import hints, holders, keys_of, okey, partition_of, pause, put, record, run_ms


def check(cluster: Cluster, number: int = 0) -> dict[str, Any]:
    answer = cluster.client(number).ask(Op.CHECK, wait_ms=10_000)
    assert answer[0] == Op.OK, answer
    found: dict[str, Any] = answer[2]
    return found


def test_a_cluster_at_rest_is_clean_asked_at_any_node() -> None:
    cluster = Cluster(5)
    put(cluster.client(0), b"key", b"value", w=3)
    for number in range(5):
        assert check(cluster, number) == {"partitions": 16, "divergent": [], "unreachable": [], "hints": 0}


def test_a_lone_node_is_clean() -> None:
    assert check(Cluster(1)) == {"partitions": 16, "divergent": [], "unreachable": [], "hints": 0}


@injected(["skip-repair"])
def test_a_node_that_is_down_is_unreachable_and_the_other_replicas_are_compared_without_it() -> None:
    cluster = Cluster(5)
    down = cluster.members[4]
    cluster.kill(down)
    found = check(cluster)
    assert (found["unreachable"], found["divergent"]) == ([down.name], [])
    key = keys_of(cluster, down)[0]
    other = next(member for member in holders(cluster, key) if member is not down)
    other.node.cluster.replica.merge(okey(key), record(1))
    found = check(cluster)
    assert (found["unreachable"], found["divergent"]) == ([down.name], [partition_of(cluster, key)])


def test_a_node_that_hangs_is_unreachable_in_time() -> None:
    cluster = Cluster(5)
    pause(cluster, cluster.members[4])
    start_ns = cluster.now_ns
    assert check(cluster)["unreachable"] == [cluster.members[4].name]
    assert cluster.now_ns - start_ns < 10_000_000_000


@injected(["skip-repair"])
def test_replicas_that_differ_are_divergent() -> None:
    cluster = Cluster(3)
    holders(cluster, b"key")[0].node.cluster.replica.merge(okey(b"key"), record(1))
    assert check(cluster, 2)["divergent"] == [partition_of(cluster, b"key")]


def test_hints_that_wait_are_counted_wherever_they_are() -> None:
    cluster = Cluster(5)
    key = keys_of(cluster, cluster.members[4])[0]
    cluster.kill(cluster.members[4])
    put(cluster.client(0), key, b"value", w=3)
    assert hints(cluster) == 1
    assert check(cluster)["hints"] == 1


def test_writes_on_their_way_are_no_divergence() -> None:
    cluster = Cluster(3)
    client = cluster.client(0)
    for number in range(20):
        client.send([Op.PUT, 1000 + number, b"k%d" % number, b"v", None, number.to_bytes(16, "big"), {}])
    run_ms(cluster, 5)
    assert check(cluster, 1)["divergent"] == []


def test_a_handover_is_incomplete_until_the_checking_node_has_heard_of_it(monkeypatch):
    cluster = Cluster(5)
    checker, heavy = cluster.members[0].node, cluster.members[4].node.cluster
    take = checker.runner.component(Gossip)._take
    stale = {**heavy.own.to_wire(), "weight": 3, "version": heavy.own.version + 1}

    def take_only_the_weight(entries):
        return take([stale if entry["id"] == heavy.own.id else entry for entry in entries])

    def stored():
        return cluster.client(0).ask(Op.STATUS, None)[2]["members"][4]["stored_partitions"]

    with monkeypatch.context() as patch:
        patch.setattr(checker.runner.component(Gossip), "_take", take_only_the_weight)
        assert cluster.client(4).ask(Op.WEIGHT, heavy.own.name, 3)[0] == Op.OK
        cluster.run_until(lambda: all(heavy.view.own))
        assert len(check(cluster)["divergent"]) >= 16 - stored() > 0
    assert (check(cluster)["divergent"], stored()) == ([], 16)
