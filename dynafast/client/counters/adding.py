"""Adds to a client's lane (rules 1 to 3, 13 and 14 of docs/internals/counters.md)."""

from copy import copy
from dataclasses import dataclass, field
from itertools import accumulate
from typing import NamedTuple

from dynafast._ext.client.exchange import Wait, has_silent_home
from dynafast._ext.clock import MAX_OFFSET_MS, to_ms
from dynafast.client.calls import Call
from dynafast.client.counters.layout import CounterWindow, Lane, encode
from dynafast.client.counters.memory import Memory, memory_of
from dynafast.client.counters.requests import CounterSteps, Options, left_s, put, subcall
from dynafast.client.results import PutResult
from dynafast.errors import (
    DynafastError,
    OverloadedError,
    PeerProtocolError,
    RefusedError,
    UnavailableError,
    WriteUncertainError,
)

UNCONFIRMED = "outcome unknown: the increment counts at most once, so adding it again may count it twice"
LANE_READ_S = 0.25  # the longest wait for the read of a lane, after which the client opens a new one
TRIES_MAX = 8  # how often one call sends the same total as a new write


@dataclass(slots=True)
class Increments:
    """The increments that share one put of a lane, and its outcome.

    Attributes:
        amounts: in the order of their calls; 0 for a call that has ended before anything was sent.
        totals: the lane's total before the first of them, and after each one.
        is_open: whether further increments may join.
        lane: the lane with their sum in it, once a put of it may have been sent.
        outcome: the acknowledgement or the error; None while a caller that has time left should try.
        is_held_up: whether a put was late at a node that may have relayed it to a silent home.
    """

    amounts: list[int] = field(default_factory=list)
    totals: list[int] = field(default_factory=list)
    is_open: bool = True
    lane: Lane | None = None
    outcome: PutResult | DynafastError | None = None
    is_held_up: bool = False


class Added(NamedTuple):
    """An acknowledged increment.

    Attributes:
        lane: with the total that it had just after this increment, even if later ones have shared the put.
        has_opened: whether this call has sent the first put of the lane.
    """

    window: CounterWindow
    lane: Lane
    written: PutResult
    has_opened: bool


def add_to_lane(call: Call, window: CounterWindow, amount: int, options: Options) -> CounterSteps[Added]:
    """Rule 2: a lane has one put in flight. The increments that wait meanwhile share the next one."""
    core = call._core
    key = window.id + repr(options).encode() if options else window.id  # other quorums need a put of their own
    batches = memory_of(core).batches
    batch: Increments | None = batches.get(key)
    if batch is None or not batch.is_open:
        batches.keep(key, batch := Increments())
    turn = core.take_turn(key, call._owner)
    place = len(batch.amounts)
    batch.amounts.append(amount)
    is_sender = False
    try:
        while not turn.settled and call.has_time(0.0) and not core.closed:
            yield Wait(call._deadline, turn)
        if batch.outcome is None and (turn.settled or core.closed):
            is_sender = True
            yield from _send_until_known(call, window, key, batch, options)
    finally:
        if batch.lane is None:  # nothing was sent, so the others continue without this increment
            batch.amounts[place] = 0
        core.end_turn(key, turn)
    if isinstance(batch.outcome, DynafastError):
        raise copy(batch.outcome)
    if batch.lane is None:
        raise OverloadedError("timed out behind this client's earlier increments of the counter: nothing was counted")
    if batch.outcome is None:
        raise WriteUncertainError(UNCONFIRMED)
    total = batch.totals[place + 1]
    lane = batch.lane if batch.lane.total == total else batch.lane._replace(total=total)
    return Added(window, lane, batch.outcome, has_opened=is_sender and lane.number == 1)


def _send_until_known(
    call: Call, window: CounterWindow, key: bytes, batch: Increments, options: Options
) -> CounterSteps[None]:
    """Rule 2: whenever the outcome of a put stays unknown, send the same total as a new write.

    The retry of a write needs most of its key's replicas, but a new write needs only any two hosts. A second try can
    be lost as the first one was, so it is followed by another. All copies of a total count as one.
    """
    for tries in range(1, TRIES_MAX + 1):
        try:
            return (yield from _send(call, window, key, batch, options))
        except WriteUncertainError as error:
            if batch.outcome is not None or not call.has_time(0.0) or tries == TRIES_MAX:
                raise
            batch.is_held_up |= "held_up" in error.details


