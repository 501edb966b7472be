"""The dictionary that Flask and Starlette give a view. They have no login of their own, so it has to notice one."""

from collections.abc import Callable, Collection, Mapping, MutableMapping
from functools import partial
from typing import Any, NoReturn, Protocol

from dynafast.errors import DynafastError
from dynafast.sessions.identity import Path, logins
from dynafast.sessions.rules import Session, State
from dynafast.sessions.store import BaseSessions, Seconds
from dynafast.sessions.values import log_undecodable

Operation = Callable[[BaseSessions[Any, Any]], Any]


class Serializer(Protocol):
    """Turns a session into text and back, as the module `json` does."""

    def dumps(self, value: Any, /) -> str:
        """Return the text."""

    def loads(self, text: str, /) -> Any:
        """Return the value."""


def _tracked(method: Callable[..., Any], *, modifies: bool = False) -> Any:
    """Wrap a method of `dict`, so that calling it counts as a use of the session."""

    def tracked(self: SessionDict, /, *given: Any, **named: Any) -> Any:
        self.mark_accessed()
        self.modified |= modifies
        return method(self, *given, **named)

    return tracked


_modifying = partial(_tracked, modifies=True)


class SessionDict(dict[str, Any]):
    """A session during one request, for which the browser has sent *cookie*.

    Attributes:
        accessed, modified: as in the frameworks' own sessions. A change inside a value is saved without *modified* too.
        used: the application has read or changed the session. Flask also sets *accessed* on behalf of extensions.
    """

    _SETTINGS: frozenset[str] = frozenset()  # a session that has only these keys counts as empty
    accessed = modified = used = False

    __getitem__, get = _tracked(dict.__getitem__), _tracked(dict.get)
    __contains__, __iter__, __len__ = _tracked(dict.__contains__), _tracked(dict.__iter__), _tracked(dict.__len__)
    keys, values, items = _tracked(dict.keys), _tracked(dict.values), _tracked(dict.items)
    __setitem__, __delitem__ = _modifying(dict.__setitem__), _modifying(dict.__delitem__)
    update, __ior__, popitem = _modifying(dict.update), _modifying(dict.__ior__), _modifying(dict.popitem)

    def __init__(
        self, cookie: str | None, loaded: Session, serializer: Serializer, login_keys: Collection[Path]
    ) -> None:
        self._cookie, self._loaded = cookie, loaded
        self._serializer, self._login_keys = serializer, login_keys
        self._repeated_login = self._logged_out = self._regenerate = self._undecodable = False
        self._popped: set[str] = set()
        self._stored_values: dict[str, Any] | None = None
        super().__init__(self._as_loaded())

    def clear(self) -> None:
        """Log out. Whatever is stored afterwards goes to a new session."""
        self.mark_logged_out()
        super().clear()

    def pop(self, key: str, /, *default: Any) -> Any:
        """Remove a key. For a login key that is a logout, even if an outage has hidden the session that has it."""
        if key in self:
            self.mark_modified()
        self._popped.add(key)
        return super().pop(key, *default)

    def setdefault(self, key: str, default: Any = None, /) -> Any:
        """See `dict`."""
        if key not in self:
            self[key] = default
        return self[key]

    def regenerate(self) -> None:
        """Move the data to a new id when the response is sent."""
        self._regenerate = True
        self.mark_modified()

    def mark_logged_out(self) -> None:
        """End the session when the response is sent, and move what it still holds to a new one."""
        self._logged_out = True
        self.mark_modified()

    def mark_accessed(self) -> None:
        """Note that the response may depend on the session. Starlette calls this."""
        self.accessed = self.used = True

    def mark_modified(self) -> None:
        """Have the session saved or renewed, and its cookie sent."""
        self.mark_accessed()
        self.modified = True

    def pending_write(self, ttl: Seconds, *, renew: bool, cacheable: bool = False) -> Operation | None:
        """Return the call that stores what the request has done, or None if none is needed.

        *renew* says that a renewal is due. A *cacheable* response gets none, since it would carry the cookie.
        """
        loaded, before = self._loaded, self._as_loaded()
        text = self._serializer.dumps(dict(self))
        data, after = text.encode(), self._serializer.loads(text)  # to compare like with like: JSON has no tuples
        user = logins(after, self._login_keys)
        anonymous = not user and not (after and self._gains_rights(before, after))

        if self._is_logout(before, after):
            if after:
                return lambda sessions: sessions.rotate(loaded, data, ttl, logout=True, anonymous=anonymous)
            return (lambda sessions: sessions.end(loaded)) if self._cookie else None
        if self._is_login(before, after):
            # A dictionary can change although its user stays the same, for example by a new token.
            changed = [who for path, who in logins(before, self._login_keys).items() if user[path] != who]
            repeated = all(isinstance(who, Mapping) for who in changed) if changed else self._repeated_login
            repeated &= not self._regenerate
            return lambda sessions: sessions.rotate(loaded, data, ttl, anonymous=anonymous, repeated=repeated)
        if data != loaded.data and text != self._serializer.dumps(before):
            return lambda sessions: sessions.save(loaded, data, ttl, anonymous=anonymous)
        cookie_is_outdated = loaded.id != self._cookie and not loaded.in_doubt
        if before and (stored := loaded.data) is not None and (renew or cookie_is_outdated) and not cacheable:
            return lambda sessions: sessions.save(loaded, stored, ttl, renewal=True, anonymous=anonymous)
        return None

    def mark_saved(self, saved: Session) -> None:
        """Continue from the result of a write, so that `late_logout` sees only what the request does afterwards."""
        self._loaded = saved
        self._logged_out = self._undecodable = False
        self._popped.clear()
        self._stored_values = None

    def late_logout(self) -> Operation | None:
        """Return the call that stores a logout when no cookie can be sent any more, or None if there is no logout.

        Without a cookie, what the session still holds cannot move to a new id, and so ends with it.
        """
        loaded = self._loaded
        if not self.used or loaded.id is None or loaded.state is State.ENDED:
            return None
        # A stream asks before each of its messages, so the session is decoded only once.
        if self._stored_values is None:
            self._stored_values = self._as_loaded()
        return (lambda sessions: sessions.end(loaded)) if self._is_logout(self._stored_values, self) else None

    def _is_logout(self, before: Mapping[str, Any], after: Mapping[str, Any]) -> bool:
        if self._logged_out or (self._may_hide_a_login() and any(path[0] in self._popped for path in self._login_keys)):
            return True
        if self._began_with_login() and before.keys() - self._SETTINGS and after.keys() <= self._SETTINGS:
            return True
        return not logins(before, self._login_keys).keys() <= logins(after, self._login_keys).keys()

    def _is_login(self, before: Mapping[str, Any], after: Mapping[str, Any]) -> bool:
        # With nothing to move, a new id would only lose a hidden session.
        if self._gains_rights(before, after) and (before or after):
            return True
        return logins(before, self._login_keys) != logins(after, self._login_keys)

    def _gains_rights(self, before: Mapping[str, Any], after: Mapping[str, Any]) -> bool:
        """Whether the request may have raised the session's rights, whatever the login keys show.

        `regenerate` can be a login under any key. Any change beside a repeated login can be a second factor.
        """
        return self._regenerate or (self._repeated_login and after != before)

    def _began_with_login(self) -> bool:
        """Whether a login or `regenerate` has made this session. Neither makes a stand-in."""
        save = self._loaded._save
        return save is not None and not save.anonymous and not self._loaded.in_doubt

    def _may_hide_a_login(self) -> bool:
        return self._loaded._may_hide_a_login or self._undecodable

    def _as_loaded(self) -> dict[str, Any]:
        if self._loaded.data is not None and not self._undecodable:
            try:
                return {**self._serializer.loads(self._loaded.data.decode())}
            except Exception as error:  # noqa: BLE001 - the application's serializer can raise anything
                self._undecodable = True
                log_undecodable(type(error).__name__)
        return {}


class UnreadableSession(MutableMapping[str, Any]):
    """A session that could not be loaded. Any use raises the *error*, so only pages that need the session fail."""

    accessed = modified = False

    def __init__(self, error: DynafastError) -> None:
        self._error = error

    def _fail(self, *_given: object) -> NoReturn:
        raise self._error

    __getitem__ = __setitem__ = __delitem__ = __iter__ = __len__ = regenerate = mark_modified = _fail
