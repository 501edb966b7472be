"""Printing for subcommands: JSON objects for programs, and sentences and tables that fit the terminal for people."""

import json
import re
import sys
import textwrap
from collections.abc import Iterator, Sequence
from typing import BinaryIO, cast

import click

from dynafast.cli.passwords import without_passwords
from dynafast.system.terminal import EscapingStream, EscapingWriter, unescaped
from dynafast.text.wording import count_text as count_text
from dynafast.text.wording import key_text

JSON = "dynafast.json"  # key in the `meta` of click's context: whether the command was given --json
SHOWN_MAX = 20  # numbers of a long list that are printed
GAP = ".."  # marks the place where a text was shortened
COLUMN_GAP = "  "
TEXT_MIN = 8  # characters to which a table shortens a text at most, however narrow the terminal is

_BEFORE_COMMAND = re.compile(r"(?<=:) (?=dynafast [a-z])")
_NUMBER = re.compile(r"-|~?\d+(\.\d+)?( [kMGT]?B|[kMG%])?")


def open_stdout() -> BinaryIO:
    """Return a new file for bytes that go to stdout; close it at the end.

    It writes short lines together, and long values whole, also where Python is told not to buffer stdout, as in most
    containers. A terminal gets its control characters escaped.
    """
    if isinstance(sys.stdout, EscapingStream):
        return cast("BinaryIO", EscapingWriter(sys.stdout))
    return open(sys.stdout.fileno(), "wb", closefd=False)


def names_line(*names: bytes) -> bytes:
    """Return a line of a listing, with tabs between the *names*. On a terminal, no name can pass for several."""
    if isinstance(sys.stdout, EscapingStream):
        return "\t".join(map(key_text, names)).encode()
    return b"\t".join(names)


def print_json(item: object) -> None:
    """Print *item* as one JSON object, indented on a terminal and else in one line. Bytes are printed in hex."""
    click.echo(json.dumps(item, indent=2 if sys.stdout.isatty() else None, default=bytes.hex))


def cell(value: object) -> str:
    """Return *value* as the text of a table cell."""
    match value:
        case None:
            return "-"
        case bool():
            return "yes" if value else "no"
        case list():
            return " ".join(str(item) for item in value) or "-"
    return str(value)


def some_of(numbers: Sequence[int]) -> str:
    """Return a text with the first `SHOWN_MAX` of *numbers*, and how many more there are."""
    more = len(numbers) - SHOWN_MAX
    return cell(list(numbers[:SHOWN_MAX])) + (f" and {more} more" if more > 0 else "")


def screen_width() -> int:
    """Return the width of the terminal in characters; 80 if there is none."""
    import shutil  # here: it loads four libraries for compression

    return shutil.get_terminal_size((80, 24)).columns


def shorten(text: str, width: int) -> str:
    """Return *text* in at most *width* characters. The middle is left out, since names differ at their ends."""
    if len(text) <= width:
        return text
    tail = (width - len(GAP)) // 2
    return text[: width - len(GAP) - tail] + GAP + text[len(text) - tail :]


def print_text(text: str, *, indent: str = "  ", err: bool = False) -> None:
    """Print a text in lines that fit the terminal. All lines but the first begin with *indent*.

    Words stay whole. So does a command at the end, which could not be pasted otherwise.
    """
    prose, *commands = _BEFORE_COMMAND.split(without_passwords(text), maxsplit=1)
    width = screen_width()
    lines = textwrap.wrap(prose, width, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False)
    for command in commands:
        if len(lines[-1]) + len(command) < width:
            lines[-1] += f" {command}"
        else:
            lines.append(indent + command)
    click.echo("\n".join(lines), err=err)


def note(text: str) -> None:
    """Print a line to stderr. On a terminal it takes the place of a progress bar, which is drawn again below it."""
    clear_line()
    click.echo(text, err=True)


def clear_line() -> None:
    """If stderr is a terminal, erase the progress that its last line shows."""
    if sys.stderr.isatty():
        click.echo("\r\x1b[K", file=unescaped(sys.stderr), nl=False)


def warn(text: str) -> None:
    """Print a warning to stderr, on one line."""
    note(f"dynafast: warning: {without_passwords(text)}")


def print_table(header: Sequence[str], rows: Sequence[Sequence[object]], *, whole: bool = False) -> None:
    """Print the `table_lines`."""
    click.echo("\n".join(table_lines(header, rows, whole=whole)))


def table_lines(header: Sequence[str], rows: Sequence[Sequence[object]], *, whole: bool = False) -> Iterator[str]:
    """Yield the lines of a table with aligned columns.

    Numbers are aligned to the right. Texts are shortened until a line fits the terminal, unless *whole* is set.
    """
    cells = [[cell(value) for value in row] for row in rows]
    widths = [max(len(row[column]) for row in [header, *cells]) for column in range(len(header))]
    numeric = [all(_NUMBER.fullmatch(row[column]) for row in cells) for column in range(len(header))]
    while not whole and sum(widths) + len(COLUMN_GAP) * (len(widths) - 1) > screen_width():
        spare = [
            0 if right else width - max(len(title), TEXT_MIN)
            for title, width, right in zip(header, widths, numeric, strict=True)
        ]
        if max(spare) <= 0:
            break
        widths[max(range(len(widths)), key=lambda column: (spare[column] > 0, widths[column]))] -= 1
    for line in [list(header), *cells]:
        texts = [shorten(text, width) for text, width in zip(line, widths, strict=True)]
        padded = [
            text.rjust(width) if right else text.ljust(width)
            for text, width, right in zip(texts, widths, numeric, strict=True)
        ]
        yield COLUMN_GAP.join(padded).rstrip()
