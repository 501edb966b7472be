"""SELECT, as queries of the key ranges that its WHERE clause allows, or else as a scan.

The whole clause then filters what was read, so a range may be wider than necessary.
"""

from base64 import b64decode, b64encode
from collections import defaultdict
from typing import Any, NamedTuple

import orjson

from dynafast.dynamodb.data import keys
from dynafast.dynamodb.data.values import Item, Value, normal_item, value_size
from dynafast.dynamodb.errors import ApiError, ValidationError, invalid
from dynafast.dynamodb.expressions.conditions import holds
from dynafast.dynamodb.expressions.syntax import PATH, Node, walk
from dynafast.dynamodb.items import queries
from dynafast.dynamodb.partiql.statements import Statement, check_key_type, comparison
from dynafast.dynamodb.requests import capacity, pages, rules
from dynafast.dynamodb.requests.rules import Json
from dynafast.dynamodb.steps import Address, Context, Operation
from dynafast.dynamodb.tables.schema import Index, KeySchema, Sized, Table

BRANCHES_MAX = 1000  # beyond that, further conditions only filter
RANGES_MAX = 500  # that one page reads

_Range = tuple[bytes, bytes]


class _Branch(NamedTuple):
    """One way to satisfy a condition: the partition key, if it demands one, and what it demands of the sort key."""

    partition: Value | None = None
    on_sort: tuple[tuple[Any, ...], ...] = ()


_ANY = [_Branch()]


def _branches(node: Node, key: KeySchema) -> list[_Branch]:
    """Return branches such that every item which satisfies a condition is in one of them."""
    if node.operator == "OR":
        branches = [branch for operand in node.operands for branch in _branches(operand, key)]
        return _ANY if _Branch() in branches else branches
    if node.operator == "AND":
        factors = [_branches(operand, key) for operand in node.operands]
        branches = _ANY
        for factor in sorted(factors, key=lambda factor: (not _is_keyed(factor), len(factor))):
            if branches is _ANY or len(branches) * len(factor) <= BRANCHES_MAX:
                branches = [
                    _Branch(one.partition or other.partition, one.on_sort + other.on_sort)
                    for one in branches
                    for other in factor
                    if None in (one.partition, other.partition) or one.partition == other.partition
                ]
        return branches
    name, (operator, *values) = comparison(node) or ("", ("",))
    if name == key.partition and operator in ("=", "IN"):
        return [_Branch(value) for value in values]
    if name != key.sort:
        return _ANY
    conditions = [("=", value) for value in values] if operator == "IN" else [(operator, *values)]
    return [_Branch(None, (condition,)) for condition in conditions]


def _is_keyed(branches: list[_Branch]) -> bool:
    return all(branch.partition for branch in branches)


def _range_of(table: Table, key: KeySchema, partition: Value, on_sort: tuple[tuple[Any, ...], ...]) -> _Range:
    check_key_type(table, key.partition, partition)
    rules.check_key_value(key.partition, partition, is_sort=False)
    start, stop = keys.bounds(partition, None)
    for condition in on_sort:
        for value in condition[1:]:
            check_key_type(table, key.names[-1], value)
            if value_size(value):
                rules.check_key_value(key.names[-1], value, is_sort=True)
        low, high = keys.bounds(partition, condition)
        start, stop = max(start, low), min(stop, high)
    return start, stop


def _merged(ranges: list[_Range]) -> list[_Range]:
    """Return ranges in ascending order, without empty ones and overlaps."""
    merged: list[_Range] = []
    for start, stop in sorted(ranges):
        if merged and start < merged[-1][1]:
            merged[-1] = (merged[-1][0], max(merged[-1][1], stop))
        elif start < stop:
            merged.append((start, stop))
    return merged


def index_of(statement: Statement, table: Table) -> Index | None:
    """Return the index that a SELECT reads, if any."""
    if statement.index is None:
        return None
    index = table.indexes.get(statement.index)
    if index is None:
        raise ValidationError("The table does not have the specified index")
    if index.key.is_compound:
        raise ValidationError(
            "PartiQL statements cannot be executed on tables with multi-attribute HASH keys or multi-attribute RANGE "
            "keys."
        )
    if index.backfilling:
        raise ValidationError(f"Cannot read from backfilling global secondary index: {index.name}")
    if statement.request.get("ConsistentRead") and not index.local:
        raise ValidationError("Strongly consistent read is not supported on Global Secondary Indexes")
    return index


