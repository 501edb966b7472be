"""Scenarios in which a scan must count seats and not hosts, or a majority and not R."""

from dynafast.core.transfer.receiver import Take
from dynafast.protocol import ATOMIC_PREFIX, Op, cursor_at
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import KEY, NOTICED_S, Stage, shaped
from dynafast.sim.scenarios.handoff import NEVER_NS


@shaped(nodes=1)
def scan_while_a_second_node_joins(stage: Stage) -> None:
    """The first node still has all seats. It is a quorum by itself, for scans as for gets."""
    [first] = stage.hosts
    stage.put(first, KEY, b"value")
    joiner = stage.join()
    joiner.starved = True
    stage.until(lambda: first.node.cluster.view.most == 2, "the second node is a member")
    stage.get(first, KEY)
    stage.expect(_scan(stage, first) == [KEY], "the scan succeeds")
    joiner.starved = False


@shaped(nodes=4, r=3, w=1)
def scan_without_the_seat_of_a_leaving_node(stage: Stage) -> None:
    """One node leaves and one is removed, so two hosts will remain. The leaving one still has a seat and a write."""
    (leaver, one, two), [dead] = stage.holders(KEY), stage.others(KEY)
    takes = [host.node.runner.task(Take) for host in stage.hosts]
    for take in takes:
        take._next_ns = NEVER_NS
    stage.leave(leaver, at=one)
    stage.bury(dead, at=one, after_s=NOTICED_S, accept_loss=True)
    stage.wait(2)
    stage.part([leaver])
    stage.put(leaver, KEY, b"value")
    stage.expect(_scan(stage, two) is None, "two of three seats are no quorum")
    for take in takes:
        take._next_ns = 0
    stage.unite()
    stage.join()


@shaped(nodes=3, r=1, w=3)
def atomic_scan_at_a_stale_replica(stage: Stage) -> None:
    """One replica misses an atomic key, and then runs alone. It is a read quorum only for ordinary keys."""
    one, two, stale = stage.hosts
    stage.take_down(stale)
    stage.expect(stage.change(one, KEY, "set", b"value")[0] == Op.OK, "two replicas agree")
    stage.kill(one, two)
    stage.start(stale)
    stage.wait(NOTICED_S)
    stage.expect(_scan(stage, stale) == [], "ordinary keys can be listed")
    listings: list[dict[str, object]] = [{"prefix": ATOMIC_PREFIX}, {"atomic": True}, {"atomic": True, "r": 1}]
    for options in listings:
        stage.expect(stage.ask(stale, Op.SCAN, options)[0] == Op.ERROR, f"one replica is no majority for {options}")


def _scan(stage: Stage, host: Host) -> list[bytes] | None:
    """Return the keys of the page that begins with the partition of `KEY`; None if it fails."""
    cursor = cursor_at(stage.sim.facts.cluster, stage.partition(KEY), b"")
    response = stage.ask(host, Op.SCAN, {"cursor": cursor})
    return response[2]["keys"] if response[0] == Op.OK else None
