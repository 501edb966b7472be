"""Measures JSON text before it is decoded, since a few characters can become an object of a hundred bytes."""

import re
from typing import NamedTuple

from dynafast.errors import BadRequestError

NESTING_MAX = 256

# One of these precedes each value and each name.
_PUNCTUATION = "{[,:"
# A string may be cut off by the end of the piece, even within an escape.
_TOKEN = re.compile(r'[{}\[\],:]|"[^"\\]*(?:\\.[^"\\]*)*(?P<end>"|\\?\Z)', re.DOTALL)
_PIECE_SIZE = 1 << 16


class Limit(NamedTuple):
    """How large an object may be: *size* characters, where each value and each name counts *overhead* more."""

    size: int
    overhead: int

    def estimate(self, text: str) -> int:
        """Return the size of a text, or more if its strings contain punctuation."""
        return len(text) + self.overhead * sum(map(text.count, _PUNCTUATION))

    def __str__(self) -> str:
        return f"{self.size:,} characters, where each value and each name counts {self.overhead:,} more"


# Eight times the largest value allows for indentation, and for many small elements.
OBJECT_LIMIT = Limit(64 * 1024 * 1024, 16)


class Extent:
    """Follows one object or array, which starts in the line *line*, through the pieces of its text."""

    def __init__(self, limit: Limit, line: int) -> None:
        self._limit = limit
        self._line = line
        self._size = 0
        self._depth = 0
        # Stands for a string that continues in the next piece.
        self._unfinished = ""

    def feed(self, piece: str) -> bool:
        """Take the next piece, and return whether the object ends in it.

        Raises:
            BadRequestError: the object is too large, or nested too deeply.
        """
        text = self._unfinished + piece
        self._size -= len(self._unfinished)
        self._unfinished = ""
        for token in _TOKEN.finditer(text):
            first = text[token.start()]
            if first == '"':
                if token["end"] != '"':
                    self._unfinished = '"' + token["end"]
            elif first in "}]":
                self._depth -= 1
                if self._depth == 0:
                    self._charge(token.end())
                    return True
            else:
                self._size += self._limit.overhead
                self._depth += first in "{["
                if self._depth > NESTING_MAX:
                    raise BadRequestError(
                        f"line {self._line}: it is nested more than {NESTING_MAX} levels deep:"
                        " correct or remove this object"
                    )
        self._charge(len(text))
        return False

    def _charge(self, size: int) -> None:
        self._size += size
        if self._size > self._limit.size:
            raise BadRequestError(
                f"line {self._line}: the object is too large. The limit is {self._limit}."
                " Split it; if it wraps a list of rows, save that list alone"
            )


def check_extent(text: str, limit: Limit, line: int) -> None:
    """Raise BadRequestError if the JSON in *text* is too large, or nested too deeply."""
    most = len(text) * (1 + limit.overhead)
    if most <= limit.size and (len(text) <= NESTING_MAX or text.count("{") + text.count("[") <= NESTING_MAX):
        return
    extent = Extent(limit, line)
    for start in range(0, len(text), _PIECE_SIZE):
        if extent.feed(text[start : start + _PIECE_SIZE]):
            return
