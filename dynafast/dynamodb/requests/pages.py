"""Query and Scan. ``Limit`` and the 1 MB of a page apply before the filter, and so does the capacity."""

from dynafast.dynamodb.data import keys
from dynafast.dynamodb.data.values import Item, normal_item, value_size
from dynafast.dynamodb.errors import ValidationError, detected, invalid
from dynafast.dynamodb.expressions import key_conditions, legacy, paths
from dynafast.dynamodb.expressions.conditions import TESTS, compile_condition, holds
from dynafast.dynamodb.expressions.scope import Scope
from dynafast.dynamodb.expressions.syntax import PATH, VALUE, Node, walk
from dynafast.dynamodb.items import queries, storage
from dynafast.dynamodb.requests import actions, capacity, rules
from dynafast.dynamodb.requests.rules import Json
from dynafast.dynamodb.steps import Context, Operation
from dynafast.dynamodb.tables.schema import SORT_KEY_MAX, Index, KeySchema, Table

_EXPRESSIONS = ("ProjectionExpression", "FilterExpression", "KeyConditionExpression")
WORK_MAX = 2_000_000  # for the filter and the projection of one page; see `affordable`


def affordable(limit: int | None, condition: Node | None, tree: paths.Tree | None) -> int | None:
    """The limit of a page. An item costs one for each operator, operand and projected path; long values cost more."""
    if not condition and not tree:
        return limit
    nodes = list(walk(condition)) if condition else []
    work = len(nodes) + sum(value_size(node.operands[0]) for node in nodes if node.operator == VALUE) // 256
    pending = [tree] if tree else []
    while pending:
        branch = pending.pop()
        work += len(branch)
        pending += [inner for inner in branch.values() if isinstance(inner, dict)]
    return min(limit or WORK_MAX, max(WORK_MAX // work, 1)) if work else limit


class _Read:
    """What Query and Scan have in common."""

    table: Table
    index: Index | None = None
    whole = False  # whether a local index must fetch attributes from the table

    def __init__(self, request: Json, scope: Scope, legacy_filter: str) -> None:
        self._request = request
        self.filter = compile_condition(scope, "FilterExpression") or legacy.condition(request, legacy_filter)
        self.filtered = [node.operands[0] for node in walk(self.filter) if node.operator == PATH] if self.filter else []
        self._tree = scope.projection() or legacy.projection(request)
        scope.close()
        self.limit = affordable(request.get("Limit"), self.filter, self._tree)
        self._select = request.get("Select")
        if self._select is not None:
            self._check_select()
        self.start = normal_item(request["ExclusiveStartKey"]) if "ExclusiveStartKey" in request else None

    def _check_select(self) -> None:
        if self._select == "SPECIFIC_ATTRIBUTES":
            if self._tree is None:
                raise detected(
                    f"Must specify the AttributesToGet or ProjectionExpression when choosing to get {self._select}"
                )
        elif self._tree is not None:
            parameter = "AttributesToGet" if "AttributesToGet" in self._request else "ProjectionExpression"
            choice = "only the Count" if self._select == "COUNT" else self._select
            raise detected(f"Cannot specify the {parameter} when choosing to get {choice}")
        elif self._select == "ALL_PROJECTED_ATTRIBUTES" and "IndexName" not in self._request:
            raise detected("ALL_PROJECTED_ATTRIBUTES can be used only when Querying using an IndexName")

    def open(self, table: Table) -> KeySchema:
        """Check the request against its table, and return the key by which it reads."""
        self.table = table
        name = self._request.get("IndexName")
        if name is not None:
            index = self.index = table.indexes.get(name)
            if index is None:
                raise ValidationError(f"The table does not have the specified index: {name}")
            if index.backfilling:
                raise ValidationError(f"Cannot read from backfilling global secondary index: {name}")
            if self._request.get("ConsistentRead") and not index.local:
                raise ValidationError("Consistent reads are not supported on global secondary indexes")
        key = (self.index or table).key
        if self.start is not None:
            rules.check_start_key(table, key, self.start)
        if self.index is not None and self.index.attributes is not None:
            self._check_projection(self.index, self.index.attributes)
        return key

    def _check_projection(self, index: Index, projected: frozenset[str]) -> None:
        missing = [name for name in self._tree or () if name not in projected]
        if index.local:
            self.whole = bool(missing) or self._select == "ALL_ATTRIBUTES" or not projected.issuperset(self.filtered)
        elif self._select == "ALL_ATTRIBUTES":
            raise invalid(
                f"Select type ALL_ATTRIBUTES is not supported for global secondary index {index.name} "
                "because its projection type is not ALL"
            )
        elif missing:
            raise invalid(f"Global secondary index {index.name} does not project [{', '.join(missing)}]")

    def paging(self) -> Json:
        """The options that `queries` takes for every page."""
        return {"start_key": self.start, "limit": self.limit, "whole": self.whole}

    def respond(self, page: queries.ItemPage) -> Json:
        """Filter and project a page."""
        items = page.items
        if self.filter is not None:
            items = [item for item in items if holds(self.filter, item.attributes)]
        response: Json = {"Count": len(items), "ScannedCount": len(page.items)}
        if self._select != "COUNT":
            if self.index and self.whole and self._tree is None and self._select != "ALL_ATTRIBUTES":
                items = [self.index.show(item) for item in items]  # fetched only for the filter
            response["Items"] = [(actions.selected(one, self._tree) if self._tree else one).shown for one in items]
        if page.last_key is not None:
            response["LastEvaluatedKey"] = page.last_key
        if not capacity.is_wanted(self._request):
            return response
        meter, consistent = capacity.Meter(self._request), self._request.get("ConsistentRead", False)
        meter.read_page(self.table, self.index, page.items, consistent=consistent, whole=self.whole)
        return response | meter.report()


def query(context: Context, request: Json) -> Operation[Json]:
    """Read a page of the items with one partition key."""
    unmixable = ("AttributesToGet", "QueryFilter", "ConditionalOperator", "KeyConditions")
    scope = Scope(request, _EXPRESSIONS, unmixable if "KeyConditionExpression" in request else unmixable[:-1])
    tree = compile_condition(scope, "KeyConditionExpression")
    if tree is None and not request.get("KeyConditions"):
        raise ValidationError(
            "Either the KeyConditions or KeyConditionExpression parameter must be specified in the request."
        )
    read = _Read(request, scope, "QueryFilter")
    conditions = key_conditions.split(tree) if tree else legacy.key_condition(request["KeyConditions"])
    if len(conditions) > 2 and not (tree and "IndexName" in request):
        raise ValidationError("Conditions can be of length 1 or 2 only")
    table = yield from rules.find_table(context, request["TableName"], request.get("IndexName"))
    key = read.open(table)
    if key.is_compound and tree is None:
        raise ValidationError("KeyConditions cannot be used with multi-attribute keys: use KeyConditionExpression")
    bounds = _bounds(table, key, conditions)
    for name in key.names:
        if name in read.filtered:
            parameter = "QueryFilter" if "QueryFilter" in request else "Filter Expression"
            raise ValidationError(
                f"{parameter} can only contain non-primary key attributes: Primary key attribute: {name}"
            )
    if read.start is not None:
        _check_start(key, read.start, conditions)
    forward = request.get("ScanIndexForward", True)
    page = yield from queries.read_range(context, table, read.index, bounds, forward=forward, **read.paging())
    if read.index is None and key.sort is None:
        # There is one item at most, so Amazon refuses a start key. But a cursor saved before 0.5.0 is that item's key.
        if read.start is not None and (yield from storage.get(context, table, read.start)) is None:
            raise ValidationError(
                "The provided exclusive start key is invalid: a Query of a table without a sort key takes no "
                "ExclusiveStartKey"
            )
        page = page._replace(last_key=None)
    return read.respond(page)


def _bounds(table: Table, key: KeySchema, conditions: key_conditions.KeyConditions) -> tuple[bytes, bytes]:
    """The range of names that key conditions select. Only the last sort attribute among them may be more than equal."""
    operator, value, *_ = conditions.get(key.partition, (None, None))
    if operator == "=" and len(conditions) == len(key.partitions) == 1 and table.types[key.partition] in value:
        rules.check_key_value(key.partition, value, is_sort=False)
        return keys.bounds(value, None)  # a whole partition, which most queries ask for
    if len(conditions) > 2 and not key.is_compound:
        raise ValidationError("Conditions can be of length 1 or 2 only")
    named = [name for name in key.sorts if name in conditions]
    leading = key.sorts[: key.sorts.index(named[-1])] if named else ()
    if loose := [name for name in leading if name not in conditions or conditions[name][0] != "="]:
        raise ValidationError(
            f"RANGE key attributes {', '.join(loose)} must have equality conditions specified in the query because a "
            f"condition is present on key attribute {named[-1]}"
        )
    for name in key.names[: max(len(conditions), len(key.partitions))]:
        if name not in conditions:
            raise ValidationError(f"Query condition missed key schema element: {name}")
        for value in conditions[name][1:]:
            if table.types[name] not in value:
                raise invalid("Condition parameter type does not match schema type")
            rules.check_key_value(name, value, is_sort=name in key.sorts)
    if len(conditions) > len(key.names) or any(conditions[name][0] != "=" for name in key.partitions):
        raise ValidationError("Query key condition not supported")
    if sum(value_size(conditions[name][1]) for name in named) > SORT_KEY_MAX:
        raise invalid(f"Aggregated size of all range keys has exceeded the size limit of {SORT_KEY_MAX} bytes")
    partition, sort = ([conditions[name][1] for name in names] for names in (key.partitions, leading))
    return keys.bounds_after(keys.compound_name(partition, sort), conditions[named[-1]] if named else None)


def _check_start(key: KeySchema, start: Item, conditions: key_conditions.KeyConditions) -> None:
    unmet = {name for name, (operator, *values) in conditions.items() if not TESTS[operator](start[name], *values)}
    if not unmet.isdisjoint(key.sorts):
        raise ValidationError("The provided starting key does not match the range key predicate")
    if unmet and len(conditions) > len(key.partitions):
        raise ValidationError("The query can return at most one row and cannot be restarted")
    if unmet:
        raise ValidationError("The provided starting key is outside query boundaries based on provided conditions")


def scan(context: Context, request: Json) -> Operation[Json]:
    """Read a page of a table or index, or of one of its segments."""
    scope = Scope(request, _EXPRESSIONS[:-1], ("AttributesToGet", "ScanFilter", "ConditionalOperator"))
    read = _Read(request, scope, "ScanFilter")
    segment, segments = _segment(request)
    table = yield from rules.find_table(context, request["TableName"], request.get("IndexName"))
    read.open(table)
    if read.start is not None and queries.segment_of(table, read.index, read.start, segments) != segment:
        raise ValidationError(
            "The provided starting key is invalid: Invalid ExclusiveStartKey. Please use ExclusiveStartKey with "
            f"correct Segment. TotalSegments: {segments} Segment: {segment}"
        )
    page = yield from queries.scan(context, table, read.index, segment=segment, segments=segments, **read.paging())
    return read.respond(page)


def _segment(request: Json) -> tuple[int, int]:
    absent = "parameter is required but was not present in the request when"
    if "Segment" in request and "TotalSegments" not in request:
        raise ValidationError(f"The TotalSegments {absent} Segment parameter is present")
    if "TotalSegments" in request and "Segment" not in request:
        raise ValidationError(f"The Segment {absent} parameter TotalSegments is present")
    segment, segments = request.get("Segment", 0), request.get("TotalSegments", 1)
    if segment >= segments:
        raise ValidationError("The Segment parameter is zero-based and must be less than parameter TotalSegments")
    return segment, segments