class Select:
    """A SELECT on its table. A page ends in one of its ranges, and its ``NextToken`` says where."""

    def __init__(self, statement: Statement, table: Table) -> None:
        self._statement, self._table = statement, table
        self._index = index_of(statement, table)
        self._key = (self._index or table).key
        self._whole = self._index is not None and self._needs_table(self._index)
        self._forward = statement.order.get(self._key.sort or "", not statement.order)
        self._ranges = self._plan()

    def _needs_table(self, index: Index) -> bool:
        """Whether columns that a local index lacks must come from the table. Other missing attributes are an error."""
        statement, projected = self._statement, index.attributes
        if projected is None:
            return False
        compared = [found for found in map(comparison, statement.conjuncts()) if found and found[1][0] in ("=", "IN")]
        if statement.where and any(name == index.key.partition for name, _ in compared):
            names = dict.fromkeys(node.operands[0] for node in walk(statement.where) if node.operator == PATH)
            if missing := [name for name in names if name not in projected]:
                raise invalid(
                    f"Secondary index {index.name} does not project one or more filter attributes: "
                    f"[{', '.join(missing)}]"
                )
        missing = [name for name in statement.tree if name not in projected]
        if missing and not index.local:
            raise invalid(f"Global secondary index {index.name} does not project [{', '.join(missing)}]")
        return bool(missing)

    def _plan(self) -> list[_Range | None]:
        """Return the ranges in the order in which they are read. None is a scan."""
        key, where, order = self._key, self._statement.where, self._statement.order
        branches = _branches(where, key) if where else _ANY
        if not _is_keyed(branches):
            if order:
                raise ValidationError(
                    "Must have at least one non-optional hash key condition in WHERE clause when using ORDER BY clause."
                )
            return [None]
        partitions: dict[bytes, list[_Range]] = defaultdict(list)
        for partition, on_sort in branches:
            if partition is not None:
                found = _range_of(self._table, key, partition, on_sort)
                partitions[keys.key_bytes(partition)].append(found)
        for name in order:
            if name not in key.names:
                raise ValidationError(f"Attribute {name} in ORDER BY clause must be part of the primary key")
        if order and len(partitions) > 1 and key.partition not in order:
            raise ValidationError(
                "Must have hash key in ORDER BY clause when more than one hash key condition specified in WHERE clause."
            )
        ordered = sorted(partitions, reverse=not order[key.partition]) if key.partition in order else partitions
        return [one for name in ordered for one in _merged(partitions[name])[:: 1 if self._forward else -1]]

    def page(self, context: Context) -> Operation[Json]:
        """Return the response to ExecuteStatement."""
        statement, request = self._statement, self._statement.request
        limit = pages.affordable(request.get("Limit"), statement.where, statement.tree)
        number, start = self._resume(request["NextToken"]) if "NextToken" in request else (0, None)
        meter, consistent = capacity.Meter(request), request.get("ConsistentRead", False)
        rows, size, full, stop = [], 0, False, min(number + RANGES_MAX, len(self._ranges))
        listed: set[Address] = set()
        if not self._ranges:
            meter.read(self._table, 0, consistent=consistent, index=self._index)
        while number < stop and not full:
            page = yield from self._read(context, self._ranges[number], start, limit)
            meter.read_page(self._table, self._index, page.items, consistent=consistent, whole=self._whole)
            for item in page.items:
                if self._matches(item) and self._is_new(listed, item):
                    rows.append(statement.selected(item).shown)
                size += item.size
            limit = limit and limit - len(page.items)
            full = page.last_key is not None or size >= queries.PAGE_SIZE
            start = None if self._ends(self._ranges[number], page.last_key) else page.last_key
            number += start is None
        token = {"NextToken": self._token(number, start)} if number < len(self._ranges) else {}
        return {"Items": rows, **token, **meter.report()}

    def _matches(self, item: Sized) -> bool:
        """Whether the WHERE clause holds for what the index, if any, shows of an item."""
        seen = self._index.show(item) if self._index and self._whole else item
        return self._statement.where is None or holds(self._statement.where, seen.attributes)

    def _is_new(self, listed: set[Address], item: Sized) -> bool:
        """Whether a page lacks an item so far. In an index it may have moved from one range to the next."""
        return self._index is None or queries.is_new(listed, self._table.address(item.attributes))

    def _read(
        self, context: Context, bounds: _Range | None, start: Item | None, limit: int | None
    ) -> Operation[queries.ItemPage]:
        table, index = self._table, self._index
        if bounds is None:
            return queries.scan(context, table, index, start_key=start, limit=limit, whole=self._whole)
        return queries.read_range(
            context, table, index, bounds, forward=self._forward, start_key=start, limit=limit, whole=self._whole
        )

    def _ends(self, bounds: _Range | None, last_key: Item | None) -> bool:
        """Whether a range can have no item after this one."""
        if last_key is None or bounds is None or self._index is not None:
            return last_key is None
        name = self._key.name_of(last_key)
        return keys.successor(name) >= bounds[1] if self._forward else name <= bounds[0]

    def _fingerprint(self) -> str:
        request = self._statement.request
        sent = orjson.dumps([request["Statement"], self._statement.parameters], option=orjson.OPT_SORT_KEYS)
        return keys.digest(sent).hex()

    def _token(self, number: int, start: Item | None) -> str:
        return b64encode(orjson.dumps([self._fingerprint(), number, start])).decode()

    def _resume(self, token: str) -> tuple[int, Item | None]:
        """Return the number of the range, and the last key in it, that a token names. Anybody can forge one."""
        refusal = ValidationError("Invalid NextToken")
        try:
            match orjson.loads(b64decode(token, validate=True)):
                case [str(fingerprint), int(number), dict() | None as given]:
                    start = None if given is None else normal_item(given)
                case _:
                    raise refusal
        except ValueError, ApiError:
            raise refusal from None
        if fingerprint != self._fingerprint():
            raise ValidationError("NextToken does not match request")
        if not 0 <= number < len(self._ranges):
            raise refusal
        if start is not None:
            rules.check_start_key(self._table, self._key, start)
        return number, start
