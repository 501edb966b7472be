"""Converts between keys and JSON objects.

A line of an export is a JSON object with ``key``, ``value``, the id of the ``cluster`` and, if the value expires,
``expires`` in Unix seconds. What is not UTF-8 is written in base64, as ``key_b64`` or ``value_b64``. A key with several
values has a list ``values`` of objects with ``value`` and ``expires``, the oldest first.

People's own files have any fields. One of them is the key, and the value is the whole object.
"""

import base64
import json
import time
from collections.abc import Iterator
from typing import Any

from dynafast import BadRequestError, GetResult
from dynafast._ext.clock import from_ms, to_seconds
from dynafast.cli.formats.objects import Item, read_objects
from dynafast.cli.formats.rows import Row, excerpt, find_name, name_list, version_of
from dynafast.cli.formats.source import Source
from dynafast.limits import RECORD_MAX, TTL_MAX_MS, VALUE_MAX, VERSIONS_MAX_COUNT
from dynafast.protocol import ATOMIC_PREFIX

OBJECT_MAX = 4 * VALUE_MAX  # characters of a user's object; leaves room for indentation
EXPORT_LINE_MAX = 7 * RECORD_MAX  # a control character takes six characters in JSON

_as_json = json.JSONEncoder(ensure_ascii=False).encode  # `json.dumps` would make an encoder for each row


def line_of(key: bytes, found: GetResult, cluster: str) -> str:
    """Return the line that exports a key of the cluster with the id *cluster*."""
    values = []
    for version in found.versions:
        value = _named("value", version.value)
        if version.end:
            value["expires"] = to_seconds(version.end)
        values.append(value)
    return _as_json(_named("key", key) | (values[0] if len(values) == 1 else {"values": values}) | {"cluster": cluster})


def read_rows(source: Source, field: str | None, cluster: str) -> Iterator[Row]:
    """Yield the rows of a JSON file.

    Args:
        source: the file.
        field: the field that holds the key; None: the file is an export.
        cluster: the id of the cluster that the rows go to.

    Raises:
        BadRequestError: an object is malformed. The message names its line.
    """
    for item in read_objects(source, EXPORT_LINE_MAX if field is None else OBJECT_MAX):
        own = item.fields.get("cluster") == cluster
        try:
            row = _exported_row(item, own=own) if field is None else _user_row(item, field, own=own)
        except UnicodeEncodeError:
            raise BadRequestError(f"line {item.line}: a \\u escape is half of a surrogate pair: correct it") from None
        except (ValueError, TypeError) as error:
            raise BadRequestError(f"line {item.line}: {error}") from error
        yield row


def _user_row(item: Item, field: str, *, own: bool) -> Row:
    fields = item.fields
    if field not in fields:
        names = list(fields)
        if (index := find_name(names, field)) is None:
            raise _missing(field, fields, "name one of them with --key, or add the field")
        field = names[index]
    key = fields[field]
    if not isinstance(key, str | int) or isinstance(key, bool) or key == "":
        raise TypeError(
            f"the field {field!r} must be a text or an integer to be a key, got {excerpt(_as_json(key))}:"
            " correct it, or name another field with --key"
        )
    own = own and not fields.keys().isdisjoint(("value", "value_b64", "values"))
    return Row(item.line, str(key).encode(), [version_of(item.one_line().encode())], own)


def _exported_row(item: Item, *, own: bool) -> Row:
    key, default = _unnamed("key", item.fields), item.fields.get("expires", 0)
    values = item.fields.get("values", [item.fields])
    if not isinstance(values, list) or not all(isinstance(value, dict) for value in values):
        raise TypeError("the field 'values' must be a list of objects. For other data, name the key with --key FIELD")
    versions = [version_of(_unnamed("value", value), _expiry(value.get("expires", default), key)) for value in values]
    if len(versions) > VERSIONS_MAX_COUNT:
        raise ValueError(f"a key can have {VERSIONS_MAX_COUNT} values, and this one has {len(versions)}: merge some")
    return Row(item.line, key, versions, own)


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
    # A Redis client can give an atomic key any expiry that a timestamp holds.
    latest = to_seconds(2**64 - 1) if key.startswith(ATOMIC_PREFIX) else time.time() + TTL_MAX_MS / 1000
    if not isinstance(expires, int | float) or not 0 <= expires < latest:
        raise ValueError(
            f"expires must be Unix seconds, at most 100 years ahead, got {excerpt(_as_json(expires))}:"
            " correct it, or leave it out for a value that never expires"
        )
    return from_ms(int(expires * 1000))


def _named(name: str, data: bytes) -> dict[str, Any]:
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_b64": base64.b64encode(data).decode()}


def _unnamed(name: str, fields: dict[str, Any]) -> bytes:
    if f"{name}_b64" in fields:
        try:
            return base64.b64decode(fields[f"{name}_b64"], validate=True)
        except (ValueError, TypeError):
            raise ValueError(f"the field '{name}_b64' is not base64: correct it, or put text in {name!r}") from None
    if name not in fields:
        raise _missing(name, fields, "for data that is not an export, name the key with --key FIELD")
    text = fields[name]
    if not isinstance(text, str):
        raise TypeError(f"the field {name!r} must be a text. For other data, name the key with --key FIELD")
    return text.encode()
