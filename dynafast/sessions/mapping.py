"""The dictionary that Flask and Starlette give a view. They have no login of their own, so it has to notice one."""

from collections.abc import Callable, Collection, Iterator, MutableMapping
from typing import Any, Protocol

from dynafast.errors import ConfigError, DynafastError
from dynafast.sessions.rules import Session
from dynafast.sessions.store import BaseSessions, Seconds

LOGIN_KEYS = ("user", "user_id", "username", "_user_id")  # the last is Flask-Login's

Operation = Callable[[BaseSessions[Any, Any]], Any]


def checked_keys(login_keys: Collection[str]) -> tuple[str, ...]:
    """Return the option *login_keys*. A single string would pass for its letters, and no login would be noticed."""
    if isinstance(login_keys, str):
        raise ConfigError(f"login_keys must be a list of keys, such as [{login_keys!r}]")
    return tuple(login_keys)


class Serializer(Protocol):
    """Turns a session into text and back, as the module `json` does."""

    def dumps(self, value: Any, /) -> str:
        """Return the text."""

    def loads(self, text: str, /) -> Any:
        """Return the value."""


class SessionDict(dict[str, Any]):
    """A session during one request, for which the browser has sent *cookie*."""

    accessed = False

    def __init__(
        self, cookie: str | None, loaded: Session, serializer: Serializer, login_keys: Collection[str]
    ) -> None:
        self._cookie, self._loaded = cookie, loaded
        self._serializer, self._login_keys = serializer, login_keys
        self._logged_out = self._regenerate = False
        super().__init__(self._as_loaded())

    def clear(self) -> None:
        """Log out. Whatever is stored afterwards goes to a new session."""
        self._logged_out = self.accessed = True
        super().clear()

    def pop(self, key: str, /, *default: Any) -> Any:
        """Remove a key. For a login key that is a logout, even if an outage has hidden the session that has it."""
        if key in self._login_keys and self._loaded.in_doubt:
            self._logged_out = True
        return super().pop(key, *default)

    def regenerate(self) -> None:
        """Move the data to a new id when the response is sent."""
        self._regenerate = self.accessed = True

    def mark_accessed(self) -> None:
        """Note that the response may depend on the session. Starlette calls this."""
        self.accessed = True

    def pending_write(self, ttl: Seconds, *, renew: bool) -> Operation | None:
        """Return the call that stores what the request has done, or None if none is needed."""
        loaded, before, after = self._loaded, self._as_loaded(), dict(self)
        if not after:
            if before or (self._cookie and (self._logged_out or self._regenerate)):
                return lambda sessions: sessions.end(loaded)
            return None
        text = self._serializer.dumps(after)
        data, after = text.encode(), self._serializer.loads(text)  # to compare like with like: JSON has no tuples
        changed = [key for key in self._login_keys if before.get(key) != after.get(key)]
        if changed or self._logged_out or self._regenerate:
            logout = self._logged_out or any(after.get(key) is None for key in changed)
            return lambda sessions: sessions.rotate(loaded, data, ttl, logout=logout)
        if renew or data != loaded.data or loaded.id != self._cookie:
            return lambda sessions: sessions.save(loaded, data, ttl)
        return None

    def _as_loaded(self) -> dict[str, Any]:
        return {} if self._loaded.data is None else self._serializer.loads(self._loaded.data.decode())


class UnreadableSession(MutableMapping[str, Any]):
    """A session that could not be loaded. Any use raises the *error*, so only pages that need the session fail."""

    def __init__(self, error: DynafastError) -> None:
        self._error = error

    def __getitem__(self, key: str) -> Any:
        raise self._error

    def __setitem__(self, key: str, value: Any) -> None:
        raise self._error

    def __delitem__(self, key: str) -> None:
        raise self._error

    def __iter__(self) -> Iterator[str]:
        raise self._error

    def __len__(self) -> int:
        raise self._error

    def regenerate(self) -> None:
        """Raise the error."""
        raise self._error
