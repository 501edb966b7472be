"""The catalog: one record for each table name, stored as an atomic item of the empty key, and its cache.

A gateway uses a definition for at most `LEASE_S` after it began to read it. Whoever must be sure that a change has
reached all gateways calls `outlast_leases`. That relies on the rate of clocks, not on their agreement.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeVar

import orjson

from dynafast.dynamodb import integrity, layout
from dynafast.dynamodb.backoff import Backoff
from dynafast.dynamodb.envelope import unknown_format
from dynafast.dynamodb.errors import LimitExceeded, ResourceInUse
from dynafast.dynamodb.schema import Definition, Space, Table
from dynafast.dynamodb.steps import Address, Context, Operation, Pause, Read, ReadRange, Write

KEY = layout.CATALOG_KEY
FORMAT = b"DT1"
LEASE_S = 0.25
CACHED_MAX_COUNT = 4096
DROPPED_MAX_COUNT = 1000
PAGE_COUNT = 101  # one more than ListTables returns

_T = TypeVar("_T")


@dataclass(slots=True)
class Record:
    """What the catalog has under one name.

    Attributes:
        table: the definition; None: there is no such table.
        dropped: deleted tables and indexes whose space the janitor has not finished freeing.
    """

    table: Definition | None = None
    dropped: list[dict[str, Any]] = field(default_factory=list)

    def drop(self, spaces: list[Space], registers: Space | None = None) -> None:
        """Hand spaces over to the janitor, and the transaction registers of a deleted table."""
        if len(self.dropped) >= DROPPED_MAX_COUNT:
            raise LimitExceeded("Too many deleted tables and indexes of this name are waiting for the janitor")
        listed = [list(space) for space in spaces]
        self.dropped.append({"spaces": listed, "registers": registers and list(registers), "purged": None})


class _Cached(NamedTuple):
    table: Table | None
    version: int
    until: float


def name_in(name_or_arn: str) -> str:
    """Return the name of a table that is given by its name or its ARN."""
    return name_or_arn.partition(":table/")[2] or name_or_arn


def find(context: Context, name: str) -> Operation[Table | None]:
    """Return the table with this name or ARN, from the cache while its lease lasts."""
    name = name_in(name)
    cached: _Cached | None = context.tables.get(name)
    if cached is not None and cached.table is not None and context.monotonic() < cached.until:
        return cached.table
    return (yield from load(context, name))


def load(context: Context, name: str) -> Operation[Table | None]:
    """Return a table from the cluster, and cache it."""
    began = context.monotonic()
    value, version = yield Read(Address(KEY, name.encode()))
    cached: _Cached | None = context.tables.get(name)
    if value is None:
        context.tables.pop(name, None)
        return None
    table = cached.table if cached is not None and cached.version == version else _table(checked(name, value))
    _cache(context, name, _Cached(table, version, began + LEASE_S))
    return table


def _table(record: Record) -> Table | None:
    return None if record.table is None else Table(record.table)


def _cache(context: Context, name: str, new: _Cached) -> None:
    cached: _Cached | None = context.tables.get(name)
    if cached is None and len(context.tables) >= CACHED_MAX_COUNT:
        context.tables.clear()
    if cached is None or cached.version <= new.version:  # reads can finish out of order
        context.tables[name] = new


def outlast_leases() -> Operation[None]:
    """Wait until no gateway uses a definition that had been replaced when this began."""
    yield Pause(LEASE_S * 1.2)


def decode(value: bytes | None) -> Record:
    """Return the record in a stored value."""
    if value is None:
        return Record()
    if not value.startswith(FORMAT):
        raise unknown_format("The catalog's record of this name")
    return Record(*orjson.loads(value[len(FORMAT) :]))


def checked(name: str, value: bytes | None) -> Record:
    """Return the record that is stored under a name. Its author may have had fewer rights than its reader."""
    if value is None:
        return Record()
    try:
        record = decode(value)
        integrity.check_record(name, record.table, record.dropped)
    except integrity.MALFORMED as error:
        raise integrity.Malformed(f"The catalog's record of {name[:255]!r}", error) from error
    return record


def read(name: str) -> Operation[Record]:
    """Return the record of a name from the cluster."""
    value, _ = yield Read(Address(KEY, name.encode()))
    return checked(name, value)


def update(context: Context, name: str, edit: Callable[[Record], _T]) -> Operation[_T]:
    """Let *edit* change the record of a name in place, atomically, and return its result. It may run several times."""
    address, backoff = Address(KEY, name.encode()), Backoff(context)
    while True:
        value, version = yield Read(address)
        record = checked(name, value)
        just_deleted = record.table is None and any(one["purged"] is None for one in record.dropped)
        result = edit(record)
        new = FORMAT + orjson.dumps([record.table, record.dropped]) if record.table or record.dropped else None
        if new == value:
            return result
        if just_deleted and record.table is not None:  # or other gateways would write to the deleted table
            yield from outlast_leases()
        began = context.monotonic()
        if (version := (yield Write(address, new, version))) is not None:
            _cache(context, name, _Cached(_table(record), version, began + LEASE_S))
            return result
        yield from backoff.pause(ResourceInUse(f"Table is being updated by other requests: {name}"))


def records(
    start: bytes = b"", *, tables_max: int | None = None, malformed: list[integrity.Malformed] | None = None
) -> Operation[dict[str, Record]]:
    """Return the records in the order of their names from *start* on, until *tables_max* of them have a table.

    Malformed records are left out, and their errors are added to *malformed*.
    """
    found: dict[str, Record] = {}
    step, tables = ReadRange(KEY, start, None, PAGE_COUNT), 0
    while True:
        rows, step.cursor = yield step
        for stored, value, _ in rows:
            if not value.startswith(FORMAT):  # other programs may use the empty key too
                continue
            name = stored.decode(errors="replace")
            try:
                found[name] = record = checked(name, value)
            except integrity.Malformed as error:
                if malformed is not None:
                    malformed.append(error)
                continue
            tables += record.table is not None
            if tables == tables_max:
                return found
        if step.cursor is None:
            return found
