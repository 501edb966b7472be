"""Reads the items in the files of DynamoDB and its tools. Most are DynamoDB JSON, such as ``{"id": {"S": "a"}}``.

An item may stand alone, in an ``Item`` member, in an array, in a request of BatchWriteItem, in a model of NoSQL
Workbench, or in the ``Items`` of the responses that ``aws dynamodb scan`` prints. One such response can hold a whole
table, so it is never decoded at once. Data Pipeline spells the types in other cases. The console's CSV has types in
its header, or none at all.
"""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

from dynafast.copies.formats.doubts import Doubt, Doubts
from dynafast.copies.formats.extent import OBJECT_LIMIT, check_extent
from dynafast.copies.formats.objects import Window
from dynafast.copies.formats.rows import NAMES_MAX, fold, name_list
from dynafast.copies.formats.source import INVALID, SourceFile
from dynafast.copies.formats.table import DELIMITERS, Layout, Table
from dynafast.errors import BadRequestError

AHEAD_SIZE = 1024  # within which the items of a response begin

_TYPES = "S|N|B|SS|NS|BS|M|L|BOOL|NULL"
_SIMPLE_MEMBER = r'"\w+"\s*:\s*(?:\d+|null|"[^"\\]*"|\{[^{}]*\})\s*,\s*'
_RESPONSE = re.compile(rf'\{{\s*(?:{_SIMPLE_MEMBER})*"Items"\s*:\s*\[')
_TYPED = rf'\{{\s*"[^"]*"\s*:\s*\{{\s*"(?i:{_TYPES})"\s*:'
_SIGNS = re.compile(rf'{_TYPED}|"Items"\s*:\s*\[\s*\]|"(?:dataFileS3Key|exportArn|AttributeDefinitions|DataModel)"\s*:')
_EXPORT_LINE = re.compile(r'\s*\[?\s*\{[^{]*"(?:key|item_of)(?:_b64)?"\s*:\s*"')
_CONTINUATIONS = ("LastEvaluatedKey", "NextToken")
_PIPELINE_TYPES = {name.lower(): name for name in _TYPES.split("|")} | {"nullvalue": "NULL"}
_TYPED_COLUMN = re.compile(rf"(.+) \(({_TYPES})\)", re.DOTALL | re.IGNORECASE)
_PICK = "Name one with --table, and add --as NAME to load it under another name"

Items = Iterator[tuple[int, Any]]  # the line and the attributes of each item, unchecked


def is_from_dynamodb(source: SourceFile) -> bool:
    """Whether a file begins like one that DynamoDB or its tools write."""
    return bool(_SIGNS.search(source.head()))


def is_export(source: SourceFile) -> bool:
    """Whether a file is from ``dynafast export``, in either format."""
    return source.is_export or bool(_EXPORT_LINE.match(source.head()))


def is_model(source: SourceFile) -> bool:
    """Whether a file is a data model of NoSQL Workbench."""
    return bool(re.match(r'\s*\{\s*"(ModelName"\s*:\s*"|ModelMetadata"\s*:\s*\{|DataModel"\s*:\s*\[)', source.head()))


def is_csv(source: SourceFile, key: str) -> bool:
    """Whether a file is CSV or a variant, by its name or because its first line has a column for the table's *key*."""
    first, kind = source.head().lstrip().partition("\n")[0], source.detect_format()
    return kind in ("csv", "tsv") or bool(_key_column(first, key) and first[0] not in "{[" and "\x03" not in first)


