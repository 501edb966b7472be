"""The mirror: copies one cluster into a standby, and follows its change feed. All its state is in the standby's role.

`Mirror.run` is a generator. It yields a `Leg` for each call that it needs of either cluster, and is resumed with the
result, or has the error thrown into it. The command line and the simulator drive it.

May not: touch a socket, a clock or a random source; wait.
"""

from collections import deque
from collections.abc import Callable, Generator
from functools import partial
from typing import Any, NamedTuple, TypeVar

from dynafast._ext.client.exchange import Exchange, Wait
from dynafast._ext.client.messages import Done, Request
from dynafast._ext.clock import MAX_OFFSET_MS, from_ms
from dynafast._ext.keys import position_of
from dynafast.client.calls import Call, Step
from dynafast.client.calls.apply import REQUEST_SIZE, TOGETHER_COUNT, Writer, is_final
from dynafast.client.feed import Change, ChangePage, Consumer, change_of
from dynafast.errors import (
    AccessDeniedError,
    BadCursorError,
    DynafastError,
    FeedGapError,
    PeerProtocolError,
    RefusedError,
    UnavailableError,
)
from dynafast.limits import APPLY_MAX_COUNT
from dynafast.protocol import FEED_KEYS_MAX, Op
from dynafast.standby import ClusterRole, Phase

ACTOR = 0x3D17_0000_0000_0000  # plus the term: the actor of all that mirrors write
COUNTER_BITS = 40  # of one generation, which fills the bits above them
CHECKPOINT_S = 1.0
SWEEP_AGAIN_S = 10.0  # between two looks whether all replicas can be swept
SLOWNESS_MIN, SLOWNESS_MAX = 4, 128  # how much more patient than other consumers a mirror is
BACKLOG_COUNT = 32  # after a page with so many changes it reads more, to send the standby several requests at once
PAUSE_MIN_S, PAUSE_MAX_S = 0.1, 2.0  # after a failure; it doubles

_T = TypeVar("_T")
Begin = Callable[[Call], Generator[Step, Any, _T]]


class Leg(NamedTuple):
    """One call, of the source's client or of the standby's."""

    of_source: bool
    begin: Begin[Any]


Legs = Generator[Leg, Any, _T]


