"""Tells from its code whether a view logs out.

While an outage hides a session, a login check keeps such a view from logging out. So the adapters ask the framework
which view a request is for, and end the session in its place. A false yes would let an outage log a visitor out. So a
view counts only if it makes the call itself, under no other condition than a login check.
"""

import dis
import inspect
from collections.abc import Iterator
from functools import lru_cache
from types import FunctionType, ModuleType

from dynafast.sessions.identity import Path

VIEWS_CACHED_MAX = 4096

_LOGOUT_FUNCTIONS = {"django.contrib.auth.logout", "django.contrib.auth.alogout", "flask_login.utils.logout_user"}

# A database's session has `flush` too, so only that of the request counts.
_LOGOUT_CALLS = (["session", "clear"], ["request", "session", "flush"], ["request", "session", "aflush"])

# A login check mentions nothing but these and the site's login keys.
_CHECK_WORDS = {"flask", "flask_login", "self", "request", "session", "get", "None"}
_USER_WORDS = {"user", "current_user", "is_authenticated", "is_anonymous"}

# What follows one of these instructions may not run. The last one begins the handlers of exceptions.
_BRANCHES = ("POP_JUMP_IF", "FOR_ITER", "GET_ANEXT", "PUSH_EXC_INFO")
_BRANCH = "<branch>"


def logs_out(view: object, method: str, login_keys: tuple[Path, ...] = ()) -> bool:
    """Whether a *view* logs out every visitor who is logged in. Of a class, the handler of the HTTP *method* counts."""
    view = getattr(view, "view_class", view)
    if isinstance(view, type):
        view = getattr(view, method.lower(), None)
    view = getattr(view, "__func__", view)
    function = inspect.unwrap(view) if callable(view) else None
    return isinstance(function, FunctionType) and _calls_logout(function, login_keys)


@lru_cache(VIEWS_CACHED_MAX)
def _calls_logout(function: FunctionType, login_keys: tuple[Path, ...]) -> bool:
    keys = [repr(path[0]) for path in login_keys]
    calls = [*_LOGOUT_CALLS, *(["session", "pop", key] for key in keys), *(["session", key, "del"] for key in keys)]
    user_words = _USER_WORDS.union(keys)
    words: list[str] = []
    for word in _words(function):
        if word == _BRANCH:
            if user_words.isdisjoint(words) or not (user_words | _CHECK_WORDS).issuperset(words):
                return False
            words.clear()
            continue
        words.append(word)
        if word in _LOGOUT_FUNCTIONS or any(words[-len(call) :] == call for call in calls):
            return True
    return False


def _words(function: FunctionType) -> Iterator[str]:
    """Yield the names, constants and branches of a function in order. An imported function has its full name.

    For example, ``if "user" in session: auth.logout(request)`` yields ``'user'``, ``session``, a branch, ``auth``,
    ``django.contrib.auth.logout`` and ``request``.
    """
    loaded: object = None
    for instruction in dis.get_instructions(function):
        name, argument = instruction.opname, instruction.argval
        if name == "LOAD_GLOBAL":
            loaded = function.__globals__.get(argument)
        elif name == "LOAD_ATTR" and type(loaded) is ModuleType:
            loaded = vars(loaded).get(argument)
        elif name != "EXTENDED_ARG":
            loaded = None

        if name.startswith(_BRANCHES):
            yield _BRANCH
        elif name == "DELETE_SUBSCR":
            yield "del"
        elif name in ("LOAD_CONST", "LOAD_SMALL_INT"):
            yield repr(argument)
        elif type(loaded) is FunctionType:
            yield f"{loaded.__module__}.{loaded.__name__}"
        elif "LOAD_" in name:
            yield from map(str, argument if isinstance(argument, tuple) else [argument])