class TypedReader:
    """Reads the items of files. Each method raises BadRequestError.

    Args:
        table: the table whose items to take from files that name tables.
        doubts: decides about what is doubtful.
    """

    def __init__(self, table: str, doubts: Doubts) -> None:
        self._table = table
        self._doubts = doubts
        self._is_requested = False  # whether batch-write requests name the table
        self._others: list[str] = []  # the first other tables that they name
        self._unfinished: int | None = None  # the line in which the latest page of a scan ends, if more should follow

    def items(self, source: SourceFile) -> Items:
        """Yield the items of a file that is not CSV."""
        if source.head().lstrip().startswith("$ion_"):
            raise BadRequestError("this is Amazon Ion: export the table again as DynamoDB JSON")
        is_hive = re.match(r'[^\n{]*\x03\{"', source.head())
        for line, fields in _hive_lines(source) if is_hive else self._json_items(source):
            yield line, _retyped(fields) if _is_from_pipeline(fields) else fields

    def csv_items(self, source: SourceFile, key: str, types: Mapping[str, str], asked: Layout | None) -> Items:
        """Yield the rows of a CSV file, without their empty cells.

        Args:
            source: the file.
            key: the name of the partition key.
            types: those of the keys of the table and its indexes.
            asked: None: the user has not asked for CSV, so its header must name the types.
        """
        layout = asked or Layout()
        header = "\n".join(layout.columns) or source.head()
        column = _key_column(header, key, layout.delimiters) or key
        has_types = fold(column) != fold(key)
        table = Table(source, column, layout, "give one of them the name of the table's partition key")
        for row in table.rows(self._doubts):
            if asked is None and not has_types:
                raise BadRequestError(
                    "this is CSV, as DynamoDB's console saves it, and does not tell numbers, sets and maps from"
                    " strings. For an exact copy, import the output of aws dynamodb scan. Or add --format csv,"
                    " which stores every attribute but the keys of the table and its indexes as a string"
                )
            cells = ((name, cell) for name, cell in json.loads(row.versions[0].value).items() if cell)
            yield row.line, dict(_attribute(name, cell, None if has_types else types, row.line) for name, cell in cells)

    def finish(self) -> None:
        """Judge what the files have together."""
        if self._unfinished is not None:
            cause = (
                f"line {self._unfinished}: the scan is incomplete. It ends with a NextToken or LastEvaluatedKey, so the"
                " table had more items: append the other pages"
            )
            self._doubts.check(Doubt.INCOMPLETE, cause, "import the items that it has")
        if self._others and not self._is_requested:
            raise BadRequestError(f"the batch-write requests are only for {name_list(self._others)}. {_PICK}")
        if self._others:
            cause = f"some batch-write requests are for other tables: {name_list(self._others)}"
            self._doubts.check(Doubt.UNUSED, cause, "leave those out")

    def _json_items(self, source: SourceFile) -> Items:
        with source.text(newline=None) as text:
            window = Window(source, text, OBJECT_LIMIT)
            while window.peek():
                yield from self._array(source, window) if window.skip("[") else self._object(source, window)

    def _array(self, source: SourceFile, window: Window, *, nested: bool = False) -> Items:
        """Read the rest of an array. Unless it is *nested* in a response, it may hold responses."""
        line = window.line
        while (first := window.peek()) != "]":
            if not first:
                raise BadRequestError(
                    f"line {window.line}: the file ends inside the array of line {line}: it is truncated, so save it"
                    " again"
                )
            if nested:
                yield window.take_object()[:2] if first == "{" else _take(source, window)
            else:
                yield from self._object(source, window)
        window.skip("]")

    def _object(self, source: SourceFile, window: Window) -> Items:
        if (start := window.take_match(_RESPONSE, AHEAD_SIZE)) is not None:
            yield from self._array(source, window, nested=True)
            window.peek()
            window.insert("{")
            self._end_page(window.line, window.take_object().fields, start)
            return
        line, fields = _take(source, window)
        if isinstance(fields.get("Items"), list):
            yield from ((line, item) for item in fields["Items"])
            self._end_page(line, fields, "")
        elif isinstance(fields.get("DataModel"), list):
            table = _modelled(fields, self._table)
            for part in (table, *_objects(table.get("TableFacets"))):
                yield from ((line, item) for item in _objects(part.get("TableData")))
        elif requests := _batch_requests(fields, self._table):
            self._is_requested |= self._table in requests
            self._others = [name for name in dict.fromkeys([*self._others, *requests]) if name != self._table]
            del self._others[NAMES_MAX + 1 :]
            yield from ((line, _put_item(line, request)) for request in requests.get(self._table, ()))
        else:
            yield line, _unwrapped(line, fields)

    def _end_page(self, line: int, fields: dict[str, Any], start: str) -> None:
        continues = any(fields.get(name) or re.search(rf'"{name}"\s*:\s*["{{]', start) for name in _CONTINUATIONS)
        self._unfinished = line if continues else None


