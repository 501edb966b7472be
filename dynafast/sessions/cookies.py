"""The cookies of Flask and Starlette, and when the cookie of any framework is ``Secure``.

A stand-in has a cookie of its own, so that an outage leaves the session's cookie alone. We could not send that one
again with the right expiry, which depends on the session that is hidden.
"""

from collections.abc import Callable, Mapping

from dynafast.sessions.ids import original_id
from dynafast.sessions.rules import Session, State


def is_forwarded_from_https(header: Callable[[str, str], str]) -> bool:
    """Whether a proxy says that the browser has used HTTPS. *header* is the ``get`` of the request's headers.

    The headers need no trust, since they can only make the sender's own cookie ``Secure``. Each proxy appends an
    element, so the first one is about the browser.
    """
    scheme = header("x-forwarded-proto", "").partition(",")[0]
    pairs = header("forwarded", "").partition(",")[0].replace('"', "").split(";")
    return scheme.strip().lower() == "https" or any(pair.strip().lower() == "proto=https" for pair in pairs)


class Cookies:
    """The cookies that a browser has *sent*, of which the session's is called *name*."""

    def __init__(self, name: str, sent: Mapping[str, str]) -> None:
        self._name, self._stand_in_name = name, f"{name}-stand-in"
        self.id, self._stand_in = sent.get(name), sent.get(self._stand_in_name)

    def stand_in_for(self, loaded: Session) -> str | None:
        """Return the id to load next, if the session's cookie has led to nothing and has a stand-in."""
        if loaded.id is None or self._stand_in is None or loaded.state not in (State.UNKNOWN, State.MISSING):
            return None
        return self._stand_in if original_id(self._stand_in) == (original_id(loaded.id) or loaded.id) else None

    def changes(self, loaded: Session, saved: Session | None, *, cacheable: bool) -> dict[str, str | None]:
        """Return the cookies to set, or with None to delete. *saved* is the result of the request's write, if any."""
        # A renewal that has yielded to a parallel change leaves the cookie's expiry to that change too.
        if saved is loaded or (saved is None and cacheable):
            return {}
        changes: dict[str, str | None] = {}
        if saved is not None:
            name = self._stand_in_name if saved.in_doubt and saved.id != self.id else self._name
            changes[name] = saved.id if saved.state is State.LIVE else None
        if self._stand_in is not None and not (saved or loaded).in_doubt:
            changes[self._stand_in_name] = None
        return changes
