"""Reads and writes the text files of ``dynafast export`` and ``import``: lines of JSON, and CSV.

A line of an export is a JSON object with ``key``, ``value`` and, if the value expires, ``expires`` in Unix seconds.
What is not UTF-8 is written in base64, as ``key_b64`` or ``value_b64``. A key with several values has a list ``values``
of objects with ``value`` and ``expires``, the oldest first.

People's own files have any fields. One of them is the key, and the value is the whole line or row, as a JSON object.
"""

import base64
import codecs
import csv
import json
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, BinaryIO, TextIO

from dynafast import BadRequestError, GetResult, Version
from dynafast.limits import VALUE_MAX

Row = tuple[bytes, list[Version]]

EXPIRES_MAX = 2**47 / 1000  # hybrid times have 48 bits for milliseconds

_as_json = json.JSONEncoder(ensure_ascii=False).encode  # `json.dumps` would make an encoder for each row


def line_of(key: bytes, found: GetResult) -> str:
    """Return the line for a key."""
    values = []
    for version in found.versions:
        value = _named("value", version.value)
        if version.end:
            value["expires"] = (version.end >> 16) / 1000
        values.append(value)
    item = _named("key", key) | (values[0] if len(values) == 1 else {"values": values})
    return _as_json(item)


def read_lines(file: BinaryIO, field: str | None) -> Iterator[Row]:
    """Yield the rows of a file with a JSON object in each line.

    Args:
        file: open for reading in binary mode.
        field: the field whose text is the key; None: the file is an export.

    Raises:
        BadRequestError: a line is malformed. The message names it.
    """
    for number, line in enumerate(file, 1):
        if number == 1:
            line = line.removeprefix(codecs.BOM_UTF8)
        if line.strip():
            yield _checked(number, partial(_read_line, line, field))


def read_csv(file: TextIO, field: str) -> Iterator[Row]:
    """Yield the rows of a CSV file whose first line names the fields, as `read_lines` does."""
    csv.field_size_limit(VALUE_MAX)
    reader = csv.DictReader(file, strict=True)  # else a quote that is never closed would swallow all rows behind it
    while True:
        begin = reader.line_num + 1
        try:
            if begin == 1:
                _check_header(reader.fieldnames or [], field)
            row = next(reader)
        except StopIteration:
            return
        except UnicodeDecodeError:
            raise BadRequestError(f"after line {reader.line_num}: the file must be in UTF-8") from None
        except csv.Error as error:
            raise BadRequestError(f"in the row that begins in line {begin}: {error}") from None
        yield _checked(reader.line_num, partial(_read_row, row, field))


def _check_header(names: Sequence[str], field: str) -> None:
    if names and field not in names:
        raise BadRequestError(f"line 1: there is no field {field!r}")
    for name in names:
        if names.count(name) > 1:
            raise BadRequestError(f"line 1: there are several fields {name!r}: give them different names")


def _checked(number: int, read: Callable[[], Row]) -> Row:
    try:
        return read()
    except (ValueError, KeyError, TypeError, OverflowError, RecursionError) as error:
        reason = f"there is no field {error}" if isinstance(error, KeyError) else str(error)
        raise BadRequestError(f"line {number}: {reason}") from error


def _read_row(row: dict[str, Any], field: str) -> Row:
    return _key(row, field), [_version(_as_json(row))]


def _read_line(line: bytes, field: str | None) -> Row:
    item = json.loads(line)
    if not isinstance(item, dict):
        raise TypeError("a JSON object is needed")
    if field is not None:
        return _key(item, field), [_version(line.strip())]
    every = item.get("expires", 0)
    values = item.get("values", [item])
    if not isinstance(values, list) or not all(isinstance(value, dict) for value in values):
        raise TypeError("the field 'values' must be a list of objects")
    versions = [_version(_unnamed("value", value), _end(value.get("expires", every))) for value in values]
    return _unnamed("key", item), versions


def _end(expires: object) -> int:
    """Return the hybrid time that is meant by Unix seconds; 0: never."""
    if not isinstance(expires, int | float) or not 0 <= expires < EXPIRES_MAX:
        raise ValueError(f"expires must be Unix seconds, got {expires}")
    return int(expires * 1000) << 16


def _key(item: dict[str, Any], field: str) -> bytes:
    value = item[field]
    if not isinstance(value, str | int) or isinstance(value, bool) or value == "":
        raise TypeError(f"the field {field!r} must be a text or an integer to be a key, got {value!r}")
    return str(value).encode()


def _version(value: bytes | str, end: int = 0) -> Version:
    return Version(0, 0, 0, b"", value.encode() if isinstance(value, str) else value, end)


def _named(name: str, data: bytes) -> dict[str, Any]:
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_b64": base64.b64encode(data).decode()}


def _unnamed(name: str, item: dict[str, Any]) -> bytes:
    if f"{name}_b64" in item:
        return base64.b64decode(item[f"{name}_b64"], validate=True)
    text = item[name]
    if not isinstance(text, str):
        raise TypeError(
            f"the field {name!r} must be a text. For other data say --key FIELD: each value is a whole line"
        )
    return text.encode()