def _take(source: SourceFile, window: Window) -> tuple[int, dict[str, Any]]:
    if (first := window.peek()) == INVALID:
        raise source.encoding_error(window.line)
    if first != "{":
        raise BadRequestError(
            f"line {window.line}: an item in DynamoDB JSON is needed, found {window.rest_of_line(window.at)}."
            " Remove everything but the items, or run aws with --output json"
        )
    line, fields, _ = window.take_object()
    return line, fields


def _decoded(text: str, line: int) -> Any:
    """Return the JSON value of an attribute, with its numbers as text. Raises ValueError if it is malformed."""
    check_extent(text, OBJECT_LIMIT, line)
    return json.loads(text, parse_int=str, parse_float=str)


def _unwrapped(line: int, fields: dict[str, Any]) -> Any:
    """Return the item in an object. An attribute called ``Item`` is told from a wrapper by its lack of company."""
    inner = fields.get("Item")
    if isinstance(inner, dict) and fields.keys() <= {"Item", "ConsumedCapacity", "ResponseMetadata"}:
        return fields if len(inner) == 1 and isinstance(next(iter(inner.values())), str) else inner
    if "Metadata" in fields and "Keys" in fields and "WriteTimestampMicros" in str(fields["Metadata"]):
        raise BadRequestError(f"line {line}: this is an incremental export, which lists changes: import a full export")
    if isinstance(fields.get("Table"), dict) and "KeySchema" in fields["Table"]:
        raise BadRequestError(f"line {line}: this describes a table, and has no items: pass it with --description")
    return fields


# ---- requests of BatchWriteItem


def _batch_requests(fields: dict[str, Any], table: str) -> dict[str, list[Any]] | None:
    """Return the requests by table, if an object has such. A request that stands alone is for *table*."""
    first = next(iter(fields.values()), None)
    if (
        fields.keys() in ({"PutRequest"}, {"DeleteRequest"})
        and isinstance(first, dict)
        and first.keys() & {"Item", "Key"}
    ):
        return {table: [fields]}
    tables = fields.get("RequestItems") or fields.get("UnprocessedItems") or fields
    if not isinstance(tables, dict) or not all(isinstance(requests, list) for requests in tables.values()):
        return None
    members = {member for some in tables.values() for one in some[:1] if isinstance(one, dict) for member in one}
    return tables if members & {"PutRequest", "DeleteRequest"} else None


def _put_item(line: int, request: Any) -> Any:
    with suppress(KeyError, TypeError):
        if len(request) == 1:
            return request["PutRequest"]["Item"]
    raise BadRequestError(
        f"line {line}: a batch-write request here is not a PutRequest with an Item, and no import deletes items."
        " Remove it, or send the file to the gateway with aws dynamodb batch-write-item"
    )


# ---- models of NoSQL Workbench


def _objects(value: Any) -> list[dict[str, Any]]:
    if value is not None and not (isinstance(value, list) and all(isinstance(one, dict) for one in value)):
        raise BadRequestError("this NoSQL Workbench model is malformed: export it again")
    return value or []


def _modelled(model: dict[str, Any], name: str) -> dict[str, Any]:
    tables = {str(table.get("TableName")): table for table in _objects(model["DataModel"])}
    if name not in tables:
        raise BadRequestError(f"the tables of this NoSQL Workbench model are {name_list([*tables]) or 'none'}. {_PICK}")
    return tables[name]


