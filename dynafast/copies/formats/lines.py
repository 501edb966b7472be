"""Converts between keys and JSON objects.

A line of an export is a JSON object with ``key``, ``value``, the id of the ``cluster`` and, if the value expires,
``expires`` in Unix seconds. What is not UTF-8 is written in base64, as ``key_b64`` or ``value_b64``. A key with several
values has a list ``values`` of objects with ``value`` and ``expires``, the oldest first. An atomic key may have a
``fence``. If it was deleted or has expired, its line has that and an empty list of ``values``.

An item has ``item_of`` (its key) and ``item`` in the place of ``key``. An atomic key or item has ``atomic``, and a key
of Redis may have ``database`` and ``collection``. Exports before 0.7.0 have an atomic key's stored name as its ``key``.

The first line of an export has the field `BEGINS`, and the last one has `ENDS`, with the number of lines. These are not
lines of their own, because programs expect a key or an item in every line. Exports before 0.6.0 have these fields only
if they have DynamoDB tables, and ``true`` in the place of the number.

People's own files have any fields. One of them is the key, and the value is the whole object.
"""

import base64
import json
import re
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, TextIO

from dynafast._ext.clock import from_ms, to_seconds
from dynafast._ext.data import encoded
from dynafast._ext.states import StatePage
from dynafast.client.calls.apply import State, states_in
from dynafast.client.calls.items import Items
from dynafast.client.feed.pages import names_of
from dynafast.copies.archive import GAPS_TEXT
from dynafast.copies.backups.files import Summary
from dynafast.copies.formats.doubts import Doubt, Doubts
from dynafast.copies.formats.extent import OBJECT_LIMIT, Limit
from dynafast.copies.formats.objects import Item, read_objects
from dynafast.copies.formats.rows import TextRow, excerpt, find_name, name_list, version_of
from dynafast.copies.formats.source import SourceFile
from dynafast.copies.formats.values import named, value_fields
from dynafast.errors import BadRequestError, TooLargeError
from dynafast.protocol import ATOMIC_PREFIX, COLLECTION_PREFIX, DATABASES_COUNT, database_prefix, is_uint
from dynafast.protocol.limits import COLLECTION_MAX, RECORD_MAX, TTL_MAX_MS, VERSIONS_MAX_COUNT
from dynafast.text.wording import count_text

# A control character takes six characters in JSON. A line has a few hundred elements at most, so they may cost much.
EXPORT_LINE_LIMIT = Limit(7 * RECORD_MAX, 4096)
BEGINS, ENDS, HAS_GAPS = "export_begins", "export_ends", "export_has_gaps"
# An earlier expiry, before September 2001, is surely meant as a duration.
EXPIRES_MIN = 10**9

_REMEDIES = {
    "ttl": "give 'expires' in Unix seconds instead, or pass --ttl",
    "database": "it applies only to a key whose line has 'atomic'",
    "collection": "it applies only to a key whose line has 'atomic'",
    "item": "the line of an item has 'item_of' in the place of 'key'",
}
_COLLECTIONS = {
    b"h": encoded.EncodedHash,
    b"l": encoded.EncodedList,
    b"s": encoded.EncodedSet,
    b"z": encoded.EncodedSortedSet,
}
# mongoexport wraps an id in an object with one of these names.
_ID_WRAPPERS = ("$oid", "$numberLong", "$numberInt")

_is_cluster_id = re.compile("[0-9a-f]{32}").fullmatch
_as_json = json.JSONEncoder(ensure_ascii=False).encode  # `json.dumps` would make an encoder for each row


class LineWriter:
    """Writes an export as JSON Lines, as a backup's `Writer` writes its file. *begun* is the first summary."""

    def __init__(self, text: TextIO, begun: Summary) -> None:
        self._text = text
        self._begun = begun
        self._count = 0
        self._held: dict[str, Any] | None = None  # the latest line, which may be the last

    def write(self, page: StatePage) -> None:
        """Write states."""
        for state in states_in(page):
            fields = _fields_of(state, self._begun)
            if self._held is None:
                fields[BEGINS] = True
            else:
                self._text.write(_as_json(self._held) + "\n")
            self._held = fields
            self._count += 1

    def note(self, _summary: Summary) -> None:
        """Do nothing, since such a file cannot be continued."""

    def finish(self, summary: Summary) -> Summary:
        """Write the last line, and return *summary* with the count."""
        if self._held is not None:
            self._held[ENDS] = self._count
            if summary.pending_hints:
                self._held[HAS_GAPS] = True
            self._text.write(_as_json(self._held) + "\n")
        return summary._replace(keys=self._count)


class _Fields(dict[str, Any]):
    """The fields of a JSON object that are still unread, so that they can be reported. A reader pops what it takes."""

    __slots__ = ("all",)

    def __init__(self, fields: dict[str, Any]) -> None:
        self.update(fields)
        self.all = fields


