"""All kinds of key as one store: what is under a name or a prefix, whatever its kind.

Each kind has its own namespace, so one name can have data of several. So has each Redis database, of which number 0
holds the keys of `Client.atomic`.
"""

import time
from collections.abc import Generator, Iterable, Iterator
from contextlib import suppress
from enum import Enum, auto
from functools import partial
from itertools import groupby
from typing import Any, NamedTuple

from dynafast._ext.keys import item_key
from dynafast.client.blocking import Client
from dynafast.client.calls import Call, Step
from dynafast.client.calls.atomic import atomic_value, is_wrong_type
from dynafast.client.counters.layout import CounterWindow, series_prefix, window_id
from dynafast.client.feed.pages import names_of
from dynafast.client.paging import entries
from dynafast.client.results import AtomicValue, GetResult
from dynafast.errors import DynafastError, TooLargeError
from dynafast.protocol import ATOMIC_PREFIX, DATABASES_COUNT, ITEM_PREFIX, database_prefix
from dynafast.protocol.tables import has_table, is_row, is_table_name

PROBED_ITEMS = 20
_NOT_ORDINARY = (ATOMIC_PREFIX, ITEM_PREFIX)


class Kind(Enum):
    """What an `Entry` is. Its value is its name in the output of commands."""

    ORDINARY = "ordinary"
    ITEM = "item"
    COUNTER = "counter"
    ATOMIC = "atomic"
    COLLECTION = "collection"  # an atomic key that holds a Redis hash, set, sorted set or list
    ATOMIC_ITEM = "atomic-item"
    TABLE = "table"  # of the DynamoDB gateway


class Space(Enum):
    """What one scan covers. It reads no values, so counters are among the items, and collections among atomic keys."""

    ORDINARY = auto()
    ITEMS = auto()
    ATOMIC = auto()
    ATOMIC_ITEMS = auto()
    OTHER_DATABASES = auto()
    TABLES = auto()

    @staticmethod
    def of(*, atomic: bool, items: bool, database: int = 0) -> Space:
        """Return the space of a key or an item."""
        if database:
            return Space.OTHER_DATABASES
        if items:
            return Space.ATOMIC_ITEMS if atomic else Space.ITEMS
        return Space.ATOMIC if atomic else Space.ORDINARY


class Entry(NamedTuple):
    """A key, an item, a whole counter, or a whole table.

    Attributes:
        item: the name of an item.
        found: the result of a read, if the values were asked for. A counter, a collection and a table have none.
        window_ms: the length of a counter's windows; 0: it is permanent.
        database: the Redis database of an atomic key or a collection.
    """

    kind: Kind
    key: bytes
    item: bytes | None = None
    found: GetResult | AtomicValue | None = None
    window_ms: int = 0
    database: int = 0

    @property
    def window(self) -> float | None:
        """The length of a counter's windows as `Client.counter` takes it: in seconds, or None if it is permanent."""
        return self.window_ms / 1000 or None


def counter_window_ms(key: bytes, item: bytes) -> int | None:
    """Return the `Entry.window_ms` of the counter to which an ordinary item belongs; None if it belongs to none."""
    id = window_id(item_key(key, item))
    return None if id is None else CounterWindow.of(id).series.length_ms


def count_of(client: Client, counter: Entry) -> int:
    """Return the present count of a counter."""
    return client.counter(counter.key, window=counter.window).value()


def under_name(
    client: Client, key: bytes, *, limit: int | None = None, timeout: float | None = None
) -> Iterator[Entry]:
    """Yield all that has a name, with its values. *limit* applies to the items of each kind.

    The ordinary kinds come first, because they can be read in an outage that stops the atomic ones.
    """
    if found := client.get(key, timeout=timeout):
        yield Entry(Kind.ORDINARY, key, found=found)
    yield from _with_counters(_items_of(client, key, atomic=False, limit=limit, timeout=timeout))
    yield from client._run(partial(_atomic_keys, key=key, timeout=timeout))
    for _, item, result in _items_of(client, key, atomic=True, limit=limit, timeout=timeout):
        yield Entry(Kind.ATOMIC_ITEM, key, item, result)


