"""Pages of Query and Scan, on tables and on indexes. Each item is read consistently; a page is not a snapshot."""

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from dynafast.dynamodb.data import envelope, keys
from dynafast.dynamodb.data.envelope import State
from dynafast.dynamodb.data.values import Item, Value
from dynafast.dynamodb.errors import ValidationError
from dynafast.dynamodb.items import locks
from dynafast.dynamodb.items.indexes import Entry
from dynafast.dynamodb.steps import (
    Address,
    Context,
    Operation,
    Read,
    ReadAll,
    ReadRange,
    Write,
    clean_up,
    perform,
    together,
)
from dynafast.dynamodb.tables import catalog
from dynafast.dynamodb.tables.schema import Index, Sized, Table, shard_keys
from dynafast.errors import DynafastError
from dynafast.protocol.limits import AHEAD_MAX_COUNT
from dynafast.protocol.prefix_limits import Metering

PAGE_SIZE = 1024 * 1024  # a page ends with the item that reaches this size
ROWS_MAX_COUNT = 1000  # of one range read
FETCH_FIRST_COUNT = 16  # items of an index that are fetched together while their size is unknown
FETCH_MAX_COUNT = 128
FETCH_SIZE = 4 * 1024 * 1024  # later fetches aim at this size
SKIPPED_MAX_COUNT = 10_000  # index entries without an item, after which a page ends as soon as it has an item
SHARDS_MAX_COUNT = 32  # that a scan reads together

Rows = list[tuple[bytes, bytes, int]]
NOTHING: tuple[Rows, None] = ([], None)  # the result of reading an empty range


class ItemPage(NamedTuple):
    """The items that a request evaluates, and its ``LastEvaluatedKey``."""

    items: list[Sized]
    last_key: Item | None


class _Reader:
    """Collects the items of one page."""

    def __init__(self, context: Context, table: Table, index: Index | None, limit: int | None, *, whole: bool) -> None:
        self.space = (index or table).space
        self.items: list[Sized] = []
        self.full = False
        self._context = context
        self._table = table
        self._index = index
        self._limit = limit
        self._whole = whole
        self._size = 0
        self._listed: set[Address] = set()
        self._fetch_count = FETCH_FIRST_COUNT
        self._skipped = 0
        self._may_delete = True
        self._has_begun = False

    def steps(
        self, shards: Iterable[bytes], start: bytes, stop: bytes | None, *, reverse: bool = False
    ) -> list[ReadRange]:
        """Return the first read of a range in each of some shards, which are given by their keys."""
        wanted = ROWS_MAX_COUNT if self._limit is None else min(self._limit - len(self.items), ROWS_MAX_COUNT)
        steps = [ReadRange(shard, start, stop, wanted, reverse, metering=Metering.GRANTED) for shard in shards]
        # A rate can refuse only the first read, or a page that needs many would never be finished.
        if not self._has_begun:
            steps[0].metering = Metering.CHECKED
        self._has_begun = True
        return steps

    def read(self, step: ReadRange, first: tuple[Rows, Any] | None = None) -> Operation[None]:
        """Add the items of a range until the page is full. *first* is the result of *step*, if it was performed."""
        rows, step.cursor = first or (yield step)
        step.metering = Metering.GRANTED
        while True:
            if self._index is None:
                yield from self._add_items(step.key, rows)
            else:
                yield from self._add_entries(self._index, step.key, rows)
            if self.full or step.cursor is None:
                return
            step.limit = min(8 * step.limit, ROWS_MAX_COUNT)  # some rows did not count
            rows, step.cursor = yield step

    def _add_items(self, key: bytes, rows: Rows) -> Operation[None]:
        items, size = self.items, self._size  # `_add`, without a call for each row
        for name, value, version in rows:
            if value.startswith(envelope.STATES):
                item = envelope.item_in(value)
            else:
                item = (yield from locks.visible(Address(key, name), value, version)).item
            if item is not None:
                items.append(item)
                if (size := size + item.size) >= PAGE_SIZE or len(items) == self._limit:
                    self.full = True
                    break
        self._size = size

    def _add_entries(self, index: Index, key: bytes, rows: Rows) -> Operation[None]:
        while rows and not self.full:
            some, rows = rows[: self._fetch_count], rows[self._fetch_count :]
            entries = [Entry.decode(self._table, name, value) for name, value, _ in some]
            stored = yield ReadAll([Read(entry.item) for entry in entries])
            items = [
                state.item
                for entry, state in zip(entries, (yield from _states(entries, stored)), strict=True)
                if state.item and state.marks.get(index.id) == entry.mark and is_new(self._listed, entry.item)
            ]
            for item in items:
                shown = index.show(item)
                if self._add(item if self._whole else shown, shown.size):
                    break
            self._skipped += len(entries) - len(items)
            # Only an item can be the last key of a page.
            self.full |= bool(self.items) and self._skipped >= SKIPPED_MAX_COUNT
            fitting = FETCH_SIZE // max(item.size for item in items) if items else 2 * self._fetch_count
            self._fetch_count = min(fitting, FETCH_MAX_COUNT)
            orphans = [Address(key, row[0]) for row, (value, _) in zip(some, stored, strict=True) if is_orphan(value)]
            if orphans and self._may_delete:
                yield from clean_up(self._context, self._delete(orphans))

    def _delete(self, orphans: list[Address]) -> Operation[None]:
        """Spare later reads the entries of expired items. A read token, or a standby, fails at the first attempt."""
        try:
            yield from together(perform(Write(orphan, None, None)) for orphan in orphans)
        except DynafastError:
            self._may_delete = False

    def _add(self, item: Sized, size: int) -> bool:
        self.items.append(item)
        self._size += size
        self.full = len(self.items) == self._limit or self._size >= PAGE_SIZE
        return self.full

    def page(self) -> Operation[ItemPage]:
        """Return what was collected. As at Amazon, a full page has a last key even if nothing follows."""
        if self._index is None:
            yield from catalog.confirm_read(self._context, self._table)
        elif not (yield from catalog.has_index(self._context, self._table, self._index)):
            raise ValidationError(f"The table does not have the specified index: {self._index.name}")
        if not self.full:
            return ItemPage(self.items, None)
        names = self._table.key.names + (self._index.key.names if self._index else ())
        return ItemPage(self.items, {name: self.items[-1].attributes[name] for name in names})


