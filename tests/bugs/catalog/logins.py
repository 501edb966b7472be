"""The injected bugs of `dynafast.sessions`."""

from typing import Any

from dynafast.client.calls.misses import Miss
from dynafast.sessions import records, rules
from dynafast.sessions.ids import dated_id
from dynafast.sessions.records import Record, Records, Steps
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


def _as_loaded(*given: object) -> Steps[Session]:
    yield from ()
    return next(one for one in given if isinstance(one, Session))


def _ignoring_regions(miss_in: Function, flags: int) -> object:
    miss = miss_in(flags)
    return Miss.PROVEN if miss is Miss.ELSEWHERE else miss


def _trusting_any_miss(peek: Function, self: Records, key: bytes) -> Steps[Record]:
    found: Record = yield from peek(self, key)
    return found if found.miss is None else Record(miss=Miss.PROVEN)


def _only_at_first(follow: Function, self: Rules, session: Session, save: Save) -> Steps[Any]:
    """Stop reading the login's marker five minutes after the session has changed."""
    if save.changed_ms + 300_000 < (yield from self._records.now_ms()):
        return session
    return (yield from follow(self, session, save))


def _by_last_write(winner: Function, siblings: list[Save | Marker]) -> object:
    saves = [one for one in siblings if isinstance(one, Save)]
    return max(saves, key=lambda save: save.saved_ms) if saves == siblings else winner(siblings)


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
    "logout-misses-new-id": wrong("logout-beside-a-new-id", instead(Rules, "_log_out", Rules._mark)),
    "new-id-leaves-its-login": accepted(
        "slow-logins-beside-a-logout", instead(rules, "next_id", lambda _id, *more: dated_id(*more))
    ),
    "new-id-ignores-old-one": wrong("repeated-login-loses-its-response", instead(Rules, "_take_over", _as_loaded)),
    "id-ignores-its-login": wrong("logout-with-a-hidden-new-id", instead(Rules, "_follow_login", _as_loaded)),
    "old-id-ignores-its-login": wrong("two-browsers-share-a-login", around(Rules, "_follow_login", _only_at_first)),
    "new-id-outlives-marker": wrong("new-ids-near-the-deadline", around(Records, "try_peek", _trusting_any_miss)),
    "short-marker-in-partition": wrong(
        "guest-leaves-during-a-partition", around(Records, "try_peek", _trusting_any_miss)
    ),
    "session-ignores-regions": Bug(
        "logout-overtakes-its-session", ("logout-holds",), around(records, "miss_in", _ignoring_regions)
    ),
    "short-marker-in-a-region": Bug(
        "guest-leaves-beside-a-distant-save", ("logout-holds",), around(Records, "try_peek", _trusting_any_miss)
    ),
    # The next bugs lose a login, or a change of a session.
    "save-ignores-siblings": accepted("slow-pages-beside-a-login", instead(Rules, "_marker", skipped())),
    "repeated-login-ends-old-id": wrong("repeated-login-loses-its-response", around(Rules, "rotate", _never_repeated)),
    "old-id-starts-a-session": accepted("slow-pages-beside-a-login", instead(rules, "REPLACED_MS", 0)),
    "renewal-beats-change": wrong("session-renewed-beside-a-change", around(records, "winner", _by_last_write)),
    "renewal-copies-session": wrong(
        "session-renewed-beside-a-shorter-expiry", instead(Records, "touch", skipped(False))
    ),
    "loser-outlives-winner": wrong(
        "session-changed-beside-a-shorter-expiry", instead(Records, "_drop_lasting_losers", skipped(False))
    ),
    "any-miss-is-proof": wrong("session-that-one-side-lacks", instead(records, "miss_in", lambda _flags: Miss.PROVEN)),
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