@dataclass(slots=True)
class _Marks:
    """What the marks in a file say. It may hold several exports, and its lines may have been sorted.

    Attributes:
        unfinished: how many more exports begin than end.
        missing: how many more lines their ends count than the file has.
        has_gaps: whether one was incomplete when it was written.
    """

    unfinished: int = 0
    missing: int = 0
    has_gaps: bool = False

    def note(self, fields: _Fields) -> None:
        """Count one line."""
        count = fields.pop(ENDS, 0)
        self.unfinished += bool(fields.pop(BEGINS, False)) - bool(count)
        self.missing += (count if isinstance(count, int) else 0) - 1
        self.has_gaps |= bool(fields.pop(HAS_GAPS, False))

    def check(self, doubts: Doubts) -> None:
        """Judge the whole file."""
        if self.unfinished > 0:
            cause = "the end of the export is missing: copy the file again"
        elif self.missing > 0:
            cause = f"the export lacks {count_text(self.missing, 'line')}: copy the file again"
        elif self.has_gaps:
            cause = GAPS_TEXT
        else:
            return
        doubts.check(Doubt.INCOMPLETE, cause, "import the lines that it has")


def _fields_of(state: State, begun: Summary) -> dict[str, Any]:
    key, item, is_atomic, database = names_of(state.stored_key)
    fields = named("key", key) if item is None else named("item_of", key) | named("item", item)
    if is_atomic:
        fields["atomic"] = True
    if database:
        fields["database"] = database
    if state.collection:
        fields["collection"] = True
    fields |= value_fields(one for one in state.versions if not 0 < one.end <= from_ms(begun.time_ms))
    return fields | ({"fence": state.fence} if state.fence else {}) | {"cluster": begun.cluster}


def as_item(row: TextRow, field: str) -> TextRow:
    """Return a row of a user's file as an item of its key, whose name is in *field*."""
    try:
        name = _identifier(json.loads(row.versions[0].value), field, "--item")
        return row._replace(key=Items(row.key, atomic=False).wire_key(name))
    except (ValueError, TypeError, TooLargeError) as error:
        raise BadRequestError(f"line {row.line}: {error}") from error


def read_rows(source: SourceFile, field: str | None, doubts: Doubts) -> Iterator[TextRow]:
    """Yield the rows of a JSON file. *field* holds the key; None: the lines have the fields of an export.

    Raises:
        BadRequestError: an object is malformed or doubtful, or the file is only a part of an export.
    """
    marks = _Marks()
    for item in read_objects(source, EXPORT_LINE_LIMIT if field is None else OBJECT_LIMIT):
        fields = _Fields(item.fields)
        marks.note(fields)
        try:
            row = _exported_row(item.line, fields, doubts) if field is None else _user_row(item, fields, field)
        except UnicodeEncodeError:
            raise BadRequestError(f"line {item.line}: a \\u escape is half of a surrogate pair: correct it") from None
        except (ValueError, TypeError, TooLargeError) as error:
            raise BadRequestError(f"line {item.line}: {error}") from error
        yield row
    marks.check(doubts)


def _origin(fields: _Fields) -> str | None:
    """Return the id of the cluster that has exported a line. Any other ``cluster`` is the user's own field."""
    cluster = fields.get("cluster")
    return fields.pop("cluster") if isinstance(cluster, str) and _is_cluster_id(cluster) else None


def _user_row(item: Item, fields: _Fields, field: str) -> TextRow:
    key = _identifier(item.fields, field, "--key")
    has_value = not item.fields.keys().isdisjoint(("value", "value_b64", "values"))
    return TextRow(item.line, key, [version_of(item.one_line().encode())], _origin(fields) if has_value else None)


def _identifier(fields: dict[str, Any], field: str, option: str) -> bytes:
    """Return the key or the name of an item, from the *field* that the user has named with *option*."""
    if field not in fields:
        names = list(fields)
        if (index := find_name(names, field)) is None:
            raise _missing(field, fields, f"name one of them with {option}, or add the field")
        field = names[index]
    value = fields[field]
    if isinstance(value, dict) and len(value) == 1:
        value = next((value[name] for name in _ID_WRAPPERS if name in value), value)
    if not isinstance(value, str | int) or isinstance(value, bool) or value == "":
        raise TypeError(
            f"the field {field!r} must be a string or an integer to be {'a key' if option == '--key' else 'a name'},"
            f" got {excerpt(_as_json(value))}: correct it, or name another field with {option}"
        )
    return str(value).encode()


