"""The injected bugs of backups, prunes, restores and imports."""

from collections.abc import Generator
from typing import Any

from dynafast.sim.bugs.feed import REPORT_W, page_from

from dynafast.client.calls.apply import ApplyCalls
from dynafast.copies import exporting, lanes, mirror, sink, sorting
from dynafast.copies.archive import ArchiveReader
from dynafast.copies.backups import merging, pruning, saving
from dynafast.copies.backups.files import Summary
from dynafast.copies.backups.series import Backups
from dynafast.copies.handoff import Coverage
from dynafast.copies.scope import Scope
from dynafast.copies.sources import StateSource
from dynafast.core.copies import apply_state
from dynafast.core.copies.apply import Applier
from dynafast.core.copies.page_reads import _Page
from dynafast.core.membership import member_changes
from dynafast.errors import RefusedError
from dynafast.protocol import IF_NO_VALUE
from dynafast.protocol.standby import ClusterRole
from dynafast.sim.bugs.patches import Function, around, during, instead, nothing, showing, skipped


def _end_with_changes(read: Function, source: StateSource) -> Generator[Any, Any, Any]:
    page = yield from read(source)
    source._has_ended |= bool(page and page.keys)
    return page


def _always_an_increment(write: Function, backups: Backups, summary: Summary, *given: object) -> object:
    return write(backups, summary._replace(parent=backups.summary(backups.last).id if backups.last else None), *given)


def _without_deletions(worth_saving: Function, page: Any) -> object:
    return worth_saving(page.current(0))


_OLDER_WINS = around(merging, "merged_runs", lambda merge, *runs: merge(*runs[::-1]))


def _losing_a_page(resume: Function, file: Any, *given: object) -> object:
    resumed = resume(file, *given)
    file.seek(0)
    ArchiveReader(file)
    file.truncate()
    return resumed


def _keeps_only_values(writer: Any, record: Any) -> bool:
    return writer.condition is not None and bool(record.shown_at(writer.time))


def _as_for_redis(keeps: Function, writer: Any, *given: object) -> object:
    return keeps(writer._replace(condition=writer.condition and IF_NO_VALUE), *given)


def _all_are_deletions(divide: Function, page: object) -> object:
    deletions, fences = divide(page)
    return deletions + fences, []


def _assume_feed(begin: Function, call: object, **named: Any) -> Generator[Any, Any, object]:
    summary, status = yield from begin(call, **named)
    return summary, {"feed": {}} | status


def _without_absent_hosts(await_hints: Function, run: mirror.Mirror) -> Generator[Any, Any]:
    yield from await_hints(run)


def _count_all(_makes_up: Function, page: _Page, votes: Any, partition: int) -> bool:
    entries = page.handler.cluster.membership.entries
    seats = {entries[peer.id].host: seats for peer, seats in page.view.seats(partition)}
    return page.view.quorums.meets_handed_writes(list(votes), [seats.get(host, 0) for host in page.silent])


def _always_a_loss(grant: Function, changes: Any, asker: bytes, kind: str, subject: bytes) -> None:
    if kind == "replace":
        raise RefusedError("it may have the only copy", code="would-lose")
    grant(changes, asker, kind, subject)


def _ignoring_losses(next_pages: Function, changes: Any, call: object) -> object:
    changes.check_losses = nothing
    return next_pages(changes, call)


