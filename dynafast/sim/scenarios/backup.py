"""Scenarios of backups, restores and imports.

A restored cluster must have what the source had. In one that has data, only what the user has asked for may change.
"""

from functools import partial
from typing import Any
from unittest.mock import patch

from dynafast._ext.client.exchange import Wait
from dynafast._ext.states import StatePage
from dynafast.client.calls import Call
from dynafast.client.calls.apply import ApplyCalls
from dynafast.client.results import Version
from dynafast.copies import mirror
from dynafast.copies.backups.files import Writer, file_name
from dynafast.copies.backups.pruning import prune
from dynafast.copies.backups.series import Backups
from dynafast.copies.handoff import Coverage
from dynafast.copies.pipeline import Meter, Pages, paged
from dynafast.copies.sink import ClusterSink, Policy
from dynafast.copies.states import State
from dynafast.errors import FeedGapError
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.sim.bugs.patches import skipped
from dynafast.sim.checks.history import NOTHING
from dynafast.sim.checks.invariants import merged_record
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.world import SECOND
from dynafast.sim.run import Simulation
from dynafast.sim.scenarios.cluster import KEY, shaped
from dynafast.sim.scenarios.standby import Pair
from dynafast.sim.workloads.backup import Operator
from dynafast.sim.workloads.exports import ExportFile, import_beside_a_writer
from dynafast.sim.workloads.programs import JobProcess
from dynafast.sim.workloads.standby import MirrorProcess


class Vault(Pair):
    """A source, a repository for its backups, and a target to restore them into."""

    workload = "backup"

    def begin(self) -> None:
        """See `ScenarioCluster`."""
        super().begin()
        self.operator = Operator(self.source)

    def backup(self, **options: Any) -> Any:
        """Back the source up."""
        return self.operator.backup(**options)

    def restore(self, **request: Any) -> Any:
        """Restore a backup into the target, and check the keys that `put` has written."""
        result = self.operator.restore(self.target, **request)
        self.operator.check(self.target, result.number)
        return result


def increments_with_deletions(vault: Vault) -> None:
    """Keys are changed and deleted between backups, more than fit on a page. Each backup is restored, in any order."""
    host, keys = vault.hosts[0], vault.fill(150)
    vault.backup()
    for value in (b"changed", None):
        vault.update(host, value, *keys)
        vault.expect(vault.backup().reason is None, "the backup is an increment")
    for number in (2, 3, 1):
        vault.restore(to=number, exact=True)


@shaped(feed=None)
def backups_without_a_feed(vault: Vault) -> None:
    """The change feed is off. Backups must not ask for it, since the refusals would count as errors of the nodes."""
    for value in (b"first", b"second"):
        vault.update(vault.hosts[0], value, KEY)
        vault.backup()
    vault.source.check_no_errors()
    vault.restore()


def backup_after_a_gap(vault: Vault) -> None:
    """A key is deleted within a gap of the feed. The next backup is full, so the key does not come back."""
    seen = vault.put(vault.hosts[0], KEY, b"value")
    vault.backup()
    vault.put(vault.hosts[0], KEY, None, seen, w=3)
    vault.open_gap()
    vault.backup()
    vault.restore()


def backup_is_killed(vault: Vault) -> None:
    """A run is killed after it has read some changes. It leaves no backup, and the next run saves them."""
    vault.backup()
    vault.fill(300)
    reports: list[Any] = []
    process = vault.operator.start_backup(progress=reports.append, rate=1000)
    vault.as_soon_as(lambda: any(report.keys for report in reports), "the run has saved a page")
    process.kill()
    vault.expect(vault.backup().summary.number == 2, "the killed run has left no backup")
    vault.restore()


def pruned_chain(vault: Vault) -> None:
    """A prune merges a full backup and its increments. The result has the last states, and takes further increments."""
    seen = NOTHING
    for value in (b"one", b"two", b"three"):
        seen = vault.put(vault.hosts[0], KEY, value, seen)
        vault.fill(2, prefix=value)
        vault.backup()
    vault.expect(prune(Backups(vault.operator.repository), keep=1) == 2, "two backups are deleted")
    vault.fill(2)
    vault.expect(vault.backup().reason is None, "the backup is an increment")
    vault.restore()


