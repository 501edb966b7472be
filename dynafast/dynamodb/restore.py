"""Restores a table from its description and its items, wherever those come from.

Nothing that was stored is written back as it was. A missing table is created under a new prefix, which the janitor has
never been told to purge. A table that exists keeps its prefix, and its epoch only rises. Items are written as PutItem
writes them, so they get index entries, and no locks. Every step can be repeated, and needs no gateway.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import Any

from dynafast.dynamodb.background import janitor
from dynafast.dynamodb.background.passes import Bookmark
from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.data.envelope import State
from dynafast.dynamodb.errors import (
    ApiError,
    ConditionalCheckFailed,
    ResourceNotFound,
    Throttling,
    TransactionConflict,
    ValidationError,
)
from dynafast.dynamodb.items import indexes, queries, storage
from dynafast.dynamodb.requests.table_rules import GLOBAL, LOCAL, ON_DEMAND, UNITS, Json
from dynafast.dynamodb.steps import Context, Operation, Pause, together
from dynafast.dynamodb.streams import lifecycle
from dynafast.dynamodb.tables import catalog, definitions
from dynafast.dynamodb.tables.catalog import Record
from dynafast.dynamodb.tables.schema import Definition, Index, KeySchema, Sized, Table
from dynafast.errors import OverloadedError, RequestTimeoutError, ThrottledError, UnavailableError, WriteUncertainError
from dynafast.protocol.limits import THROTTLED_TRIES_MAX
from dynafast.protocol.prefix_limits import Metering

ATTEMPTS_COUNT = 4  # of one item
RETRY_S = 0.5
_LASTING = {"TableId", "CreationDateTime", "SSEDescription"}  # what a reset keeps of a description
_TRANSIENT = (
    OverloadedError,
    RequestTimeoutError,
    Throttling,
    TransactionConflict,
    UnavailableError,
    WriteUncertainError,
)


class Refused(ApiError):
    """A table cannot be restored, or not completely."""


class Mode(Enum):
    """What a restore does to a table that exists. None deletes an item."""

    COMPARE = auto()  # write nothing, and count what is missing or differs
    FILL = auto()  # write the items that are missing, and count those that differ
    OVERWRITE = auto()  # write all items
    RESET = auto()  # write all items, and give the table its saved indexes and settings


@dataclass(frozen=True, slots=True)
class Blueprint:
    """A saved table without its items.

    Attributes:
        request: the CreateTable request that makes it, with any ``TableName``.
        ttl: its TTL attribute.
        region: that of its ARN.
        shards: the number of keys over which it is spread.
        view: the view type of its stream; None: it has none.
    """

    request: Json
    ttl: str | None = None
    region: str = "us-east-1"
    shards: int = definitions.SHARDS
    view: str | None = None

    @classmethod
    def described(cls, description: Json) -> Blueprint:
        """Return the blueprint for a ``TableDescription``, without the features that the gateway lacks."""
        mode = description.get("BillingModeSummary", description).get("BillingMode")
        provisioned = mode != ON_DEMAND and description.get("ProvisionedThroughput", {}).get(UNITS[0], 0) > 0

        def copied(described: Json, *members: str) -> Json:
            return {member: described[member] for member in members if member in described}

        def capacity(described: Json) -> Json:
            found = copied(described, "OnDemandThroughput")
            if provisioned:
                found = {"ProvisionedThroughput": copied(described.get("ProvisionedThroughput", {}), *UNITS)}
            if warm := copied(described.get("WarmThroughput", {}), *definitions.WARM_DEFAULT):
                found["WarmThroughput"] = warm
            return found

        request = copied(description, "TableName", "AttributeDefinitions", "KeySchema", "DeletionProtectionEnabled")
        request |= capacity(description) | copied(description.get("TableClassSummary", description), "TableClass")
        request["BillingMode"] = "PROVISIONED" if provisioned else ON_DEMAND
        for kind in (LOCAL, GLOBAL):
            for index in description.get(kind) or ():
                one = copied(index, "IndexName", "KeySchema", "Projection")
                request.setdefault(kind, []).append(one | capacity(index) if kind == GLOBAL else one)
        return cls(request)

    @classmethod
    def defined(cls, definition: Definition) -> Blueprint:
        """Return the blueprint for a definition from a catalog."""
        request = cls.described(definition["description"]).request
        request["Tags"] = [{"Key": key, "Value": value} for key, value in definition["tags"].items()]
        return cls(request, definition["ttl"], _region(definition), definition["shards"], lifecycle.view_of(definition))

    def define(self, context: Context, name: str) -> Definition:
        """Return the definition of a new table."""
        definition = definitions.create(replace(context, region=self.region), name, self.request)
        return definition | {"ttl": self.ttl, "shards": self.shards}


def _region(definition: Definition) -> str:
    return str(definition["description"]["TableArn"].split(":")[3])


def _key_text(table: Table, key: KeySchema) -> str:
    return ", ".join(f"{name!r} ({table.types[name]})" for name in key.names)


def _shape(table: Table, index: Index) -> tuple[Any, ...]:
    return index.local, _key_text(table, index.key), index.key.partitions, index.projection, index.attributes


def _unmatched(table: Table, other: Table) -> list[str]:
    """Return the indexes of a table that another one lacks, or defines differently."""
    shapes = {name: _shape(other, index) for name, index in other.indexes.items()}
    return [name for name, index in table.indexes.items() if shapes.get(name) != _shape(table, index)]


def redefine(record: Record, live: Definition, wanted: Definition) -> None:
    """Give the *live* definition of a record the indexes and settings of a new one. Unchanged indexes are kept."""
    old, new = Table(live), Table(wanted)
    if gone := _unmatched(old, new):
        record.drop([old.indexes[name].space for name in gone])
    added = _unmatched(new, old)
    if added or live["ttl"] != wanted["ttl"]:
        live["epoch"] += 1
    if live["ttl"] != wanted["ttl"]:
        live["ttl"], live["ttl_epoch"] = wanted["ttl"], live["epoch"]
    live["indexes"] = {
        name: {**index, "epoch": live["epoch"]} if name in added else live["indexes"][name]
        for name, index in wanted["indexes"].items()
    }
    kept = {member: live["description"][member] for member in sorted(_LASTING & live["description"].keys())}
    live["description"], live["tags"] = wanted["description"] | kept, wanted["tags"]


@dataclass(slots=True)
class Restore:
    """The restore of one table: `begin`, `add` for each batch of items, and `finish`. Each may raise `Refused`.

    Attributes:
        name: the table to write.
        origin: the prefix of the saved table, by which it is recognised; None: it is from elsewhere.
        dry_run: write nothing, and count what the mode would do. Written items are also "added" or "changed", if so.
        counts: items by outcome: "written" (also if the table had them), "kept" (it has other values), "expired" or
            "deleted" (only compared).
        examples: the first item that was "kept", and the first that was "deleted".
        warnings: what else the user should know.
        shortfalls: what the table will lack of the saved one, although its items are written.
        created: whether `begin` has created the table.
    """

    context: Context
    name: str
    mode: Mode
    origin: str | None = None
    dry_run: bool = False
    counts: Counter[str] = field(default_factory=Counter)
    warnings: list[str] = field(default_factory=list)
    shortfalls: list[str] = field(default_factory=list)
    created: bool = False
    examples: dict[str, Sized] = field(default_factory=dict)
    table: Table = field(init=False)
    _view: str | None = None  # of the stream that the table gets once it has its items
    _present: int = 0  # items of this batch that the table had
    _expect_absent: bool = True

    @property
    def _only_reads(self) -> bool:
        return self.dry_run or self.mode is Mode.COMPARE

    @property
    def _is_imagined(self) -> bool:
        """Whether the table does not exist, since only a real run would have created it."""
        return self.dry_run and self.created

    def is_original(self) -> Operation[bool]:
        """Whether the live table is the very one that was saved."""
        live = (yield from catalog.read(self.name)).table
        return live is not None and live["prefix"] == self.origin

    def is_unrelated(self) -> Operation[bool]:
        """Whether the live table has items, and no restore of the saved table has made it."""
        live = (yield from catalog.read(self.name)).table
        if live is None or live.get("restored", "") == self.origin:
            return False
        return bool((yield from queries.scan(self.context, Table(live), None, limit=1)).items)

    def begin(self, blueprint: Blueprint | None) -> Operation[None]:
        """Create the table, or check that it can take the items. Without a blueprint, it must exist."""
        if self._only_reads:
            definition = self.define((yield from catalog.current(self.context, self.name)), blueprint)
        else:
            definition = yield from catalog.update(self.context, self.name, lambda one: self.define(one, blueprint))
        self.table = Table(definition)
        if blueprint is not None and blueprint.view and self.table.stream is None and self.mode is not Mode.COMPARE:
            yield from self._plan_stream(blueprint.view)

    def _plan_stream(self, view: str) -> Operation[None]:
        if not self.created and self.mode is not Mode.RESET:
            self.shortfalls.append("the live table lacks the saved stream: --as-new gives it a new one")
            return
        try:
            yield from lifecycle.check_feed(self.name)
        except ValidationError as error:
            self.shortfalls.append(f"it gets no stream. {error.message}")
        else:
            self._view = view

    def _start_stream(self, record: Record) -> None:
        live = record.table
        if live is not None and live["description"]["TableId"] == self.table.id and not lifecycle.view_of(live):
            lifecycle.switch(self.context, record, live, {"StreamEnabled": True, "StreamViewType": self._view})

    def define(self, record: Record, blueprint: Blueprint | None) -> Definition:
        """Give a catalog record the definition under which the items are written, and return that."""
        live = record.table
        self.created = live is None
        self.warnings = []
        self.shortfalls = []
        if live is None and self.mode is Mode.COMPARE:
            raise Refused(f"it was deleted since the export. --as-new or --table {self.name} brings it back")
        if live is None:
            if blueprint is None:
                raise ResourceNotFound
            live = record.table = blueprint.define(self.context, self.name)
        elif blueprint is not None:
            self._match(record, live, replace(blueprint, region=_region(live)).define(self.context, self.name))
        if self.origin is not None:
            live["restored"] = self.origin
        return live

    def _match(self, record: Record, live: Definition, wanted: Definition) -> None:
        old, new = Table(live), Table(wanted)
        if (has := _key_text(old, old.key)) != (needs := _key_text(new, new.key)):
            raise Refused(
                f"the live table has the key {has}, and the saved one {needs}."
                " Delete it, or restore beside it with --table and --as"
            )
        if self.mode is Mode.RESET:
            extra = [name for name in old.indexes if name not in new.indexes]
            self.warnings = [f"the index {name} is not in the saved table, and is deleted" for name in extra]
            redefine(record, live, wanted)
        elif self.mode is not Mode.COMPARE:
            differing = [f"index {name}" for name in _unmatched(new, old)]
            differing += ["TTL setting"] * (new.ttl_attribute not in (None, old.ttl_attribute))
            self.shortfalls = [f"the live table lacks the saved {what}: --as-new brings it back" for what in differing]

    def add(self, items: Iterable[Sized]) -> Operation[None]:
        """Write valid items, whose keys fit the table and differ from each other."""
        # Without this load, each write would renew the lease by itself.
        table = self.table if self._is_imagined else (yield from catalog.load(self.context, self.name))
        if table is None or table.id != self.table.id:
            raise _deleted()
        self.table, self._present, batch = table, 0, list(items)
        try:
            self.counts.update((yield from together(retried(self._put, item) for item in batch)))
        except ResourceNotFound:
            raise _deleted() from None
        self._expect_absent = 2 * self._present <= len(batch)
        if not self._only_reads:
            yield from self.confirm(table, batch)

    def confirm(self, table: Table, items: list[Sized]) -> Operation[None]:
        """Do as `storage.confirm` for a batch that was written under a definition."""
        current = yield from catalog.successor(self.context, table)
        for item in items if current is not None and current.epoch > table.epoch else ():
            yield from storage.confirm(self.context, table, table.address(item.attributes), table.epoch)

    def _put(self, item: Sized) -> Operation[str]:
        is_equal = False

        def decide(old: Sized | None) -> tuple[Sized, Json]:
            nonlocal is_equal
            self._present += old is not None
            if old is not None and self.mode is Mode.FILL:
                is_equal = old.attributes == item.attributes
                raise ConditionalCheckFailed
            return item, {}

        context, table = self.context, self.table
        expiry = None if table.ttl_attribute is None else table.expiry(item.attributes, context.time())
        if expiry is not None and expiry <= context.time():
            return "expired"
        if self._only_reads:
            live = None if self._is_imagined else (yield from storage.get(context, table, item.attributes))
            return self._compared(live, item)
        if self._expect_absent:  # then a first try without reading it is cheaper
            address = table.address(item.attributes)
            state, entries, _ = storage.plan(context, table, address, State(), item)
            write = envelope.store(address, state, 0, context.time())
            write.metering = Metering.CHECKED
            if (yield from indexes.write_indexed(write, entries)):
                return "written"
        try:
            yield from storage.change(context, table, item.attributes, decide)
        except ConditionalCheckFailed:
            return "written" if is_equal else self._leave("kept", item)
        return "written"

    def _compared(self, live: Sized | None, item: Sized) -> str:
        """Return what the mode makes of an item, without writing it."""
        if live is None and self.mode is Mode.COMPARE:
            return self._leave("deleted", item)
        if live is None:
            self.counts["added"] += 1
        elif live.attributes != item.attributes:
            if self.mode in (Mode.COMPARE, Mode.FILL):
                return self._leave("kept", item)
            self.counts["changed"] += 1
        return "written"

    def _leave(self, outcome: str, item: Sized) -> str:
        self.examples.setdefault(outcome, item)
        return outcome

    def finish(self) -> Operation[None]:
        """Start a new stream, fill the indexes that other items are missing from, and check that the table is there."""
        if self.dry_run and self.mode is not Mode.COMPARE:
            return
        if self._view is not None:
            yield from catalog.update(self.context, self.name, self._start_stream)
        live = yield from self.still_there()
        if self.mode is Mode.COMPARE:
            if self.counts["deleted"] and live["prefix"] != self.origin:
                raise Refused(
                    f"it was deleted and created again since the export, and lacks {self.counts['deleted']:,} of its"
                    f" items. --as-new or --table {self.name} brings them back"
                )
        elif live["applied"] < live["epoch"]:
            yield from catalog.outlast_leases()
            yield from retried(lambda table: janitor.rewrite_table(self.context, table, Bookmark()), Table(live))
            yield from self.still_there()

    def still_there(self) -> Operation[Definition]:
        """Return the table's definition, unless it has been deleted since `begin`."""
        live = (yield from catalog.read(self.name)).table
        if live is None or live["description"]["TableId"] != self.table.id:
            raise _deleted()
        return live


def _deleted() -> Refused:
    return Refused("it was deleted during the import")


def retried[T](attempt: Callable[[Any], Operation[T]], argument: Any) -> Operation[T]:
    """Run an operation that is safe to repeat, a few times if the cluster fails it for a passing cause."""
    for _ in range(ATTEMPTS_COUNT - 1):
        try:
            return (yield from _paced(attempt, argument))
        except _TRANSIENT:
            yield Pause(RETRY_S)
    return (yield from _paced(attempt, argument))


def _paced[T](attempt: Callable[[Any], Operation[T]], argument: Any) -> Operation[T]:
    """Run an operation again whenever the rate of its table allows."""
    for _ in range(THROTTLED_TRIES_MAX):
        try:
            return (yield from attempt(argument))
        except ThrottledError as error:
            yield Pause(error.retry_after)
    return (yield from attempt(argument))