class Mirror:
    """One run of a mirror.

    Args:
        clock: returns monotonic seconds.
        notify: is given a sentence about each event that an operator should know of.
        checkpointed: is given the standby's role after each checkpoint, and the lag in seconds.
        timeout_s: how long a step may make no progress. At the start, and with *once*, the mirror gives up then.
        once: end when the standby has every write that was acknowledged before the start.
        ignored: prefixes of stored keys that do not count when it checks whether a cluster has data.

    Attributes:
        count: how many states it has applied.
    """

    def __init__(
        self,
        *,
        clock: Callable[[], float],
        notify: Callable[[str], None],
        checkpointed: Callable[[ClusterRole, float], None] = lambda _role, _lag: None,
        timeout_s: float = 30.0,
        once: bool = False,
        ignored: tuple[bytes, ...] = (),
    ) -> None:
        self._clock, self._notify, self._checkpointed = clock, notify, checkpointed
        self._timeout_s, self._once = timeout_s, once
        self._lacks_data = partial(_is_empty, ignored=ignored)
        self.count = 0
        self._role = ClusterRole()  # as the next checkpoint will have it
        self._writer: Writer | None = None
        self._saved_at = self._swept_at = -SWEEP_AGAIN_S
        self._saved_time = 0  # the standby's time at `_saved_at`
        self._horizon = 0  # of the last checkpoint
        self._consumer: Consumer | None = None
        self._slowness = SLOWNESS_MIN  # see `Consumer`
        self._marked_at = 0.0  # the next page that has caught up vouches for all writes before this moment

    def run(self) -> Legs[None]:
        """Mirror until an error that only an operator can mend, such as a promotion; with *once*, until caught up."""
        while True:
            try:
                yield from self._attach()
                return (yield from self._follow())
            except RefusedError as error:
                if not error.details.get("tie"):  # the other mirror may be dead: take a higher generation
                    raise
            self._consumer = None

    def _follow(self) -> Legs[None]:
        while True:
            try:
                page, source_time = yield from self._of_source(self._next_page)
            except (FeedGapError, BadCursorError) as error:
                yield from self._start_over(error)
                continue
            read_at = self._clock()
            yield from self._apply(page.changes, source_time)
            self._role = self._role._replace(cursor=page.cursor)
            was_complete = self._role.complete
            if page.caught_up:
                yield from self._caught_up(read_at)
            is_done = self._once and page.caught_up
            if is_done or self._role.complete != was_complete or self._clock() >= self._saved_at + CHECKPOINT_S:
                yield from self._checkpoint()
            if is_done:
                return

    # ---- the start

    def _attach(self) -> Legs[None]:
        """Check both clusters, and become the standby's only writer."""
        source, is_demoted = yield from self._of_source(_checked_source)
        role, target = yield from self._of_target(_role_and_id)
        if source == target:
            raise RefusedError("--at and --to name the same cluster", code="conflict")
        if role.term and role.phase != Phase.STANDBY:
            raise RefusedError(_NO_STANDBY[role.phase], code="conflict")
        if role.source not in (b"", source):
            message = (
                f"the target is a standby of cluster {role.source.hex()}: dynafast demote frees it for a new source"
            )
            raise RefusedError(message, code="conflict")
        if not role.source:
            if not (yield from self._of_target(self._lacks_data)):
                yield from self._check_direction(is_demoted=is_demoted)
                if not role.term:
                    raise RefusedError(_NOT_EMPTY, code="conflict")
            if not role.term:
                role = yield from self._of_target(Call.demote)
            yield from self._of_target(_converge)  # no write from its time as a primary may come to light later
            role = role._replace(source=source, complete=False, swept=(yield from self._of_target(_is_empty)))
        elif not role.cursor:
            role = _for_full_copy(role)  # an earlier mirror may have copied keys that have been deleted since
        nonce = yield from self._of_target(_nonce)
        self._role = role = role._replace(generation=role.generation + 1, nonce=nonce, sequence=0)
        if role.generation >> 62 - COUNTER_BITS:
            raise RefusedError("mirrors have started too often: run dynafast demote on the standby", code="conflict")
        yield from self._checkpoint()
        yield from self._of_source(_checked_source)  # a mirror in the other direction may have started meanwhile
        self._writer = Writer(ACTOR + role.term, role.generation << COUNTER_BITS, mirror=[role.term, role.generation])
        self._notify("resuming from the standby's checkpoint" if role.cursor else "copying all keys")

    def _check_direction(self, *, is_demoted: bool) -> Legs[None]:
        """Refuse to replace the target's data if source and target may have been swapped."""
        if (yield from self._of_source(self._lacks_data)):
            raise RefusedError(_EMPTY_SOURCE, code="conflict")
        if is_demoted:
            raise RefusedError(_DEMOTED_SOURCE, code="conflict")

    def _start_over(self, error: DynafastError) -> Legs[None]:
        cause = "the source's feed has a gap" if isinstance(error, FeedGapError) else "the checkpoint is invalid"
        self._notify(f"{cause}: copying all keys again, then deleting those that the source lacks")
        self._role = _for_full_copy(self._role)
        yield from self._checkpoint()

    # ---- following

    def _next_page(self, call: Call) -> Generator[Step, Any, tuple[ChangePage, int]]:
        """Return the next page and the source's time. After an error, the next call resumes from the cursor."""
        consumer, self._consumer = self._consumer, None
        if consumer is None:
            cursor, timeout_s = self._role.cursor or None, self._timeout_s / SLOWNESS_MIN
            consumer = Consumer(b"", cursor, existing=True, timeout=timeout_s, slowness=self._slowness)
            self._marked_at = self._clock()
        page = None
        try:
            page = last = yield from consumer.page(call)
            while not last.caught_up and len(last.changes) >= BACKLOG_COUNT and _has_room(page.changes):
                last = yield from consumer.page(call)
                page = last._replace(changes=page.changes + last.changes)
        except DynafastError as error:
            if isinstance(error, UnavailableError):  # the link may be too slow for a large value
                self._slowness = min(SLOWNESS_MAX, 2 * self._slowness)
            if page is None:
                raise
            consumer = None  # apply what has arrived: it may be the last that the source ever sends
        if page.caught_up and self._slowness > SLOWNESS_MIN and not page.changes:
            self._slowness, consumer = self._slowness // 2, None
        self._consumer = consumer
        return page, call._core.time

    def _apply(self, changes: list[Change], source_time: int) -> Legs[None]:
        """Apply states, once the standby has stored a horizon above their timestamps."""
        times = [time for change in changes if change.atomic for time in (change.version, change.fence)]
        if max(times, default=0) > (limit := source_time + from_ms(MAX_OFFSET_MS)):
            limit = (yield from self._of_source(_time)) + from_ms(MAX_OFFSET_MS)  # its clock may have stepped
        highest = max((time for time in times if time <= limit), default=0)  # the others are no times of that clock
        self._role = self._role._replace(horizon=max(self._role.horizon, source_time, highest))
        if highest > self._horizon:
            yield from self._checkpoint()
        if changes:
            apply = partial(Call.apply_states, states=changes, timeout=self._timeout_s, writer=self._writer)
            yield from self._of_target(apply)
            self.count += len(changes)

    def _caught_up(self, read_at: float) -> Legs[None]:
        """Finish a full copy, and note up to when the standby has all writes."""
        marked_at, self._marked_at = self._marked_at, read_at
        if not self._role.swept and (not self._role.complete or self._clock() >= self._swept_at + SWEEP_AGAIN_S):
            yield from self._sweep()
        if not self._role.complete:
            self._notify("the full copy is complete")
        synced = self._saved_time + from_ms(int((marked_at - self._saved_at) * 1000))
        self._role = self._role._replace(complete=True, synced=max(self._role.synced, synced))

    def _checkpoint(self) -> Legs[None]:
        self._role = role = self._role._replace(sequence=self._role.sequence + 1)
        _, self._saved_time = yield from self._of_target(lambda call: call.exchange_role(role))
        self._saved_at, self._horizon = self._clock(), role.horizon
        self._checkpointed(role, max(0, self._saved_time - role.synced) / from_ms(1000))

    # ---- after a full copy

    def _sweep(self) -> Legs[None]:
        """Delete the keys that only the standby has. Both clusters list their keys in the order of the ring.

        A replica that is away may hold a key that no other has. So the sweep is repeated once all have converged.
        """
        is_thorough = yield from self._of_target(_has_converged)
        if is_thorough or not self._role.complete:
            self._consumer = None  # what it has read meanwhile may be older than what the sweep reads
            ours, theirs = _Listing(self._of_target), _Listing(self._of_source)
            strays: list[bytes] = []
            other = yield from theirs.next()
            while (entry := (yield from ours.next())) is not None or strays:
                while entry is not None and other is not None and other < entry:
                    other = yield from theirs.next()
                if entry is not None and entry != other:
                    strays.append(entry[1])
                while strays and (entry is None or len(strays) == FEED_KEYS_MAX):
                    changes, source_time = yield from self._of_source(partial(_states, keys=strays))
                    yield from self._apply(changes, source_time)
                    read = {change.stored_key for change in changes}
                    strays = [key for key in strays if key not in read]
        self._role, self._swept_at = self._role._replace(swept=is_thorough), self._clock()

    # ---- calls

    def _of_source(self, begin: Begin[_T]) -> Legs[_T]:
        return self._retried(Leg(of_source=True, begin=begin))

    def _of_target(self, begin: Begin[_T]) -> Legs[_T]:
        return self._retried(Leg(of_source=False, begin=begin))

    def _retried(self, leg: Leg) -> Legs[Any]:
        """Repeat a call while its error may pass."""
        side, began_at, pause_s, told = "source" if leg.of_source else "standby", self._clock(), PAUSE_MIN_S, ""
        while True:
            try:
                result = yield leg
            except DynafastError as error:
                is_patient = self._writer is not None and not self._once
                is_overdue = not is_patient and self._clock() + pause_s >= began_at + self._timeout_s
                if isinstance(error, PeerProtocolError) or is_final(error) or is_overdue:
                    if not isinstance(error, FeedGapError | BadCursorError | RefusedError):
                        error.args = (f"the {side}: {error}",)
                    raise
                if told != (told := str(error)):
                    self._notify(f"waiting for the {side}: {error}")
            else:
                if told:
                    self._notify(f"the {side} responds again")
                return result
            yield Leg(leg.of_source, partial(_pause, seconds=pause_s))
            pause_s = min(PAUSE_MAX_S, 2 * pause_s)


