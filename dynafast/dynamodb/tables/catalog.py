"""The catalog: one record for each table name, stored as an atomic item of the empty key, and its cache.

A gateway uses a definition for at most `LEASE_S` after it began to read it. Whoever must be sure that a change has
reached all gateways calls `outlast_leases`. That relies on the rate of clocks, not on their agreement.

Nobody acts on the deletion of a table or an index, or reports it, while another gateway may still use what was deleted.
A gateway therefore waits out the leases when it first sees a deletion.
"""

from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

import orjson

from dynafast.dynamodb import layout
from dynafast.dynamodb.data.envelope import unknown_format
from dynafast.dynamodb.errors import ApiError, LimitExceeded, ResourceNotFound, Throttling
from dynafast.dynamodb.items import receipts, times
from dynafast.dynamodb.items.receipts import Receipt, Response
from dynafast.dynamodb.items.retries import Retries
from dynafast.dynamodb.steps import Address, Context, Operation, Pause, Read, ReadRange, Write
from dynafast.dynamodb.tables import integrity, renewals
from dynafast.dynamodb.tables.schema import Definition, Index, Space, Stream, Table
from dynafast.errors import AccessDeniedError

KEY = layout.CATALOG_KEY
FORMAT = b"DT1"
COMPOUND_FORMAT = b"DT2"  # with an index key of several attributes
STREAMS_FORMAT = b"DT3"  # with streams
FORMATS = (FORMAT, COMPOUND_FORMAT, STREAMS_FORMAT)
LEASE_S = 0.25
READS_S = 1.0  # for so long after the end of a lease, the items of a deleted table are still whole
DRIFT = 1.2  # allows for clocks that run at different rates
RESPONSE_MAX = 32 * 1024  # in a receipt
RESPONSES_MAX_COUNT = 4  # receipts of a record that keep a description
CACHED_MAX_COUNT = 4096
DROPPED_MAX_COUNT = 1000
PAGE_COUNT = 101  # one more than ListTables returns


@dataclass(slots=True)
class Record:
    """What the catalog has under one name.

    Attributes:
        table: the definition; None: there is no such table.
        dropped: deleted tables and indexes whose space the janitor has not finished freeing.
        receipts: the last requests that were about a table of this name.
        retired: the streams of deleted tables, the oldest first.
    """

    table: Definition | None = None
    dropped: list[dict[str, Any]] = field(default_factory=list)
    receipts: list[Receipt] = field(default_factory=list)
    retired: list[dict[str, Any]] = field(default_factory=list)

    def streams(self) -> list[Stream]:
        """Return the streams of all tables that have had this name, the oldest first."""
        return [Stream(**stream) for stream in (*self.retired, *(self.table or {}).get("streams", ()))]

    def drop(self, spaces: list[Space], registers: Space | None = None) -> None:
        """Hand spaces over to the janitor, and the transaction registers of a deleted table."""
        if len(self.dropped) >= DROPPED_MAX_COUNT:
            raise LimitExceeded("Too many deleted tables and indexes of this name are waiting for the janitor")
        listed = [list(space) for space in spaces]
        self.dropped.append({"spaces": listed, "registers": registers and list(registers), "purged": None})


class _Cached(NamedTuple):
    """A record as this gateway knows it. Its lease lasts *until* then, and its *deletions* count from *settled* on."""

    table: Table | None
    version: int
    until: float
    deletions: frozenset[str]
    settled: float
    streams: tuple[Stream, ...]


def name_in(name_or_arn: str) -> str:
    """Return the name of a table that is given by its name or its ARN."""
    return name_or_arn.partition(":table/")[2] or name_or_arn


def find(context: Context, name: str) -> Operation[Table | None]:
    """Return the table with this name or ARN, by a read that began at most a lease before this call."""
    name, now = name_in(name), context.monotonic()
    renewal: renewals.Renewal | None = context.renewals.get(name)
    if renewal is not None:
        renewal.used, context.trip_s = now, renewal.trip_s
        yield from renewal.wait(context, lambda: leased(context, name, now) is not None)
    if (table := leased(context, name, now)) is None:
        table = yield from renewals.load_and_renew(context, name, partial(load, context, name), LEASE_S)
    return table


def leased(context: Context, name: str, moment: float) -> Table | None:
    """Return a table from the cache, if its lease has lasted until *moment* and its deletions counted by then."""
    cached: _Cached | None = context.tables.get(name)
    return cached.table if cached is not None and cached.settled <= moment < cached.until else None


def is_recent(context: Context, table: Table) -> bool:
    """Whether no rewrite for a stream that is newer than a definition can have begun. That calls `outlast_readers`."""
    cached: _Cached | None = context.tables.get(table.name)
    if cached is None or cached.table is None:
        return False
    return cached.table.epoch == table.epoch and context.monotonic() < cached.until + READS_S


