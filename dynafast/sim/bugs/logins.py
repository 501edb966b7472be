"""The injected bugs of `dynafast.sessions`."""

from typing import Any

from dynafast.client.calls.misses import Miss
from dynafast.sessions import records, rules, values
from dynafast.sessions.records import Records, Steps
from dynafast.sessions.rules import Rules, Session, State
from dynafast.sessions.values import Marker, Save
from dynafast.sim.bugs.patches import Bug, Function, around, expecting, instead, showing, skipped


def _overwriting(send: Function, *given: object, **_flags: bool) -> object:
    return send(*given, overwrite=True)


def _with_a_short_marker(
    put: Function, self: Records, key: bytes, value: Save | Marker, context: bytes, ttl_ms: int
) -> object:
    return put(self, key, value, context, 30_000 if isinstance(value, Marker) else ttl_ms)


def _with_a_fresh_context(
    put: Function, self: Records, key: bytes, value: Save | Marker, _context: bytes, ttl_ms: int
) -> Steps[Any]:
    found = yield from self._call.get(key)
    return (yield from put(self, key, value, found.context, ttl_ms))


def _only_if_found(mark: Function, self: Rules, session: Session, marker: Marker) -> object:
    return mark(self, session if session.state is State.LIVE else Session(), marker)


def _without_the_check(rotate: Function, *given: object, **named: object) -> object:
    return rotate(*given, **named, logout=True)


def _never_repeated(rotate: Function, *given: object, **named: object) -> object:
    return rotate(*given, **named | {"repeated": False})


def _as_loaded(_self: Rules, _id: str, session: Session, _save: Save) -> Steps[Session]:
    yield from ()
    return session


def _ignoring_regions(miss_of: Function, found: object) -> object:
    miss = miss_of(found)
    return Miss.PROVEN if miss is Miss.ELSEWHERE else miss


wrong = showing("story: the session has")
accepted = showing("story: is refused")
BUGS = {
    # The first bugs bring a session back after its logout.
    "session-last-write-wins": wrong("session-saved-beyond-its-logout", instead(records, "winner", lambda of: of[-1])),
    "session-save-overwrites": wrong("session-saved-beyond-its-logout", around(Records, "_send", _overwriting)),
    "marker-expires-early": wrong("session-saved-beyond-its-logout", around(Records, "put", _with_a_short_marker)),
    "session-without-deadline": wrong(
        "session-renewed-past-its-lifetime", instead(rules, "_within_lifetime", lambda ttl_ms, _save: ttl_ms)
    ),
    "save-covers-marker": accepted("slow-page-beside-a-logout", around(Records, "put", _with_a_fresh_context)),
    "new-id-escapes-logout": accepted("slow-page-beside-a-logout", around(Rules, "rotate", _without_the_check)),
    "marker-only-if-found": wrong("logout-on-the-side-that-lacks-the-session", around(Rules, "_mark", _only_if_found)),
    "logout-misses-new-id": wrong("logout-beside-a-new-id", instead(Rules, "_end_successors", skipped())),
    "new-id-ignores-old-one": wrong("logout-with-a-hidden-old-id", instead(Rules, "_take_over", _as_loaded)),
    "old-id-ignores-new-one": wrong("logout-with-a-hidden-new-id", instead(Rules, "_yield_to_successors", _as_loaded)),
    "unused-id-outlives-marker": wrong(
        "repeated-login-near-the-deadline", instead(rules, "_while_unused", lambda ttl_ms, _save: ttl_ms)
    ),
    "short-marker-in-partition": wrong(
        "guest-leaves-during-a-partition", instead(Records, "sees_all_writes", skipped(True))
    ),
    "session-ignores-regions": Bug(
        "logout-overtakes-its-session", ("logout-holds",), around(records, "_miss_of", _ignoring_regions)
    ),
    "short-marker-in-a-region": Bug(
        "guest-leaves-beside-a-distant-save", ("logout-holds",), instead(Records, "sees_all_writes", skipped(True))
    ),
    # The next bugs lose a login, or a change of a session.
    "save-ignores-siblings": accepted("slow-pages-beside-a-login", instead(Rules, "_marker", skipped())),
    "repeated-login-ends-old-id": wrong("repeated-login-loses-its-response", around(Rules, "rotate", _never_repeated)),
    "old-id-starts-a-session": accepted("slow-pages-beside-a-login", instead(rules, "REPLACED_MS", 0)),
    "renewal-beats-change": wrong(
        "session-renewed-beside-a-change", instead(values, "_recency", lambda save: save.saved_ms)
    ),
    "renewal-copies-session": wrong(
        "session-renewed-beside-a-shorter-expiry", instead(Records, "touch", skipped(False))
    ),
    "loser-outlives-winner": wrong(
        "session-changed-beside-a-shorter-expiry", instead(Records, "_drop_lasting_losers", skipped(False))
    ),
    "any-miss-is-proof": wrong("session-that-one-side-lacks", instead(records, "_miss_of", lambda _found: Miss.PROVEN)),
    "new-session-is-missing": wrong(
        "page-overtakes-its-login", instead(rules, "_may_turn_up", lambda _id, miss, _now: miss is Miss.HIDDEN)
    ),
    "expired-session-is-unknown": Bug(
        "session-expires-in-all-regions",
        expecting("is missing"),
        instead(rules, "_may_turn_up", lambda _id, miss, _now: miss is not Miss.PROVEN),
    ),
    "stand-in-stays": wrong("session-that-one-side-lacks", instead(rules, "STAND_INS_MAX_COUNT", 0)),
    "miss-asks-no-replica": wrong("login-that-a-quorum-lacks", instead(Records, "_ask_each_replica", skipped([]))),
    "session-write-not-resent": showing("story: a page fails")(
        "logout-as-the-majority-vanishes", instead(records, "WriteUncertainError", ())
    ),
}
