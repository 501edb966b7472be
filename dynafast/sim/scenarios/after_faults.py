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
from dynafast.sim.scenarios.cluster import KEY, SLOW, Stage, shaped
from dynafast.sim.scenarios.feed import FeedStage
from dynafast.sim.workloads.programs import Program

OTHER = b"other"
DAY_MS = 86_400_000


@shaped(nodes=3)
def put_after_a_join(stage: Stage) -> None:
    """A fourth host joins. A put still needs W hosts."""
    stage.grow()
    stage.put(stage.holders(KEY)[0], KEY, b"value")


@shaped(nodes=4)
def late_receipt_after_a_join(stage: Stage) -> None:
    """A receipt that counts a fallback arrives late, after a join and beside the loss of a disk. The hint is there."""
    stage.grow()
    (host, *away), bystander = stage.holders(KEY), stage.others(KEY)[1]
    stage.take_down(*away, bystander)
    check = put_with_late_receipt(stage, host)
    stage.sim.lose_records(bystander)
    stage.wait(0.5)
    check()


def put_with_late_receipt(stage: Stage, host: Host) -> Callable[[], None]:
    """Write `KEY`, and return a function that lets the response arrive."""
    history = stage.history(KEY)
    write = history.begin_write(b"late receipt....", b"value", NOTHING, overwrite=False, client="story")
    response = stage.ask(host, Op.PUT, KEY, write.value, None, write.id, None)
    stage.expect(told(response) == "ok", f"the put succeeds: {response}")
    (actor, counter, time), receipt = response[2], response[5]

    def arrive() -> None:
        judge.acknowledge(history, write, (actor, counter), time, strict=False)
        invariants.check_receipt(stage.sim, history, write, receipt)

    return arrive


@shaped(group=False)
def scan_after_a_lost_tail(stage: Stage) -> None:
    """A replica loses one write in a power cut. Then it misses a write of another key, which a scan must list."""
    lose_a_write(stage, OTHER)
    stage.heal()
    _scan_at_a_stale_replica(stage)


def lose_a_write(stage: Stage, key: bytes) -> list[Host]:
    """In durability ``interval``, let two replicas acknowledge a write and one lose it. Return the three replicas."""
    loser, _, third = replicas = stage.holders(key)
    stage.wait(2)
    loser.slow, third.disk.full = SLOW, True
    stage.put(loser, key, b"lost", sloppy=False)
    stage.wait(0.01)
    stage.sim.cut_power(loser, whole_tail=True)
    loser.slow = 1
    stage.expect(not stage.stores(loser, key), "the power cut takes the write")
    return replicas


def scan_after_an_expiry(stage: Stage) -> None:
    """One value of a key expires, and another is deleted. A scan must list the key for its third."""
    host = stage.holders(KEY)[0]
    stage.put(host, KEY, b"expired", ttl=100)
    stage.wait(1)
    stage.put(host, KEY, None, stage.put(host, KEY, b"deleted"))
    stage.rest()
    _scan_at_a_stale_replica(stage)


def _scan_at_a_stale_replica(stage: Stage) -> None:
    writer, stale, _ = stage.holders(KEY)
    stage.part([stale], [writer])
    stage.put(writer, KEY, b"value")
    reading, times = stage.history(KEY).begin_read(), 0
    page: dict[str, Any] = {}
    while not page or page["cursor"] is not None:
        page = stage.ok(stale, Op.SCAN, {"cursor": page.get("cursor")})
        times += page["keys"].count(KEY)
    judge.check_listed(stage.history(KEY), reading, times, strict=True)


def feed_after_a_restored_directory(stage: FeedStage) -> None:
    """A restored directory takes back a write of one key. The feed must deliver the deletion of another."""
    host = stage.hosts[0]
    copy = host.disk.copy()
    stage.put(host, OTHER, b"taken back", w=3)
    host.kill()
    stage.sim.restore_directory(host, copy)
    stage.heal()
    _delete_while_the_consumer_is_away(stage)


def feed_of_a_value_with_a_ttl(stage: FeedStage) -> None:
    """A value with ten minutes to live is deleted. The feed must deliver that, although the value would expire."""
    _delete_while_the_consumer_is_away(stage, ttl=600_000)


def _delete_while_the_consumer_is_away(stage: FeedStage, **options: Any) -> None:
    seen = stage.put(stage.hosts[0], KEY, b"value", **options)
    stage.follow(1)
    stage.put(stage.hosts[0], KEY, None, seen)
    stage.until(lambda: not any(stage.stores(host, KEY) for host in stage.hosts), "the tombstone is collected")


@shaped(nodes=4)
def put_at_an_untold_removed_node(stage: Stage) -> None:
    """A removed node starts alone, and cannot know of its removal. It must refuse a put that needs two hosts."""
    removed, program = stage.holders(KEY)[0], Program(stage.sim, "program")
    stage.bury(removed, at=stage.besides(removed)[0], after_s=5)
    stage.kill(*stage.hosts)
    stage.start(removed)
    stage.wait(5)
    with suppress(DynafastError):
        receipt = program.call(lambda call: call.put(KEY, b"value")).receipt
        stage.expect(False, f"the put fails, instead of returning {receipt}")
    program.stop()


def overwrites_after_a_leap(stage: Stage) -> None:
    """All clocks leap by a day, and the nodes follow. Later, timestamps order the writes of two sides again."""
    for host in stage.hosts:
        host.set_clock(DAY_MS)
    stage.wait(15)
    here, there, _ = stage.split(KEY)
    stage.put(there, KEY, b"earlier")
    stage.wait(2)
    stage.put(here, KEY, b"later", overwrite=True)
