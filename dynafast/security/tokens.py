"""How a token is read from a file, and what it says about itself.

Only nodes check its signature, so this can refuse a request, but never allow one.
"""

import os
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache

from dynafast.errors import AccessDeniedError, ConfigError

FILE_MAX = 1 << 20  # bytes that are read of a token's file


def read_token(text: str | None) -> str | None:
    """Return the token of an option or a variable: its text, or the content of the file of ``@FILE``.

    Raises:
        ConfigError: the file cannot be read, or is not UTF-8.
    """
    if text is None or not text.startswith("@"):
        return text
    try:
        with open(os.path.expanduser(text[1:]), "rb") as file:
            return file.read(FILE_MAX).decode("utf-8-sig").strip()
    except OSError as error:
        raise ConfigError(f"{text[1:]!r} cannot be read: {error.strerror}") from error
    except UnicodeDecodeError:
        raise ConfigError(f"the token file {text[1:]!r} has another encoding than UTF-8: save it as UTF-8") from None


class _TokenFile:
    """Returns the token that a file has now. It is a class so that a client which uses it can be pickled."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._token = read_token(text) or ""

    def __call__(self) -> str:
        # The file may be missing or empty while it is replaced.
        with suppress(ConfigError):
            self._token = read_token(self._text) or self._token
        return self._token


def renewable_token(text: str | None) -> str | Callable[[], str] | None:
    """Do as `read_token`. For a regular file, return a function that reads it again, in case it was renewed."""
    if text is not None and text.startswith("@") and os.path.isfile(os.path.expanduser(text[1:])):
        return _TokenFile(text)
    return read_token(text)


@lru_cache(maxsize=64)
def claim(token: str | None, name: str) -> str:
    """Return a claim of a token; empty if there is none."""
    import base64  # here: a client without a token starts sooner
    import json

    try:
        return str(json.loads(base64.urlsafe_b64decode((token or "").split(".")[1] + "=="))[name])
    except LookupError, ValueError, TypeError, RecursionError:
        return ""  # or no node accepts the token


def check_may_write(token: str | None) -> None:
    """Raise AccessDeniedError for a read token. A write that finds nothing to change never reaches a node."""
    if token is not None and claim(token, "may") == "read":
        raise AccessDeniedError("this token may only read", code="forbidden")
