"""Scenarios in which a fault has an excuse, and what follows has none. The checks must notice a bug there.

They leave the judgement to those checks, and expect no outcome themselves unless no history can tell.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from dynafast.errors import DynafastError
from dynafast.protocol import Op
from dynafast.sim.checks import invariants, judge
from dynafast.sim.checks.history import NOTHING
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import KEY, SLOW, ScenarioCluster, shaped
from dynafast.sim.scenarios.feed import FeedCluster
from dynafast.sim.workloads.programs import Program

OTHER = b"other"
DAY_MS = 86_400_000


@shaped(nodes=3)
def put_after_a_join(cluster: ScenarioCluster) -> None:
    """A fourth host joins. A put still needs W hosts."""
    cluster.grow()
    cluster.put(cluster.holders(KEY)[0], KEY, b"value")


@shaped(nodes=4)
def late_receipt_after_a_join(cluster: ScenarioCluster) -> None:
    """A receipt that counts a fallback arrives late, after a join and beside the loss of a disk. The hint is there."""
    cluster.grow()
    (host, *away), bystander = cluster.holders(KEY), cluster.others(KEY)[1]
    cluster.take_down(*away, bystander)
    check = put_with_late_receipt(cluster, host)
    cluster.sim.lose_records(bystander)
    cluster.wait(0.5)
    check()


def put_with_late_receipt(cluster: ScenarioCluster, host: Host) -> Callable[[], None]:
    """Write `KEY`, and return a function that lets the response arrive."""
    history = cluster.history(KEY)
    write = history.begin_write(b"late receipt....", b"value", NOTHING, overwrite=False, client="story")
    response = cluster.ask(host, Op.PUT, KEY, write.value, None, write.id, None)
    cluster.expect(told(response) == "ok", f"the put succeeds: {response}")
    (actor, counter, time), receipt = response[2], response[5]

    def arrive() -> None:
        judge.acknowledge(history, write, (actor, counter), time, strict=False)
        invariants.check_receipt(cluster.sim, history, write, receipt)

    return arrive


@shaped(group=False)
def scan_after_a_lost_tail(cluster: ScenarioCluster) -> None:
    """A replica loses one write in a power cut. Then it misses a write of another key, which a scan must list."""
    lose_a_write(cluster, OTHER)
    cluster.heal()
    _scan_at_a_stale_replica(cluster)


def lose_a_write(cluster: ScenarioCluster, key: bytes) -> list[Host]:
    """In durability ``interval``, let two replicas acknowledge a write and one lose it. Return the three replicas."""
    loser, _, third = replicas = cluster.holders(key)
    cluster.wait(2)
    loser.slow, third.disk.full = SLOW, True
    cluster.put(loser, key, b"lost", sloppy=False)
    cluster.wait(0.01)
    cluster.sim.cut_power(loser, whole_tail=True)
    loser.slow = 1
    cluster.expect(not cluster.stores(loser, key), "the power cut takes the write")
    return replicas


def scan_after_an_expiry(cluster: ScenarioCluster) -> None:
    """One value of a key expires, and another is deleted. A scan must list the key for its third."""
    host = cluster.holders(KEY)[0]
    cluster.put(host, KEY, b"expired", ttl=100)
    cluster.wait(1)
    cluster.put(host, KEY, None, cluster.put(host, KEY, b"deleted"))
    cluster.rest()
    _scan_at_a_stale_replica(cluster)


def _scan_at_a_stale_replica(cluster: ScenarioCluster) -> None:
    writer, stale, _ = cluster.holders(KEY)
    cluster.part([stale], [writer])
    cluster.put(writer, KEY, b"value")
    reading, times = cluster.history(KEY).begin_read(), 0
    page: dict[str, Any] = {}
    while not page or page["cursor"] is not None:
        page = cluster.ok(stale, Op.SCAN, {"cursor": page.get("cursor")})
        times += page["keys"].count(KEY)
    judge.check_listed(cluster.history(KEY), reading, times, strict=True)


def feed_after_a_restored_directory(cluster: FeedCluster) -> None:
    """A restored directory takes back a write of one key. The feed must deliver the deletion of another."""
    host = cluster.hosts[0]
    copy = host.disk.copy()
    cluster.put(host, OTHER, b"taken back", w=3)
    host.kill()
    cluster.sim.restore_directory(host, copy)
    cluster.heal()
    _delete_while_the_consumer_is_away(cluster)


def feed_of_a_value_with_a_ttl(cluster: FeedCluster) -> None:
    """A value with ten minutes to live is deleted. The feed must deliver that, although the value would expire."""
    _delete_while_the_consumer_is_away(cluster, ttl=600_000)


def _delete_while_the_consumer_is_away(cluster: FeedCluster, **options: Any) -> None:
    seen = cluster.put(cluster.hosts[0], KEY, b"value", **options)
    cluster.follow(1)
    cluster.put(cluster.hosts[0], KEY, None, seen)
    cluster.until(lambda: not any(cluster.stores(host, KEY) for host in cluster.hosts), "the tombstone is collected")


@shaped(nodes=4)
def put_at_an_untold_removed_node(cluster: ScenarioCluster) -> None:
    """A node is cut off, and cannot know that it is removed. It must refuse a put that needs two hosts."""
    removed, program = cluster.holders(KEY)[0], Program(cluster.sim, "program")
    cluster.cut_off([removed])
    removed.counts = False
    cluster.wait(5)
    cluster.operate(cluster.besides(removed)[0], Op.REMOVE, removed.name, False)
    cluster.sim.forget(removed)
    cluster.kill(*cluster.hosts)
    cluster.wait(5)
    with suppress(DynafastError):
        receipt = program.call(lambda call: call.put(KEY, b"value")).receipt
        cluster.expect(False, f"the put fails, instead of returning {receipt}")
    program.stop()


def overwrites_after_a_leap(cluster: ScenarioCluster) -> None:
    """All clocks leap by a day, and the nodes follow. Later, timestamps order the writes of two sides again."""
    for host in cluster.hosts:
        host.set_clock(DAY_MS)
    cluster.wait(15)
    here, there, _ = cluster.split(KEY)
    cluster.put(there, KEY, b"earlier")
    cluster.wait(2)
    cluster.put(here, KEY, b"later", overwrite=True)
