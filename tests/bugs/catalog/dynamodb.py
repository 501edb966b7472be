"""Injected bugs for the gateway. Each replaces the function that holds one rule, and names a scenario that notices."""

from dataclasses import replace
from functools import partial
from typing import Any

from dynafast.copies.backups import tables
from dynafast.copies.backups.restoring import _Restore
from dynafast.copies.scope import Scope
from dynafast.dynamodb import repair, restore
from dynafast.dynamodb.background import janitor
from dynafast.dynamodb.background.passes import Bookmark
from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.data.envelope import Lock, State
from dynafast.dynamodb.items import indexes, locks, queries, receipts, storage, times, transactions
from dynafast.dynamodb.saved import SavedTables
from dynafast.dynamodb.steps import Address, Context, Operation, Read, Write, perform, together
from dynafast.dynamodb.streams import appender, batches, lifecycle, outbox, reading
from dynafast.dynamodb.streams.appender import Appender
from dynafast.dynamodb.streams.publisher import Publisher
from dynafast.dynamodb.tables import catalog, integrity
from dynafast.dynamodb.tables.schema import Definition
from dynafast.sim.bugs.patches import Function, Patch, amended, around, instead, nothing, showing, skipped


def _item_first(write: Write, entries: list[Address]) -> Operation[int | None]:
    version: int | None = yield write
    yield from indexes.add(entries, write.address, write.version or 0)
    return version


def _no_placeholder(write: Write, entries: list[Address], **changed: Any) -> Operation[Any]:
    yield from indexes.add(entries, write.address, write.version or 0)
    return (yield replace(write, **changed))


def _without_a_placeholder(store, address, state, version, now):
    return Write(address, None, version) if state == State() else store(address, state, version, now)


def _without_receipts(store, address, state, *given):
    return store(address, replace(state, receipts=receipts.NONE) if state.item is None else state, *given)


def _locks_show(side: str) -> Patch:
    def wrapper(visible: Function, address: Address, value: bytes | None, version: int) -> object:
        held = envelope.decode(value)
        return skipped(getattr(held, side))() if isinstance(held, Lock) else visible(address, value, version)

    return around(locks, "visible", wrapper)


def _no_second_look(visible: Function, address: Address, value: bytes | None, version: int) -> Operation[Any]:
    held = envelope.decode(value)
    if isinstance(held, Lock) and (yield Read(held.register))[0] is None:
        return held.old
    return (yield from visible(address, value, version))


def _under_the_old_prefix(define: Function, task: restore.Restore, *given: Any) -> object:
    definition = define(task, *given)
    if task.created and task.origin is not None and task.origin.startswith(f"{task.name}/"):
        definition["prefix"] = task.origin
    return definition


def _in_the_same_epoch(redefine: Function, record: catalog.Record, live: Definition, wanted: Definition) -> None:
    epoch = live["epoch"]
    redefine(record, live, wanted)
    for part in (live, *live["indexes"].values()):
        part["epoch"] = min(part["epoch"], epoch)


def _read_before_trim(publish: Function, self: Any) -> Operation[None]:
    def stale(address: Address) -> Operation[Any]:
        yield from ()
        return seen.pop(address, (State(), 0))

    addresses = list(self.pending)
    seen = dict(zip(addresses, (yield from together(map(self._read, addresses))), strict=True))
    self._read = stale
    yield from publish(self)
    del self._read


def _trim_locks(trim: Function, self: Appender, address: Address, ids: set[bytes], _seen: object) -> Operation[None]:
    value, version = yield Read(address)
    if isinstance(held := envelope.decode(value), Lock):
        old, new = (appender.trimmed(state, ids) or state for state in (held.old, held.new))
        yield Write(address, envelope.encode(held._replace(old=old, new=new)), version)
    else:
        yield from trim(self, address, ids, None)