def _atomic_keys(call: Call, key: bytes, timeout: float | None) -> Generator[Step, Any, list[Entry]]:
    """Read a name in every database."""
    names = [database_prefix(database) + key for database in range(DATABASES_COUNT)]
    found = []
    for database, state in enumerate((yield from call._try_atomic(names, timeout))):
        if not isinstance(state, DynafastError):
            found += _atomic_entry(key, database, state)
        elif is_wrong_type(state):
            found += _atomic_entry(key, database, None)
        # Atomic keys are a little shorter than ordinary ones, and those of the other databases shorter still.
        elif not isinstance(state, TooLargeError):
            raise state
    return found


def _atomic_entry(key: bytes, database: int, state: list[Any] | None) -> list[Entry]:
    """Return the entry for what a read of an atomic key has found, if anything. None stands for a collection."""
    if state is None:
        return [Entry(Kind.COLLECTION, key, database=database)]
    found = atomic_value(*state[:3])
    return [Entry(Kind.ATOMIC, key, found=found, database=database)] if found else []


def _items_of(client: Client, key: bytes, *, atomic: bool, **options: Any) -> Iterator[tuple[bytes, bytes, Any]]:
    # The key may be too long for any items.
    with suppress(TooLargeError):
        for item, found in (client.atomic if atomic else client).sorted_map(key).range(**options):
            yield key, item, found


def _with_counters(items: Iterable[tuple[bytes, bytes, GetResult]]) -> Iterator[Entry]:
    """Yield ordinary items, with one entry in the place of all items of a counter."""
    for (key, window_ms), group in groupby(items, lambda row: (row[0], counter_window_ms(row[0], row[1]))):
        if window_ms is None:
            yield from (Entry(Kind.ITEM, *row) for row in group)
        else:
            yield Entry(Kind.COUNTER, key, window_ms=window_ms)


def under_prefix(client: Client, prefix: bytes, *, values: bool = False) -> Iterator[Entry]:
    """Yield all whose key begins with *prefix*, and then the DynamoDB tables whose names do."""
    yield from keys_under_prefix(client, prefix, values=values)
    yield from (Entry(Kind.TABLE, name) for name in table_names(client, prefix))


def keys_under_prefix(client: Client, prefix: bytes, *, values: bool = False) -> Iterator[Entry]:
    """Do as `under_prefix`, without the tables."""
    if values:
        yield from (Entry(Kind.ORDINARY, key, found=found) for key, found in client.items(prefix))
    else:
        yield from (Entry(Kind.ORDINARY, key) for key in client.scan(prefix))
    yield from _with_counters(client.scan_items(prefix))
    yield from atomic_keys(client, prefix)
    yield from (Entry(Kind.ATOMIC_ITEM, *row) for row in client.atomic.scan_items(prefix))


def table_names(client: Client, prefix: bytes, timeout: float | None = None) -> Iterator[bytes]:
    """Yield the names of the DynamoDB tables that begin with *prefix*."""
    records = entries(client._run, partial(Call.catalog_page, prefix=prefix, timeout=timeout))
    return (name for name, record in records if has_table(record))


def table_before_slash(client: Client, prefix: bytes) -> str | None:
    """Return the table ``cart`` for the prefix ``cart/``, which does not select it; None if none is known."""
    name = prefix.removesuffix(b"/")
    if name != prefix and is_table_name(name.decode(errors="replace")):
        with suppress(DynafastError):
            if next(table_names(client, name), None) == name:
                return name.decode()
    return None


def atomic_keys(client: Client, prefix: bytes) -> Iterator[Entry]:
    """Yield the atomic keys and collections of all databases that begin with *prefix*, with their values."""
    return entries(client._run, partial(_atomic_page, prefix=prefix))


def _atomic_page(
    call: Call, prefix: bytes, cursor: bytes | None
) -> Generator[Step, Any, tuple[list[Entry], bytes | None]]:
    """Read the next atomic keys of all databases. One scan lists them all, but ordinary keys too."""
    listed, cursor, _ = yield from call.keys(prefix, cursor, r=None, timeout=None, atomic=True)
    stored = [key for key in listed if key.startswith(ATOMIC_PREFIX)]
    states = yield from call._read_atomic([key.removeprefix(ATOMIC_PREFIX) for key in stored], None)
    found = []
    for (key, _, _, database), state in zip(map(names_of, stored), states, strict=True):
        found += _atomic_entry(key, database, state)
    return found, cursor