_REPLACE = "Check that --at and --to are not swapped. To discard the target's data, run dynafast demote on it"
_NOT_EMPTY = f"the target has data, which a mirror would replace. {_REPLACE}"
_EMPTY_SOURCE = (
    "the target has data and the source has none: are --at and --to swapped?"
    " A mirror does not empty a cluster. If they are right, write any key to the source first"
)
_DEMOTED_SOURCE = (
    "the source is demoted and the target has data, so they may be swapped."
    " Mirror from the cluster that has the data to keep, after dynafast promote if it is demoted"
)
_NO_STANDBY: dict[int, str] = {
    Phase.PROMOTING: "the target is being promoted",
    Phase.PRIMARY: f"the target has been promoted, and may have newer data than the source. {_REPLACE}",
}


class _Listing:
    """The stored keys of one cluster, each behind its position."""

    def __init__(self, ask: Callable[[Begin[Any]], Legs[Any]]) -> None:
        self._ask = ask
        self._page: deque[tuple[int, bytes]] = deque()
        self._cursor: bytes | None = None
        self._has_more = True

    def next(self) -> Legs[tuple[int, bytes] | None]:
        while self._has_more and not self._page:
            keys, self._cursor, _ = yield from self._ask(partial(Call.stored_keys, prefix=b"", cursor=self._cursor))
            self._page = deque(sorted((position_of(key), key) for key in keys))
            self._has_more = self._cursor is not None
        return self._page.popleft() if self._page else None


