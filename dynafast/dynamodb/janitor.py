"""The janitor: background work that one gateway at a time does for all.

Chores follow a change in the catalog within a second: freeing deleted tables and indexes, and rewriting a table for a
new index or TTL setting. Sweeps are slow passes over everything, which clean up after gateways that died, and count
items. Every step is safe to repeat or to do twice at once, so the lease only saves work.
"""

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any

import structlog

from dynafast.dynamodb import catalog, envelope, indexes, locks, storage
from dynafast.dynamodb.catalog import Record
from dynafast.dynamodb.envelope import Lock
from dynafast.dynamodb.errors import ApiError
from dynafast.dynamodb.schema import Index, Space, Table
from dynafast.dynamodb.steps import Address, Context, Operation, Pause, Read, ReadRange, Together, Write, together
from dynafast.errors import DynafastError

LEASE = Address(b"dynamodb janitor", b"lease")  # no table name has a space
LEASE_S = 10.0
CHORES_S = 1.0  # pause between two looks at the catalog
SWEEPS_S = 600.0  # pause between two sweeps
SWEEP_REST = 19  # a sweep rests so many times as long as it has worked
STRAGGLERS_S = 60.0  # deleted tables are purged again after so long, for writes that were delayed
BATCH_COUNT = 64

Visit = Callable[[Address, bytes, int], Operation[Any]]

log = structlog.get_logger()


def run(context: Context) -> Operation[None]:
    """Do the janitor's work whenever this gateway has the lease. Never returns."""
    held = 0  # the version of the lease while it is ours

    def renew() -> Operation[None]:
        nonlocal held
        _, version = yield Read(LEASE)
        held = (version in (0, held) and (yield Write(LEASE, b"held", version, LEASE_S))) or 0

    def if_held(work: Callable[[Context], Operation[None]]) -> Operation[None]:
        if held:
            yield from work(context)

    duties = ((rewrite, CHORES_S), (purge, CHORES_S), (sweep, SWEEPS_S))
    yield Together([_repeat(renew, LEASE_S / 4), *(_repeat(partial(if_held, work), pause) for work, pause in duties)])


def _repeat(work: Callable[[], Operation[None]], pause_s: float) -> Operation[None]:
    failing = False  # an outage is logged once, not every second
    while True:
        try:
            yield from work()
            failing = False
        except (DynafastError, ApiError) as error:
            if not failing:
                log.warning("janitor.retrying", error=str(error))
            failing = True
        except Exception:
            log.exception("janitor.failed")
        yield Pause(pause_s)


def _each(chores: list[Operation[None]]) -> Operation[None]:
    """Do chores in order, once every gateway knows what led to them. One that fails does not hold up the rest."""
    failure: Exception | None = None
    if chores:
        yield from catalog.outlast_leases()
    for chore in chores:
        try:
            yield from chore
        except (DynafastError, ApiError) as error:
            failure = error
    if failure is not None:
        raise failure


def _visit(context: Context, space: Space, visit: Visit, *, rest: float = 0.0) -> Operation[None]:
    """Call *visit* for everything in a space. Shards come in random order, so that restarts starve none."""
    for shard in context.random.sample(range(space.shards), space.shards):
        step = ReadRange(space.key(shard), b"", None, BATCH_COUNT)
        while True:
            began = context.monotonic()
            rows, step.cursor = yield step
            yield from together(visit(Address(step.key, name), value, version) for name, value, version in rows)
            if rest:
                yield Pause((context.monotonic() - began) * rest)
            if step.cursor is None:
                break


def rewrite(context: Context) -> Operation[None]:
    """Bring the items of tables that have a new index or TTL setting to their epoch."""
    tables = [record.table for record in (yield from catalog.records()).values() if record.table is not None]
    yield from _each([_rewrite(context, Table(table)) for table in tables if table["applied"] < table["epoch"]])


def purge(context: Context) -> Operation[None]:
    """Free the space of deleted tables and indexes."""
    records = yield from catalog.records()
    yield from _each(
        [
            _purge(context, name, dropped)
            for name, record in records.items()
            for dropped in record.dropped
            if dropped["purged"] is None or abs(context.time() - dropped["purged"]) > STRAGGLERS_S
        ]
    )


def _rewrite(context: Context, table: Table) -> Operation[None]:
    def done(record: Record) -> None:
        if record.table is not None and record.table["description"]["TableId"] == table.id:
            record.table["applied"] = max(record.table["applied"], table.epoch)

    yield from _visit(context, table.space, partial(_refresh, context, table, Counter()))
    yield from catalog.update(context, table.name, done)


def _refresh(
    context: Context, table: Table, counts: Counter[tuple[str, str]], address: Address, value: bytes, _version: int
) -> Operation[None]:
    """Count an item by index id, with "" for the table, and refresh it if it is locked or of an earlier epoch."""
    held = envelope.decode(value)
    state = held.old if isinstance(held, Lock) else held
    if state.item is not None:
        counts.update({("", "count"): 1, ("", "size"): state.item.size})
        for index in table.indexes.values():
            if index.id in state.marks:
                counts.update({(index.id, "count"): 1, (index.id, "size"): index.show(state.item).size})
    if isinstance(held, Lock) or (state.item is not None and state.epoch < table.epoch):
        yield from storage.refresh(context, table, address)


def _purge(context: Context, name: str, dropped: dict[str, Any]) -> Operation[None]:
    def delete(address: Address, _value: bytes, _version: int) -> Operation[None]:
        yield Write(address, None, None)

    def done(record: Record) -> None:
        if dropped in record.dropped:
            record.dropped.remove(dropped)
            if dropped["purged"] is None:
                record.dropped.append({**dropped, "purged": context.time()})

    if dropped["registers"] is not None:  # they may decide locks in other tables. Once finished, they expire.
        yield from _visit(context, Space(*dropped["registers"]), partial(_finish, context))
    for space in dropped["spaces"]:
        yield from _visit(context, Space(*space), delete)
    yield from catalog.update(context, name, done)


def _finish(context: Context, address: Address, value: bytes, version: int) -> Operation[None]:
    return locks.finish(context, address, locks.Register.decode(value), version)


def sweep(context: Context) -> Operation[None]:
    """Finish transactions, remove stale locks and surplus index entries, and count items, in all tables."""
    tables = [Table(record.table) for record in (yield from catalog.records()).values() if record.table is not None]
    context.random.shuffle(tables)
    yield from _each([_sweep_table(context, table) for table in tables])


def _sweep_table(context: Context, table: Table) -> Operation[None]:
    counts: Counter[tuple[str, str]] = Counter()

    def sweep_entry(index: Index, address: Address, value: bytes, _version: int) -> Operation[None]:
        return indexes.sweep(context, index, address, indexes.Entry.decode(table, address.name, value))

    def done(record: Record) -> None:
        if record.table is not None and record.table["description"]["TableId"] == table.id:
            record.table["counts"] = {id: [counts[id, "count"], counts[id, "size"]] for id, _ in sorted(counts)}

    yield from _visit(context, table.registers, partial(_finish, context), rest=SWEEP_REST)
    yield from _visit(context, table.space, partial(_refresh, context, table, counts), rest=SWEEP_REST)
    for index in table.indexes.values():
        yield from _visit(context, index.space, partial(sweep_entry, index), rest=SWEEP_REST)
    yield from catalog.update(context, table.name, done)
