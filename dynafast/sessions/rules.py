"""The rules of sessions, as client calls that the blocking client, the async client and the simulator all run.

Last write wins is not enough: a save on the far side of a partition is later than the logout, and would bring the
session back. So a save is a put with the context that was loaded, and a logout puts a marker. Concurrent ones become
siblings, and the marker wins. Three rules keep it in place:

- An id is random, and is never used again. A cookie that names no live session is never adopted.
- No save has a context that covers a marker. That rules out `Client.touch` and `Client.update`, which read again.
- A session gets a deadline when it is created. No save outlives that, and the marker of a login does.

A renewal touches the version that was loaded. Whatever replaces that version also replaces its renewals.

A *repeated* login copies the session to a new id, and leaves the old id as it is, because the browser may never get
the new one. The two sessions name each other's keys, and a load of either looks at the other. So the first use of the
new id ends the old one, and a logout with either id ends both, even if an outage has hidden the link from the logout.

During an outage, a read can miss a session that exists. The visitor then keeps the cookie. If a page stores something
meanwhile, such as a CSRF token, that goes to a *stand-in*: a new session that yields to the original once that is
found. A login or a logout ends both.

With regions, no miss proves that a session does not exist, so every marker lasts until the deadline. But an expired
cookie must not count as hidden permanently. So an id says by when its session will have reached all regions. Until
then a miss is treated as in an outage.

May not: touch a socket, a clock or a random source; wait.
"""

from contextlib import suppress
from dataclasses import dataclass, field, replace
from enum import Enum
from hashlib import blake2b

from dynafast._ext.clock import MAX_OFFSET_MS, to_ms
from dynafast.client.calls import Call
from dynafast.client.calls.misses import Miss
from dynafast.errors import DynafastError, UnavailableError
from dynafast.limits import SUSPICION_MAX_MS, TIMEOUT_MAX_MS
from dynafast.sessions.ids import (
    ID_SIZE,
    STAND_IN_SECRET_SIZE,
    dated_id,
    is_dated_within,
    is_id,
    original_id,
    stand_in_id,
)
from dynafast.sessions.records import Record, Records, Steps
from dynafast.sessions.values import Marker, Save, same_change, with_successors

MARKER_MARGIN_MS = 3_600_000  # a marker outlives the saves by this much, which covers delays and clock errors
REPLACED_MS = 10_000  # for so long after an id has changed, requests with the old one may still arrive
ARRIVAL_MS = 10_000  # by then, a write has reached all regions, or the nodes have noticed an outage
STAND_INS_MAX_COUNT = 3  # a stored stand-in that names its `Save.original` can itself have a stand-in
SUCCESSORS_MAX_COUNT = 32  # that one logout ends
LOGOUT = Marker(logout=True, replaced_ms=0)
NOT_SAVED = "the session was not saved: another request has ended it, or changed its id"

assert ARRIVAL_MS > SUSPICION_MAX_MS, "A session must count as on its way until the nodes would be in doubt of it."
assert MARKER_MARGIN_MS > REPLACED_MS + TIMEOUT_MAX_MS + MAX_OFFSET_MS, (
    "A marker must outlive a late request's save, even if that is delayed and its clock is ahead."
)


class SessionEndedError(DynafastError):
    """Another request has ended the session, or changed its id. The response must leave the cookie alone."""


class State(Enum):
    """What is known of a session.

    Attributes:
        LIVE: it exists.
        MISSING: it has expired, or has never existed.
        UNKNOWN: it was not found, but an unreachable node or another region may have it. Keep the cookie.
        ENDED: a logout or a change of its id has ended it.
        REPLACED: its id was changed a moment ago. Keep the cookie, since the browser may have the new one by now.
    """

    LIVE = "live"
    MISSING = "missing"
    UNKNOWN = "unknown"
    ENDED = "ended"
    REPLACED = "replaced"


