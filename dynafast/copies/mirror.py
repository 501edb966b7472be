"""The mirror: copies one cluster into a standby, and follows its change feed. All its state is in the standby's role.

May not: touch a socket, a clock or a random source; wait.
"""

import operator
from collections import deque
from collections.abc import Callable, Generator
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import Any, NamedTuple

from dynafast._ext.client.exchange import Exchange
from dynafast._ext.client.messages import Done, Request
from dynafast._ext.clock import MAX_OFFSET_MS, from_ms
from dynafast._ext.states import StatePage, merge_runs
from dynafast.client.calls import Call, Step
from dynafast.client.calls.apply import REQUEST_SIZE, Writer, is_final
from dynafast.client.calls.items import JANITOR_ITEMS
from dynafast.client.feed import Change, PackedPage
from dynafast.client.feed.consumer import Consumer, is_within_scan, obstacle_of
from dynafast.client.feed.requests import losses_in
from dynafast.client.feed.scan import Absent
from dynafast.copies import lag
from dynafast.copies.handoff import await_handoff
from dynafast.copies.jobs import Begin, Job, now, of_source, of_target, target_core
from dynafast.copies.lanes import write_with_bases
from dynafast.copies.listing import Listing, part_before, sweep
from dynafast.copies.pipeline import Meter, OnProgress, Page, Progress, Retries, copy, persist
from dynafast.copies.sink import paced
from dynafast.copies.sources import read_states
from dynafast.errors import (
    AccessDeniedError,
    BadCursorError,
    DynafastError,
    FeedGapError,
    IncompleteError,
    PeerProtocolError,
    RefusedError,
    UnavailableError,
)
from dynafast.protocol import FEED_KEYS_MAX, Op, all_nodes
from dynafast.protocol.backoff import Backoff
from dynafast.protocol.standby import ClusterRole, Phase

ACTOR = 0x3D17_0000_0000_0000  # plus the term: the actor of all that mirrors write
COUNTER_BITS = 40  # of one generation, which fills the bits above them
CHECKPOINT_S = 1.0
SWEEP_AGAIN_S = 10.0  # between two looks whether all replicas can be swept
SLOWNESS_MIN, SLOWNESS_MAX = 4, 128  # how much more patient than other consumers a mirror is
BACKLOG_COUNT = 32  # after a page with so many changes it reads more, to send the standby several requests at once
GATHER_COUNT = 4096  # changes, after which it stops that
READ_S = 60.0  # for the states of keys that only the standby has
RESTARTS_MAX_COUNT = 3  # of the full copy after a gap, with `once`
RETRY = Backoff(0.1, 2.0)


class _StandbyHasLostDataError(Exception):
    """The standby has made the mirror's checkpoint void, so the mirror must attach again."""