def delete_entries(client: Client, doomed: Iterable[Entry]) -> int:
    """Delete entries other than tables, and return how many. Raises the first error."""
    count = 0

    def counted() -> Iterator[Entry]:
        nonlocal count
        for entry in doomed:
            count += 1
            yield entry

    # Ordinary keys are deleted in batches, and so are the items of one key.
    for (kind, key), group in groupby(counted(), lambda it: (it.kind, b"" if it.kind is Kind.ORDINARY else it.key)):
        if kind is Kind.ORDINARY:
            client.delete_many(entry.key for entry in group)
        elif kind is Kind.COUNTER:
            for entry in group:
                client.sorted_map(key).delete_range(prefix=series_prefix(entry.window_ms))
        elif kind in (Kind.ITEM, Kind.ATOMIC_ITEM):
            items = (client if kind is Kind.ITEM else client.atomic).sorted_map(key)
            items.delete_many(entry.item or b"" for entry in group)
        else:
            assert kind is not Kind.TABLE
            for entry in group:
                client.atomic.delete(database_prefix(entry.database) + key)
    return count


def probe_name(client: Client, key: bytes, timeout: float) -> list[Entry]:
    """Return one entry of each kind and database that has a name. The first request that fails ends the search."""
    found: dict[tuple[Kind, int], Entry] = {}
    with suppress(DynafastError):
        for entry in under_name(client, key, limit=PROBED_ITEMS, timeout=timeout):
            found.setdefault((entry.kind, entry.database), entry)
    return list(found.values())


class Probe(NamedTuple):
    """What a short scan has found under a prefix.

    Attributes:
        spaces: the namespaces that have keys there.
        is_complete: whether the scan has reached its end, so that the others have none.
    """

    spaces: set[Space]
    is_complete: bool


def probe_prefix(client: Client, prefix: bytes, timeout: float) -> Probe:
    """Scan for about *timeout* seconds, or until a request fails."""
    found: set[Space] = set()
    cursor = None
    has_catalog = False
    has_scanned = False
    deadline = time.monotonic() + timeout
    with suppress(DynafastError):
        while time.monotonic() < deadline:
            keys, cursor = client._run(partial(_stored_keys, prefix=prefix, cursor=cursor, timeout=timeout))
            has_scanned = True
            # Most keys are usually ordinary, and to take each apart would cost more than the scan.
            others = [key for key in keys if key.startswith(_NOT_ORDINARY)]
            if len(others) < len(keys):
                found.add(Space.ORDINARY)
            for key, item, atomic, database in map(names_of, others):
                if atomic and item is not None and not key:
                    has_catalog = True
                # The scan also lists those items of the empty key whose own names have the prefix.
                elif key.startswith(prefix) and not (atomic and item is not None and is_row(key, item, None)):
                    found.add(Space.of(atomic=atomic, items=item is not None, database=database))
            if cursor is None:
                break
        if has_catalog:
            found |= _probe_catalog(client, prefix, timeout)
        return Probe(found, is_complete=has_scanned and cursor is None)
    return Probe(found, is_complete=False)


def _probe_catalog(client: Client, prefix: bytes, timeout: float) -> set[Space]:
    """Return what the atomic items of the empty key stand for. Only their values tell."""
    found = set()
    if any(table_names(client, prefix, timeout)):
        found.add(Space.TABLES)
    if not prefix and any(_items_of(client, b"", atomic=True, limit=1, timeout=timeout)):
        found.add(Space.ATOMIC_ITEMS)
    return found


def _stored_keys(
    call: Call, prefix: bytes, cursor: bytes | None, timeout: float
) -> Generator[Step, Any, tuple[list[bytes], bytes | None]]:
    call._limit(timeout)
    keys, cursor, _ = yield from call.stored_keys(prefix, cursor)
    return keys, cursor
