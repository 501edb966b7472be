"""Scenarios in which a copy could report success, and yet lack writes, have deleted values or be unusable."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any
from unittest.mock import patch

from dynafast.client.counters.layout import BASE, Series
from dynafast.client.feed.logs import LogReaders
from dynafast.client.feed.scan import Scan
from dynafast.copies import mirror
from dynafast.copies.backups.files import MAGIC, file_name
from dynafast.copies.handoff import Coverage
from dynafast.copies.jobs import Job, of_source, sleep
from dynafast.copies.listing import sweep
from dynafast.core.repair.anti_entropy import AntiEntropy
from dynafast.core.repair.hinted_handoff import HintedHandoff
from dynafast.core.repair.responses import ABSENT
from dynafast.protocol import Op
from dynafast.sim.bugs.patches import nothing
from dynafast.sim.machines.world import SECOND
from dynafast.sim.scenarios.backup import Vault
from dynafast.sim.scenarios.cluster import KEY, NOTICED_S, shaped
from dynafast.sim.scenarios.standby import Pair, stalled
from dynafast.sim.workloads.standby import (
    MirrorProcess,
    mirror_once,
    outlive_harmless_gap,
    outlive_loss,
    outlive_standbys_loss,
)


def _recopy(pair: Pair, write: Callable[[], Job[object]]) -> None:
    """Delete a mirrored key within a gap, and mirror until the copy is complete. *write* precedes the sweep."""

    def after_a_write(*given: Any) -> Job[None]:
        yield from write()
        yield from sweep(*given)

    pair.write(pair.source, b"old")
    pair.mirror()
    pair.call(pair.source, lambda call: call.delete_many([KEY], {}))
    pair.wait(1)
    pair.open_gap()
    with patch.object(mirror, "sweep", after_a_write):
        process = MirrorProcess(pair.source, pair.target)  # with `once`, it would wait for all logs anyway
        pair.as_soon_as(lambda: "the full copy is complete" in process.said, "the mirror completes its copy")
        process.kill()
    pair.compare()


def key_returns_during_the_sweep(pair: Pair) -> None:
    """A key is deleted within a gap, and written again as the mirror begins to sweep. The deleted value goes."""
    _recopy(pair, partial(of_source, lambda call: call.put(KEY, b"new", overwrite=True)))
    pair.has(pair.target, [b"new"])


@shaped(r=3)
def key_returns_at_one_replica(pair: Pair) -> None:
    """The sweep sees a failed write of a deleted key, which only the slowest log has. The deleted value goes."""

    def write() -> Job[None]:
        yield from ()
        host = pair.source.hosts[0]
        pair.plant(host, KEY, pair.source.time)
        answers = host.node.runner._handlers
        answers[Op.FEED] = partial(pair.world.after, SECOND, answers[Op.FEED])

    _recopy(pair, write)
    pair.has(pair.target, [b"stray"])


@contextmanager
def _hinted_delete(pair: Pair) -> Iterator[None]:
    """Delete a key while its replicas are down. They are back within the block, but get their hints only after it."""
    holders, fallback = pair.holders(KEY), pair.others(KEY)[0]
    seen = pair.put(holders[0], KEY, b"value", w=3)
    pair.take_down(*holders)
    pair.put(fallback, KEY, None, seen)
    with stalled(HintedHandoff, "_continue"):
        pair.restart(*holders)
        yield


@shaped(nodes=5)
def backup_before_a_handoff(vault: Vault) -> None:
    """Only fallbacks have a delete when a full backup begins. It waits for the handoff, so the key stays deleted."""
    with ExitStack() as handoff:
        handoff.enter_context(_hinted_delete(vault))
        vault.world.after(5 * SECOND, handoff.close)
        vault.expect(not vault.backup().summary.pending_hints, "the backup is complete")
    vault.restore()
    vault.compare()


@shaped(nodes=5)
def copies_while_a_handoff_is_stuck(vault: Vault) -> None:
    """Hints are not delivered. A mirror with ``--once`` fails, and each backup is incomplete until they are."""
    with _hinted_delete(vault):
        for _ in range(2):
            vault.expect("still waits for" in str(vault.backup().failure), "the backup fails, and names the hints")
        vault.expect("hint" in str(mirror_once(vault.source, vault.target).error), "the mirror fails")
    vault.wait(3)
    vault.expect(vault.backup().failure is None, "the next backup is complete")
    vault.mirror()
    vault.promote()
    vault.restore(exact=True)
    vault.compare()


def _write_beside_a_fallback(pair: Pair) -> None:
    """Take all replicas of the key but the last down, and write it. Only the fallback keeps a hint, for the first."""
    first, second, last = pair.holders(KEY)
    pair.take_down(first, second)
    pair.put(last, KEY, b"paid")
    replica = last.node.cluster.replica
    replica.hints.end(second.id, pair.stored(KEY), (replica.read(pair.stored(KEY)) or ABSENT).digest())


@contextmanager
def write_at_one_replica(pair: Pair) -> Iterator[None]:
    """Within the block, one replica and a fallback that is down have a write. The others lack it, and lead reads."""
    *away, _ = pair.holders(KEY)
    [fallback] = pair.others(KEY)
    _write_beside_a_fallback(pair)
    with patch.object(AntiEntropy, "_compare", nothing), patch.object(Scan, "address", lambda *_: away[0].address):
        fallback.kill()
        pair.start(*away)
        pair.wait(NOTICED_S)
        pair.expect(not any(pair.stores(host, KEY) for host in away), "only one replica has the write")
        yield


@shaped(nodes=4)
def backup_while_a_fallback_is_down(vault: Vault) -> None:
    """A write is on one replica, and on a fallback that is down. A full backup has it, and does not wait."""
    with write_at_one_replica(vault):
        began = vault.world.now
        vault.expect(vault.backup().failure is None, "the backup is complete")
        vault.expect(vault.world.now < began + 8 * SECOND, "a node that is down holds up nothing")
    vault.restore()


@shaped(nodes=4)
def failover_while_a_fallback_is_down(pair: Pair) -> None:
    """A write is on one replica, and on a fallback that is down. A first copy with ``--once`` has it."""
    with write_at_one_replica(pair):
        pair.expect(mirror_once(pair.source, pair.target).error is None, "the mirror succeeds")
    pair.has(pair.target, [b"paid"])


@shaped(nodes=4)
def backup_while_both_copies_are_down(vault: Vault) -> None:
    """Both hosts that have a write are down. The backup is incomplete, and the first one after the outage is not."""
    vault.backup()
    last = vault.holders(KEY)[-1]
    with write_at_one_replica(vault):
        vault.take_down(last)
        process = vault.operator.start_backup(full=True).wait("backups-work")
        vault.expect(process.error or process.result.failure, "the backup fails")
    vault.heal()
    vault.backup()
    vault.restore()


@shaped(nodes=4)
def replica_returns_during_a_backup(vault: Vault) -> None:
    """A replica returns once a backup has begun, and lacks a write until it gets its hint. Its vote does not count."""
    first, second, _ = vault.holders(KEY)
    survey = Coverage.survey

    def before_a_return(coverage: Coverage) -> Job[object]:
        absent = yield from survey(coverage)
        first.start()
        yield from sleep(NOTICED_S)
        return absent

    _write_beside_a_fallback(vault)
    with (
        patch.object(AntiEntropy, "_compare", nothing),
        stalled(HintedHandoff, "_continue"),
        patch.object(Coverage, "survey", before_a_return),
        # A page that the last replica leads would have the write anyway.
        patch.object(Scan, "address", lambda *_: first.address),
    ):
        second.start()
        vault.wait(NOTICED_S)
        vault.expect(vault.backup().failure is None, "the backup is complete")
    vault.restore()


def lanes_are_deleted_during_a_copy(vault: Vault) -> None:
    """Copies lag so far behind that they find a counter's lane deleted, but have not got to its base. They add that."""
    window = Series("views").window_at(0)
    head = window.series.items.head
    lane = head + window.new_lane(1, "era.0", 1).name
    take = LogReaders._take_poll

    def before_the_base(readers: LogReaders, id: bytes, log: Any, reader: Any, response: dict[str, Any]) -> None:
        tags = dict(zip(response["keys"], response["tags"], strict=True))
        tags.pop(window.id + BASE, None)
        take(readers, id, log, reader, response | {"keys": list(tags), "tags": list(tags.values())})

    seen = vault.put(vault.hosts[0], lane, b"[1,5]")
    vault.backup()
    vault.mirror()
    vault.write(vault.source, b"covers the lane", window.id + BASE)
    vault.put(vault.hosts[0], lane, None, seen)
    with patch.object(LogReaders, "_take_poll", before_the_base):
        vault.backup()
        vault.mirror()
    vault.promote()
    vault.restore(exact=True)
    vault.compare()