@dataclass(slots=True)
class _Changes:
    """The source of a mirror's pages. It ends each time that it has caught up, and can then be read again.

    Attributes:
        retried: runs a job that reads the source cluster, and retries it.
        await_hints: returns the hosts that a full copy must do without.
        check_losses: is given the source's losses with each page, and may end the mirror before that is applied.
        cursor: where the feed continues behind the pages that it has read; empty: all keys must be copied.
        once: the mirror has to end, so it fails if the feed gets no closer to catching up.
        time, read_at: the source's time and the monotonic one, after the last read.
        part: how much of a full copy has been read.
        reads_all_logs: until it has caught up, a new consumer waits briefly for all logs, and not only for a quorum.
        has_regions: whether the source had regions at the last read. It may gain them at any time.
    """

    retried: Callable[[Callable[[], Job[Any]]], Job[Any]]
    await_hints: Callable[[], Job[Absent | None]]
    check_losses: Callable[[int], None]
    timeout_s: float
    rate: float | None
    cursor: bytes
    once: bool
    time: int = 0
    read_at: float = 0.0
    part: float = 0.0
    reads_all_logs: bool = False
    has_regions: bool = False
    _is_scanning: bool = False
    _absent: Absent | None = None
    _consumer: Consumer | None = None
    _slowness: int = SLOWNESS_MIN  # see `Consumer`
    _retries: Retries = field(default_factory=Retries)
    _final: UnavailableError | None = None  # ends the mirror, once it has applied what has arrived
    _ready: deque[Page[StatePage] | None] = field(default_factory=deque)

    def forget(self) -> None:
        """Drop what the consumer has read ahead."""
        self._consumer = None

    def read(self) -> Job[Page[StatePage] | None]:
        """See `Source.read`. If a rate limit cuts up a page, only the last part has cursor and `caught_up`."""
        if not self._ready:
            if self._final is not None:
                raise self._final
            read, self.time = yield from self.retried(self._read_ahead)
            self.read_at = yield from now()
            states = (
                [read[0].states] if len(read) == 1 else merge_runs([[one.states] for one in read], 4 * REQUEST_SIZE)
            )
            pages = list(paced(states, self.rate)) or [Page(StatePage(), 0, 0)]
            self.cursor = read[-1].cursor
            pages[-1].cursor = self.cursor, read[-1].caught_up
            self._is_scanning = read[-1].scanned
            self._ready += pages + [None] * read[-1].caught_up
        if (page := self._ready.popleft()) is not None and page.keys and self._is_scanning:
            self.part = part_before(page.content.last)
        return page

    def _read_ahead(self) -> Job[tuple[list[PackedPage], int]]:
        if self._consumer is None and is_within_scan(self.cursor or None):
            self._absent = yield from self.await_hints()
        return (yield from of_source(self._next_pages))

    def _next_pages(self, call: Call) -> Generator[Step, Any, tuple[list[PackedPage], int]]:
        """Return the next pages and the source's time. After an error, the next call resumes from the cursor."""
        consumer, self._consumer = self._consumer, None
        must_end = self.once or self.reads_all_logs
        if consumer is None:
            timeout_s = self.timeout_s / SLOWNESS_MIN
            consumer = Consumer(
                b"",
                self.cursor or None,
                existing=True,
                timeout=timeout_s,
                follow=not must_end,
                slowness=self._slowness,
                absent=self._absent,
            )
        pages: list[PackedPage] = []
        try:
            while not pages or _has_backlog(pages):
                page = yield from consumer.packed_page(call)
                self.check_losses(consumer.losses)
                pages.append(page)
        except DynafastError as error:
            self.check_losses(consumer.losses)
            if isinstance(error, UnavailableError):  # the link may be too slow for a large value
                self._slowness = min(SLOWNESS_MAX, 2 * self._slowness)
                if self.once and self._retries.gives_up(obstacle_of(error)):
                    self._final = error
            if not pages:
                raise
            consumer = None  # apply what has arrived: it may be the last that the source ever sends
        if pages[0].caught_up and self._slowness > SLOWNESS_MIN and not pages[0].states:
            self._slowness, consumer = self._slowness // 2, None
        if pages[-1].caught_up and must_end:
            self.reads_all_logs, consumer = False, None

        # The scan gets a consumer of its own, so that it waits for the hints of all writes before the first cursor.
        self._consumer = consumer if self.cursor else None
        self.has_regions = call._core.region is not None
        return pages, call._core.time