@dataclass(frozen=True, slots=True)
class Session:
    """A session as it was loaded or saved. ``Session()`` is that of a visitor without a cookie.

    Attributes:
        id: the value for the cookie. It can differ from the one that was loaded, or that the session had before a save.
        state: a `State`.
        idle_s: the seconds between its last save and this load.
    """

    id: str | None = field(default=None, repr=False)
    state: State = State.MISSING
    idle_s: float = 0.0
    _record: Record = field(default_factory=Record, repr=False)
    _hidden: str | None = field(default=None, repr=False)  # the id of a stand-in's original, while that is unknown

    @property
    def data(self) -> bytes | None:
        """What was saved; None unless the session is live."""
        return None if self._save is None else self._save.data

    @property
    def in_doubt(self) -> bool:
        """Whether an outage may be hiding the visitor's session: this one is unknown, or only stands in for it."""
        return self.state is State.UNKNOWN or self._hidden is not None

    @property
    def _may_exist_unseen(self) -> bool:
        """Whether a logout has something to end although nothing was found, such as a renewal in another region."""
        return self.in_doubt or self._record.miss is Miss.ELSEWHERE

    @property
    def _save(self) -> Save | None:
        return self._record.value if isinstance(self._record.value, Save) else None


class Rules:
    """One operation on a session; `Sessions` describes them. The *call* must have no resolver, to see all siblings."""

    def __init__(self, call: Call, prefix: str, lifetime_ms: int) -> None:
        self._records, self._core = Records(call), call._core
        self._prefix, self._lifetime_ms = prefix, lifetime_ms

    def key(self, id: str | None) -> bytes:
        """Return a session's key. It has a hash of the id, so that a listing of keys gives away no cookies."""
        assert id is not None
        return (self._prefix + blake2b(id.encode(), digest_size=ID_SIZE).hexdigest()).encode()

    # ---- reading

    def load(self, id: str | None, stand_ins: int = 0) -> Steps[Session]:
        """Read the session that a cookie names, or else the original that it stands in for."""
        if id is None or not is_id(id):
            return Session()
        session = yield from self._read(id)
        if session._save is not None and session._save.predecessor is not None:
            session = yield from self._take_over(id, session, session._save)
        if session._save is not None and session._save.successors:
            session = yield from self._yield_to_successors(id, session, session._save)
        hidden = original_id(id) or (session._save.original if session._save else None)
        if hidden is None or isinstance(session._record.value, Marker) or stand_ins == STAND_INS_MAX_COUNT:
            return session
        try:
            original = yield from self.load(hidden, stand_ins + 1)
        except UnavailableError:
            original = Session(hidden, State.UNKNOWN)
        if original.state is State.UNKNOWN:
            return replace(session, state=State.LIVE if session._save else State.UNKNOWN, _hidden=hidden)
        return session if original.state is State.MISSING else original

    def _read(self, id: str) -> Steps[Session]:
        record = yield from self._records.read(self.key(id))
        value, now_ms = record.value, to_ms(self._core.time)
        if isinstance(value, Save):
            return Session(id, State.LIVE, _idle_ms(value, record.expires_ms, now_ms) / 1000, record)
        if value is None:
            state = State.UNKNOWN if _may_turn_up(id, record.miss, now_ms) else State.MISSING
        else:
            state = _state_after(value, now_ms)
        return Session(id, state, _record=record)

    def _marker(self, key: bytes) -> Steps[Marker | None]:
        """Return the marker of a key, to learn what other requests have done since this one loaded the session."""
        with suppress(UnavailableError):  # fallbacks can take a write even where they cannot serve a read
            value = (yield from self._records.read(key)).value
            if isinstance(value, Marker):
                return value
        return None

    def _is_replaced(self, id: str) -> Steps[bool]:
        """Whether the browser may just have got a new cookie in the place of *id*. A plain logout gives it none."""
        with suppress(UnavailableError):
            return (yield from self._read(id)).state is State.REPLACED
        return False

    # ---- the two ids of a repeated login

    def _copy(self, key: bytes, record: Record, old: Save, data: bytes, ttl_ms: int) -> Steps[Session]:
        """Start a successor of the session *old*, whose *record* was just read. That keeps its data and its expiry."""
        now_ms = yield from self._records.now_ms()
        save = Save(data, now_ms, now_ms, now_ms + self._lifetime_ms)
        save = save._replace(predecessor=key, predecessor_deadline_ms=old.deadline_ms)
        successor = yield from self._write(Session(self._new_id(now_ms, ttl_ms), State.LIVE), save, ttl_ms)
        linked = with_successors(old, [self.key(successor.id), *old.successors])
        written = yield from self._records.put(key, linked, record.context, max(1, record.expires_ms - now_ms))
        if written is None or written.live > 1:
            found = yield from self._marker(key)
            if found is not None and found.logout:
                raise SessionEndedError(NOT_SAVED)
        return successor

    def _take_over(self, id: str, session: Session, save: Save) -> Steps[Session]:
        """At the first use of a new id, end the old one. If that was logged out, end this one instead.

        The link is dropped last. If a write fails, the page is served, and the next load tries again.
        """
        assert save.predecessor is not None
        old = yield from self._records.read(save.predecessor)
        found, now_ms = old.value, to_ms(self._core.time)
        try:
            if not isinstance(found, Marker):
                successors = {self.key(id), *(found.successors if found else ())}
                marker = Marker(logout=False, replaced_ms=now_ms, successors=tuple(sorted(successors)), repeated=True)
                lasts_ms = max(0, save.predecessor_deadline_ms - now_ms) + MARKER_MARGIN_MS
                yield from self._records.put(save.predecessor, marker, old.context, lasts_ms)
                found = yield from self._marker(save.predecessor)
            if found is not None and found.ends_both:
                return (yield from self._close(id, session, LOGOUT))
            if old.miss is Miss.HIDDEN:
                return session
            # The session now gets the part of its TTL that `_while_unused` has held back.
            wanted_ms = save.saved_ms + save.ttl_ms
            expires_ms = wanted_ms if wanted_ms > save.predecessor_deadline_ms else session._record.expires_ms
            used = save._replace(predecessor=None, predecessor_deadline_ms=0)
            yield from self._records.put(self.key(id), used, session._record.context, max(1, expires_ms - now_ms))
        except DynafastError:
            return session
        return (yield from self._read(id))

    def _yield_to_successors(self, id: str, session: Session, save: Save) -> Steps[Session]:
        """End an old id if a new one has been used. An outage or an earlier release can have missed the link then."""
        for key in save.successors:
            with suppress(UnavailableError):
                value = (yield from self._records.read(key)).value
                if isinstance(value, Marker):
                    marker = Marker(value.ends_both, value.replaced_ms, repeated=value.repeated)
                    return (yield from self._close(id, session, marker))
                if value is not None and (value.predecessor is None or value.successors):
                    marker = Marker(logout=False, replaced_ms=to_ms(self._core.time), repeated=True)
                    return (yield from self._close(id, session, marker))
        return session

    def _close(self, id: str, session: Session, marker: Marker) -> Steps[Session]:
        """End a session because of its other id. It counts as ended even if the marker cannot be stored now."""
        with suppress(DynafastError):
            yield from self._mark(session, marker)
            if (stored := (yield from self._read(id)))._save is None:
                return stored
        return Session(id, _state_after(marker, to_ms(self._core.time)), _record=Record(marker))

    # ---- saving

    def create(self, data: bytes, ttl_ms: int, *, id: str | None = None, anonymous: bool = False) -> Steps[Session]:
        """Start a session. Its first version ranks below every change, in case a given *id* is taken after all."""
        now_ms = yield from self._records.now_ms()
        session = Session(id or self._new_id(now_ms, ttl_ms), State.LIVE)
        save = Save(data, 0 if id else now_ms, now_ms, now_ms + self._lifetime_ms, anonymous=anonymous)
        return (yield from self._write(session, save, ttl_ms))

    def _new_id(self, now_ms: int, ttl_ms: int) -> str:
        secret = self._core.random.randbytes(ID_SIZE)
        if self._core.region is None:
            return secret.hex()
        return dated_id(secret, now_ms + min(ttl_ms, ARRIVAL_MS))

    def save(
        self, session: Session, data: bytes, ttl_ms: int, *, renewal: bool = False, anonymous: bool = False
    ) -> Steps[Session]:
        """Change or renew a live session. In place of any other, start a new one."""
        if session.state is State.REPLACED:
            raise SessionEndedError(NOT_SAVED)
        if session.state is State.UNKNOWN and session.id is not None:
            hidden = original_id(session.id) or session.id
            id = stand_in_id(hidden, self._core.random.randbytes(STAND_IN_SECRET_SIZE))
            saved = replace((yield from self.create(data, ttl_ms, id=id, anonymous=anonymous)), _hidden=hidden)
        elif (loaded := session._save) is None:
            saved = yield from self.create(data, ttl_ms, anonymous=anonymous)
        else:
            now_ms = yield from self._records.now_ms()
            save = loaded._replace(data=data, saved_ms=now_ms, anonymous=anonymous and loaded.anonymous)
            if not session.in_doubt:
                save = save._replace(original=None)
            # A touch cannot store its TTL, from which `idle_s` follows. So another TTL is a new version by default.
            if data == loaded.data and (renewal or _within_lifetime(ttl_ms, save) == loaded.ttl_ms):
                saved = yield from self._renew(session, save, ttl_ms)
            else:
                if data != loaded.data and not renewal:
                    save = save._replace(changed_ms=max(now_ms, save.changed_ms + 1))
                saved = yield from self._write(session, save, ttl_ms)
        if saved._hidden is not None and (yield from self._is_replaced(saved._hidden)):
            raise SessionEndedError(NOT_SAVED)
        return saved

    def _renew(self, session: Session, save: Save, ttl_ms: int) -> Steps[Session]:
        """Extend a session, unless another request has changed it, and so has set its expiry."""
        key, ttl_ms = self.key(session.id), _within_lifetime(ttl_ms, save)
        if ttl_ms <= 0:
            return (yield from self.end(session, alone=True))
        touch_ms = _while_unused(ttl_ms, save)
        if not (yield from self._records.touch(key, session._record, touch_ms)):
            current = yield from self._records.read(key)
            if current.miss in (Miss.PROVEN, Miss.ELSEWHERE) or isinstance(current.value, Marker):
                raise SessionEndedError(NOT_SAVED)
            if current.value is None or not same_change(current.value, save):
                return session
            session = replace(session, _record=current)
            if not (yield from self._records.touch(key, current, touch_ms)):  # there are siblings to merge
                save = save._replace(successors=current.value.successors)
                return (yield from self._write(session, save, ttl_ms))
        return replace(session, idle_s=0.0)

    def _write(self, session: Session, save: Save, ttl_ms: int) -> Steps[Session]:
        save = save._replace(ttl_ms=_within_lifetime(ttl_ms, save))
        key, context = self.key(session.id), session._record.context
        if save.ttl_ms <= 0:
            return (yield from self.end(replace(session, _record=session._record._replace(value=save)), alone=True))
        lasts_ms = _while_unused(save.ttl_ms, save)
        written = yield from self._records.put(key, save, context, lasts_ms)
        if written is None or (written.live > 1 and (yield from self._marker(key))):
            raise SessionEndedError(NOT_SAVED)
        record = Record(save, written.context or context, save.saved_ms + lasts_ms)
        return replace(session, idle_s=0.0, _record=record)

    # ---- ending

    def end(self, session: Session, *, successors: bool = False, alone: bool = False) -> Steps[Session]:
        """Log out. With *alone*, a new id that a repeated login has made stays valid."""
        yield from self._mark(session, LOGOUT._replace(alone=alone))
        if successors:
            yield from self._end_successors(session)
        return Session(session.id, State.ENDED)

    def rotate(
        self,
        session: Session,
        data: bytes,
        ttl_ms: int,
        *,
        logout: bool = False,
        anonymous: bool = False,
        repeated: bool = False,
    ) -> Steps[Session]:
        """Start a session, and then end the old one. In that order, a refused write leaves the visitor the old one.

        Some sites log their user in with every request. So after a *repeated* login, the old id lasts until the new one
        is used. Requests that still have it then would log in to an empty session, whose cookie would replace the new
        one. So they start no session.
        """
        ended = session._record.value
        if session.state is State.REPLACED and isinstance(ended, Marker) and ended.repeated and not logout:
            raise SessionEndedError(NOT_SAVED)
        if repeated and not (logout or anonymous or session.in_doubt) and session.state is State.LIVE:
            record = session._record
            with suppress(UnavailableError):
                record = yield from self._records.read(self.key(session.id))
            if isinstance(record.value, Save) and not record.value.anonymous:
                return (yield from self._copy(self.key(session.id), record, record.value, data, ttl_ms))
        successor = yield from self.create(data, ttl_ms, anonymous=anonymous)
        marker = Marker(logout, to_ms(self._core.time), repeated=repeated)
        if session._save is not None and not session._save.anonymous and not logout:
            marker = marker._replace(successors=(self.key(successor.id),))
        yield from self._mark(session, marker)
        if logout:
            yield from self._end_successors(session)
        elif session.state is State.LIVE:
            found = yield from self._marker(self.key(session.id))
            if found is not None and found.logout:
                raise SessionEndedError(NOT_SAVED)  # nobody learns the successor's id
        return successor

    def _end_successors(self, session: Session) -> Steps[None]:
        """Let a logout reach the ids to which parallel requests have moved the login.

        A logout and a change of id each put a marker and then read the key, so at least one of them sees the other.
        """
        pending = [self.key(session.id)] if session.state in (State.LIVE, State.REPLACED) else []
        left = SUCCESSORS_MAX_COUNT
        while pending:
            marker = yield from self._marker(pending.pop())
            for key in marker.successors[:left] if marker else ():
                yield from self._records.put(key, LOGOUT, None, self._lifetime_ms + MARKER_MARGIN_MS)
                pending.append(key)
                left -= 1

    def _mark(self, session: Session, marker: Marker) -> Steps[None]:
        """Put a marker, even where nothing was found: a save may be in flight, or beyond a partition."""
        if session.id is None or session.state is State.ENDED:
            return
        key = self.key(session.id)
        if session.state is State.REPLACED:
            if marker.logout:  # beside the lasting marker, for changes of id that are still in flight
                yield from self._records.put(key, LOGOUT._replace(alone=marker.alone), None, MARKER_MARGIN_MS)
            return
        if session.in_doubt:
            yield from self._mark(Session(session._hidden or original_id(session.id), State.UNKNOWN), marker)
        if session._save is not None:
            marker = marker._replace(successors=(*marker.successors, *session._save.successors))
        ttl_ms = max(0, (yield from self._revivable_ms(session))) + MARKER_MARGIN_MS
        yield from self._records.put(key, marker, session._record.context, ttl_ms)

    def _revivable_ms(self, session: Session) -> Steps[int]:
        """Return for how long a marker must keep saves from bringing the session back.

        Beyond a partition or in another region, a session can be renewed until its deadline. Otherwise there are only
        the saves in flight. We rely on that only if no login is at stake, since a partition can begin at any moment.
        """
        if (save := session._save) is None:
            return 0 if session._record.miss is Miss.PROVEN else self._lifetime_ms
        if save.anonymous and (yield from self._records.sees_all_writes(self.key(session.id))):
            return save.ttl_ms
        return save.deadline_ms - (yield from self._records.now_ms())