def source_loses_data(pair: Pair) -> None:
    """The source accepts the loss of two nodes while the mirror runs. It stops until the operator confirms."""
    outlive_loss(pair.source, pair.target, pair.world.random("loss"), keeps_running=True)


def source_has_lost_data(pair: Pair) -> None:
    """The source accepts the loss of two nodes while no mirror runs. The next one does not start."""
    outlive_loss(pair.source, pair.target, pair.world.random("loss"), keeps_running=False)


def standby_loses_data(pair: Pair) -> None:
    """The standby accepts the loss of two nodes while the mirror runs. That copies all keys again."""
    outlive_standbys_loss(pair.source, pair.target, pair.world.random("loss"), keeps_running=True)


def standby_has_lost_data(pair: Pair) -> None:
    """The standby accepts the loss of two nodes while no mirror runs. It is incomplete until the next one has run."""
    outlive_standbys_loss(pair.source, pair.target, pair.world.random("loss"), keeps_running=False)


def source_removes_a_node_without_loss(pair: Pair) -> None:
    """One node of three is removed, which takes ``--accept-loss``, and the feed has a gap. The mirror continues."""
    outlive_harmless_gap(pair.source, pair.target, pair.world.random("loss"))


def backup_after_corruption(vault: Vault) -> None:
    """A restore finds that the full backup is corrupt. The next backup does not depend on it."""
    vault.fill(5)
    vault.backup()
    files = vault.operator.repository.files
    corrupt = bytearray(files[file_name(1)])
    corrupt[len(MAGIC)] ^= 1
    files[file_name(1)] = bytes(corrupt)
    error = vault.operator.start_restore(vault.target).wait("story").error
    vault.expect("corrupt" in str(error), f"the restore fails: {error}")
    vault.backup()
    vault.restore()
