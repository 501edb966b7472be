r"""Keeps control characters away from a terminal, where those in a key or a value could rewrite the screen.

A command puts an `EscapingStream` in the place of stdout and stderr if they are terminals, so all that it prints is
safe without further thought. Code that draws a progress bar or colours asks for the `unescaped` stream. Pipes and files
get the exact bytes.
"""

import io
from typing import Any, TextIO, cast

from dynafast.text.wording import letter_text


class _Letters(dict[int, str]):
    """A table for `str.translate` that escapes all that is not printable, apart from its first entries."""

    def __missing__(self, number: int) -> str:
        letter = chr(number)
        self[number] = letter if letter.isprintable() else letter_text(letter)
        return self[number]


_LETTERS = _Letters({ord("\n"): "\n", ord("\t"): "\t"})


def escaped(text: str) -> str:
    r"""Return a text with ``\xNN`` for all that is not printable, except for newlines and tabs."""
    return text.translate(_LETTERS)


class EscapingStream(io.TextIOBase):
    """A text stream that passes what it gets to another one, `escaped`."""

    def __init__(self, stream: TextIO) -> None:
        self.stream = stream
        self.flush = stream.flush  # type: ignore[method-assign]
        self.fileno = stream.fileno  # type: ignore[method-assign]
        self.isatty = stream.isatty  # type: ignore[method-assign]

    @property
    def encoding(self) -> str:  # type: ignore[override]
        """That of the other stream."""
        return self.stream.encoding

    def write(self, text: str) -> int:
        """See `io.TextIOBase`."""
        if not isinstance(text, str):  # click finds out in this way whether a stream takes bytes
            raise TypeError(f"write() argument must be str, not {type(text).__name__}")
        self.stream.write(escaped(text))
        return len(text)


class EscapingWriter(io.BufferedIOBase):
    """Takes bytes for an `EscapingStream`. Those that are not UTF-8 are escaped too."""

    def __init__(self, stream: EscapingStream) -> None:
        self._stream = stream
        self.flush = stream.flush  # type: ignore[method-assign]

    def write(self, data: Any) -> int:
        """See `io.BufferedIOBase`."""
        self._stream.write(str(data, errors="surrogateescape"))
        return len(data)


def escaping(stream: TextIO) -> TextIO:
    """Return an `EscapingStream` for a terminal, and any other stream as it is."""
    return cast("TextIO", EscapingStream(unescaped(stream))) if stream.isatty() else stream


def unescaped(stream: TextIO) -> TextIO:
    """Undo `escaping`."""
    return stream.stream if isinstance(stream, EscapingStream) else stream