def _may_turn_up(id: str, miss: Miss | None, now_ms: int) -> bool:
    """Whether the visitor must keep the cookie of a session that was not found."""
    if miss is Miss.ELSEWHERE:
        # The node that has dated the id may be ahead of ours.
        return is_dated_within(id, now_ms, ARRIVAL_MS + MAX_OFFSET_MS)
    return miss is Miss.HIDDEN


def _state_after(marker: Marker, now_ms: int) -> State:
    return State.REPLACED if now_ms < marker.replaced_ms + REPLACED_MS else State.ENDED


def _while_unused(ttl_ms: int, save: Save) -> int:
    """Shorten the TTL of an unused successor, so that it cannot outlive the marker of a logout with the old id."""
    if save.predecessor is None:
        return ttl_ms
    return min(ttl_ms, max(1, save.predecessor_deadline_ms - save.saved_ms))


def _idle_ms(save: Save, expires_ms: int, now_ms: int) -> int:
    """Return the time since the last save or renewal. A renewal shows only in the expiry."""
    renewed_ms = expires_ms - save.ttl_ms
    return max(0, now_ms - (renewed_ms if save.saved_ms < renewed_ms <= now_ms else save.saved_ms))


def _within_lifetime(ttl_ms: int, save: Save) -> int:
    return min(ttl_ms, save.deadline_ms - save.saved_ms)