def find_index(context: Context, name: str, index: str) -> Operation[Table | None]:
    """Do as `find` for a read of an index. The cache alone never refuses it: it may have been reported ready."""
    table = yield from find(context, name)
    if table is None or (index in table.indexes and not table.indexes[index].backfilling):
        return table
    return (yield from load(context, table.name))


def load(context: Context, name: str) -> Operation[Table | None]:
    """Return a table from the cluster, and cache it."""
    return (yield from _fetch(context, name))[1].table


def current(context: Context, name: str) -> Operation[Record]:
    """Return the record of a name from the cluster, for a response that no gateway will contradict."""
    return checked(name, (yield from _fetch(context, name))[0])


def current_streams(context: Context, name: str) -> Operation[tuple[Stream, ...]]:
    """Return the streams of the `current` record. It is read, but parsed and checked only if it has changed."""
    return (yield from _fetch(context, name))[1].streams


def _fetch(context: Context, name: str) -> Operation[tuple[bytes | None, _Cached]]:
    began = context.monotonic()
    value, version = yield Read(Address(KEY, name.encode()))
    return value, (yield from _learn(context, name, value, version, began))


def _learn(context: Context, name: str, value: bytes | None, version: int, began: float) -> Operation[_Cached]:
    """Cache what a read or write that *began* then has left of a record, and wait until its deletions count."""
    cached: _Cached | None = context.tables.get(name)
    if cached is not None and cached.version == version:
        new = cached._replace(until=max(cached.until, began + LEASE_S))
    else:
        record = checked(name, value)
        table, deletions = None if record.table is None else Table(record.table), _deletions(record)
        settled = context.monotonic() + LEASE_S * DRIFT if deletions else float("-inf")
        if deletions and cached is not None and deletions <= cached.deletions:
            settled = cached.settled
        new = _Cached(table, version, began + LEASE_S, deletions, settled, tuple(record.streams()))
    if value is None:
        context.tables.pop(name, None)
    elif cached is None or cached.version <= version:  # reads can finish out of order
        if cached is None and len(context.tables) >= CACHED_MAX_COUNT:
            context.tables.clear()
        context.tables[name] = new
    yield from settle(new.settled - context.monotonic())
    return new


def _deletions(record: Record) -> frozenset[str]:
    """Return the prefixes that a lease may still cover. The janitor purges only once none does."""
    return frozenset(prefix for one in record.dropped if one["purged"] is None for prefix, _ in one["spaces"][:1])


def settle(seconds: float) -> Operation[None]:
    """Wait for what is left of the leases that were taken before a deletion."""
    if seconds > 0:
        yield Pause(seconds)


def settle_all(context: Context, listed: dict[str, Record]) -> Operation[None]:
    """Wait until no gateway uses the tables that these records show as deleted."""
    for name, record in listed.items():
        if record.table is None and (deletions := _deletions(record)):
            cached: _Cached | None = context.tables.get(name)
            if cached is None or not deletions <= cached.deletions or context.monotonic() < cached.settled:
                yield from settle(LEASE_S * DRIFT)
                return


def outlast_leases() -> Operation[None]:
    """Wait until no gateway uses a definition that had been replaced when this began."""
    yield Pause(LEASE_S * DRIFT)


def outlast_readers() -> Operation[None]:
    """Wait until every read of what had been deleted when this began has ended, or will notice the deletion."""
    yield Pause((LEASE_S + READS_S) * DRIFT)


def successor(context: Context, table: Table) -> Operation[Table | None]:
    """Return the current definition of a table; None: it has been deleted, even if another one has its name."""
    found = yield from find(context, table.name)
    return found if found is not None and found.space == table.space else None


def confirm_read(context: Context, table: Table) -> Operation[None]:
    """Raise `ResourceNotFound` if the janitor may have purged items of a table before they were read."""
    cached: _Cached | None = context.tables.get(table.name)
    if cached is not None and cached.table is table and context.monotonic() < cached.until + READS_S:
        return
    if (yield from successor(context, table)) is None:
        raise ResourceNotFound


def has_index(context: Context, table: Table, index: Index) -> Operation[bool]:
    """Return whether every writer has maintained an index until now. Raises `ResourceNotFound`."""
    found = yield from successor(context, table)
    if found is None:
        raise ResourceNotFound
    return index.name in found.indexes and found.indexes[index.name].id == index.id


def check_not_newer(context: Context, table: Table) -> None:
    """Raise `Throttling` if a stalled write has found a table that is newer than itself.

    Its resend may have been answered by an earlier table of that name, or refused for the lack of one, and neither has
    left a receipt here. The same goes for a refusal by an index that has been deleted since.
    """
    if context.request_id is not None and times.age(context) > LEASE_S and times.arrived_before(context, table.changed):
        raise Throttling(f"The table was created or changed while the request was waiting: {table.name}")