def model_description(model: dict[str, Any], name: str) -> dict[str, Any]:
    """Return a table of a model as ``describe-table`` would, with its keys and indexes."""
    table, attributes = _modelled(model, name), {}

    def key_schema(keyed: dict[str, Any]) -> Iterator[dict[str, str]]:
        for member, role in (("PartitionKey", "HASH"), ("SortKey", "RANGE")):
            if key := keyed["KeyAttributes"].get(member):
                attributes[key["AttributeName"]] = {part: key[part] for part in ("AttributeName", "AttributeType")}
                yield {"AttributeName": key["AttributeName"], "KeyType": role}

    indexes = [
        {"Projection": {"ProjectionType": "ALL"}} | index | {"KeySchema": [*key_schema(index)]}
        for index in _objects(table.get("GlobalSecondaryIndexes"))
    ]
    described = {"KeySchema": [*key_schema(table)], "GlobalSecondaryIndexes": indexes}
    return described | {"AttributeDefinitions": [*attributes.values()]}


# ---- lines of Data Pipeline


def _is_from_pipeline(fields: Any) -> bool:
    first = next(iter(fields.values()), None) if isinstance(fields, dict) else None
    return isinstance(first, dict) and next(iter(first), "")[:1].islower()


def _retyped(attributes: dict[str, Any]) -> dict[str, Any]:
    return {name: _retyped_value(value) for name, value in attributes.items()}


def _retyped_value(value: Any) -> Any:
    if not isinstance(value, dict) or len(value) != 1:
        return value
    ((tag, content),) = value.items()
    kind = _PIPELINE_TYPES.get(tag.lower(), tag)
    if kind == "L" and isinstance(content, list):
        return {kind: [*map(_retyped_value, content)]}
    return {kind: _retyped(content) if kind == "M" and isinstance(content, dict) else content}


def _hive_lines(source: SourceFile) -> Items:
    """Read the older form, in which ETX follows each name, and STX separates the attributes."""
    with source.text(newline=None) as text:
        for line, content in enumerate(iter(lambda: text.readline(OBJECT_LIMIT.size + 1), ""), 1):
            if INVALID in content:
                raise source.encoding_error(line)
            if OBJECT_LIMIT.estimate(content) + OBJECT_LIMIT.overhead * content.count("\x02") > OBJECT_LIMIT.size:
                raise BadRequestError(f"line {line}: the item is too large. The limit is {OBJECT_LIMIT}: split it")
            try:
                pairs = [attribute.split("\x03", 1) for attribute in content.split("\x02") if content.strip()]
                fields = {name: _decoded(value, line) for name, value in pairs}
            except ValueError:
                raise BadRequestError(f"line {line}: this is no item of a Data Pipeline export: remove it") from None
            if fields:
                yield line, fields


# ---- CSV


def _key_column(text: str, key: str, delimiters: str = DELIMITERS) -> str | None:
    """Return the cell of *text* that names *key*. One with a type is preferred, and then one in the same case."""
    name, edge = re.escape(key), f"[{re.escape(delimiters)}\r\n]"
    for cell in (rf"{name} \(\w\)", rf"(?i:{name}) \(\w\)", name, f"(?i:{name})"):
        if found := re.search(rf'(?:^|{edge}) *"?({cell})"? *(?:{edge}|$)', text):
            return found[1]
    return None


def _attribute(column: str, cell: str, types: Mapping[str, str] | None, line: int) -> tuple[str, Any]:
    """Return the name and value of a cell. Without *types*, the column has one in its name, as in "height (N)"."""
    if types is not None or (typed := _TYPED_COLUMN.fullmatch(column)) is None:
        return column, {(types or {}).get(column, "S"): cell}
    name, kind = typed[1], typed[2].upper()
    with suppress(ValueError):  # the check of the item then refuses the text
        if kind not in ("S", "N", "B"):
            text = f"[{cell.strip()[1:-1]}]" if kind in ("SS", "NS", "BS") else cell
            return name, {kind: _decoded(text, line)}
    return name, {kind: cell}
