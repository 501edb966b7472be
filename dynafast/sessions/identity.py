"""Tells who is logged in, by the keys that the site has named, and which requests ask for a logout."""

from collections.abc import Collection, Mapping
from typing import Any

from dynafast.errors import ConfigError

LoginKey = str | tuple[str, ...]  # a key of the session, or a path into the dictionaries under it
Path = tuple[str, ...]

# A logout view that first checks for a login does nothing while an outage hides the session. Only its path tells such a
# request from any other that needs a login, so the adapters end a hidden session if the path has a match.
# A false match logs a visitor out in an outage. So of file names, only those of pages match, and not `logout.svg`.
_WORD_BEFORE = r"[a-z]+[-_]|(?-i:[a-z]+(?=[A-Z]))"
_WORDS_AFTER = r"[-_][\w-]*|(?-i:[A-Z][a-z]\w*)"
_PAGE_EXTENSION = r"\.(html?|php|aspx?|jsp|do|action|json)"
LOGOUT_PATH = rf"(?i)/({_WORD_BEFORE})?(log|sign)[-_]?(out|off)({_WORDS_AFTER})?({_PAGE_EXTENSION})?(/|$)"


def checked_keys(login_keys: Collection[LoginKey] | None) -> tuple[Path, ...]:
    """Return the option *login_keys* as paths. A single string would pass for its letters, and hide every login."""
    if login_keys is None:
        raise ConfigError(
            "sessions need login_keys, so that a login changes the id. Name each key in which the site stores its "
            'user, as in login_keys=["user_id"], or ["_user_id"] for Flask-Login'
        )
    if isinstance(login_keys, str):
        raise ConfigError(f"login_keys must be a list of keys, such as [{login_keys!r}]")
    paths = tuple(tuple(key) if isinstance(key, tuple | list) else (key,) for key in login_keys)
    if not all(paths):
        raise ConfigError("a path in login_keys needs at least one key, as in ('user', 'number')")
    return paths


def logins(session: Mapping[str, Any], paths: Collection[Path]) -> dict[Path, object]:
    """Return the value under each login key that has one."""
    return {path: value for path in paths if not _is_blank(value := _value_at(session, path))}


def _value_at(value: object, path: Path) -> object:
    for key in path:
        value = value.get(key) if isinstance(value, Mapping) else None
    return value


def _is_blank(value: object) -> bool:
    """Whether a value names nobody. The number 0 can be a user's id."""
    return value is None or value is False or value in ("", {}, [])
