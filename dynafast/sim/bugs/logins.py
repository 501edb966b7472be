"""The injected bugs of `dynafast.sessions`."""

from dataclasses import replace
from typing import Any

from dynafast.client.calls.keys import KeyCalls
from dynafast.sessions import rules, values
from dynafast.sessions.rules import Rules, Session, State, Steps
from dynafast.sessions.values import Marker, Save
from dynafast.sim.bugs.patches import Function, around, instead, showing, skipped


def _overwriting(put: Function, *given: object, **named: object) -> object:
    return put(*given, **named, overwrite=True)


def _with_a_short_marker(put: Function, self: Rules, session: Session, value: Save | Marker, ttl_ms: int) -> object:
    return put(self, session, value, 30_000 if isinstance(value, Marker) else ttl_ms)


def _with_a_fresh_context(put: Function, self: Rules, session: Session, *given: object) -> Steps[Any]:
    found = yield from self._call.get(self.key(session.id or ""))
    return (yield from put(self, replace(session, _context=found.context), *given))


def _only_if_found(mark: Function, self: Rules, session: Session, marker: Marker) -> object:
    return mark(self, session if session.state is State.LIVE else Session(), marker)


def _without_the_check(rotate: Function, *given: object) -> object:
    return rotate(*given, logout=True)


wrong = showing("story: the session has")
accepted = showing("story: is refused")
BUGS = {
    # The first bugs bring a session back after its logout.
    "session-last-write-wins": wrong("session-saved-beyond-its-logout", instead(rules, "winner", lambda of: of[-1])),
    "session-save-overwrites": wrong("session-saved-beyond-its-logout", around(KeyCalls, "put", _overwriting)),
    "marker-expires-early": wrong("session-saved-beyond-its-logout", around(Rules, "_put", _with_a_short_marker)),
    "session-without-deadline": wrong(
        "session-renewed-past-its-lifetime", instead(rules, "_within_lifetime", lambda ttl_ms, _save: ttl_ms)
    ),
    "save-covers-marker": accepted("slow-page-beside-a-logout", around(Rules, "_put", _with_a_fresh_context)),
    "new-id-escapes-logout": accepted("slow-page-beside-a-logout", around(Rules, "rotate", _without_the_check)),
    "marker-only-if-found": wrong("logout-on-the-side-that-lacks-the-session", around(Rules, "_mark", _only_if_found)),
    # The next bugs lose a login, or a change of a session.
    "save-ignores-siblings": accepted("slow-pages-beside-a-login", instead(Rules, "_marker_beside", skipped())),
    "old-id-starts-a-session": accepted("slow-pages-beside-a-login", instead(rules, "REPLACED_MS", 0)),
    "renewal-beats-change": wrong(
        "session-renewed-beside-a-change", instead(values, "_recency", lambda save: save.saved_ms)
    ),
    "any-miss-is-proof": wrong("session-that-one-side-lacks", instead(rules, "_proves_absence", lambda _found: True)),
    "stand-in-stays": wrong("session-that-one-side-lacks", instead(rules, "STAND_INS_MAX_COUNT", 0)),
    "miss-asks-no-replica": wrong("login-that-a-quorum-lacks", instead(Rules, "_ask_each_replica", skipped([]))),
    "session-write-not-resent": showing("story: a page fails")(
        "logout-as-the-majority-vanishes", instead(rules, "WriteUncertainError", ())
    ),
}
