"""Reads DynamoDB's own files as a table's description and items. It needs the extra ``dynamodb``."""

import json
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from json.encoder import encode_basestring
from pathlib import Path
from random import SystemRandom
from typing import Any

from dynafast.copies.formats import s3, typed
from dynafast.copies.formats.doubts import Doubt, Doubts
from dynafast.copies.formats.rows import TextRow, check, check_not_blank, excerpt, find_name, name_list, version_of
from dynafast.copies.formats.source import SourceFile
from dynafast.dynamodb.data import keys
from dynafast.dynamodb.data.values import ITEM_MAX, Item, item_size, normal_item
from dynafast.dynamodb.errors import ApiError
from dynafast.dynamodb.requests import rules, shapes, table_rules
from dynafast.dynamodb.restore import Blueprint, Mode
from dynafast.dynamodb.steps import Context
from dynafast.dynamodb.tables.integrity import MALFORMED
from dynafast.dynamodb.tables.schema import Definition, Sized, Table
from dynafast.errors import BadRequestError

KEY_TEXT_MAX = 200  # bytes of a key that the check for duplicates keeps
_UNITS = ("CapacityUnits", "RequestUnits", "UnitsPerSecond")  # how the names of a description's numbers end
_LEFT_OUT = {"SSEDescription": "a KMS key", "Replicas": "replicas in other regions"}


def read_description(path: Path, name: str, doubts: Doubts, encoding: str | None = None) -> Blueprint:
    """Return a table of a Workbench model, or that of ``describe-table``, which TTL and tags may follow."""
    fields = {member: value for one in s3.objects_in(path, encoding) for member, value in one.items()}
    try:
        fields = typed.model_description(fields, name) if "DataModel" in fields else fields
        description = _unquoted(fields.get("Table") or fields.get("TableDescription") or fields)
        if "KeySchema" not in description:
            raise ValueError("it has no KeySchema")
        blueprint = Blueprint.described(description)
        blueprint.request.update(TableName=name, Tags=[*_own_tags(fields)])
        if (stream := description.get("StreamSpecification") or {}).get("StreamEnabled"):
            blueprint.request["StreamSpecification"] = stream  # only to have it checked
            blueprint = replace(blueprint, view=stream.get("StreamViewType"))
        shapes.validate_table_request("CreateTable", blueprint.request)
        table_rules.check_create(blueprint.request)
        ttl = fields.get("TimeToLiveDescription", {})
        if ttl.get("TimeToLiveStatus") in ("ENABLED", "ENABLING"):
            blueprint = replace(blueprint, ttl=str(ttl["AttributeName"]))
        _table_of(blueprint, name)
    except (ApiError, *MALFORMED) as error:
        raise BadRequestError(
            f"{str(path)!r} describes no table that can be created: {error}."
            " Correct it, or save the output of aws dynamodb describe-table"
        ) from error
    for member, feature in _LEFT_OUT.items():
        if description.get(member):
            cause = f"the description gives table {name} {feature}, which dynafast does not support"
            doubts.check(Doubt.DIFFERENCES, cause, "load the table without")
    return blueprint


def _unquoted(value: Any, member: str = "") -> Any:
    """Return a description with real numbers and booleans. Templates often have them in quotes."""
    if member.endswith(_UNITS):
        try:
            return int(str(value).removesuffix(".0"))
        except ValueError:
            raise ValueError(f"{member} must be a whole number, not {excerpt(str(value))}") from None
    if member.endswith("Enabled"):
        if str(value).lower() not in ("true", "false"):
            raise ValueError(f"{member} must be true or false, not {excerpt(str(value))}")
        return str(value).lower() == "true"
    if isinstance(value, dict):
        return {name: _unquoted(inner, name) for name, inner in value.items() if inner is not None}
    return [_unquoted(inner) for inner in value] if isinstance(value, list) else value


def _own_tags(fields: dict[str, Any]) -> Iterator[Any]:
    return (tag for tag in fields.get("Tags", ()) if not tag["Key"].startswith("aws:"))


def _table_of(blueprint: Blueprint, name: str) -> Table:
    return Table(blueprint.define(Context(time.time, time.monotonic, SystemRandom()), name))