def _send(call: Call, window: CounterWindow, key: bytes, batch: Increments, options: Options) -> CounterSteps[None]:
    """Put the lane of a batch. If the caller is cancelled or runs out of time, the next one in the batch continues.

    The lane is out of the memory meanwhile. It returns only with a known outcome, so it never has two writers.

    The key's home checks rule 13. While that is silent, the client checks it *by a read* of the other replicas.
    """
    memory, before = memory_of(call._core), None
    batch.is_open = False
    by_read = batch.is_held_up or has_silent_home(call._core, window.series.items.head)
    if batch.lane is None:
        before = yield from _take_lane(call, memory, window, key, by_read=by_read)
        batch.totals = list(accumulate(batch.amounts, initial=before.total))
        batch.lane = before._replace(number=before.number + 1, total=batch.totals[-1], used_at=call.after(0))
    lane = batch.lane
    try:
        if before is None:
            written = yield from _put_again(call, window, batch, options, by_read=by_read)
        else:
            written = yield from _put_first(call, window, lane, options if by_read else continuing(lane, options))
    except WriteUncertainError, PeerProtocolError:
        raise
    except DynafastError as error:
        if isinstance(error, UnavailableError) and "cut_off" in error.details and before is None:
            _refuse_waiting(memory, key, error)
        if before is None:  # the refusal of a retry says nothing about the first attempt
            batch.outcome = WriteUncertainError(f"{UNCONFIRMED}: {error}")
            raise batch.outcome from error
        if _is_conflict(error):
            # The lane was deleted or restored. It stays out of the memory, so the increments go to a new one.
            batch.lane = None
            return (yield from _send(call, window, key, batch, options))
        batch.lane, batch.outcome = None, error if call.has_time(0.0) else None
        memory.lanes.keep(key, after_refusal(before, lane))
        raise
    if not (is_in_time(window, lane, written) and is_in_era(lane, memory_of(call._core))):
        batch.outcome = WriteUncertainError(f"{UNCONFIRMED}: the cluster's time has stepped while it was in flight")
        raise batch.outcome
    if before is not None and written.context is not None:  # without a context, the next put would add a sibling
        memory.lanes.keep(key, lane._replace(context=written.context, written=written))
    batch.outcome = written


def _refuse_waiting(memory: Memory, key: bytes, error: UnavailableError) -> None:
    """Rule 2: if a split leaves even a second try without a quorum, the increments behind it need not wait for one."""
    waiting: Increments | None = memory.batches.get(key)
    if waiting is not None and waiting.is_open:
        waiting.is_open = False
        waiting.outcome = error


def _put_first(call: Call, window: CounterWindow, lane: Lane, options: Options) -> CounterSteps[PutResult]:
    return put(call, window, lane.name, _value_of(lane), lane.context, options, has_second_try=True)


def _put_again(
    call: Call, window: CounterWindow, batch: Increments, options: Options, *, by_read: bool
) -> CounterSteps[PutResult]:
    """Send a total once more. If it conflicts with its own first put, it replaces that."""
    lane = batch.lane
    assert lane is not None
    if by_read and lane.context is not None:
        is_stored = yield from is_current(call, window, lane, lane.number - 1)
        if is_stored:
            return (yield from _put_second(call, window, lane, options))
        if is_stored is not None and (tombstone := (yield from tombstone_of(call, window, lane))):
            return (yield from _put_second(call, window, restart(batch, lane, tombstone), options))
    try:
        return (yield from _put_second(call, window, lane, continuing(lane, options)))
    except RefusedError as error:
        if not _is_conflict(error):
            raise
        context = yield from stored_context(call, window, lane, left_s(call))
        if context is not None:
            return (yield from _put_second(call, window, lane._replace(context=context), continuing(lane, options)))
        if tombstone := (yield from tombstone_of(call, window, lane)):
            return (yield from _put_second(call, window, restart(batch, lane, tombstone), options))
        raise


def _put_second(call: Call, window: CounterWindow, lane: Lane, options: Options) -> CounterSteps[PutResult]:
    return put(call, window, lane.name, _value_of(lane), lane.context, options, is_second_try=True)