def _for_full_copy(role: ClusterRole) -> ClusterRole:
    return role._replace(cursor=b"", complete=False, swept=False)


def _has_room(changes: list[Change]) -> bool:
    size = sum(len(version.value) for change in changes for version in change.versions)
    return len(changes) <= (TOGETHER_COUNT - 1) * APPLY_MAX_COUNT and size < REQUEST_SIZE


def _pause(call: Call, seconds: float) -> Generator[Step, Any, None]:
    yield Wait(call.after(seconds), None)


def _nonce(call: Call) -> Generator[Step, Any, bytes]:
    yield from ()
    return call._core.random.randbytes(8)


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


def _checked_source(call: Call) -> Generator[Step, Any, tuple[bytes, bool]]:
    """Return the source's id, and whether it is demoted. One with a source of its own is refused: no cycles."""
    status = yield from call.status(at=None, config=False)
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
    return bytes.fromhex(status["cluster"]["id"]), bool(standby)


def _role_and_id(call: Call) -> Generator[Step, Any, tuple[ClusterRole, bytes | None]]:
    return (yield from call.exchange_role())[0], call._core.cluster


def _is_empty(call: Call, ignored: tuple[bytes, ...] = ()) -> Generator[Step, Any, bool]:
    cursor = None
    while True:
        call._limit_anew(None)
        keys, cursor, _ = yield from call.stored_keys(b"", cursor)
        is_empty = all(key.startswith(ignored) for key in keys)
        if not is_empty or cursor is None:
            return is_empty


def _has_converged(call: Call) -> Generator[Step, Any, bool]:
    """Whether all members are up, all replicas are equal, and no hint waits."""
    if not all(node["alive"] for node in (yield from call.ring(None, at=None))["nodes"]):
        return False
    found = yield from call.check(at=None, timeout=None)
    return not (found["divergent"] or found["unreachable"] or found["hints"])


def _converge(call: Call) -> Generator[Step, Any, None]:
    if not (yield from _has_converged(call)):
        raise UnavailableError("a first copy needs all nodes up and their replicas equal: see dynafast check")


def _states(call: Call, keys: list[bytes]) -> Generator[Step, Any, tuple[list[Change], int]]:
    """Return the states of some of *keys*, by the feed's read, and the time."""
    call._limit(60)
    states = (yield from call._done(None, Request(Op.STATES, (keys,)))).get("states")
    if not isinstance(states, list) or len(states) != len(keys):
        raise PeerProtocolError("a response to STATES must have a state or null for each key")
    if not any(states):
        raise UnavailableError(f"a majority of the replicas of {keys[0]!r} did not respond")
    return [change_of(key, state, b"") for key, state in zip(keys, states, strict=True) if state], call._core.time