class Mirror:
    """One run of a mirror, and the sink of its pages.

    Args:
        notify: is given a sentence about each event that an operator should know of.
        checkpointed: is given the standby's role after each checkpoint, and the lag in seconds.
        progress: is told how far a full copy is.
        timeout_s: how long a step may make no progress. At the start, and with *once*, the mirror gives up then.
        rate: keys per second at most.
        once: end when the standby has every write that was acknowledged before the start.

    Attributes:
        count: how many states it has applied.
    """

    _changes: _Changes
    _source: _Source

    def __init__(
        self,
        *,
        notify: Callable[[str], object],
        checkpointed: Callable[[ClusterRole, float], object] = lambda _role, _lag: None,
        progress: OnProgress | None = None,
        timeout_s: float = 30.0,
        rate: float | None = None,
        once: bool = False,
    ) -> None:
        self._notify, self._checkpointed, self._progress = notify, checkpointed, progress
        self._timeout_s, self._rate, self._once = timeout_s, rate, once
        self.count = 0
        self._role = ClusterRole()  # as the next checkpoint will have it
        self._writer: Writer | None = None
        self._saved_at = self._swept_at = -SWEEP_AGAIN_S
        self._saved_time = 0  # the standby's time at `_saved_at`
        self._horizon = 0  # of the last checkpoint
        self._gaps = 0  # since it last caught up
        self._arrived_until = self._looked_at = -inf  # see `lag.Arrived`; when the source was asked for that

    def run(self) -> Job[int]:
        """Mirror until an error that only an operator can mend, such as a promotion; with *once*, until caught up."""
        while True:
            try:
                yield from self._attach()
                yield from self._follow()
            except RefusedError as error:
                if not error.details.get("tie"):  # the other mirror may be dead: take a higher generation
                    raise
            except _StandbyHasLostDataError:
                self._notify("a node of the standby was removed with a loss of data")
            else:
                return self.count

    def _follow(self) -> Job[None]:
        changes = self._changes = _Changes(
            partial(self._retried, "source"),
            self._await_hints,
            self._check_losses,
            self._timeout_s,
            self._rate,
            self._role.cursor,
            self._once,
        )
        started_at = yield from now()
        shortfall = yield from self._await_regions(started_at)

        # Catching up vouches for all writes before this moment.
        marked_at = self._without_lag(started_at)
        while True:
            yield from self._watch_regions()
            meter = Meter(
                "full copy", None if self._role.complete else self._progress, rate=self._rate, part=lambda: changes.part
            )
            try:
                yield from self._catch_up(meter)
                if (yield from self._is_sweep_due()):
                    yield from self._sweep()
                    yield from self._catch_up_with_sweep(meter)
            except (FeedGapError, BadCursorError) as error:
                yield from self._start_over(error)
                changes.cursor, changes.part = b"", 0.0
                continue
            was_complete = self._role.complete
            self._caught_up(marked_at, is_late=marked_at < started_at)
            marked_at = self._without_lag(changes.read_at)
            if meter.progress is not None:
                meter.progress(Progress(meter.step, meter.keys, 1.0))
            if self._once or self._role.complete != was_complete or (yield from now()) >= self._saved_at + CHECKPOINT_S:
                yield from self._checkpoint()
            if self._once:
                if shortfall is not None:
                    raise IncompleteError(f"the standby has not caught up: {shortfall}. Run this again", self.count)
                if not self._role.swept:
                    raise IncompleteError(_NOT_SWEPT, self.count)
                return

    def _catch_up(self, meter: Meter) -> Job[None]:
        return copy(self._changes, self, meter, writers=1, retry=operator.call)  # `_retried` does that

    # ---- a source with a primary region

    def _may_lag(self) -> bool:
        """Whether the source's feed may lack acknowledged writes. A cluster that gains regions gets a primary."""
        return "primary" in self._source.cluster or (self._changes.has_regions and "region" not in self._source.cluster)

    def _await_regions(self, started_at: float) -> Job[lag.Shortfall | None]:
        """Wait for the writes that other regions acknowledged before the start. Return what may still be missing."""
        self._arrived_until = started_at
        if not self._may_lag():
            return None
        arrived = yield from self._retried("source", partial(lag.await_arrival, started_at, self._timeout_s))
        self._arrived_until = arrived.until
        return lag.shortfall_of(arrived, started_at)

    def _watch_regions(self) -> Job[None]:
        """Learn the source's lag, once for each checkpoint. Only the polls that are sent later can vouch for it."""
        if self._may_lag() and not self._once and (yield from now()) >= self._looked_at + CHECKPOINT_S:
            arrived = yield from self._retried("source", lag.look)
            self._arrived_until = max(self._arrived_until, arrived.until)
            self._looked_at = yield from now()

    def _without_lag(self, moment: float) -> float:
        """Return the moment before which all writes were in the source's feed at *moment*."""
        return min(moment, self._arrived_until) if self._may_lag() else moment

    # ---- the start

    def _attach(self) -> Job[None]:
        """Check both clusters, and become the standby's only writer."""
        self._source = yield from self._of_source(_checked_source)
        source = self._source.id
        losses = yield from self._of_source(_losses)
        role, target = yield from self._of_target(_role_and_id)
        if source == target:
            raise RefusedError("--at and --to name the same cluster", code="conflict")
        if role.term and role.phase != Phase.STANDBY:
            raise RefusedError(_NO_STANDBY[role.phase].format(source=source.hex()), code="conflict")
        if role.source not in (b"", source):
            raise RefusedError(_OTHER_SOURCE.format(other=role.source.hex(), source=source.hex()), code="conflict")
        if not role.source:
            role = (yield from self._adopt(role))._replace(losses=losses)
        elif not role.cursor:
            role = role.for_full_copy()  # an earlier mirror may have copied keys that have been deleted since
        self._role = role
        self._check_losses(losses)

        # The feed has every write that W hosts have acknowledged. One with a lower w may be only in a hint.
        if self._once and role.complete:
            yield from self._retried("source", partial(await_handoff, self._timeout_s))
        nonce = (yield from target_core()).random.randbytes(8)
        self._role = role = role._replace(generation=role.generation + 1, nonce=nonce, sequence=0)
        if role.generation >> 62 - COUNTER_BITS:
            raise RefusedError("mirrors have started too often: run dynafast demote on the standby", code="conflict")
        yield from self._checkpoint()
        yield from self._of_source(_checked_source)  # a mirror in the other direction may have started meanwhile
        self._writer = Writer(ACTOR + role.term, role.generation << COUNTER_BITS, mirror=[role.term, role.generation])
        self._notify("resuming from the standby's checkpoint" if role.cursor else "copying all keys")

    def _adopt(self, role: ClusterRole) -> Job[ClusterRole]:
        """Return the role for the first copy of a term. Refuse a target whose data the source may not replace."""
        if not (yield from _is_empty(self._of_target)):
            yield from self._check_direction(is_demoted=self._source.is_demoted)
            self._check_owner(role)
        if not role.term:
            role = yield from self._of_target(Call.demote)

        # No write from its time as a primary may come to light later. One may have arrived since the first look.
        yield from self._of_target(_converge)
        is_blank = yield from _is_empty(self._of_target, ())
        if not is_blank and not (yield from _is_empty(self._of_target)):
            self._check_owner(role)
        return role._replace(source=self._source.id, complete=False, swept=is_blank)

    def _check_direction(self, *, is_demoted: bool) -> Job[None]:
        """Refuse to replace the target's data if source and target may have been swapped."""
        if (yield from _is_empty(self._of_source)):
            raise RefusedError(_EMPTY_SOURCE, code="conflict")
        if is_demoted:
            raise RefusedError(_DEMOTED_SOURCE, code="conflict")

    def _check_owner(self, role: ClusterRole) -> None:
        """Refuse to replace data, unless a mirror of this source has written it or an operator has given it up."""
        if role.owner != self._source.id:
            advice = ". To keep it, and take writes again, run dynafast promote on it" if role.term else ""
            raise RefusedError(_NOT_EMPTY.format(source=self._source.id.hex()) + advice, code="conflict")

    def _await_hints(self) -> Job[Absent | None]:
        """Wait for hinted handoff. Unlike a backup, a full copy does not settle for less than all writes."""
        backlog = yield from await_handoff(self._timeout_s)
        if backlog.is_hopeless:
            raise UnavailableError(f"the standby cannot catch up: {backlog}")
        return backlog.absent

    def _check_losses(self, losses: int) -> None:
        """End the mirror if the source has accepted a loss in this term. An operator confirms it by a new term."""
        if losses > self._role.losses:
            raise RefusedError(_SOURCE_HAS_LOST_DATA, code="would-lose")

    def _start_over(self, error: FeedGapError | BadCursorError) -> Job[None]:
        cause = "the source's feed has a gap" if isinstance(error, FeedGapError) else "the checkpoint is invalid"
        self._gaps += isinstance(error, FeedGapError)
        if self._once and self._gaps > RESTARTS_MAX_COUNT:
            raise FeedGapError(_LOG_TOO_SHORT, error.details) from error
        if self._gaps > 1:
            self._notify(_LOG_TOO_SHORT)
        self._notify(f"{cause}: copying all keys again, then deleting those that the source lacks")
        self._role = self._role.for_full_copy()
        yield from self._checkpoint()

    # ---- following

    def write(self, page: Page[StatePage]) -> Job[None]:
        """See `Sink.write`."""
        yield from self._apply_with_bases(page.content)
        cursor, caught_up = page.cursor or (self._role.cursor, False)
        self._role = self._role._replace(cursor=cursor)
        if not caught_up and (yield from now()) >= self._saved_at + CHECKPOINT_S:
            yield from self._checkpoint()

    def _apply_with_bases(self, page: StatePage) -> Job[None]:
        return write_with_bases(page, self._read_keys, lambda part: self._apply(part, self._changes.time))

    def _apply(self, page: StatePage, source_time: int) -> Job[None]:
        """Apply states, once the standby has stored a horizon above their timestamps."""
        if page.highest(2**64 - 1) > (limit := source_time + from_ms(MAX_OFFSET_MS)):
            limit = (yield from self._of_source(_time)) + from_ms(MAX_OFFSET_MS)  # its clock may have stepped
        highest = page.highest(limit)  # the others are no times of that clock
        self._role = self._role._replace(horizon=max(self._role.horizon, source_time, highest))
        if highest > self._horizon:
            yield from self._checkpoint()
        if page:
            yield from self._of_target(
                partial(Call.apply_page, page=page, timeout=self._timeout_s, writer=self._writer)
            )
            self.count += len(page)

    def _caught_up(self, vouched_at: float, *, is_late: bool) -> None:
        """Finish a full copy, and note that the standby has all writes from before a moment.

        That moment *is_late* if it precedes the mirror's start, since a region of the source lags. A complete standby
        claims all writes up to its ``synced``, which begins at its demotion. So a full copy stays open until then.
        """
        self._gaps = 0
        synced = 0 if vouched_at == -inf else self._saved_time + from_ms(int((vouched_at - self._saved_at) * 1000))
        if is_late and synced < self._role.synced:
            return
        if not self._role.complete:
            self._notify("the full copy is complete")
        self._role = self._role._replace(complete=True, synced=max(self._role.synced, synced))

    def _checkpoint(self) -> Job[None]:
        self._role = role = self._role._replace(sequence=self._role.sequence + 1)
        saved, self._saved_time = yield from self._of_target(lambda call: call.exchange_role(role))
        if saved.own_losses > role.own_losses:
            raise _StandbyHasLostDataError
        self._saved_at, self._horizon = (yield from now()), role.horizon
        self._checkpointed(role, max(0, self._saved_time - role.synced) / from_ms(1000))

    # ---- after a full copy

    def _is_sweep_due(self) -> Job[bool]:
        if self._role.swept:
            return False
        return not self._role.complete or (yield from now()) >= self._swept_at + SWEEP_AGAIN_S

    def _sweep(self) -> Job[None]:
        """Delete the keys that only the standby has.

        A replica that is away may hold a key that no other has. So the sweep is repeated once all have converged.
        """
        is_thorough = yield from self._await_convergence()
        if is_thorough or not self._role.complete:
            self._changes.forget()  # it may be older than what the sweep reads
            self._changes.reads_all_logs = True  # the sweep may see a write that only one replica has
            yield from sweep(Listing(self._of_target), Listing(self._of_source).next, self._copy_keys, FEED_KEYS_MAX)
        self._role, self._swept_at = self._role._replace(swept=is_thorough), (yield from now())

    def _await_convergence(self) -> Job[bool]:
        """Return whether the standby's replicas are equal. A mirror that keeps running looks again later instead."""
        if not self._once:
            return (yield from self._of_target(_has_converged))
        try:
            yield from self._of_target(_converge)
        except UnavailableError:
            return False
        return True

    def _catch_up_with_sweep(self, meter: Meter) -> Job[None]:
        """Apply the writes that the sweep may have seen. Until then, the copy is not complete.

        Take a key that was deleted within a gap, and is written again during the sweep. The full copy has not met it,
        and the sweep finds it in both clusters. So the standby has the deleted value until that write arrives.
        """
        return self._catch_up(meter)

    def _copy_keys(self, keys: list[bytes]) -> Job[None]:
        while keys:
            changes, keys = yield from self._read_some(keys)
            yield from self._apply_with_bases(StatePage.of(changes))

    def _read_keys(self, keys: list[bytes]) -> Job[list[Change]]:
        found: list[Change] = []
        while keys:
            changes, keys = yield from self._read_some(keys)
            found += changes
        return found

    def _read_some(self, keys: list[bytes]) -> Job[tuple[list[Change], list[bytes]]]:
        changes, unread, losses = yield from self._of_source(partial(read_states, keys=keys, timeout_s=READ_S))
        self._check_losses(losses)
        return changes, unread

    # ---- calls

    def _of_source[T](self, begin: Begin[T]) -> Job[T]:
        return self._retried("source", partial(of_source, begin))

    def _of_target[T](self, begin: Begin[T]) -> Job[T]:
        return self._retried("standby", partial(of_target, begin))

    def _retried[T](self, side: str, attempt: Callable[[], Job[T]]) -> Job[T]:
        """Repeat a call while its error may pass."""
        reported = ""

        def is_last(error: DynafastError, elapsed_s: float) -> bool:
            nonlocal reported
            is_overdue = (self._writer is None or self._once) and elapsed_s >= self._timeout_s
            if isinstance(error, PeerProtocolError) or is_final(error) or is_overdue:
                if not isinstance(error, FeedGapError | BadCursorError | RefusedError):
                    error.args = (f"the {side}: {error}",)
                return True
            if str(error) != reported:
                reported = str(error)
                self._notify(f"waiting for the {side}: {error}")
            return False

        result = yield from persist(attempt, is_last, RETRY)
        if reported:
            self._notify(f"the {side} responds again")
        return result


