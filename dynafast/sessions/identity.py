"""Tells who is logged in, by the keys that the site has named, and which requests ask for a logout."""

import re
from collections.abc import Collection, Mapping
from typing import Any, Literal

from dynafast.errors import ConfigError

LoginKey = str | tuple[str, ...]  # a key of the session, or a path into the dictionaries under it
Path = tuple[str, ...]
LogoutPath = str | re.Pattern[str] | Literal[False]

_NO_PATH = re.compile("(?!)")

# These have only slashes in common, so a pattern that matches both names no particular view.
_UNRELATED_PATHS = ("/q/", "/z/7/")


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


def checked_logout_path(logout_path: LogoutPath | None, option: str = "logout_path") -> re.Pattern[str]:
    """Return the pattern of the paths at which a site logs out. Errors call it by the name *option*.

    A logout view that first checks for a login does nothing while an outage hides the session. Only its path tells such
    a request from any other that needs a login, so the adapters end a hidden session if the path has a match.
    """
    if logout_path is False:
        return _NO_PATH
    example = f'as in {option}="/(logout|leave)/?$". A site without a logout view sets {option}=False'
    if logout_path is None:
        raise ConfigError(
            f"sessions need {option}, so that a logout holds even if an outage hides the login from its view. "
            f"Give a regular expression for the paths of all logout views, {example}"
        )
    text = logout_path.pattern if isinstance(logout_path, re.Pattern) else logout_path
    if not isinstance(text, str):
        raise ConfigError(f"{option} must be one regular expression in a str, not {type(text).__name__}, {example}")
    try:
        pattern = re.compile(logout_path)
    except (re.PatternError, OverflowError) as error:
        raise ConfigError(f"{option} is no valid regular expression ({error}). Write it {example}") from error
    if all(pattern.search(path) for path in _UNRELATED_PATHS):
        raise ConfigError(
            f"{option}={text!r} matches ordinary pages, so an outage would log their visitors out. "
            f"Name only the paths of logout views, {example}"
        )
    return pattern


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
