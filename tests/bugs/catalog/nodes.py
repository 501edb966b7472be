"""The injected bugs of the nodes and of the client library.

Those without a patch here are in compiled code (``tests/bugs``), or else in `dynafast.sim.workloads`.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from dynafast._ext.data.record import NEVER
from dynafast._ext.request import range_options
from dynafast.core import node
from dynafast.core.background.admission import MESSAGE_RECORDS_MAX
from dynafast.core.cluster.seats import Seat, SeatMap
from dynafast.core.cluster.state import ClusterState
from dynafast.core.connections.links import Links
from dynafast.core.gc import epochs
from dynafast.core.gc.barrier import Barriers
from dynafast.core.gc.by_key import KeyCollection
from dynafast.core.gc.by_page import _Verified
from dynafast.core.gc.sweep import Sweep
from dynafast.core.health import timekeeper
from dynafast.core.health.timekeeper import Timekeeper
from dynafast.core.membership.gossip import Gossip
from dynafast.core.membership.incarnations import Incarnations
from dynafast.core.membership.member_changes import MemberChanges
from dynafast.core.repair import corrupt_files, corrupt_records
from dynafast.core.repair.anti_entropy import AntiEntropy
from dynafast.core.repair.corrupt_files import FileRepair
from dynafast.core.repair.hinted_handoff import HintedHandoff
from dynafast.core.repair.sync_server import SyncServer
from dynafast.core.repair.trees import Checkpoints
from dynafast.core.requests.scan import Scans
from dynafast.core.transfer import stream
from dynafast.core.transfer.drop import Drop
from dynafast.core.transfer.sender import TransferSender
from dynafast.sim.bugs.patches import WITHOUT_SYNC, Bug, Function, around, during, expecting, instead, nothing
from dynafast.sim.nets import WITHOUT_READ_REPAIR
from dynafast.storage.interface import Batch, Family

_BOOT = b"boot"  # where `clean-copy` stores the boot id

LOST = ("no-write-lost", "read-your-writes", "newest-wins")  # an acknowledged write is gone, for a time or for ever
BACK = ("no-value-back", "siblings-concurrent")  # what was replaced or deleted returns
SAME_DOT = ("dots-unique", "merkle-tells", "no-write-lost")  # two writes have the same dot, so one is discarded
STRANDED = ("receipts-true", "comes-to-rest: does not own")  # a hinted record does not reach its replica
WRONG = ("one-outcome", "delete-holds", "story: the outcome")  # the loser of two writes is shown
HIDDEN = (*LOST, "context-true", "story: the outcome")  # a write that should survive is not


# ---- members


def _reuse_boot_id(coordinator: Function, *, store: Any, boot: int, **named: object) -> object:
    """Continue with the boot id of the previous start if that ended cleanly."""
    kept = store.read(Family.META, _BOOT) if store.was_clean else None
    if kept is None:
        batch = Batch()
        batch.put(Family.META, _BOOT, boot.to_bytes(8, "big"))
        store.write(batch)
    return coordinator(store=store, boot=boot if kept is None else int.from_bytes(kept, "big"), **named)


def _link_to_anybody(linked: Function, links: Links, connection: Any, fields: dict[str, object]) -> None:
    linked(links, connection, fields | {"node": connection.peer.id})


def _answer_for_anybody(hello: Function, links: Links, connection: Any, fields: dict[str, object]) -> object:
    return hello(links, connection, fields | {"to": None})


# ---- clocks


def _stay_verified(check_gap: Function, keeper: Timekeeper) -> None:
    counted_ns = keeper._counted_ns
    check_gap(keeper)
    keeper.cluster.clock.verified |= keeper._counted_ns != counted_ns


def _never_ahead(verify: Function, keeper: Timekeeper, agreed: object) -> None:
    verify(keeper, agreed)
    if keeper.cluster.clock.ahead:
        keeper.cluster.clock.ahead, keeper.cluster.clock.verified = False, True


def _as_if_verified(method: Function, task: Any, *given: object) -> object:
    clock = task.cluster.clock
    verified, clock.verified = clock.verified, True
    try:
        return method(task, *given)
    finally:
        clock.verified &= verified


# ---- repair and garbage collection


def _drop_undeliverable(advance: Function, handoff: HintedHandoff, delivery: Any, now_ns: int) -> None:
    advance(handoff, delivery, now_ns)
    cluster, target = handoff.cluster, delivery.target
    entry = cluster.membership.entries.get(target)
    if entry is not None and entry.member and not cluster.peers[target].usable:
        for key in cluster.replica.hints.keys(target, b"", MESSAGE_RECORDS_MAX):
            if (record := cluster.replica.read(key)) is not None:
                cluster.replica.hints.end(target, key, record.digest())


def _offer_if_leader(init: Function, sweep: Any, *given: object) -> None:
    init(sweep, *given)
    offer, leads = sweep._offer, sweep.runner.component(KeyCollection).leads
    sweep._offer = lambda key, *more: offer(key, *more) if leads(sweep.cluster.partition_of(key)) else NEVER


def _hear_targets_only(objection: Function, gc: KeyCollection, collection: Any, index: int, item: Any) -> object:
    targets = gc.cluster.targets(gc.cluster.partition_of(item.key))
    return objection(gc, replace(collection, members=[id for id in collection.members if id in targets]), index, item)


def _span_nothing(follow: Function, repair: FileRepair, corrupt: object) -> None:
    follow(repair, corrupt)
    for partitions in repair._left.values():
        partitions.clear()


# ---- transfers


def _is_served(seats: SeatMap, seat: Seat) -> bool:
    owner = seats.owners[seat.partition].get(seat.seat)
    return owner is not None and owner.k >= seat.k


def _clear_early(begin: Function, drop: Any, holders: object, partitions: list[int]) -> Iterator[object]:
    """Compute the batches that drop partitions when the attempt begins, not when it ends."""
    early = vars(drop).setdefault("early", {})
    for partition in partitions:
        early[partition] = Batch()
        drop.cluster.replica.put_clearance(early[partition], partition)
    yield from begin(drop, holders, partitions)


def _ignore_writes(finish: Function, drop: Drop, partitions: list[int], _roots: object) -> None:
    finish(drop, partitions, {partition: drop.cluster.replica.trees.root(partition) for partition in partitions})


BUGS = {
    "trim-early": Bug("replica-away-while-coordinators-change", BACK),
    "counter-from-context": Bug("lost-clock", SAME_DOT),
    "blind-hint-ack": Bug("write-while-a-hint-is-delivered", (*LOST, "receipts-true", "story: the hint of the second")),
    "confirm-before-flush": Bug(
        "power-cut-after-hints-were-delivered",
        (*LOST, *BACK, "receipts-true"),
        during(SyncServer, "_merge", WITHOUT_SYNC),
        during(KeyCollection, "_handle_round", WITHOUT_SYNC),
        during(Gossip, "_handle", WITHOUT_SYNC),
    ),
    "reap-targets-only": Bug(
        "hint-delivered-long-after-a-deletion", BACK, around(KeyCollection, "_objection", _hear_targets_only)
    ),
    "late-frame": Bug(
        "frame-delayed-past-a-reaping", BACK, instead(SyncServer, "_check_epoch", nothing), compiled=True
    ),
    "count-nodes": Bug(
        "write-at-a-node-that-gave-its-seat",
        (*LOST, *BACK, "quorum-met", "receipts-true", "story: one seat is no quorum"),
    ),
    # A drop writes hinted records back as they were when its round began: delivered ones return, newer ones are lost.
    "stale-drop": Bug(
        "hint-arrives-while-its-partition-is-dropped",
        (*LOST, *STRANDED, "comes-to-rest: keeps hints", "story: the hint survives"),
        around(Drop, "_attempt", _clear_early),
        instead(Drop, "_clearance", lambda drop, partition: drop.early[partition]),
        around(Drop, "_drop", _ignore_writes),
    ),
    "half-built-tree": Bug("all-restarted-at-once", (*LOST, "merkle-tells", "trees-true")),
    # The next bugs concern the journal, from which trees and expiry index are recovered.
    "ignore-gap": Bug("hole-in-the-log", ("trees-true",)),
    "trim-before-sync": Bug("hole-before-a-checkpoint", ("trees-true",), during(Checkpoints, "tick", WITHOUT_SYNC)),
    "keep-refused-deltas": Bug("crash-after-a-refused-write", ("trees-true",)),
    "checkpoint-half-built": Bug("crash-while-a-tree-is-built", ("trees-true",)),
    "keep-checkpoint": Bug("crash-after-a-tree-was-dropped", ("trees-true",)),
    "unlogged-correction": Bug("crash-after-a-scrub", ("trees-true",)),
    "trust-stale-trees": Bug("started-by-an-earlier-release", ("trees-true",)),
    "forget-unindexed": Bug("crash-before-the-index-is-written", ("index-complete",)),
    "index-skips-cached": Bug("tombstone-outlives-its-leader", ("index-complete",)),
    "index-leader-only": Bug(
        "tombstone-outlives-its-leader", ("index-complete",), around(Sweep, "__init__", _offer_if_leader)
    ),
    # The next bugs concern the pieces of large leaves.
    "trust-stale-pieces": Bug("record-lost-from-a-large-leaf", ("trees-true",)),
    "cut-over-corrupt": Bug("piece-cut-beside-a-corrupt-record", ("trees-true", "story: the tree was never wrong")),
    # The next bugs concern the caches of records and digests.
    "cache-stale-read": Bug("renewed-while-the-sweep-reads", ("story: the sweep leaves the new value", "merkle-tells")),
    "digest-by-position": Bug("digests-of-many-kinds-of-record", ("digests-true",)),
    "replace-private-part": Bug("digests-of-many-kinds-of-record", ("digests-true",)),
    "replace-expiring": Bug("digests-of-many-kinds-of-record", ("digests-true",)),
    "digest-outlives-record": Bug("digest-of-a-refused-write", ("digests-true",)),
    "digest-outlives-partition": Bug("digests-of-a-dropped-partition", ("digests-true",)),
    # The next bugs concern dots, contexts and copies of a data directory.
    "new-version-only": Bug("siblings-from-one-coordinator", (*LOST, "context-true")),
    "put-context": Bug("writer-continues-beside-a-sibling", (*LOST, "context-true")),
    "clean-copy": Bug("put-back-after-a-start-unheard-of", SAME_DOT, around(node, "Coordinator", _reuse_boot_id)),
    # A node does not notice that it runs on an old copy of its folder. The simulator waits in vain for it to end.
    "count-starts": Bug(
        "restored-after-one-start",
        (*LOST, *BACK, "comes-to-rest: a change is in progress", "story: finds it out"),
        instead(Incarnations, "_is_old", lambda _, start, known: start.generation < known.generation),
    ),
    "send-before-write": Bug("put-after-one-that-the-disk-refused", (*SAME_DOT, "story: no replica has")),
    # The next bugs concern writes that a client sends again (docs/internals/architecture.md, "Retries").
    "unmarked-repeat": Bug("library-retries-where-nothing-is-known", (*BACK, *SAME_DOT), compiled=False),
    "ask-nobody": Bug("repeated-where-nothing-is-known", (*BACK, "story: the last value")),
    "new-dot": Bug("retried-on-both-sides-and-replaced-often", (*BACK, "story: the last value")),
    "merge-by-dots": Bug("repeated-beyond-a-partition", (*BACK, "story: the last value")),
    "nameless-version": Bug("repeated-beyond-a-partition", (*BACK, "story: the last value")),
    "nameless-context": Bug("repeated-where-it-was-replaced", (*BACK, "story: the last value")),
    "forget-nothing": Bug("repeated-where-nothing-is-known", (*BACK, "story: the last value")),
    "found-is-done": Bug(
        "retry-at-the-only-copy", (*LOST, "quorum-met", "receipts-true", "story: the retry finds no quorum")
    ),
    "old-put": Bug("put-that-arrives-after-a-minute", ("story: the delayed put",)),
    "ignore-only": Bug("two-updates-of-one-value", ("story: the second update",)),
    "late-put": Bug(
        "repeated-after-a-reaping",
        (*BACK, "story: the retry is refused"),
        around(KeyCollection, "_due", lambda due, *given: (due(*given)[0], 0)),
        instead(Barriers, "_next_epoch", lambda fences, _newest: fences.cluster.replica.epoch + 1),
        instead(_Verified, "is_covered", lambda *_: True),
        compiled=True,
    ),
    # The next bugs concern values that end.
    "ends-apart": Bug("retried-later-with-a-ttl", ("ends-agree", *BACK, "story: the copies expire")),
    # A node that is away, or gone for good, seems to answer: nobody keeps hints for it, nor can it be removed.
    "wrong-id": Bug(
        "address-taken-by-another",
        (*LOST, *BACK, "receipts-true", "comes-to-rest: lists the members", "story: nobody mistakes"),
        around(Links, "linked", _link_to_anybody),
        around(Links, "hello", _answer_for_anybody),
        instead(Incarnations, "_is_old", nothing),
    ),
    "list-one-replica": Bug(
        "scan-at-a-stale-replica",
        ("listed-once", "story: the missed key"),
        around(Scans, "_page", lambda page, *given: page(*given[:-1], replace(given[-1], need=1))),
    ),
    "overlap-segments": Bug("scans-in-segments", ("listed-once",), compiled=False),
    "forget-origin": Bug("export-imported-after-a-delete", ("import-is-safe", "values-written"), compiled=False),
    "same-is-now": Bug("read-with-two-stale-replicas", ("read-your-writes", "newest-wins", "story: the newest")),
    # A removed node lives on, and counts towards a quorum that readers do not meet.
    "give-to-unaware": Bug("seat-beside-a-removed-node", LOST, instead(Gossip, "check_heard", nothing)),
    "give-while-cut-off": Bug(
        "seat-from-a-removed-node",
        LOST,
        during(TransferSender, "_give", instead(MemberChanges, "is_surely_member", lambda _: True)),
    ),
    "take-seat-twice": Bug(
        "late-reminder-of-a-seat-that-has-moved-on",
        ("one-owner", *expecting("the seat is taken only once")),
        instead(SeatMap, "is_taken", _is_served),
    ),
    "repair-awaits-own-seat": Bug(
        "record-corrupted-while-its-seat-moves",
        ("story: the record is repaired",),
        instead(corrupt_records.CorruptionRepair, "_seats_coming", lambda *_: 0),
    ),
    # The next bugs concern corrupt SST files.
    "discard-early": Bug(
        "corrupt-file-over-a-deleted-value",
        (*LOST, *BACK, "story: the deleted value"),
        around(FileRepair, "_follow", _span_nothing),
    ),
    "give-up-unshared": Bug("corrupt-file-beside-a-last-copy", LOST, instead(FileRepair, "_share", lambda *_: ())),
    "give-up-unchecked": Bug(
        "bad-sector-that-recovers",
        ("story: no intact copy",),
        instead(FileRepair, "_still_corrupt", lambda _, partitions: partitions),
    ),
    "give-up-last-copy": Bug(
        "corrupt-files-at-every-replica",
        (*LOST, "story: no last copy"),
        around(corrupt_files, "_corrupt_at", lambda corrupt_at, *given: corrupt_at(*given) & set()),
    ),
    # The next bugs concern atomic keys.
    "promise-twice": Bug("one-promise-for-each-ballot", ("linearizable", "story")),
    "accept-known": Bug("accepted-by-repair", ("linearizable", "story")),
    "read-below-promise": Bug("read-below-a-promise", ("linearizable", "story")),
    "vote-before-flush": Bug("vote-before-its-flush", ("linearizable", "story")),
    "read-unflushed": Bug("read-before-a-flush", ("linearizable", "story")),
    "late-ballot": Bug("ballot-from-an-earlier-round", ("linearizable", "story")),
    "heal-in-round": Bug("healed-voter", ("linearizable", "story"), instead(corrupt_records, "is_atomic_key", nothing)),
    "alone-by-need": Bug("workers-share-the-seats", ("story: the counter has all",)),
    "alone-with-one-seat": Bug("workers-share-the-seats", ("story: the worker is no majority",)),
    "read-alone-unsynced": Bug("single-voter-awaits-its-sync", ("story: the read waits",)),
    "read-at-once-unsynced": Bug("single-voter-awaits-its-sync", ("linearizable", "story: the read waits")),
    "change-alone-unsynced": Bug("single-voter-awaits-its-sync", ("story: the change waits",)),
    "leaders-race": Bug("one-key-from-three-regions", ("story: is served",)),
    "unsent-change-is-tried": Bug("proposal-that-never-left", ("story: nothing was done",)),
    "vote-while-pausing": Bug("voter-stops-while-the-leader-pauses", ("core-raises-nothing: after its attempt",)),
    "retract-sent-change": Bug("proposal-that-one-node-has-stored", ("story: the outcome is unknown",)),
    # The next bugs concern reads for update, ranges, and changes that arrive twice.
    "forget-before-timeout": Bug("change-retried-just-in-time", ("story: the retry gets its sum",)),
    "short-list-forgets-early": Bug("slow-retry-on-a-quiet-key", ("outcomes-kept", "story: the retry gets its sum")),
    "lone-node-lists-nothing": Bug("retry-at-a-single-voter", ("linearizable", "story: the retry gets its sum")),
    "for-update-of-a-minority": Bug("read-for-update-of-a-half-done-change", ("linearizable", "story: the other two")),
    "for-update-below-promise": Bug("read-for-update-below-a-promise", ("linearizable", "story: the other two")),
    "for-update-joins-late": Bug("read-for-update-after-a-prepare", ("linearizable", "story: the read shows")),
    "range-past-shortest": Bug("range-at-a-stale-replica", (*LOST, *BACK, "story")),
    "range-repeats-cursor": Bug(
        "range-at-a-stale-replica", ("range-in-order", "story"), instead(range_options, "successor", lambda name: name)
    ),
    "range-without-tombstones": Bug("range-over-a-missed-delete", (*BACK, "story")),
    "range-across-gc": Bug("range-while-a-tombstone-is-collected", (*BACK, "story")),
    "range-without-agreement": Bug("range-of-a-half-done-change", ("linearizable", "story")),
    "range-below-promise": Bug("range-below-a-promise", ("linearizable", "story")),
    "range-unflushed": Bug("range-before-a-flush", ("linearizable", "story")),
    "range-expires-alone": Bug("item-that-expired-for-one", ("linearizable", "story")),
    "end-alone": Bug("value-that-ended-for-one", ("linearizable", "story")),
    "nameless-change": Bug("change-that-arrives-twice", ("linearizable", "story")),
    "forget-refusal": Bug("refused-copy-that-arrives-late", ("linearizable", "story")),
    "old-change": Bug("change-that-arrives-late", ("linearizable", "story")),
    # The next bugs concern streams.
    "stream-overwrites": Bug("page-merged-after-a-write", ("story: the page", *LOST, "merkle-tells")),
    "stream-over-corrupt": Bug("page-merged-over-a-corrupt-record", ("story: the page",)),
    "stream-late-page": Bug(
        "page-merged-after-garbage-collection",
        ("story: the page", *BACK),
        around(stream, "_page_of", lambda page_of, *given: (NEVER, *page_of(*given)[1:])),
    ),
    # The next bugs concern wrong clocks.
    "system-clock": Bug("all-clocks-step-back", ("time-advances", "clocks-recover")),
    "follow-own-clock": Bug("one-clock-a-year-ahead", ("time-is-agreed",)),
    "hasty-step": Bug("clocks-ahead-in-turn", ("story: no node has stepped",), instead(timekeeper, "LARGE_MS", NEVER)),
    "start-at-system-time": Bug("started-alone-a-year-ahead", ("time-is-agreed",)),
    "sweep-unverified": Bug(
        "saved-time-a-year-ahead", ("story: deletes nothing",), around(Timekeeper, "expired_by", _as_if_verified)
    ),
    "lead-unverified": Bug(
        "leader-of-gc-loses-its-clock",
        ("story: leads no collection",),
        around(epochs, "obstacle", _as_if_verified),
    ),
    "expire-unverified": Bug("minority-with-a-wrong-time", ("story: the lock is not released",)),
    "trust-saved-time": Bug(
        "saved-time-a-year-ahead", ("story: refuses requests",), around(Timekeeper, "_verify", _never_ahead)
    ),
    "serve-ahead": Bug("saved-time-a-year-ahead", ("story: refuses requests",)),
    "trust-suspend": Bug(
        "monotonic-clock-jumps", ("story: no peer follows",), around(Timekeeper, "_check_gap", _stay_verified)
    ),
    "follow-far-time": Bug("client-a-year-ahead", ("story: the node does not follow",)),
    "ttl-from-future": Bug("client-a-year-ahead", ("story: the writes are refused",)),
    "follow-far-epoch": Bug("saved-time-a-year-ahead", ("story: no peer follows its epoch",)),
    "client-follows-far": Bug("monotonic-clock-jumps", ("story: the client does not follow",), compiled=False),
    "ttl-from-past": Bug("most-clocks-step-forward", ("story: the lock is held",)),
    "epoch-as-time": Bug("whole-cluster-reset", ("story: a put is on time",)),
    "drop-own-epoch": Bug("epoch-rises-at-one-of-two", ("story: the change is done",)),
    # A record whose hint was forgotten is neither delivered nor deleted.
    "drop-hint": Bug(
        "hints-wait-for-their-replicas",
        (*LOST, *STRANDED),
        around(HintedHandoff, "_continue", _drop_undeliverable),
        compiled=True,
    ),
    "skip-repair": Bug(
        "write-missed-without-a-hint",
        ("comes-to-rest: differ", *LOST),
        instead(AntiEntropy, "tick", nothing),
        WITHOUT_READ_REPAIR,
    ),
    "ack-before-w": Bug("lost-clock", ("quorum-met", "receipts-true", *LOST)),
    "ack-before-flush": Bug("lost-clock", ("receipts-true", *LOST)),
    "lww-merge": Bug("siblings-from-one-coordinator", (*LOST, "context-true")),
    # A node that has given its seats away keeps their records for ever.
    "serve-after-give": Bug(
        "write-at-a-node-that-gave-its-seat",
        (*LOST, *BACK, "context-true", "comes-to-rest: does not own", "story: one seat is no quorum"),
        during(TransferSender, "_give", instead(ClusterState, "change_own", nothing)),
    ),
    # The next bugs concern last write wins.
    "keep-outranked": Bug("puts-beside-an-overwrite", WRONG),
    "forget-floor": Bug("overwrites-on-both-sides", (*WRONG, "ranks-rise")),
    "touch-rewrites": Bug("touch-after-a-logout", (*BACK, *WRONG)),
    "sweep-while-split": Bug("touch-after-a-logout", (*BACK, *WRONG, "collected-safely", "receipts-true")),
    "touch-expired-twin": Bug("touch-beside-an-expired-twin", ("ends-agree",)),
    "touch-merges": Bug("touch-beside-a-revived-sibling", ("read-your-writes",)),
    "unhashed-touch": Bug("touch-that-a-replica-missed", ("merkle-tells", "touch-holds")),
    "rank-by-saved-time": Bug("overwrite-after-a-restart-without-a-majority", WRONG),
    "rank-on-arrival": Bug("overwrite-that-arrives-after-its-retry", HIDDEN),
}
