"""The janitor: background work that one gateway at a time does for all.

Chores follow a change in the catalog within a second: freeing deleted tables and indexes, closing streams, and
rewriting a table for a new epoch. Sweeps are slow passes over everything, which clean up after gateways that died, and
count items. Every step is safe to repeat or to do twice at once, so the lease only saves work.

The janitor has more rights than the authors of what it reads. It follows only checked records, and whatever goes wrong
in one table does not keep it from the others.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

import structlog

from dynafast.dynamodb import layout
from dynafast.dynamodb.background import duties, passes
from dynafast.dynamodb.background.passes import Bookmark, Rows, each_row
from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.data.envelope import Lock, State
from dynafast.dynamodb.items import indexes, locks, storage
from dynafast.dynamodb.steps import Address, Context, Operation, Read, Together, Write, perform, together
from dynafast.dynamodb.streams import lifecycle
from dynafast.dynamodb.tables import catalog
from dynafast.dynamodb.tables.catalog import Record
from dynafast.dynamodb.tables.integrity import Malformed
from dynafast.dynamodb.tables.schema import Index, Space, Table
from dynafast.protocol.limits import TIMEOUT_MAX_MS

LEASE = Address(layout.JANITOR_KEY, b"lease")
SWEEP = Address(layout.JANITOR_KEY, b"sweep")  # a bookmark, or `SWEPT` until the next sweep is due
SWEPT = b"swept"
LEASE_S = 10.0
CHORES_S = 1.0  # pause between two looks at the catalog
SWEEPS_S = 600.0  # pause between two sweeps
SWEEP_REST = 19  # a sweep rests so many times as long as it has worked
STRAGGLERS_S = 60.0  # deleted tables are purged again after so long, for writes that were delayed
PURGE_TURN_S = 2.0  # after so long, the further deleted tables of one name wait for those of other names

assert STRAGGLERS_S * 1000 >= TIMEOUT_MAX_MS, "The second purge must follow a write that waits at a paused node."

log = structlog.get_logger()


def run(context: Context) -> Operation[None]:
    """Do the janitor's work whenever this gateway has the lease. Never returns."""
    lease = duties.Lease(context, LEASE, LEASE_S)

    def if_held(work: Callable[[Context], Operation[None]]) -> Operation[None]:
        if lease.held:
            yield from work(context)

    loops = (duties.repeat(partial(if_held, work), CHORES_S) for work in (rewrite, close, purge, sweep_if_due))
    yield Together([lease.keep(), *loops])


def _each(chores: list[Operation[None]]) -> Operation[None]:
    """Do chores in order, once every gateway knows what led to them. One that fails does not hold up the rest."""
    failure: Exception | None = None
    if chores:
        yield from catalog.outlast_leases()
    for chore in chores:
        try:
            yield from chore
        except Exception as error:  # noqa: BLE001 - malformed data can cause any
            failure = error
    if failure is not None:
        raise failure


def rewrite(context: Context) -> Operation[None]:
    """Bring the items of tables that have a new index, TTL setting or stream to their epoch."""

    def resume(table: Table) -> Operation[None]:
        address = Address(layout.JANITOR_KEY, b"rewrite " + table.name.encode())
        yield from rewrite_table(context, table, (yield from Bookmark.load(address)))
        yield Write(address, None, None)

    tables = [record.table for record in (yield from catalog.records()).values() if record.table is not None]
    yield from _each([resume(Table(table)) for table in tables if table["applied"] < table["epoch"]])


def rewrite_table(context: Context, table: Table, bookmark: Bookmark) -> Operation[None]:
    """Bring the items of a table to its epoch. No gateway may still use an earlier one."""

    def done(record: Record) -> None:
        if record.table is not None and record.table["description"]["TableId"] == table.id:
            record.table["applied"] = max(record.table["applied"], table.epoch)

    if table.is_enabling:
        yield from catalog.outlast_readers()
    bookmark.turn_to(table)
    yield from passes.run(context, table.space, each_row(partial(_refresh, context, table, {})), bookmark)
    yield from catalog.update(context, table.name, done)


def _refresh(
    context: Context, table: Table, counts: dict[str, list[int]], address: Address, value: bytes, _version: int
) -> Operation[None]:
    """Count an item as `Bookmark.counts` does, and refresh it if it is locked or does not follow the definition."""
    held = envelope.decode(value)
    state = held.old if isinstance(held, Lock) else held
    if (item := state.item) is not None:
        sizes = {index.id: index.show(item).size for index in table.indexes.values() if index.id in state.marks}
        for id, size in {"": item.size, **sizes}.items():
            count, total = counts.get(id, (0, 0))
            counts[id] = [count + 1, total + size]
    if isinstance(held, Lock) or storage.is_stale(context, table, state):
        yield from storage.refresh(context, table, address)
    elif item is not None and contradicts(context, table, state):
        current = yield from catalog.find(context, table.name)
        if current is not None and current.id == table.id and contradicts(context, current, state):
            yield from storage.change(context, current, item.attributes, lambda old: (old, {}))


