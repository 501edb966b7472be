"""Reads the objects of a JSON file one at a time: JSON Lines, an array of any length, or indented objects in a row.

Streaming parsers such as ijson yield values only. An import stores each object as it is written, with the digits of
its numbers intact, so this module feeds the standard decoder from a sliding window and keeps the text.
"""

import json
import re
from collections.abc import Iterator
from typing import Any, NamedTuple, TextIO

from dynafast.copies.formats.rows import excerpt
from dynafast.copies.formats.source import INVALID, SourceFile
from dynafast.errors import BadRequestError

CHUNK_SIZE = 1 << 16  # characters
TOKEN_MAX = 16  # a syntax error this close to the end of the window may be a token that is cut off

# Commas, and the byte order marks, record separators and end-of-file marks of concatenated files.
_BETWEEN = re.compile(r"[\s,\ufeff\x1a\x1e]+")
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
        parts = (part.strip(" \t") for part in self.text.split("\n"))  # no JSON string contains a raw line break
        return "".join(f"{part} " if part.endswith((",", ":")) else part for part in parts)


def read_objects(source: SourceFile, size_max: int) -> Iterator[Item]:
    """Yield the objects of *source*, each of at most *size_max* characters. Raises BadRequestError."""
    with source.text(newline=None) as text:
        window = Window(source, text, size_max)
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

    def __init__(self, source: SourceFile, text: TextIO, size_max: int) -> None:
        self._source, self._text, self._size_max = source, text, size_max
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
        while True:
            try:
                fields, end = _decode(self._buffer, self.at)
                break
            except json.JSONDecodeError as error:
                cut_off = error.pos >= len(self._buffer) - TOKEN_MAX or error.msg.startswith("Unterminated")
                if not (cut_off and self._read_more()):
                    raise self._syntax_error(error) from None
            except (ValueError, RecursionError) as error:
                cause = "it is nested too deeply" if isinstance(error, RecursionError) else "a number is too long"
                raise BadRequestError(f"line {self.line}: {cause}: correct or remove this object") from None
        item = Item(self.line, fields, self._buffer[self.at : end])
        if INVALID in item.text:
            raise self._source.encoding_error(self._line_at(self.at + item.text.index(INVALID)))
        self.advance(end)
        return item

    def rest_of_line(self, start: int) -> str:
        """Return the text from an index on, for a message."""
        return excerpt(self._buffer[start : start + 100].partition("\n")[0])

    def _line_at(self, index: int) -> int:
        return self.line + self._buffer.count("\n", self.at, index)

    def _read_more(self) -> bool:
        """Drop what was consumed and at least double the rest. Return False, and change nothing, at the end."""
        pending = len(self._buffer) - self.at
        if pending > self._size_max:
            raise BadRequestError(
                f"line {self.line}: the object has more than {self._size_max:,} characters. Split it;"
                " if it wraps a list of rows, save that list alone"
            )
        more = self._text.read(max(CHUNK_SIZE, pending))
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