def is_new(listed: set[Address], item: Address) -> bool:
    """Note an item of a page, and return whether it was not listed yet. Its index key may have changed since."""
    new = item not in listed
    listed.add(item)
    return new


def is_orphan(value: bytes | None) -> bool:
    """Whether the entries that were read before this value of their item can be deleted, without a fence.

    The writer of an entry requires a version of the item that is not 0. Once nothing is stored, that has passed.
    """
    return value is None


def _states(entries: list[Entry], stored: list[tuple[bytes | None, int]]) -> Operation[list[State]]:
    """Return the committed states of the items of some entries, from the values and versions that were read."""
    states = [held for value, _ in stored if isinstance(held := envelope.decode(value), State)]
    if len(states) == len(entries):
        return states
    return (yield from together(locks.visible(entry.item, *one) for entry, one in zip(entries, stored, strict=True)))


def _place(table: Table, index: Index | None, key: Item) -> bytes:
    name = table.key.name_of(key)
    return name if index is None else index.place(key, name)


def query(
    context: Context, table: Table, index: Index | None, partition: Value, condition: Any, **options: Any
) -> Operation[ItemPage]:
    """Do as `read_range` for a partition key, and a condition on the sort key as `keys.bounds` takes it."""
    return read_range(context, table, index, keys.bounds(partition, condition), **options)


def read_range(
    context: Context,
    table: Table,
    index: Index | None,
    bounds: tuple[bytes, bytes],
    *,
    forward: bool = True,
    start_key: Item | None = None,
    limit: int | None = None,
    whole: bool = False,
) -> Operation[ItemPage]:
    """Return a page of a table or an index, for a range of names within one partition, ordered by sort key.

    *start_key* is the last key of the previous page. *whole*: return all attributes, not just the projected ones.
    """
    start, stop = bounds
    if start_key is not None:
        place = _place(table, index, start_key)
        start, stop = (max(start, keys.successor(place)), stop) if forward else (start, min(stop, place))
    reader = _Reader(context, table, index, limit, whole=whole)
    if start < stop:
        [step] = reader.steps([reader.space.address(start).key], start, stop, reverse=not forward)
        yield from reader.read(step)
    return (yield from reader.page())


def scan(
    context: Context,
    table: Table,
    index: Index | None,
    *,
    segment: int = 0,
    segments: int = 1,
    start_key: Item | None = None,
    limit: int | None = None,
    whole: bool = False,
) -> Operation[ItemPage]:
    """Do as `read_range` for one of so many *segments*, ordered by the hash of the partition key."""
    reader = _Reader(context, table, index, limit, whole=whole)
    start, stop = keys.part_bounds(segment, segments) if segments > 1 else (b"", None)
    if start_key is not None:
        start = max(start, keys.successor(_place(table, index, start_key)))
    if stop is not None and start >= stop:
        return (yield from reader.page())
    count = reader.space.shards
    first = keys.part_of(start.ljust(4, b"\0"), count)
    end = count if stop is None else keys.part_of(stop, count) + 1
    yield from _read_shards(reader, shard_keys(reader.space)[first:end], start, stop)
    return (yield from reader.page())


def _read_shards(reader: _Reader, shards: Sequence[bytes], start: bytes, stop: bytes | None) -> Operation[None]:
    """Read the keys of shards in order, until the page is full.

    The sparser the table, the more shards are read together. After the first reads that find nothing, the next one
    also asks which of the later shards are empty.
    """
    width = 1
    misses = 0
    looks_ahead = False
    while shards:
        steps = reader.steps(shards[:width], start, stop)
        shards = shards[width:]
        if looks_ahead:
            steps[0].ahead = shards[:AHEAD_MAX_COUNT]
        results = yield ReadAll(steps)
        if looks_ahead:
            empty = steps[0].empty
            shards = [shard for shard in shards if shard not in empty]
            steps[0].ahead = ()
        before = len(reader.items)
        for step, first in zip(steps, results, strict=True):
            if first != NOTHING:
                yield from reader.read(step, first)
            if reader.full:
                return
        is_miss = len(reader.items) == before
        misses += is_miss
        looks_ahead = is_miss and misses == 1
        width = min(width * (8 if is_miss else 2), SHARDS_MAX_COUNT)


def segment_of(table: Table, index: Index | None, key: Item, segments: int) -> int:
    """Return the segment of a scan in which the item with these key attributes comes."""
    return keys.part_of(_place(table, index, key), segments)
