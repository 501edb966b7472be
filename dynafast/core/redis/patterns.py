"""Glob-style patterns of keys, members and channels, and the options of the SCAN commands."""

import re
from typing import NamedTuple

from dynafast._ext.data.glob import Glob
from dynafast._ext.data.values import CommandError, UnsupportedError, Value, integer, syntax_error

_CURSOR = re.compile(rb"[+-]?\d{1,20}|")
_SPECIAL = re.compile(rb"[*?\[\\]")


def glob(pattern: bytes) -> Glob:
    """Compile a pattern. Raises CommandError."""
    try:
        return Glob(pattern)
    except ValueError as error:
        raise UnsupportedError(str(error)) from None


def literal_start(pattern: bytes) -> bytes:
    """Return what precedes the first special byte of a pattern. Every name that matches begins with it."""
    return _SPECIAL.split(pattern, maxsplit=1)[0]


class Filter(NamedTuple):
    """What a scan returns: names that match *pattern*, and so begin with *start*, of keys of *type_name*; None: any."""

    pattern: Glob
    start: bytes
    type_name: str | None


def cursor_of(word: bytes) -> int:
    """Parse the cursor of a scan. Raises CommandError."""
    if not _CURSOR.fullmatch(word) or abs(int(word or 0)) >= 2**64:
        raise CommandError("invalid cursor")
    return int(word or 0) % 2**64


def scan_filter(options: list[bytes], *, typed: bool = False) -> Filter:
    """Parse MATCH and COUNT, and TYPE if *typed*. COUNT is a hint and has no effect. Raises CommandError."""
    pattern, type_name = b"*", None
    if len(options) % 2:
        raise syntax_error()
    for option, word in zip(map(bytes.upper, options[::2]), options[1::2], strict=True):
        if option == b"MATCH":
            pattern = word
        elif option == b"TYPE" and typed:
            type_name = word.lower().decode(errors="replace")
        elif option != b"COUNT" or integer(word) < 1:
            raise syntax_error()
    return Filter(glob(pattern), literal_start(pattern), type_name)


def scan_members(value: Value, members: dict[bytes, object], options: list[bytes]) -> list[bytes]:
    """Return the members that HSCAN, SSCAN or ZSCAN find. One page holds a whole collection. Raises CommandError."""
    value.work += len(value.data or b"")
    return list(filter(scan_filter(options).pattern.fullmatch, members)) if members else []
