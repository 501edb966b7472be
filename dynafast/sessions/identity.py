"""Tells from a session's contents who is logged in, so that new details of the same user do not pass for a login.

A needless change of id only disturbs parallel requests, whereas a missed login allows session fixation. So where it is
unclear what identifies the user, every change counts.
"""

from collections.abc import Collection, Mapping
from typing import Any

from dynafast.errors import ConfigError

LoginKey = str | tuple[str, ...]  # a key of the session, or a path into the dictionaries under it
Path = tuple[str, ...]

LOGIN_KEYS = ("user", "user_id", "username", "_user_id")  # the last is Flask-Login's

# The fields of a user's dictionary, in lower case and without underscores.
_IDS = {"id", "sub", "uid", "uuid", "pk", "userid"}
_NAMES = ({"username", "login"}, {"email"}, {"name"})  # the most reliable first
_QUALIFIERS = {"iss", "provider", "tenant", "tenantid", "authenticated", "isauthenticated", "loggedin", "isloggedin"}
_PROFILES = {"user", "userinfo", "profile", "claims"}  # these hold a further dictionary about the user


def checked_keys(login_keys: Collection[LoginKey]) -> tuple[Path, ...]:
    """Return the option *login_keys* as paths. A single string would pass for its letters, and hide every login."""
    if isinstance(login_keys, str):
        raise ConfigError(f"login_keys must be a list of keys, such as [{login_keys!r}]")
    paths = tuple(tuple(key) if isinstance(key, tuple | list) else (key,) for key in login_keys)
    if not all(paths):
        raise ConfigError("a path in login_keys needs at least one key, as in ('user', 'number')")
    return paths


def logins(session: Mapping[str, Any], paths: Collection[Path]) -> dict[Path, object]:
    """Return the user's identity under each login key that has one. Two results are equal if the user is the same."""
    found: dict[Path, object] = {}
    for path in paths:
        if not _is_blank(value := _value_at(session, path)):
            found[path] = _identity(value) or value
    if ("username",) in found and (("user_id",) in found or ("_user_id",) in found):
        found["username",] = True  # beside an id, a new name is the same user
    return found


def gains_flag(before: Mapping[str, Any], after: Mapping[str, Any], paths: Collection[Path]) -> bool:
    """Whether a flag has turned true in a user's dictionary, as ``verified`` may after a second factor."""
    return any(_turns_true(_value_at(before, path), _value_at(after, path)) for path in paths)


def _turns_true(before: object, after: object) -> bool:
    if isinstance(after, Mapping):
        return any(_turns_true(_value_at(before, (key,)), value) for key, value in after.items())
    return after is True and before is not True


def _value_at(value: object, path: Path) -> object:
    for key in path:
        value = value.get(key) if isinstance(value, Mapping) else None
    return value


def _identity(user: object) -> dict[str, object]:
    """Return the fields of a dictionary that say who the user is, or nothing if it has none that we know."""
    if not isinstance(user, Mapping):
        return {}
    fields = {str(name).lower().replace("_", ""): value for name, value in user.items() if not _is_blank(value)}
    if not (chosen := _IDS & fields.keys()):
        chosen = next((names & fields.keys() for names in _NAMES if names & fields.keys()), set())
        if chosen:  # two users can have the same name, and differ in a field such as ``customer_id``
            chosen |= {name for name in fields if name.endswith("id")}
        else:
            chosen = {name for name in _PROFILES & fields.keys() if _identity(fields[name])}
    if chosen:
        chosen |= _QUALIFIERS & fields.keys()
    return {name: _identity(fields[name]) or fields[name] for name in chosen}


def _is_blank(value: object) -> bool:
    """Whether a value names nobody. The number 0 can be a user's id."""
    return value is None or value is False or value in ("", {}, [])
