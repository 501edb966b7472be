"""Scenarios about ranges of ordinary items. Those about atomic items are in `dynafast.sim.scenarios.ballots`."""

from dynafast._ext.keys import item_key
from dynafast.protocol import Op
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import ScenarioCluster

KEY = b"cart"
ITEM = item_key(KEY, b"item")


def range_at_a_stale_replica(cluster: ScenarioCluster) -> None:
    """The coordinator has missed all items, so its slice reaches further than those of the others. No item is lost."""
    stale, writer, _ = cluster.holders(ITEM)
    names = [b"a", b"b", b"c", b"d", b"e"]
    stale.disk.full = True
    for name in names:
        cluster.put(writer, item_key(KEY, name), b"value")
    cluster.expect(_names(cluster, stale, limit=2) == names, "each item comes once")
    cluster.expect(_names(cluster, stale, limit=2, reverse=True) == names[::-1], "each item comes once, backwards")


def range_over_a_missed_delete(cluster: ScenarioCluster) -> None:
    """The coordinator has missed the deletion of an item. The tombstones of the others hide its value."""
    stale = _miss_delete(cluster)
    cluster.expect(_names(cluster, stale) == [], "the deleted item is not shown")


def range_while_a_tombstone_is_collected(cluster: ScenarioCluster) -> None:
    """The coordinator has read a deleted value. The other replicas respond only after the tombstone is collected."""
    stale = _miss_delete(cluster)
    cluster.wait(60)
    others = [host for host in cluster.holders(ITEM) if host is not stale]
    for host in others:
        host.disk.ranges_paused = True
    answers = cluster.send(stale, Op.RANGE, KEY, {"timeout": 60_000})
    cluster.until(lambda: any(host.node.coordinator.has_work for host in others), "another replica holds a SLICE back")
    stale.disk.full = False
    cluster.until(lambda: not any(cluster.stores(host, ITEM) for host in others), "the tombstone is collected")
    for host in others:
        host.disk.ranges_paused = False
    cluster.until(lambda: answers, "the range read ends")
    cluster.expect(answers[0] and answers[0][0] == Op.OK and answers[0][2][0] == [], f"no item is shown: {answers}")


def _miss_delete(cluster: ScenarioCluster) -> Host:
    """Write and delete `ITEM`. Return the replica that has missed the deletion; its disk is still full."""
    stale, writer, _ = cluster.holders(ITEM)
    seen = cluster.put(writer, ITEM, b"value", w=3)
    stale.disk.full = True
    cluster.put(writer, ITEM, None, seen, pw=2)
    return stale


def _names(cluster: ScenarioCluster, host: Host, **options: object) -> list[bytes]:
    """Return the names of all items of `KEY`, page by page."""
    names: list[bytes] = []
    cursor = None
    while True:
        rows, cursor, *_ = cluster.ok(host, Op.RANGE, KEY, {**options, "cursor": cursor})
        names += [row[0] for row in rows]
        if cursor is None:
            return names