def contradicts(context: Context, table: Table, state: State) -> bool:
    """Whether an item lacks an index entry or has the wrong expiry, whatever its epoch says.

    That happens when an old catalog record is written back as a plain key, so that the table's epochs recur.
    """
    attributes = {} if state.item is None else state.item.attributes
    if state.expires != table.expiry(attributes, context.time()):
        return True
    return any(index.id not in state.marks and index.covers(attributes) for index in table.indexes.values())


def close(context: Context) -> Operation[None]:
    """Publish the last records of streams that have ended, and delete those that have ended a day ago."""
    records = yield from catalog.records(with_streams=True)
    yield from _each([chore for name, record in records.items() for chore in lifecycle.chores(context, name, record)])


def purge(context: Context) -> Operation[None]:
    """Free the space of deleted tables and indexes."""

    def is_due(record: Record, dropped: dict[str, Any]) -> bool:
        if lifecycle.holds_up(record, dropped["spaces"]):
            return False
        return dropped["purged"] is None or abs(context.time() - dropped["purged"]) > STRAGGLERS_S

    def take_turn(name: str, due: list[dict[str, Any]]) -> Operation[None]:
        began = context.monotonic()
        for dropped in due:
            if context.monotonic() - began < PURGE_TURN_S:
                yield from _purge(context, name, dropped)

    records = yield from catalog.records()
    due = {name: list(filter(partial(is_due, record), record.dropped)) for name, record in records.items()}
    if any(due.values()):
        yield from catalog.outlast_readers()
    yield from _each([take_turn(name, listed) for name, listed in due.items() if listed])


def _purge(context: Context, name: str, dropped: dict[str, Any]) -> Operation[None]:
    def finish(address: Address, value: bytes, version: int) -> Operation[None]:
        with suppress(Malformed):  # it decides nothing
            yield from _finish(context, address, value, version)

    def delete(space: Space, rows: Rows) -> Operation[None]:
        if not (yield from in_use(name, space)):
            yield from together(perform(deletion(address, version)) for address, _, version in rows)

    def done(record: Record) -> None:
        if dropped in record.dropped:
            record.dropped.remove(dropped)
            if dropped["purged"] is None:
                record.dropped.append({**dropped, "purged": context.time()})

    if dropped["registers"] is not None:  # they may decide locks in other tables. Once finished, they expire.
        yield from passes.run(context, Space(*dropped["registers"]), each_row(finish))
    for space in map(Space._make, dropped["spaces"]):
        yield from passes.run(context, space, partial(delete, space))
    yield from catalog.update(context, name, done)


def in_use(name: str, space: Space) -> Operation[bool]:
    """Whether the table of this name uses a space. One that was deleted does if its record has been written back."""
    definition = (yield from catalog.read(name)).table
    if definition is None:
        return False
    table = Table(definition)
    return space.prefix in (table.space.prefix, *(index.space.prefix for index in table.indexes.values()))


def deletion(address: Address, version: int) -> Write:
    """Return the step that purges what was read before the catalog was, and spares what has been written since."""
    return Write(address, None, version)


def _finish(context: Context, address: Address, value: bytes, version: int) -> Operation[None]:
    return locks.finish(context, address, locks.Register.decode(value), version)


def sweep(context: Context) -> Operation[None]:
    """Finish transactions, remove stale locks and surplus index entries, and count items, in all tables."""
    tables = [Table(record.table) for record in (yield from catalog.records()).values() if record.table is not None]
    yield from _each([_sweep_table(context, table, Bookmark()) for table in tables])


def sweep_if_due(context: Context) -> Operation[None]:
    """Continue the sweep that any gateway has begun, or begin one if the last has ended `SWEEPS_S` ago."""
    if (yield Read(SWEEP))[0] == SWEPT:
        return
    bookmark = yield from Bookmark.load(SWEEP)
    malformed: list[Malformed] = []
    records = yield from catalog.records(bookmark.table[0].encode(), malformed=malformed)
    if malformed:
        log.warning("janitor.skipped", records=len(malformed), error=str(malformed[0]))
    for name in records:
        try:
            if (table := (yield from catalog.load(context, name))) is not None:  # hours may have passed
                yield from catalog.outlast_leases()
                yield from _sweep_table(context, table, bookmark)
        except Exception as error:  # noqa: BLE001 - malformed data can cause any
            yield Read(SWEEP)  # in an outage this fails too, and the sweep continues later from its bookmark
            duties.report(error)
    yield Write(SWEEP, SWEPT, None, SWEEPS_S)


def _sweep_table(context: Context, table: Table, bookmark: Bookmark) -> Operation[None]:
    def sweep_entry(index: Index, address: Address, value: bytes, _version: int) -> Operation[None]:
        return indexes.sweep(context, index, address, indexes.Entry.decode(table, address.name, value))

    def done(record: Record) -> None:
        if record.table is not None and record.table["description"]["TableId"] == table.id:
            record.table["counts"] = dict(sorted(bookmark.counts.items()))

    bookmark.turn_to(table)
    visits = {
        table.registers: partial(_finish, context),
        table.space: partial(_refresh, context, table, bookmark.counts),
        **{index.space: partial(sweep_entry, index) for index in table.indexes.values()},
    }
    for space, visit in visits.items():
        yield from passes.run(context, space, each_row(visit), bookmark, rest=SWEEP_REST)
    yield from catalog.update(context, table.name, done)