_REPLACE = (
    "Check that --at and --to are not swapped, and that this mirror is still wanted."
    " To discard the target's data, run dynafast demote --standby-of {source} on it"
)
_NOT_EMPTY = f"the target has data, which no mirror of this source has written. {_REPLACE}"
_OTHER_SOURCE = f"the target is a standby of cluster {{other}}. {_REPLACE}"
_EMPTY_SOURCE = (
    "the target has data and the source has none: are --at and --to swapped?"
    " A mirror does not empty a cluster. If they are right, write any key to the source first"
)
_DEMOTED_SOURCE = (
    "the source is demoted and the target has data, so they may be swapped."
    " Mirror from the cluster that has the data to keep. Only if neither takes writes, run dynafast promote on that one"
)
_SOURCE_HAS_LOST_DATA = (
    "the mirror has stopped, since a node of the source was removed with a loss of data, of which the standby may have"
    " the last copy. To keep that, fail over, or export the standby and import the file into the source."
    " To let the mirror continue, and delete whatever the source then lacks, run dynafast demote on the standby"
)
_LOG_TOO_SHORT = (
    "the source's change log does not outlast a full copy:"
    " raise --feed and --feed-size on its nodes, or the mirror's --rate if it has one"
)
_NOT_SWEPT = (
    "a node of the standby is down or behind, and may keep keys that the source has deleted:"
    " run this again once dynafast check succeeds on the standby"
)
_NO_STANDBY: dict[int, str] = {
    Phase.PROMOTING: "the target is being promoted",
    Phase.PRIMARY: f"the target has been promoted, and may have newer data than the source. {_REPLACE}",
}


