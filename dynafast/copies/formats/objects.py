"""Reads the objects of a JSON file one at a time: JSON Lines, an array of any length, or indented objects in a row.

Streaming parsers such as ijson yield values only. An import stores each object as it is written, with the digits of
its numbers intact, so this module feeds the standard decoder from a sliding window and keeps the text.
"""

import json
import re
from collections.abc import Iterator
from typing import Any, NamedTuple, TextIO

from dynafast.copies.formats.extent import Extent, Limit, check_extent
from dynafast.copies.formats.rows import excerpt
from dynafast.copies.formats.source import INVALID, SourceFile
from dynafast.errors import BadRequestError

CHUNK_SIZE = 1 << 16  # characters
TOKEN_MAX = 16  # a syntax error this close to the end of the window may be a token that is cut off

_BETWEEN = re.compile(r"[\s,]+")
# No JSON string contains a raw line break.
_BREAK_BEHIND_PUNCTUATION = re.compile(r"(?<=[,:])[ \t]*\n[ \t\n]*")
_BREAK = re.compile(r"(?<![ \t])[ \t]*\n[ \t\n]*")
_decode = json.JSONDecoder().raw_decode


class Item(NamedTuple):
    """A JSON object: the line in which it starts, its fields, and its text."""

    line: int
    fields: dict[str, Any]
    text: str

    def one_line(self) -> str:
        """Return the text without the line breaks and indentation between its tokens."""
        if "\n" not in self.text:
            return self.text
        return _BREAK.sub("", _BREAK_BEHIND_PUNCTUATION.sub(" ", self.text))


def read_objects(source: SourceFile, limit: Limit) -> Iterator[Item]:
    """Yield the objects of *source*, each within the *limit*. Raises BadRequestError."""
    with source.text(newline=None) as text:
        window = Window(source, text, limit)
        array: int | None = None  # the line in which the open array starts
        while first := window.peek():
            if first == "{":
                yield window.take_object()
            elif first == ("[" if array is None else "]"):
                array = window.line if array is None else None
                window.advance(window.at + 1)
            elif first == INVALID:
                raise source.encoding_error(window.line)
            else:
                raise BadRequestError(
                    f"line {window.line}: a JSON object is needed, found {window.rest_of_line(window.at)}."
                    " Remove everything but the objects, or name another format with --format"
                )
        if array is not None:
            raise BadRequestError(
                f"line {window.line}: the file ends inside the array of line {array}: it is truncated, so save it again"
            )


class Window:
    """The part of the text that is in memory. Reading continues at the index `at`, which is in the line `line`."""

    def __init__(self, source: SourceFile, text: TextIO, limit: Limit) -> None:
        self._source = source
        self._text = text
        self._limit = limit
        self._buffer = ""
        self.at, self.line = 0, 1

    def advance(self, end: int) -> None:
        """Consume the text up to an index."""
        self.line, self.at = self.line + self._buffer.count("\n", self.at, end), end

    def peek(self) -> str:
        """Skip what separates objects, and return the next character; empty at the end of the file."""
        while (first := self._buffer[self.at : self.at + 1]) != "{":
            if between := _BETWEEN.match(self._buffer, self.at):
                self.advance(between.end())
            elif first or not self._read_more():
                break
        return first

    def skip(self, character: str) -> bool:
        """Consume the next character if it is this one."""
        if found := self.peek() == character:
            self.advance(self.at + 1)
        return found

    def take_match(self, pattern: re.Pattern[str], size: int) -> str | None:
        """Consume and return what a pattern matches in the next *size* characters."""
        if len(self._buffer) - self.at < size:
            self._read_more()
        if (match := pattern.match(self._buffer, self.at, self.at + size)) is None:
            return None
        self.advance(match.end())
        return match[0]

    def insert(self, text: str) -> None:
        """Read this text next."""
        self._buffer, self.at = text + self._buffer[self.at :], 0

    def take_object(self) -> Item:
        """Decode the object at the current position, reading on until it is complete."""
        fields, end = self._decode_small() or self._decode_measured()
        item = Item(self.line, fields, self._buffer[self.at : end])
        if INVALID in item.text:
            raise self._source.encoding_error(self._line_at(self.at + item.text.index(INVALID)))
        self.advance(end)
        return item

    def _decode_small(self) -> tuple[dict[str, Any], int] | None:
        """Return the fields of the object, and where it ends; None if it must be measured first."""
        while True:
            try:
                fields, end = _decode(self._buffer, self.at)
            except json.JSONDecodeError as error:
                if not self._is_cut_off(error):
                    raise self._syntax_error(error) from None
                if len(self._buffer) - self.at > CHUNK_SIZE or not self._read_more():
                    return None
            except ValueError, RecursionError:
                return None
            else:
                check_extent(self._buffer[self.at : end], self._limit, self.line)
                return fields, end

    def _is_cut_off(self, error: json.JSONDecodeError) -> bool:
        return error.pos >= len(self._buffer) - TOKEN_MAX or error.msg.startswith("Unterminated")

    def _decode_measured(self) -> tuple[dict[str, Any], int]:
        """Read up to the end of the object, unless it exceeds the limit. Then do as `_decode_small`."""
        extent = Extent(self._limit, self.line)
        pieces = [self._buffer[self.at :]]
        while pieces[-1] and not extent.feed(pieces[-1]):
            pieces.append(self._text.read(CHUNK_SIZE))
        self._buffer = "".join(pieces)
        self.at = 0
        pieces.clear()
        try:
            return _decode(self._buffer)
        except json.JSONDecodeError as error:
            raise self._syntax_error(error) from None
        except ValueError:
            raise BadRequestError(f"line {self.line}: a number is too long: correct or remove this object") from None

    def rest_of_line(self, start: int) -> str:
        """Return the text from an index on, for a message."""
        return excerpt(self._buffer[start : start + 100].partition("\n")[0])

    def _line_at(self, index: int) -> int:
        return self.line + self._buffer.count("\n", self.at, index)

    def _read_more(self) -> bool:
        """Drop what was consumed, and read another chunk. Return False, and change nothing, at the end."""
        more = self._text.read(CHUNK_SIZE)
        if more:
            self._buffer, self.at = self._buffer[self.at :] + more, 0
        return bool(more)

    def _syntax_error(self, error: json.JSONDecodeError) -> BadRequestError:
        line = self._line_at(error.pos)
        if self._buffer.startswith(INVALID, error.pos):
            return self._source.encoding_error(line)
        where = f"at {self.rest_of_line(error.pos)}" if error.pos < len(self._buffer) else "at the end of the file"
        where += "" if line == self.line else f", in line {line}"
        cause = error.msg.removesuffix(" at").removesuffix(" starting")
        return BadRequestError(f"line {self.line}: invalid JSON ({cause} {where}): correct or remove this object")
