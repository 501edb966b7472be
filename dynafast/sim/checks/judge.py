"""Judges what nodes show of an ordinary key, by the history of that key. The checks raise `ViolationError`.

They state the guarantees without their exceptions, which are in `excuses`.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

from dynafast._ext.data.record import Record
from dynafast.sim.checks import excuses, holdings
from dynafast.sim.checks.excuses import Reasons, granted, unexcused, union, waiving
from dynafast.sim.checks.history import ALL, KeyHistory, Kind, Reading, Shown, ViolationError, members, opened
from dynafast.sim.checks.writes import Deletion, Dot, Write, and_seen, over_before
from dynafast.sim.machines.world import MS

Found = list[tuple[Dot, Write]]
Rows = list[list[Any]]  # versions, as the response to a get lists them

# ---- what a delete without a context promises


def acknowledge(history: KeyHistory, write: Write, dot: Dot, time: int, *, strict: bool) -> None:
    """Record that a write has succeeded. If it is a delete without a context, expect earlier values to stay away."""
    history.acknowledge(write, dot, time, strict=strict)
    if write.value is None and write.overwrite:
        strict = not excuses.for_stale_read(history, write.started_ns, strict=strict)
        earlier = over_before(history.writes, write.started_ns)
        spared = excuses.for_surviving_delete(history, write)
        history.deletions.append(Deletion(history.now, earlier, spared, strict, write))


# ---- responses


def check_read(
    history: KeyHistory, reading: Reading, rows: Rows, context: bytes | None, *, strict: bool, client: str
) -> Shown:
    """Check the response to a get against what was acknowledged before it began. Return what it showed."""
    began_ns, found = reading.started_ns, []
    for row in rows:
        actor, counter, time, id, value = row[:5]
        write = _written(history, id, value)
        check_expiry(history, write, _expiry_of(row))
        history.know(write, (actor, counter))
        write.time = time
        found.append(((actor, counter), write))
    history.note_read(reading, [write for _, write in found], strict=strict, client=client)
    shown = check_context(history, found, context)
    for (_, write), row in zip(found, rows, strict=True):
        if _had_expired(history, _expiry_of(row), began_ns):
            raise ViolationError("ended-is-gone", f"w{write.index} is returned after its expiry", history)
    _check_siblings(history, found)
    _check_one_outcome(history, [write for _, write in found], shown.covers)
    with waiving(excuses.for_stale_read(history, began_ns, strict=strict)):
        _check_touches_and_deletes(history, rows, began_ns)
        missable = partial(excuses.for_missed_writes, history, began_ns)
        check_fresh(history, reading, found, shown.seen, history.now, missable=missable)
    return replace(shown, expiries={write: _expiry_of(row) for (_, write), row in zip(found, rows, strict=True)})


def check_context(history: KeyHistory, found: Found, context: bytes | None) -> Shown:
    """Check that the context of a response hides no acknowledged write. Return what the response showed."""
    covers = {} if context is None else opened(context, history.key, history.cluster)
    covered, deleted = history.covered_by(covers)
    seen = and_seen(write for _, write in found) | deleted
    hidden = covered & history.acked & ~seen
    if hidden and context is not None:
        history.note_names(context)
    if history.kind is not Kind.NEWEST and (hidden := _lost(history, hidden, seen, history.now, 0)):
        detail = f"a context covers {members(hidden)}, shown to nobody: shown were {members(seen)}"
        raise ViolationError("context-true", detail, history)
    return Shown(context, covers, seen, tuple(write.value for _, write in found if write.value is not None))


def check_expiry(history: KeyHistory, write: Write, end: int) -> None:
    """Check that all copies of a write expire together, unless a client has changed its TTL."""
    if write.touched:
        return
    write.end = write.end or end
    if end != write.end or bool(end) != bool(write.ttl_ns):
        raise ViolationError("ends-agree", f"a copy of w{write.index} ends at {end}, another at {write.end}", history)


def check_fresh(
    history: KeyHistory, reading: Reading, found: Found, seen: int, now_ns: int, *, missable: Callable[[], Reasons]
) -> None:
    """Check that a read reflects each write that it must know, except those that *missable* returns.

    *seen* is the set of writes that it does know.
    """
    try:
        _check_fresh(history, reading, found, seen, now_ns)
    except ViolationError:
        reasons = missable()
        if not reading.must & union(reasons):
            raise
        _check_fresh(history, history.without(reading, union(reasons)), found, seen, now_ns)
        unexcused(reading.must, reasons)


def _check_fresh(history: KeyHistory, reading: Reading, found: Found, seen: int, now_ns: int) -> None:
    for dot, write in found:
        if _is_back(history, write, dot, reading, seen):
            detail = f"w{write.index} is back: an acknowledged write had seen it before this get"
            raise ViolationError("no-value-back", detail, history)
    _check_newest(history, reading.must, [write for _, write in found], now_ns)
    if missing := _lost(history, reading.must, seen, now_ns, reading.started_ns):
        detail = f"{members(missing)} acknowledged before this get, which does not know it"
        raise ViolationError("read-your-writes", detail, history)


def check_listed(history: KeyHistory, reading: Reading, times: int, *, strict: bool) -> None:
    """Check how often a scan that ends now has listed the key. It may miss only what a get could miss."""
    history.note(lambda: f"listed {times} times")
    if times > 1 or (times and not history.writes):
        raise ViolationError("listed-once", f"a scan has listed the key {times} times", history)
    if times:
        return
    with waiving(excuses.for_stale_read(history, reading.started_ns, strict=strict)):
        missed = _lost(history, reading.must, 0, history.now, 0)
        if missed and (missed := unexcused(missed, excuses.for_missed_writes(history, reading.started_ns))):
            detail = f"a scan has missed the key, which had {members(missed)} or a later value all the time"
            raise ViolationError("listed-once", detail, history)


def check_imported(history: KeyHistory, outcome: object) -> None:
    """Check that an import into the cluster that the export comes from has not written the key."""
    history.note(lambda: f"import: {outcome}")
    if outcome == "written":
        raise ViolationError("import-is-safe", "an import has brought back a value that was deleted", history)


def check_final(history: KeyHistory, record: Record | None) -> None:
    """Check the merged record of all replicas after they have converged."""
    record = Record() if record is None else record
    rows: Rows = record.shown_at(0)
    shown, seen = [_written(history, row[3], row[4]) for row in rows], 0
    live = [history.by_id[row[3]] for row in rows if not _had_expired(history, _expiry_of(row), history.now)]
    # By now every write is there that has taken effect, whether it was acknowledged or not.
    reading = Reading(history.now, ALL, history.gone_at_last, history.buried)
    for (actor, counter, time, id, value), end in zip(record.versions, record.expiries, strict=True):
        is_marker = value is None and end > 0 and id in history.by_id
        write = _written(history, id, history.by_id[id].value if is_marker else value)
        history.know(write, (actor, counter))
        if (is_marker or value is not None) and write not in shown:
            continue
        seen |= write.bit | write.seen
        write.time = time
        is_live = value is not None and not _had_expired(history, end, history.now)
        if is_live and _is_back(history, write, (actor, counter), reading, seen):
            raise ViolationError("no-value-back", f"w{write.index} is back at the end", history)
    _check_one_outcome(history, live, None)
    _check_touches_and_deletes(history, rows, None)
    _check_newest(history, history.strict, shown, history.now)
    if lost := _lost(history, history.acked, seen, history.now, None):
        raise ViolationError("no-write-lost", f"acknowledged {members(lost)} gone", history)
    if history.kind is Kind.SET:
        _check_set(history, record)


# ---- single invariants


def _written(history: KeyHistory, id: bytes, value: bytes | None) -> Write:
    """Return the write of a version, after checking that it had this value and was not refused."""
    write = history.by_id.get(id)
    if write is None or write.value != value:
        raise ViolationError("values-written", f"a version {value!r} that nobody wrote", history)
    if write.refused:
        detail = f"w{write.index} is there; its client was told {write.outcome!r}: nothing was done"
        raise ViolationError("refused-is-nothing", detail, history)
    return write


def _lost(history: KeyHistory, due: int, seen: int, now_ns: int, since_ns: int | None) -> int:
    """Return the writes of the set *due* that are not in the set *seen*, were not deleted, and have no excuse."""
    if due & ~seen:
        seen |= history.deleted()
    if missing := due & ~seen:
        return unexcused(missing, excuses.for_absence(history, missing, seen, now_ns, since_ns))
    return 0


def _is_back(history: KeyHistory, write: Write, dot: Dot, reading: Reading, seen: int) -> bool:
    """Whether a version was replaced before a read began, and has no excuse for being shown."""
    if reading.dead.get(dot[0], 0) >= dot[1]:
        return True
    if reading.gone & write.bit:
        return not granted(excuses.for_stranded_retry(history, write, dot, reading.must | seen))
    return False


def _check_siblings(history: KeyHistory, found: Found) -> None:
    for (actor, counter), write in found:
        for _, other in found:
            if other is not write and other.covers.get(actor, 0) >= counter:
                detail = f"w{write.index} lives beside w{other.index}, which has seen it"
                raise ViolationError("siblings-concurrent", detail, history)


def _check_one_outcome(history: KeyHistory, shown: list[Write], covers: dict[int, int] | None) -> None:
    """Check that a record with the context *covers* shows no value that one of its overwrites has beaten.

    None stands for the end of the run. Every acknowledged overwrite counts then, even if no node remembers it.
    """
    values = [write for write in shown if write.value is not None]
    if len(both := {write.index for write in values if write.overwrite}) > 1:
        raise ViolationError("one-outcome", f"the overwrites {sorted(both)} are siblings", history)
    for write in values:
        for other in history.writes[write.index + 1 :]:
            wins = other.overwrite and other.acked_ns and other.is_stamped_after(write)
            if not (wins and (covers is None or holdings.covers(covers, other.dots))):
                continue
            history.clocks.refresh()
            if not granted(excuses.for_ignored_timestamps(history, other, write)):
                detail = f"w{write.index} is shown, although the later overwrite w{other.index} has arrived"
                raise ViolationError("one-outcome", detail, history)


def _check_touches_and_deletes(history: KeyHistory, rows: Rows, since_ns: int | None) -> None:
    """Check versions against the touches and deletes that were strictly acknowledged before *since_ns*; None: all."""
    for row in rows:
        write, end = history.by_id[row[3]], _expiry_of(row)
        if _had_expired(history, end, history.now):
            continue
        if write.was_extended(end, since_ns) and not granted(excuses.for_lost_touch(history, write, end)):
            raise ViolationError("touch-holds", f"w{write.index} has the expiry that a touch has replaced", history)
        for deletion in history.deletions:
            is_due = since_ns is None or (deletion.strict and deletion.ended_ns < since_ns)
            back = write.bit & deletion.earlier if is_due else 0
            if back and unexcused(back, excuses.for_undone_delete(history, deletion, since_ns)):
                detail = f"w{write.index} shown after the delete that returned at {deletion.ended_ns / MS:.3f} ms"
                raise ViolationError("delete-holds", detail, history)


def _check_newest(history: KeyHistory, due: int, shown: list[Write], now_ns: int) -> None:
    """Check that the winner of a key with only overwrites was not acknowledged before a strict one in *due* began.

    The winner is the write that is shown, or else one that has expired.
    """
    due &= history.strict
    if history.kind is not Kind.NEWEST or not history.ordered or not due:
        return
    if shown:
        winners = shown
    else:
        expired = union(excuses.for_expiry(history, now_ns))
        winners = [write for write in reversed(history.writes) if write.bit & expired]
    for winner in winners:
        losers = [
            write
            for write in history.writes[winner.index :]
            if write.bit & due and 0 < winner.acked_ns < write.started_ns
        ]
        needed = [excuses.for_earlier_winner(history, winner, loser) for loser in losers]
        if all(needed):
            for excuse in set(needed):
                granted(excuse)
            return
    what = f"w{shown[0].index}" if shown else "nothing"
    raise ViolationError("newest-wins", f"{what}, where a later overwrite was acknowledged", history)


def _check_set(history: KeyHistory, record: Record) -> None:
    """Check that the union of all values has every acknowledged element, unless a value that had it has expired."""
    elements = 0
    for *_, value in record.versions:
        elements |= int(value or b"0", 16)
    for write in history.writes:
        is_incomplete = write.acked_ns and write.value is not None and int(write.value, 16) & ~elements
        if is_incomplete and unexcused(write.bit, excuses.for_expiry(history, history.now)):
            raise ViolationError("no-write-lost", f"an element of acknowledged w{write.index} is gone", history)


def _had_expired(history: KeyHistory, end: int, since_ns: int) -> bool:
    """Whether an expiry has been over for every node since a true time."""
    return bool(end) and history.clocks.had_passed(end, since_ns)


def _expiry_of(row: list[Any]) -> int:
    return int(row[5]) if len(row) > 5 else 0