def _has_backlog(pages: list[PackedPage]) -> bool:
    """Whether more changes are waiting, and fit beside these."""
    count, size = sum(len(page.states) for page in pages), sum(len(page.states.data) for page in pages)
    is_busy = not pages[-1].caught_up and len(pages[-1].states) >= BACKLOG_COUNT
    return is_busy and count < GATHER_COUNT and size < REQUEST_SIZE


def _time(call: Call) -> Generator[Step, Any, int]:
    """Return a node's present time. This is a read of any key, so it fails for a token with a prefix."""
    request = Request(Op.CHANGE, (b"\xff\xff", "get", None, None), {}, timed=True)
    try:
        exchange: Exchange[Done] = Exchange(call._core, request, call._deadline, call._owner)
        return int((yield from exchange).result[3])
    except AccessDeniedError as error:
        if error.code != "forbidden":
            raise
        raise AccessDeniedError("a mirror needs a token without a prefix", code="forbidden") from None
    except RefusedError as error:
        if error.code != "wrong-type":
            raise
        return int(str(error.details["time"]))


class _Source(NamedTuple):
    """What the source's status says when a mirror attaches. *cluster* is its field of that name."""

    id: bytes
    is_demoted: bool
    cluster: dict[str, Any]


def _checked_source(call: Call) -> Generator[Step, Any, _Source]:
    """Describe the source. One with a source of its own is refused: no cycles."""
    status = yield from call.status()
    standby = status.get("standby") or {}
    if upstream := standby.get("source"):
        message = f"the source is itself a standby of cluster {upstream.hex()}: mirror that one, or promote the source"
        raise RefusedError(message, code="conflict")
    if not standby.get("complete", True):
        message = (
            "the source holds an unfinished full copy: to mirror it anyway, run dynafast promote --accept-loss on it"
        )
        raise RefusedError(message, code="conflict")
    if "feed" not in status:
        raise RefusedError("the source keeps no change log: start all its nodes with --feed 24h", code="no-feed")
    yield from _time(call)
    return _Source(bytes.fromhex(status["cluster"]["id"]), bool(standby), status["cluster"])