class TableSource:
    """The items of the files that the user has named, which can be read several times.

    Args:
        asked: the files, and the table that they are for.
        live: that table's definition in the cluster, if it exists.
        doubts: decides about what is doubtful.

    Attributes:
        blueprint: the table to create, if it is missing.
        mode: what to do to it otherwise.

    Raises:
        BadRequestError: also from each method: a file is malformed or incomplete.
    """

    def __init__(self, asked: s3.TableFiles, live: Definition | None, doubts: Doubts) -> None:
        self._asked = asked
        self._doubts = doubts
        listing = s3.list_files(asked.path)
        if listing.lacks_manifest:
            cause = (
                "these are the data files of an export to S3, and without its manifests a missing one would go"
                f" unnoticed. Name the directory that has {s3.FILES}"
            )
            doubts.check(Doubt.INCOMPLETE, cause, "import the files that are here")
        description = asked.description or listing.description
        self._files = [file for file in listing.files if description is None or not file.path.samefile(description)]
        encoding = None
        if not s3.is_directory(asked.path):
            with s3.opened(asked.path, asked.encoding) as source:
                check_not_blank(source, doubts)
                if typed.is_model(source):  # it has both a description and items
                    self._files, description, encoding = listing.files, description or asked.path, asked.encoding
        if description is not None:
            self.blueprint = read_description(description, asked.saved_name, doubts, encoding)
        elif live is not None:
            self.blueprint = Blueprint.defined(live)
        else:
            raise BadRequestError(
                f"there is no table {asked.name!r}, and the files do not say what its key is. Create it first, or pass"
                " the output of aws dynamodb describe-table with --description FILE"
            )
        if asked.as_new:
            self.mode = Mode.OVERWRITE if description is None else Mode.RESET
        else:
            self.mode = Mode.FILL
        self._table = _table_of(self.blueprint, asked.name)
        self._size = sum(file.path.stat().st_size for file in self._files) or 1
        self._done = 0.0

    def fraction_read(self) -> float:
        """Return how much of the files the current pass has read."""
        return self._done / self._size

    def items(self) -> Iterator[tuple[int, Sized]]:
        """Yield each item in normal form, with its line."""
        reader, before = typed.TypedReader(self._asked.saved_name, self._doubts), 0
        for path, expected in self._files:
            count, size = 0, path.stat().st_size
            with s3.opened(path, self._asked.encoding) as source:
                for count, (line, fields) in enumerate(self._read(reader, source), 1):
                    if count % 256 == 0:
                        self._done = before + size * source.fraction_read()
                    yield line, self._item(line, fields)
                if expected not in (None, count):
                    raise BadRequestError(f"items: {count:,}, but the manifest lists {expected:,}. Download it again")
            self._done = before = before + size
        reader.finish()

    def _read(self, reader: typed.TypedReader, source: SourceFile) -> Iterator[tuple[int, Any]]:
        key = self._table.key.names[0]
        if self._asked.layout is not None or typed.is_csv(source, key):
            return reader.csv_items(source, key, self._table.types, self._asked.layout)
        return reader.items(source)

    def _item(self, line: int, fields: Any) -> Sized:
        try:
            attributes = normal_item(fields)
            size = item_size(attributes)
            if not self._table.covers(attributes):
                rules.key_of(self._table, attributes)
        except (ApiError, *MALFORMED) as error:
            cause = _fault(fields) or _key_fault(self._table, [*fields], error)
            raise BadRequestError(f"line {line}: {cause}") from error
        if size > ITEM_MAX:
            raise BadRequestError(f"line {line}: the item has {size:,} bytes, and the limit is {ITEM_MAX:,}: split it")
        return Sized(attributes, size)

    def check(self, show: Callable[[int], object]) -> int:
        """Read everything without writing, and return the number of items. *show* gets it now and then."""

        def rows() -> Iterator[TextRow]:
            for line, item in self.items():
                attributes = item.attributes
                for index in self._table.indexes.values():
                    if all(name in attributes for name in index.key.names) and not index.covers(attributes):
                        cause = f"line {line}: the item's key in the index {index.name} has the wrong type or size"
                        self._doubts.check(Doubt.DIFFERENCES, cause, "leave such items out of the index")
                yield TextRow(line, _key_text(self._table, attributes), [version_of(item.json)])

        return check(rows(), self._doubts, show)


def _fault(fields: Any) -> str | None:
    """Say which attribute of an item is invalid, if one is."""
    if not isinstance(fields, dict):
        return "an item must be a JSON object"
    for name, value in fields.items():
        where = f"the attribute {excerpt(name)}"
        if not isinstance(value, dict):
            return (
                f'{where} has no type, as in {{"S": "text"}} or {{"N": "1"}}. --table takes DynamoDB JSON;'
                " plain JSON is imported as keys, with --key FIELD"
            )
        try:
            item_size(normal_item({name: value}))
        except UnicodeEncodeError:
            return f"{where} has a \\u escape that is half of a surrogate pair: correct it"
        except ApiError as error:
            return f"{where} is invalid: {error}. Its value is {excerpt(json.dumps(value))}"
    return None


def _key_fault(table: Table, names: list[str], error: Exception) -> str:
    """Say why an item with valid attributes has no valid key."""
    for key in table.key.names:
        if key not in names and (similar := find_name(names, key)) is not None:
            return (
                f"the table's key is {excerpt(key)}, but the file has {excerpt(names[similar])}."
                " Attribute names are case-sensitive: correct them in the file"
            )
    return f"the item does not fit the table's key: {error}. It has {name_list(names)}"


def _key_text(table: Table, attributes: Item) -> bytes:
    """Return a readable text that differs for different keys."""
    values = [attributes[name][table.types[name]] for name in table.key.names]
    text = (values[0] if len(values) == 1 else f"[{', '.join(map(encode_basestring, values))}]").encode()
    return text if len(text) <= KEY_TEXT_MAX else text[:KEY_TEXT_MAX] + keys.digest(text)