def _stored_key(fields: _Fields) -> bytes:
    """Return the key of an exported line, as `exported_state` takes it."""
    is_atomic = _flag("atomic", fields)
    if "item_of" in fields.all or "item_of_b64" in fields.all:
        key = Items(_unnamed("item_of", fields), atomic=is_atomic).wire_key(_unnamed("item", fields))
        return ATOMIC_PREFIX + key if is_atomic else key
    key = _unnamed("key", fields)
    if not is_atomic:
        return key
    if not key:
        raise ValueError("the key is empty: choose another key")
    database = fields.pop("database", 0)
    if not is_uint(database) or database >= DATABASES_COUNT:
        raise ValueError(f"the field 'database' must be a number from 0 to {DATABASES_COUNT - 1}: correct it")
    return (COLLECTION_PREFIX if _flag("collection", fields) else ATOMIC_PREFIX) + database_prefix(database) + key


def _flag(name: str, fields: _Fields) -> bool:
    if not isinstance(value := fields.pop(name, False), bool):
        raise TypeError(f"the field {name!r} must be true or false: correct it")
    return value


def _exported_row(line: int, fields: _Fields, doubts: Doubts) -> TextRow:
    key = _stored_key(fields)
    default = fields.pop("expires", 0)
    listed = fields.pop("values", [])
    if not isinstance(listed, list) or not all(isinstance(value, dict) for value in listed):
        raise TypeError("the field 'values' must be a list of objects. For other data, name the key with --key FIELD")
    nested = [_Fields(value) for value in listed]
    values = nested if "values" in fields.all else [fields]
    most = 1 if key.startswith(ATOMIC_PREFIX) else VERSIONS_MAX_COUNT
    fence = fields.pop("fence", 0)
    if not (values or fence) or len(values) > most:
        raise ValueError(
            f"this key has {len(values)} values. It needs at least 1, and can have at most {most}: correct the list"
        )
    versions = [version_of(_unnamed("value", value), _expiry(value.pop("expires", default), key)) for value in values]
    if key.startswith(COLLECTION_PREFIX) and not all(_is_collection(one.value) for one in versions):
        raise ValueError("the encoded collection is corrupt: take the line from an export, or remove it")
    if not is_uint(fence) or (fence and not key.startswith(ATOMIC_PREFIX)):
        raise ValueError(
            "the field 'fence' is the fencing token of an atomic key, a whole number: correct or remove it"
        )
    origin = _origin(fields)
    for one in (fields, *nested):
        for name in one:
            remedy = _REMEDIES.get(name, "pass --key FIELD, which stores each whole object as the value")
            cause = f"line {line}: the field {excerpt(name)} would be lost: {remedy}"
            doubts.check(Doubt.UNUSED, cause, "leave out such fields")
    return TextRow(line, key, versions, origin, fence)


def _is_collection(data: bytes) -> bool:
    """Whether a value is a collection as a node encodes it. APPLY would store any bytes."""
    with suppress(KeyError, encoded.CorruptCollectionError):
        return len(data) <= COLLECTION_MAX and _COLLECTIONS[data[:1]](data).is_canonical()
    return False


def _missing(name: str, fields: dict[str, Any], remedy: str) -> ValueError:
    if not fields:
        return ValueError(f"there is no field {name!r} in the empty object: remove it")
    for wrapper, value in fields.items():
        if isinstance(value, list) and value and isinstance(value[0], dict):
            remedy += f". If the rows are the list under {excerpt(wrapper)}, save that list alone"
            break
    return ValueError(f"there is no field {name!r}. The fields are {name_list(list(fields))}: {remedy}")


def _expiry(expires: object, key: bytes) -> int:
    """Return the timestamp for a time in Unix seconds; 0: never."""
    if expires == 0:
        return 0
    # A Redis client can give an atomic key any expiry that a timestamp holds.
    latest = to_seconds(2**64 - 1) if key.startswith(ATOMIC_PREFIX) else time.time() + TTL_MAX_MS / 1000
    if not isinstance(expires, int | float) or not EXPIRES_MIN <= expires < latest:
        raise ValueError(
            f"expires must be Unix seconds, from 2001 to 100 years ahead, got {excerpt(_as_json(expires))}:"
            " correct it, or leave it out for a value that never expires"
        )
    return from_ms(int(expires * 1000))


def _unnamed(name: str, fields: _Fields) -> bytes:
    if f"{name}_b64" in fields:
        try:
            return base64.b64decode(fields.pop(f"{name}_b64"), validate=True)
        except ValueError, TypeError:
            raise ValueError(f"the field '{name}_b64' is not base64: correct it, or put text in {name!r}") from None
    if name not in fields:
        raise _missing(name, fields.all, "for data that is not an export, name the key with --key FIELD")
    text = fields.pop(name)
    if not isinstance(text, str):
        raise TypeError(f"the field {name!r} must be a string. For other data, name the key with --key FIELD")
    return text.encode()