last_copy = showing("mirror-keeps-last-copy")
bug = showing("restored-state", "standby-equals-source")
harm = showing("restored-state", "standby-equals-source", "story")
BUGS = {
    # The first bugs let a restore succeed with a state that the source did not have.
    "increment-without-deletions": bug("increments-with-deletions", around(saving, "worth_saving", _without_deletions)),
    "increment-ends-early": bug("increments-with-deletions", around(StateSource, "read", _end_with_changes)),
    "increment-over-a-gap": bug("backup-after-a-gap", around(saving, "_write", _always_an_increment)),
    "increment-caught-up-at-w": bug("increment-beside-a-stale-replica", REPORT_W),
    "full-backup-by-r": bug("full-backup-with-a-write-quorum-of-one", page_from(1)),
    "backup-without-hints": bug("backup-before-a-handoff", instead(Coverage, "survey", skipped())),
    "page-despite-hints": bug(
        "backup-while-a-fallback-is-down", instead(_Page, "_makes_up_for_hints", lambda *_: True)
    ),
    "mirror-despite-hints": showing("failover-loses-nothing")(
        "failover-while-a-fallback-is-down", around(mirror.Mirror, "_await_hints", _without_absent_hosts)
    ),
    "backup-ignores-lag": bug("backup-before-a-far-write-arrives", instead(saving, "await_other_regions", skipped())),
    "mirror-ignores-lag": showing("failover-loses-nothing")(
        "mirror-while-a-region-is-cut-off", instead(mirror.Mirror, "_may_lag", lambda _: False)
    ),
    "returned-replica-counts": bug("replica-returns-during-a-backup", around(_Page, "_makes_up_for_hints", _count_all)),
    "incomplete-backup-succeeds": harm("copies-while-a-handoff-is-stuck", instead(Coverage, "note_page", nothing)),
    "lanes-without-base": bug(
        "lanes-are-deleted-during-a-copy", instead(lanes, "_bases_of_deleted_lanes", lambda _page: {})
    ),
    "prune-keeps-older": bug("pruned-chain", during(pruning, "_merge", _OLDER_WINS)),
    # This one lets a run succeed although its backup cannot be restored.
    "increment-on-known-corruption": showing("backups-work")(
        "backup-after-corruption", instead(Backups, "_mark", nothing)
    ),
    # The next bugs let a mirror delete what its source has lost, or stop although nothing is lost.
    "mirror-ignores-loss": last_copy("source-has-lost-data", instead(mirror.Mirror, "_check_losses", nothing)),
    "loss-checked-at-the-start": last_copy(
        "source-loses-data", around(mirror._Changes, "_next_pages", _ignoring_losses)
    ),
    "loss-unrecorded": last_copy("source-loses-data", instead(member_changes, "LOSS_GENERATION", 2**61)),
    "every-removal-is-a-loss": showing("standby-catches-up")(
        "source-removes-a-node-without-loss", around(member_changes.MemberChanges, "_grant", _always_a_loss)
    ),
    # This one lets a standby claim the keys that it has lost.
    "checkpoint-outlasts-loss": showing("failover-loses-nothing")(
        "standby-has-lost-data", instead(ClusterRole, "after_losses", lambda role, _losses: role)
    ),
    # This one raises the error counts of a healthy cluster.
    "backup-assumes-feed": showing("healthy-serves")("backups-without-a-feed", around(saving, "begin", _assume_feed)),
    # The next bugs let a restore or an import lose or change what the user has not asked it to.
    "restore-oldest-state": harm(
        "increments-with-deletions", around(sorting, "merge_runs", lambda merge, runs, *size: merge(runs[::-1], *size))
    ),
    "full-backup-deletes": harm("deletion-in-a-full-backup", instead(merging, "_only_fences", lambda page: page)),
    "expired-value-deletes": harm("saved-value-has-expired", around(sink, "_without_values", _all_are_deletions)),
    "expired-value-drops-fence": harm("saved-value-has-expired", instead(sink.ClusterSink, "_raise_fences", skipped())),
    "version-returns": harm(
        "restore-over-a-collected-key", instead(apply_state, "without_used_version", lambda row, *_: row)
    ),
    "new-cluster-renumbers": harm(
        "collection-during-a-first-restore", instead(Applier, "_is_pristine", lambda _: False)
    ),
    "restore-beyond-prefix": harm("restore-of-a-prefix", instead(Scope, "chosen", lambda _scope, page: page)),
    "exact-beyond-prefix": harm("restore-of-a-prefix", instead(Scope, "in_target", lambda _scope: Scope())),
    "import-overwrites": showing("import-keeps-writes", "import-keeps-deletes")(
        "import-beside-writes", around(ApplyCalls, "new_writer", lambda new, call, *_, **_named: new(call))
    ),
    "import-ignores-tombstones": showing("import-keeps-deletes")(
        "import-beside-writes", instead(apply_state, "keeps_record", _keeps_only_values)
    ),
    "import-revives-atomic-keys": showing("import-keeps-deletes")(
        "import-beside-writes", around(apply_state, "keeps_register", _as_for_redis)
    ),
    "import-outranks-deletes": harm(
        "import-meets-earlier-writes", instead(apply_state, "stamp_of", lambda writer: writer.time)
    ),
    "import-hides-differences": showing("imports-work")(
        "import-beside-writes", instead(sink, "is_same", lambda *_, **_named: True)
    ),
    "export-resumes-behind-a-lost-page": showing("exported-state")(
        "export-is-continued", around(exporting, "_resume", _losing_a_page)
    ),
    "import-drops-fences": harm("import-with-fencing-tokens", instead(sink.ClusterSink, "_raise_fences", skipped())),
    "pages-overtake": harm(
        "gap-while-a-page-is-written",
        around(mirror, "copy", lambda copy, *given, **named: copy(*given, **named | {"writers": 2})),
    ),
}