@shaped(r=1, w=1)
def full_backup_with_a_write_quorum_of_one(vault: Vault) -> None:
    """Each replica has acknowledged writes that the others lack. A full backup has them all."""
    for host in vault.hosts:
        vault.fill_disks(*vault.besides(host))
        for number in range(4):
            vault.put(host, b"%s-%d" % (host.name.encode(), number), b"value")
    vault.fill_disks()
    with patch.object(Coverage, "survey", skipped()):  # or the replicas would be equal before the scan
        vault.backup()
    vault.restore()


@shaped(w=3)
def increment_beside_a_stale_replica(vault: Vault) -> None:
    """With W=3, a replica misses an atomic write, and is the only one to respond for a while. The backup waits."""
    vault.backup()
    vault.write_beside_a_stale_replica()
    vault.backup()
    vault.restore()
    vault.compare()


def _delete_and_collect(pair: Pair, site: Simulation, key: bytes) -> None:
    pair.call(site, lambda call: call.change(key, "delete", None, {}, timeout=None))
    pair.until(lambda: merged_record(site, ATOMIC_PREFIX + key) is None, "the tombstone is collected", 100 * SECOND)


def _expect_fenced(pair: Pair, key: bytes, fence: int) -> None:
    pair.expect(told(pair.atomic(pair.target, b"stale", key, fence=fence - 1)) == "fenced", "a stale token is refused")


def saved_value_has_expired(vault: Vault) -> None:
    """Values expire after their backup. Live ones stay, under the saved token, until a restore is exact."""
    vault.write(vault.source, b"old", ttl=3)
    vault.atomic(vault.source, b"old", ttl=3000, fence=7)
    vault.backup()
    vault.wait(4)
    vault.write(vault.target, b"live")
    vault.atomic(vault.target, b"live")
    vault.expect(vault.restore(overwrite=True).expired == 2, "the backup has both values")
    vault.has(vault.target, [b"live"])
    vault.has(vault.target, [b"live"], ATOMIC_PREFIX + KEY)
    _expect_fenced(vault, KEY, 7)
    vault.expect(vault.restore(exact=True).deleted == 2, "an exact restore deletes both")


def deletion_in_a_full_backup(vault: Vault) -> None:
    """A full backup has a key, and then its deletion. The target's key is neither overwritten nor deleted."""
    summary = vault.backup().summary
    with vault.operator.repository.replacing(file_name(summary.number)) as file:
        writer = Writer(file)
        for versions in ([Version(0, 0, 0, b"", b"old")], []):
            writer.write(StatePage.of([State(KEY, versions)]))
        writer.finish(summary)
    vault.write(vault.target, b"live")
    vault.restore(overwrite=True)
    vault.has(vault.target, [b"live"])


def restore_over_a_collected_key(vault: Vault) -> None:
    """An atomic key is restored, changed, deleted and collected. Restored again, it has a version above all those."""
    vault.atomic(vault.source, b"one")
    vault.backup()
    vault.restore()
    for has_pages in (True, False):
        if not has_pages:
            vault.without_pages()
        newer = vault.atomic(vault.target, b"two")[2][1]
        _delete_and_collect(vault, vault.target, KEY)
        vault.restore()
        value, version, *_ = vault.atomic(vault.target, None)[2]
        vault.expect(value == b"one" and version > newer, f"the version {version} is above {newer}")


def collection_during_a_first_restore(vault: Vault) -> None:
    """GC begins in a new cluster while it is being restored. Keys that are written later still get their versions."""
    saved = vault.atomic(vault.source, b"one")[2][1]
    vault.backup()
    vault.wait(2)
    process = vault.operator.start_restore(vault.target, rate=1 / 60)
    vault.wait(1)
    vault.atomic(vault.target, b"brief", b"other")
    _delete_and_collect(vault, vault.target, b"other")
    vault.expect(not process.is_over, "the restore is still running")
    process.wait("backups-work")
    vault.expect(vault.atomic(vault.target, None)[2][1] == saved, "the key has its saved version")