def tombstone_of(call: Call, window: CounterWindow, lane: Lane) -> CounterSteps[bytes | None]:
    """Rule 14: return the context of a delete that has taken the lane's last acknowledged put; None without proof."""
    key = window.series.items.head + lane.name
    try:
        found = yield from subcall(call, _read_s(call)).get(key, sloppy=False)
    except DynafastError:
        return None
    ring = call._core.ring
    if found or ring is None or lane.written is None:
        return None
    has_met_put = found.receipt.primaries + lane.written.receipt.primaries > len(ring.serving(key))
    return found.context if has_met_put else None


def restart(batch: Increments, lane: Lane, tombstone: bytes) -> Lane:
    """Rule 14: let a deleted lane continue with the increments of *batch* alone.

    A new lane would not do, since the put whose outcome is unknown may still be stored. The higher number hides it.
    """
    batch.totals = list(accumulate(batch.amounts, initial=0))
    batch.lane = lane._replace(number=lane.number + 1, total=batch.totals[-1], context=tombstone)
    return batch.lane


def continuing(lane: Lane, options: Options) -> Options:
    """Rule 13: return the options with which a put fails if somebody else has deleted or replaced the lane."""
    return options if lane.context is None else {**options, "only": True}


def stored_context(call: Call, window: CounterWindow, lane: Lane, timeout_s: float) -> CounterSteps[bytes | None]:
    """Read a lane from one replica. Return its context if it has this very put; None if not, or after an error."""
    try:
        found = yield from subcall(call, timeout_s).get(window.series.items.head + lane.name, r=1)
    except DynafastError:
        return None
    return found.context if any(version.value == _value_of(lane) for version in found.versions) else None


def is_current(call: Call, window: CounterWindow, lane: Lane, number: int) -> CounterSteps[bool | None]:
    """Rule 13: whether a read quorum has the lane's put with this *number*, or a later one. None after an error."""
    try:
        found = yield from subcall(call, _read_s(call)).get(window.series.items.head + lane.name)
        return bool(found) and window.read_lane(lane.name, found.values, None).number >= number
    except DynafastError, TypeError, ValueError:
        return None


def _read_s(call: Call) -> float:
    return min(LANE_READ_S, left_s(call) / 4)


def _value_of(lane: Lane) -> bytes:
    return encode((lane.number, lane.total))


def _is_conflict(error: DynafastError) -> bool:
    return isinstance(error, RefusedError) and error.code == "conflict"


def _take_lane(call: Call, memory: Memory, window: CounterWindow, key: bytes, *, by_read: bool) -> CounterSteps[Lane]:
    """Rules 1 and 13: return the client's lane, or a new one if that could end before the call does or is gone."""
    tuning, lane = window.series.tuning, memory.lanes.pop(key, None)
    done_by = memory.time() + int(1000 * left_s(call)) + tuning.lease_min_ms // 5
    if lane is not None and lane.end >= done_by:
        check = is_current(call, window, lane, lane.number) if by_read else may_continue(call, window, lane)
        if (yield from check):
            return lane
    lease_ms = min(max(int(1000 * (call.after(0) - memory.born)), tuning.lease_min_ms), tuning.lease_max_ms)
    return new_lane(call, window, done_by + lease_ms if window.series.folds else window.expiry, memory.era)


def may_continue(call: Call, window: CounterWindow, lane: Lane) -> CounterSteps[bool]:
    """Rule 13: whether the next put would notice a delete of the lane. It would not once GC has taken the tombstone."""
    if lane.context is None or call.after(0) < lane.used_at + window.series.tuning.idle_s:
        return True
    return (yield from stored_context(call, window, lane, _read_s(call))) is not None


def new_lane(call: Call, window: CounterWindow, end: int, era: str) -> Lane:
    """Return a lane that no other client has."""
    return window.new_lane(end, era, call._core.random.getrandbits(64))


def after_refusal(before: Lane, _refused: Lane) -> Lane:
    """Rule 2: a refused amount is taken out again, or the next put would count it."""
    return before


def is_in_time(window: CounterWindow, lane: Lane, written: PutResult) -> bool:
    """Rule 3: whether a node has responded before the lane's end, so that no seal can have missed the put.

    The TTL counts from the put's timestamp. If that lies long before the window, the lane expires too early.
    """
    return window.start - MAX_OFFSET_MS <= to_ms(written.time) and to_ms(written._told()) <= lane.end


def is_in_era(lane: Lane, memory: Memory) -> bool:
    """Rule 3: whether the time has not been set back since the lane began. A seal from before that may cover it."""
    return lane.era == memory.era
