"""The rules of sessions, as client calls that the blocking client, the async client and the simulator all run.

Last write wins is not enough: a save on the far side of a partition is later than the logout, and would bring the
session back. So a save is a put with the context that was loaded, and a logout puts a marker. Concurrent ones become
siblings, and the marker wins. Three rules keep it in place:

- An id is random, and is never used again. A cookie that names no live session is never adopted.
- No save has a context that covers a marker. That rules out `Client.touch` and `Client.update`, which read again.
- A session gets a deadline when it is created. No save outlives that, and the marker does.

During an outage, a read can miss a session that exists. The visitor then keeps the cookie. If a page stores something
meanwhile, such as a CSRF token, that goes to a *stand-in*: a new session that yields to the original once that is
found. A login changes the id, and ends both.

May not: touch a socket, a clock or a random source; wait.
"""

import re
from collections.abc import Generator
from dataclasses import dataclass, field, replace
from enum import Enum
from hashlib import blake2b
from typing import Any, TypeVar

from dynafast._ext.client.exchange import Batch, Exchange
from dynafast._ext.client.messages import Request
from dynafast._ext.clock import to_ms
from dynafast.client.calls import Call, Step
from dynafast.client.calls.keys import MAY_BE_SPLIT
from dynafast.client.results import GetResult, PutResult
from dynafast.errors import DynafastError, RefusedError, UnavailableError, WriteUncertainError
from dynafast.protocol import Op
from dynafast.sessions.values import Marker, Save, decode, encode, winner

ID_SIZE = 16  # random bytes
ID_FORM = re.compile(r"[\w-]{8,128}", re.ASCII)  # any other cookie is not looked up
MARKER_MARGIN_MS = 3_600_000  # a marker outlives the deadline by this much, which covers delays and clock errors
REPLACED_MS = 10_000  # for so long after an id has changed, requests with the old one may still arrive
SEARCH_S = 0.25  # for asking each replica about a session that a quorum has missed
STAND_INS_MAX_COUNT = 3  # a stand-in can go missing too, and get one of its own
NOT_SAVED = "the session was not saved: another request has ended it, or changed its id"

_T = TypeVar("_T")
Steps = Generator[Step, Any, _T]


class SessionEndedError(DynafastError):
    """Another request has ended the session, or changed its id. The response must leave the cookie alone."""


class State(Enum):
    """What is known of a session.

    Attributes:
        LIVE: it exists.
        MISSING: it has expired, or has never existed.
        UNKNOWN: it was not found, but an unreachable node may have it. Keep the cookie.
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
    _value: Save | Marker | None = field(default=None, repr=False)
    _context: bytes | None = field(default=None, repr=False)

    @property
    def data(self) -> bytes | None:
        """What was saved; None unless the session is live."""
        return self._value.data if isinstance(self._value, Save) else None

    @property
    def in_doubt(self) -> bool:
        """Whether an outage may be hiding the visitor's session: this one is unknown, or only stands in for it."""
        return self.state is State.UNKNOWN or (isinstance(self._value, Save) and self._value.original is not None)


