"""Scenarios in which a scan must count seats and not hosts, or a majority and not R."""

from dynafast.core.transfer.receiver import TransferReceiver
from dynafast.protocol import ATOMIC_PREFIX, Op, cursor_at
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import KEY, NOTICED_S, ScenarioCluster, shaped
from dynafast.sim.scenarios.handoff import NEVER_NS


@shaped(nodes=1)
def scan_while_a_second_node_joins(cluster: ScenarioCluster) -> None:
    """The first node still has all seats. It is a quorum by itself, for scans as for gets."""
    [first] = cluster.hosts
    cluster.put(first, KEY, b"value")
    joiner = cluster.join()
    joiner.starved = True
    cluster.until(lambda: first.node.cluster.view.most == 2, "the second node is a member")
    cluster.get(first, KEY)
    cluster.expect(_scan(cluster, first) == [KEY], "the scan succeeds")
    joiner.starved = False


@shaped(nodes=4, r=3, w=1)
def scan_without_the_seat_of_a_leaving_node(cluster: ScenarioCluster) -> None:
    """One node leaves and one is removed, so two hosts will remain. The leaving one still has a seat and a write."""
    (leaver, one, two), [dead] = cluster.holders(KEY), cluster.others(KEY)
    takes = [host.node.runner.component(TransferReceiver) for host in cluster.hosts]
    for take in takes:
        take._next_ns = NEVER_NS
    cluster.leave(leaver, at=one)
    cluster.bury(dead, at=one, after_s=NOTICED_S, accept_loss=True)
    cluster.wait(2)
    cluster.part([leaver])
    cluster.put(leaver, KEY, b"value")
    cluster.expect(_scan(cluster, two) is None, "two of three seats are no quorum")
    for take in takes:
        take._next_ns = 0
    cluster.unite()
    cluster.join()


@shaped(nodes=3, r=1, w=3)
def atomic_scan_at_a_stale_replica(cluster: ScenarioCluster) -> None:
    """One replica misses an atomic key, and then runs alone. It is a read quorum only for ordinary keys."""
    one, two, stale = cluster.hosts
    cluster.cut_off([stale])
    cluster.expect(cluster.change(one, KEY, "set", b"value")[0] == Op.OK, "two replicas agree")
    cluster.kill(one, two)
    cluster.wait(NOTICED_S)
    cluster.expect(_scan(cluster, stale) == [], "ordinary keys can be listed")
    listings: list[dict[str, object]] = [{"prefix": ATOMIC_PREFIX}, {"atomic": True}, {"atomic": True, "r": 1}]
    for options in listings:
        cluster.expect(cluster.ask(stale, Op.SCAN, options)[0] == Op.ERROR, f"one replica is no majority for {options}")


def _scan(cluster: ScenarioCluster, host: Host) -> list[bytes] | None:
    """Return the keys of the page that begins with the partition of `KEY`; None if it fails."""
    cursor = cursor_at(cluster.sim.facts.cluster, cluster.partition(KEY), b"")
    response = cluster.ask(host, Op.SCAN, {"cursor": cursor})
    return response[2]["keys"] if response[0] == Op.OK else None