def restore_of_a_prefix(vault: Vault) -> None:
    """An exact restore of a prefix neither writes nor deletes a key outside it."""
    for key in (b"in/saved", b"out/saved"):
        vault.write(vault.source, b"saved", key)
    vault.backup()
    for key in (b"in/saved", b"in/new", b"out/saved", b"out/new"):
        vault.write(vault.target, b"live", key)
    vault.restore(prefix=b"in/", exact=True)
    for key, values in (b"in/saved", [b"saved"]), (b"in/new", []), (b"out/saved", [b"live"]), (b"out/new", [b"live"]):
        vault.has(vault.target, values, key)


@shaped(build_count=2)
def export_is_continued(vault: Vault) -> None:
    """An export is killed twice, and continued each time. It has every key."""
    vault.fill(100)
    file = ExportFile(vault.source)
    for _ in range(2):
        file.interrupt()
        vault.expect(file.states() and not file.is_over, "the export is interrupted")
    file.finish()
    file.check(vault.target)


@shaped(build_count=2)
def export_beside_deletes(vault: Vault) -> None:
    """Keys are deleted while an export is interrupted, and one replica misses that. It has only those read before."""
    keys = [b"key-%d" % number for number in range(60)]
    for key in keys:
        vault.write(vault.source, b"saved", key)
    file = ExportFile(vault.source)
    file.interrupt()
    read = {state.stored_key for state in file.states()}
    vault.source.hosts[0].disk.full = True
    for key in keys[::2]:
        vault.call(vault.source, partial(Call.delete, key=key))
    file.finish()
    saved = {state.stored_key for state in file.states()}
    vault.expect(set(keys[1::2]) <= saved <= {*keys[1::2], *read} != set(keys), "it has the keys that existed")


def import_beside_writes(vault: Vault) -> None:
    """A user writes and deletes keys before and during an import. Those changes stay, and all other keys arrive."""
    for number in range(12):
        vault.write(vault.source, b"saved", b"key-%d" % number)
        vault.atomic(vault.source, b"saved", b"key-%d" % number)
    file = ExportFile(vault.source)
    file.finish()
    import_beside_a_writer(file, vault.target, vault.world.random("import"))


def import_with_fencing_tokens(pair: Pair) -> None:
    """An import writes only the missing key, but both it and the one that the cluster has refuse a stale token."""
    pair.atomic(pair.target, b"live", b"present")
    states = [State(ATOMIC_PREFIX + key, [Version(0, 0, 0, b"", b"saved")], fence=7) for key in (b"present", KEY)]
    job = ClusterSink(timeout_s=10, policy=Policy.KEEP).load(Pages(paged(states)), Meter())
    JobProcess(job, pair.target, pair.target).wait("story")
    for key, value in (b"present", b"live"), (KEY, b"saved"):
        _expect_fenced(pair, key, 7)
        pair.has(pair.target, [value], ATOMIC_PREFIX + key)


def gap_while_a_page_is_written(pair: Pair) -> None:
    """The mirror meets a gap while its last page is held up. That page does not overwrite what it copies next."""
    apply_page, read, events = ApplyCalls.apply_page, mirror._Changes._next_pages, list[str]()

    def slowly(call: ApplyCalls, **given: Any) -> Any:
        if not events:
            events.append("held up")
            yield Wait(call.after(5), None)
        return (yield from apply_page(call, **given))

    def with_a_gap(changes: mirror._Changes, call: Any) -> Any:
        yield Wait(call.after(0.5), None)
        if events == ["held up"]:
            events.append("gap")
            raise FeedGapError("the logs were trimmed")
        return (yield from read(changes, call))

    pair.write(pair.source, b"old")
    with (
        patch.object(ApplyCalls, "apply_page", slowly),
        patch.object(mirror._Changes, "_next_pages", with_a_gap),
        patch.object(mirror, "GATHER_COUNT", 1),
    ):
        MirrorProcess(pair.source, pair.target)
        pair.until(lambda: events, "a page is held up")
        pair.write(pair.source, b"new")
        pair.wait(10)
    pair.expect("gap" in events, "the mirror has met the gap")
    pair.compare()