def _losses(call: Call) -> Generator[Step, Any, int]:
    """Return the source's losses, as any node knows them that states them."""
    return losses_in((yield from call.feed_request(Op.STATES, [])))


def _role_and_id(call: Call) -> Generator[Step, Any, tuple[ClusterRole, bytes | None]]:
    return (yield from call.exchange_role())[0], call._core.cluster


def _is_empty(ask: Callable[[Begin[Any]], Job[Any]], ignored: tuple[bytes, ...] = (JANITOR_ITEMS,)) -> Job[bool]:
    """Whether all keys of a cluster begin with *ignored*: by default, those that an idle DynamoDB gateway writes."""
    listing = Listing(ask)
    while (place := (yield from listing.next())) is not None and place[1].startswith(ignored):
        pass
    return place is None


def _has_converged(call: Call) -> Generator[Step, Any, bool]:
    """Whether all members are up, all replicas are equal, and no hint waits."""
    if not all(node["alive"] for node in all_nodes((yield from call.ring(None, at=None)))):
        return False
    found = yield from call.check(at=None, timeout=None)
    return not (found["divergent"] or found["unreachable"] or found["hints"])


def _converge(call: Call) -> Generator[Step, Any]:
    if not (yield from _has_converged(call)):
        raise UnavailableError("a full copy needs all nodes up and their replicas equal: see dynafast check")
