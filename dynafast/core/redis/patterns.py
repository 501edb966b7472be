"""Glob-style patterns of keys, members and channels, and the options of the SCAN commands."""

import re
from typing import NamedTuple

from dynafast._ext.data.values import CommandError, UnsupportedError, integer, syntax_error

PATTERN_MAX = 256  # bytes
_CURSOR = re.compile(rb"[+-]?\d{1,20}|")


def glob(pattern: bytes, flags: int = 0) -> re.Pattern[bytes]:
    """Translate a pattern: ``*``, ``?``, ``[a-c]``, ``[^a]``; a backslash escapes the next byte.

    Matching takes time proportional to the product of both lengths at most: the text between two stars is searched
    from left to right, and its first occurrence is kept. Raises CommandError.
    """
    if len(pattern) > PATTERN_MAX:
        raise UnsupportedError(f"a pattern must have at most {PATTERN_MAX} bytes")
    pieces, out, rest = [], b"", pattern  # a star follows each of the pieces
    while rest:
        letter, rest = rest[:1], rest[1:]
        if letter == b"*":
            pieces.append(out)
            out = b""
        elif letter == b"?":
            out += b"."
        elif letter == b"[":
            choice, rest = _class(rest)
            out += choice
        else:
            if letter == b"\\" and rest:
                letter, rest = rest[:1], rest[1:]
            out += re.escape(letter)
    if pieces:
        middle = b"".join(b"(?>.*?%s)" % piece for piece in pieces[1:] if piece)
        out = pieces[0] + middle + b".*" + out
    return re.compile(out, re.DOTALL | flags)


def _class(rest: bytes) -> tuple[bytes, bytes]:
    """Translate what follows a ``[``; return it and the rest. The end of the pattern closes a class too."""
    negated, rest, ranges = rest.startswith(b"^"), rest.removeprefix(b"^"), b""
    while rest and rest[:1] != b"]":
        if rest[:1] == b"\\" and len(rest) > 1:
            ends, rest = rest[1:2], rest[2:]
        elif len(rest) > 2 and rest[1:2] == b"-":
            ends, rest = rest[:3:2], rest[3:]
        else:
            ends, rest = rest[:1], rest[1:]
        ranges += b"\\x%02x-\\x%02x" % (min(ends), max(ends))
    return b"[" + b"^" * negated + ranges + b"]" if ranges else b"." if negated else b"(?!)", rest[1:]


class Filter(NamedTuple):
    """What a scan returns: names that match *pattern*, of keys of type *type_name*; None: any."""

    pattern: re.Pattern[bytes]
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
    return Filter(glob(pattern), type_name)


def scan_members(members: dict[bytes, object], options: list[bytes]) -> list[bytes]:
    """Return the members that HSCAN, SSCAN or ZSCAN find. One page holds a whole collection. Raises CommandError."""
    return list(filter(scan_filter(options).pattern.fullmatch, members)) if members else []