class Rules:
    """One operation on a session; `Sessions` describes them. The *call* must have no resolver, to see all siblings."""

    def __init__(self, call: Call, prefix: str, lifetime_ms: int) -> None:
        self._call, self._core = call, call._core
        self._prefix, self._lifetime_ms = prefix, lifetime_ms

    # ---- reading

    def load(self, id: str | None, stand_ins: int = 0) -> Steps[Session]:
        """Read the session that a cookie names, or else the original that it stands in for."""
        if id is None or not ID_FORM.fullmatch(id):
            return Session()
        session = yield from self._read(id)
        save = session._value
        if not isinstance(save, Save) or save.original is None or stand_ins == STAND_INS_MAX_COUNT:
            return session
        try:
            original = yield from self.load(save.original, stand_ins + 1)
        except UnavailableError:
            return session
        if original.state is State.MISSING:
            return replace(session, _value=save._replace(original=None))
        return session if original.state is State.UNKNOWN else original

    def key(self, id: str) -> bytes:
        """Return a session's key. It has a hash of the id, so that a listing of keys gives away no cookies."""
        return (self._prefix + blake2b(id.encode(), digest_size=ID_SIZE).hexdigest()).encode()

    def _read(self, id: str) -> Steps[Session]:
        found = yield from self._call.get(self.key(id))
        if found:
            return self._resolved(id, [found])
        if _proves_absence(found):
            return Session(id, State.MISSING)
        copies = yield from self._ask_each_replica(self.key(id))
        return self._resolved(id, copies) if copies else Session(id, State.UNKNOWN)

    def _ask_each_replica(self, key: bytes) -> Steps[list[GetResult]]:
        """Return what single replicas have. Two that have just come back form a quorum, but know no new session."""
        addresses = self._core.seeds if self._core.ring is None else self._core.ring.serving(key)
        deadline = min(self._call.after(SEARCH_S), self._call._deadline)

        def ask(address: str) -> Exchange[GetResult]:
            request = Request(Op.GET, (key,), {"r": 1}, timed=True, result=GetResult)
            return Exchange(self._core, request, deadline, self._call._owner, only=address)

        responses = yield from Batch(self._core, [ask(address) for address in addresses])
        return [found for found in responses if isinstance(found, GetResult) and found]

    def _resolved(self, id: str, reads: list[GetResult]) -> Session:
        value = winner([decode(stored) for found in reads for stored in found.values])
        now_ms = to_ms(self._core.time)
        if isinstance(value, Save):
            return Session(id, State.LIVE, max(0, now_ms - value.saved_ms) / 1000, value, reads[0].context)
        return Session(id, State.REPLACED if now_ms < value.replaced_ms + REPLACED_MS else State.ENDED, _value=value)

    # ---- saving

    def create(self, data: bytes, ttl_ms: int, *, id: str | None = None, original: str | None = None) -> Steps[Session]:
        """Start a session. A new id is too random to be taken, so it is not looked up."""
        now_ms = yield from self._now_ms()
        session = Session(id or self._core.random.randbytes(ID_SIZE).hex(), State.LIVE)
        save = Save(data, now_ms, now_ms, now_ms + self._lifetime_ms, original)
        return (yield from self._write(session, save, ttl_ms))

    def save(self, session: Session, data: bytes, ttl_ms: int, *, renewal: bool = False) -> Steps[Session]:
        """Change or renew a live session. In place of any other, start a new one."""
        if session.state is State.REPLACED:
            raise SessionEndedError(NOT_SAVED)
        if not isinstance(session._value, Save):
            original = session.id if session.state is State.UNKNOWN else None
            return (yield from self.create(data, ttl_ms, original=original))
        now_ms = yield from self._now_ms()
        save = session._value._replace(data=data, saved_ms=now_ms)
        if data != session.data and not renewal:
            save = save._replace(changed_ms=max(now_ms, save.changed_ms + 1))
        return (yield from self._write(session, save, ttl_ms))

    def _write(self, session: Session, save: Save, ttl_ms: int) -> Steps[Session]:
        session = replace(session, idle_s=0.0, _value=save)
        ttl_ms = _within_lifetime(ttl_ms, save)
        if ttl_ms <= 0:
            return (yield from self.end(session))
        written = yield from self._put(session, save, ttl_ms)
        if (yield from self._marker_beside(session, written)):
            raise SessionEndedError(NOT_SAVED)
        return replace(session, _context=written.context or session._context)

    # ---- ending

    def end(self, session: Session) -> Steps[Session]:
        """Log out."""
        yield from self._mark(session, Marker(logout=True, replaced_ms=0))
        return Session(session.id, State.ENDED)

    def rotate(self, session: Session, data: bytes, ttl_ms: int, *, logout: bool = False) -> Steps[Session]:
        """Start a session, and then end the old one. In that order, a refused write leaves the visitor the old one."""
        successor = yield from self.create(data, ttl_ms)
        written = yield from self._mark(session, Marker(logout, to_ms(self._core.time)))
        if written is not None and session.state is State.LIVE and not logout:
            marker = yield from self._marker_beside(session, written)
            if marker is not None and marker.logout:
                raise SessionEndedError(NOT_SAVED)  # nobody learns the successor's id
        return successor

    def _mark(self, session: Session, marker: Marker) -> Steps[PutResult | None]:
        """Put a marker, even where nothing was found: a save may be in flight, or beyond a partition."""
        if session.id is None or session.state in (State.ENDED, State.REPLACED):
            return None
        left_ms = self._lifetime_ms
        if isinstance(save := session._value, Save):
            left_ms = max(0, save.deadline_ms - (yield from self._now_ms()))
            yield from self._mark(Session(save.original, State.UNKNOWN), marker)
        return (yield from self._put(session, marker, left_ms + MARKER_MARGIN_MS))

    # ---- requests

    def _put(self, session: Session, value: Save | Marker, ttl_ms: int) -> Steps[PutResult]:
        """Put a value with the session's context. If concurrent requests have left too many siblings, merge them."""
        assert session.id is not None
        key, context = self.key(session.id), session._context
        while True:
            try:
                return (yield from self._put_or_resend(key, encode(value), context, ttl_ms / 1000))
            except RefusedError as error:
                if error.code != "too-many-versions" or not self._call.has_time(0.0):
                    raise
            found = yield from self._call.get(key)
            merged = winner([*map(decode, found.values), value])
            if isinstance(merged, Marker) and isinstance(value, Save):
                raise SessionEndedError(NOT_SAVED)
            value, context = merged, found.context

    def _put_or_resend(self, key: bytes, value: bytes, context: bytes | None, ttl_s: float) -> Steps[PutResult]:
        """Put a value, and once more as a new write if the outcome stays unknown. At worst, that adds an equal sibling.

        The client's own retry must take effect once, so it needs replicas that a new write can do without.
        """
        try:
            return (yield from self._call.put(key, value, context, ttl=ttl_s))
        except WriteUncertainError:
            self._call._renew_limit(None)
        return (yield from self._call.put(key, value, context, ttl=ttl_s))

    def _marker_beside(self, session: Session, written: PutResult) -> Steps[Marker | None]:
        """If a write has left siblings, read them, and return their marker."""
        assert session.id is not None
        if written.live <= 1:
            return None
        value = (yield from self._read(session.id))._value
        return value if isinstance(value, Marker) else None

    def _now_ms(self) -> Steps[int]:
        """Return the cluster's time, by which values expire. A new client learns it from its first response."""
        if not self._core.time:
            yield from self._call.ring(None, at=None)
        return to_ms(self._core.time)


def _proves_absence(found: GetResult) -> bool:
    return not (found.degraded or found.receipt.sloppy or found._flags() & MAY_BE_SPLIT)


def _within_lifetime(ttl_ms: int, save: Save) -> int:
    return min(ttl_ms, save.deadline_ms - save.saved_ms)