def _without_placeholder(store: Function, address: Address, state: State, version: int, now: float) -> object:
    return store(address, state if state.item else replace(state, outbox=()), version, now)


def _without_epoch(store: Function, address: Address, state: State, version: int, now: float) -> object:
    return store(address, state if state.item else replace(state, epoch=0), version, now)


def _switch_in_the_same_epoch(
    switch: Function, context: Context, record: object, definition: Definition, wanted: Any
) -> None:
    definition["epoch"] -= 1
    switch(context, record, definition, wanted)


def _pins_only(*, items: bool) -> Patch:
    return around(outbox, "is_pinned", lambda pinned, table, state: bool(state.item) == items and pinned(table, state))


bug = showing(
    "serializable", "backfilled", "listed-once", "active-is-readable", "transactions-progress", "restored", "swept"
)
copy = showing("story")
stream = showing("serializable", "stream-once", "stream-chained", "stream-replays", "outbox-bounded")
BUGS = {
    "blind-write": bug("two-updates", instead(indexes, "write_indexed", partial(_no_placeholder, version=None))),
    "no-receipts": bug("resent-update", instead(receipts, "added", lambda _, listed, *__: listed)),
    "entry-after-item": bug("resent-update", instead(indexes, "write_indexed", _item_first)),
    "no-placeholder": bug("sweep-during-a-long-stall", instead(indexes, "write_indexed", _no_placeholder)),
    "sweep-without-fence": bug("sweep-during-writes", instead(indexes, "fence", skipped(result=True))),
    "placeholder-orphans-entries": bug(
        "query-during-a-creation", instead(queries, "is_orphan", lambda value: envelope.decode(value) == State())
    ),
    "lock-hides-new-marks": bug(
        "sweep-during-a-transaction",
        instead(
            indexes,
            "marks_of",
            lambda held, index: [(held.old if isinstance(held, Lock) else held).marks.get(index.id)],
        ),
    ),
    "read-uncommitted": bug("stalled-transaction", _locks_show("new")),
    "read-ignores-commit": bug("stalled-transaction", _locks_show("old")),
    "commit-after-abort": bug(
        "stalled-transaction",
        instead(transactions, "commit", lambda at, register, _: perform(replace(register.store(at, 0), version=None))),
    ),
    "register-expires-early": bug("abandoned-transaction", amended(locks.Register, "store", ttl=locks.TOKEN_S)),
    "missing-means-aborted": bug("reader-outlasts-a-register", around(locks, "visible", _no_second_look)),
    "forget-token": bug(
        "resent-transaction", instead(locks, "finished", lambda at, _, version: Write(at, None, version))
    ),
    "attempt-is-token": bug(
        "resent-transaction", instead(transactions, "new_attempt", lambda context: context.request_id)
    ),
    "read-once": bug("transactions-during-a-read", instead(transactions, "changed_since", skipped(set()))),
    "absent-read-last": bug(
        "transactions-during-a-read", around(transactions, "second_round", lambda order, *given: order(*given)[::-1])
    ),
    "absent-unpinned": bug("item-evades-a-read", instead(transactions, "pin", skipped(0))),
    "deletion-leaves-nothing": bug("item-evades-a-read-token", around(envelope, "store", _without_a_placeholder)),
    "read-outlasts-placeholders": bug(
        "item-evades-a-slow-read", instead(transactions, "outlasts_placeholders", lambda _: False)
    ),
    "unconfirmed-definition": bug("creation-during-a-backfill", instead(storage, "confirm", skipped(result=True))),
    "backfill-within-lease": bug("creation-during-a-backfill", instead(catalog, "outlast_leases", skipped())),
    "ignore-epoch": bug("update-during-a-backfill", instead(storage, "reloaded", lambda _, table: skipped(table)())),
    "deletion-drops-receipts": bug("late-delete", around(envelope, "store", _without_receipts)),
    "no-op-without-receipt": bug(
        "late-delete-of-nothing", instead(storage, "is_needless", lambda _, *items: not any(items))
    ),
    "refusal-without-receipt": bug("late-refused-write", instead(storage, "refuse", skipped(result=True))),
    "cancellation-without-receipt": bug("late-canceled-transaction", instead(storage, "refuse", skipped(result=True))),
    "copies-never-age": bug("copy-outlasts-its-receipt", instead(times, "check_age", lambda _: None)),
    "receipts-by-count": bug("copy-arrives-after-many-writes", instead(receipts, "fold", nothing)),
    "dropped-receipts-unnoticed": bug("late-copy-on-a-hot-item", instead(receipts, "may_be_dropped", lambda *_: False)),
    "tables-without-receipts": bug("late-delete-table", instead(catalog, "answer", catalog.update)),
    "table-refusal-without-receipt": bug(
        "late-refused-table-operations", instead(receipts, "with_refusal", lambda _, listed, *__: listed)
    ),
    "copy-enters-a-new-table": bug("late-write-to-a-new-table", instead(catalog, "check_not_newer", nothing)),
    "deletion-within-lease": bug("requests-after-a-deletion", instead(catalog, "settle", skipped())),
    "lease-of-any-age": bug(
        "creation-during-a-backfill",
        instead(catalog, "leased", lambda context, name, _: getattr(context.tables.get(name), "table", None)),
    ),
    "listing-within-lease": bug("requests-after-a-deletion", instead(catalog, "settle_all", skipped())),
    "write-to-a-deleted-table": bug(
        "creation-during-a-purge", instead(catalog, "successor", lambda _, one: skipped(one)())
    ),
    "purged-fails-a-condition": bug("refusal-during-a-purge", instead(catalog, "confirm_read", skipped())),
    "purged-is-absent": bug("query-during-a-purge", instead(catalog, "confirm_read", skipped())),
    "purge-overtakes-readers": bug("read-just-after-a-lease", instead(catalog, "outlast_readers", skipped())),
    "commit-despite-deletion": bug(
        "transaction-across-a-deleted-table", instead(transactions, "check_tables", skipped())
    ),
    "cached-backfilling": bug(
        "index-becomes-active", instead(catalog, "find_index", lambda context, name, _: catalog.find(context, name))
    ),
    "deleted-index-is-read": bug("index-deleted-during-a-query", instead(catalog, "has_index", skipped(result=True))),
    "listed-twice": bug("item-moves-during-a-scan", instead(queries, "is_new", lambda *_: True)),
    "own-clock": bug("clock-far-ahead", instead(times, "present", lambda _, system_clock: system_clock())),
    "expiry-by-a-future-time": bug("cluster-time-is-reset", instead(storage, "correct_expiry", skipped())),
    "reads-never-lock": bug("read-among-plain-writes", instead(transactions, "read_locked", skipped())),
    "transactions-start-over": bug(
        "transaction-among-plain-writes", instead(transactions, "competes", lambda *_: False)
    ),
    "restore-reuses-prefix": bug("restore-during-a-purge", around(restore.Restore, "define", _under_the_old_prefix)),
    "restore-reuses-epoch": bug("restore-of-a-deleted-index", around(restore, "redefine", _in_the_same_epoch)),
    "restore-without-backfill": bug("restore-of-a-deleted-index", instead(restore.Restore, "finish", skipped())),
    "restore-unconfirmed": bug("backfill-during-a-restore", instead(restore.Restore, "confirm", skipped())),
    "export-ignores-commit": bug(
        "export-during-a-transaction", instead(SavedTables, "outcome", lambda _, lock: lock.old)
    ),
    "export-uncommitted": bug("export-during-a-transaction", instead(SavedTables, "outcome", lambda _, lock: lock.new)),
    "purge-of-a-live-table": bug("keys-written-back-during-a-purge", instead(janitor, "in_use", skipped(result=False))),
    "purge-of-any-version": bug(
        "keys-written-back-during-a-purge", instead(janitor, "deletion", lambda address, _: Write(address, None, None))
    ),
    "epoch-is-trusted": bug("epoch-written-back", instead(janitor, "contradicts", lambda *_: False)),
    "sweeps-start-over": bug("short-lived-janitors", instead(Bookmark, "save_if_due", skipped())),
    "record-is-trusted": bug("forged-record", instead(integrity, "check_record", nothing)),
    "register-is-trusted": bug(
        "forged-register", instead(locks, "decides", lambda _, attempt, lock: lock.attempt == attempt)
    ),
    # The next bugs concern tables in restores and promotions.
    "prefix-selects-table": copy(
        "prefix-ends-behind-a-table-name",
        around(Scope, "has_table", lambda has_table, scope, name: has_table(scope, f"{name}/")),
    ),
    "exact-deletes-table-rows": copy(
        "prefix-ends-behind-a-table-name", instead(_Restore, "_is_of_tables", lambda *_: False)
    ),
    "expired-item-deletes": copy(
        "saved-item-has-expired",
        around(tables, "Loader", lambda loader, *given, **_: loader(*given, exact=True)),
    ),
    "promote-stream-without-feed": copy("promotion-without-a-feed", instead(repair, "_stream_obstacle", skipped())),
    # The next bugs concern DynamoDB Streams.
    "takeover-without-trim": stream("two-publishers", instead(Appender, "take_over", skipped())),
    "outboxes-read-before-trim": stream("two-publishers", around(Appender, "publish", _read_before_trim)),
    "batch-overwrites": stream("two-publishers", amended(appender, "insertion", version=None)),
    "last-batch-expires": stream("idle-shard", amended(appender, "insertion", ttl=batches.KEPT_S)),
    "last-batch-is-trusted": stream("publisher-sleeps-for-a-day", instead(Appender, "is_recent", lambda *_: True)),
    "reader-passes-a-gap": stream("reader-falls-behind", instead(reading, "is_missing", nothing)),
    "lock-is-trimmed": stream("trim-during-a-transaction", around(Appender, "_trim", _trim_locks)),
    "lock-is-forgotten": stream("commit-without-unlock", instead(Publisher, "suspect", nothing)),
    "checkpoint-forgets": stream("commit-without-unlock", instead(Publisher, "unfinished", lambda _: [])),
    "deletion-drops-outbox": stream("deletion-before-publishing", around(envelope, "store", _without_placeholder)),
    "deletion-without-epoch": stream("sweep-outlasts-enabling", around(envelope, "store", _without_epoch)),
    "purge-drops-outboxes": stream("table-deleted-before-publishing", instead(lifecycle, "holds_up", nothing)),
    "node-expires-silently": stream("item-expires", _pins_only(items=False)),
    "refusal-expires-silently": stream(
        "item-expires",
        instead(storage, "lapsed", lambda state, now: State(receipts=receipts.inherited(state.receipts, now))),
    ),
    "unbounded-outbox": stream("no-publisher", instead(outbox, "is_full", nothing)),
    "gap-without-scan": stream("gap-in-the-feed", instead(Publisher, "start_scan", skipped())),
    "record-of-no-change": stream(
        "deletion-before-publishing", instead(outbox, "is_change", lambda old, new: bool(old or new))
    ),
    "stream-without-epoch": stream("writes-outlast-enabling", around(lifecycle, "switch", _switch_in_the_same_epoch)),
    "latecomer-without-insert": stream("writes-outlast-enabling", instead(outbox, "is_latecomer", nothing)),
    "deletion-unpinned": stream("deletion-during-enabling", _pins_only(items=True)),
    "cached-enabling": stream("write-just-after-enabling", instead(outbox, "is_undecided", nothing)),
    "write-after-the-lease": stream("two-writers-outlast-enabling", instead(catalog, "is_recent", lambda *_: True)),
}