def decode(value: bytes | None) -> Record:
    """Return the record in a stored value."""
    if value is None:
        return Record()
    if not value.startswith(FORMATS):
        raise unknown_format("The catalog's record of this name")
    table, entries, *retired = orjson.loads(value[len(FORMAT) :])
    listed = [[str(one[0]), float(one[1]), *one[2:]] for entry in entries for one in entry.get("receipts", ())]
    return Record(table, [entry for entry in entries if "receipts" not in entry], listed, *retired)


def _store(name: str, record: Record, version: int, now: float) -> Write:
    """Return the step that stores a record if it still has *version*.

    Receipts pose as a deleted table without data, which gateways that know nothing of them keep for a minute.
    """
    address, entries = Address(KEY, name.encode()), record.dropped
    if needed_s := receipts.needed_s(orjson.dumps(record.receipts), now):
        newest = max(receipt[1] for receipt in record.receipts)
        entries = [*entries, {"spaces": [], "registers": None, "purged": newest, "receipts": record.receipts}]
    if record.streams():
        return Write(address, STREAMS_FORMAT + orjson.dumps([record.table, entries, record.retired]), version)
    if not record.table and not entries:
        return Write(address, None, version)
    ttl = None if record.table or record.dropped else needed_s
    compound = record.table and any(index.key.is_compound for index in Table(record.table).indexes.values())
    return Write(
        address, (COMPOUND_FORMAT if compound else FORMAT) + orjson.dumps([record.table, entries]), version, ttl
    )


def checked(name: str, value: bytes | None) -> Record:
    """Return the record that is stored under a name. Its author may have had fewer rights than its reader."""
    if value is None:
        return Record()
    try:
        record = decode(value)
        integrity.check_record(name, record.table, record.dropped)
        integrity.check_streams(name, record.table, record.streams())
    except integrity.MALFORMED as error:
        raise integrity.Malformed(f"The catalog's record of {name[:255]!r}", error) from error
    return record


def read(name: str) -> Operation[Record]:
    """Return the record of a name as it is stored."""
    value, _ = yield Read(Address(KEY, name.encode()))
    return checked(name, value)


def update[T](context: Context, name: str, edit: Callable[[Record], T]) -> Operation[T]:
    """Let *edit* change the record of a name in place, atomically, and return its result. It may run several times."""
    retries = Retries(context)
    while True:
        value, cached = yield from _fetch(context, name)
        record = checked(name, value)
        result = edit(record)
        now, began = context.time(), context.monotonic()
        if record.table is not None and (cached.table is None or _deletions(record) - cached.deletions):
            record.table["changed"] = round(now, 3)
        write = _store(name, record, cached.version, now)
        if write.value == value:
            return result
        if (version := (yield write)) is not None:
            yield from _learn(context, name, write.value, version, began)
            return result
        yield from retries.pause(Throttling(f"Table is being updated by other requests: {name}"))


def answer(context: Context, name: str, edit: Callable[[Record], Response]) -> Operation[Response]:
    """Do as `update` for a request, which counts once however often it is sent, even if *edit* refuses it."""
    refusal: ApiError | None = None

    def once(record: Record) -> Response:
        nonlocal refusal
        refusal, listed = None, orjson.dumps(record.receipts)
        if (receipt := receipts.find(context, listed)) is not None:
            return receipts.replay(receipt)
        edited = deepcopy(record)
        try:
            response = edit(edited)
        except ApiError as error:
            if context.request_id is None:
                raise
            refusal = error
            record.receipts = orjson.loads(receipts.with_refusal(context.request_id, listed, error, context.time()))
            return {}
        record.table, record.dropped, record.retired = edited.table, edited.dropped, edited.retired
        kept = orjson.loads(receipts.recent(listed, context.time()))
        for described in [one for one in kept if one[2]][: 1 - RESPONSES_MAX_COUNT]:
            described[2] = None
        record.receipts = orjson.loads(receipts.added(context, orjson.dumps(kept), response, None, RESPONSE_MAX))
        return response

    try:
        response = yield from update(context, name, once)
    except AccessDeniedError:
        if refusal is None:  # otherwise it stands without a receipt, since no copy of the request can write
            raise
    if refusal is not None:
        raise refusal
    return response


def records(
    start: bytes = b"",
    *,
    tables_max: int | None = None,
    malformed: list[integrity.Malformed] | None = None,
    with_streams: bool = False,
) -> Operation[dict[str, Record]]:
    """Return the records in the order of their names from *start* on, until *tables_max* of them have a table.

    Malformed records are left out, and their errors are added to *malformed*. *with_streams*: only those that have
    streams; the others are not parsed.
    """
    found: dict[str, Record] = {}
    step, tables = ReadRange(KEY, start, None, PAGE_COUNT), 0
    while True:
        rows, step.cursor = yield step
        for stored, value, _ in rows:
            if not value.startswith(
                STREAMS_FORMAT if with_streams else FORMATS
            ):  # other programs may use the empty key too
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
