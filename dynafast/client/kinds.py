"""All kinds of key as one store: what is under a name or a prefix, whatever its kind.

Each kind has its own namespace, so one name can have data of several. The Redis databases other than 0 are stores of
their own, and are not covered.
"""

import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from enum import Enum
from functools import partial
from itertools import groupby
from typing import Any, NamedTuple

from dynafast._ext.keys import item_key, items_prefix
from dynafast.client.blocking import Client
from dynafast.client.calls import Call
from dynafast.client.calls.atomic import atomic_value
from dynafast.client.calls.items import JANITOR_ITEMS
from dynafast.client.counters.layout import CounterWindow, series_prefix, window_id
from dynafast.client.paging import entries
from dynafast.client.results import AtomicValue, GetResult
from dynafast.errors import BadRequestError, DynafastError, RefusedError, TooLargeError
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.wording import JANITOR_KEY

PROBED_ITEMS = 20


class Kind(Enum):
    """What an `Entry` is. Its value is its name in the output of commands."""

    ORDINARY = "ordinary"
    ITEM = "item"
    COUNTER = "counter"
    ATOMIC = "atomic"
    COLLECTION = "collection"  # an atomic key that holds a Redis hash, set, sorted set or list
    ATOMIC_ITEM = "atomic-item"


class Entry(NamedTuple):
    """A key, an item, or a whole counter.

    Attributes:
        item: the name of an item.
        found: the result of a read, if the values were asked for. A counter and a collection have none.
        window_ms: the length of a counter's windows; 0: it is permanent.
    """

    kind: Kind
    key: bytes
    item: bytes | None = None
    found: GetResult | AtomicValue | None = None
    window_ms: int = 0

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
    yield from _atomic_key(client, key, timeout)
    for _, item, result in _items_of(client, key, atomic=True, limit=limit, timeout=timeout):
        yield Entry(Kind.ATOMIC_ITEM, key, item, result)


def _atomic_key(client: Client, key: bytes, timeout: float | None) -> Iterator[Entry]:
    try:
        if found := client.atomic.get(key, timeout=timeout):
            yield Entry(Kind.ATOMIC, key, found=found)
    except TooLargeError:  # atomic keys are a little shorter than ordinary ones
        return
    except RefusedError as error:
        if error.code != "wrong-type":
            raise
        yield Entry(Kind.COLLECTION, key)


def _items_of(client: Client, key: bytes, *, atomic: bool, **options: Any) -> Iterator[tuple[bytes, bytes, Any]]:
    # The cluster's data format may have no items, and the key may be too long for any.
    with suppress(BadRequestError, TooLargeError):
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
    """Yield all whose key begins with *prefix*, but for the leases that DynamoDB gateways keep for themselves."""
    if values:
        yield from (Entry(Kind.ORDINARY, key, found=found) for key, found in client.items(prefix))
    else:
        yield from (Entry(Kind.ORDINARY, key) for key in client.scan(prefix))
    yield from _with_counters(client.scan_items(prefix))
    for key, state in entries(client._run, partial(Call._atomic_states, prefix=prefix, timeout=None)):
        if state is None:
            yield Entry(Kind.COLLECTION, key)
        else:
            yield Entry(Kind.ATOMIC, key, found=atomic_value(*state[:3]))
    yield from (Entry(Kind.ATOMIC_ITEM, *row) for row in client.atomic.scan_items(prefix) if row[0] != JANITOR_KEY)


def delete_entries(client: Client, doomed: Iterable[Entry]) -> int:
    """Delete entries, and return how many. Raises the first error."""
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
            client.atomic.delete(key)
    return count


def probe_name(client: Client, key: bytes, timeout: float) -> list[Entry]:
    """Return one entry of each kind that has a name. The first request that fails ends the search."""
    found: dict[Kind, Entry] = {}
    with suppress(DynafastError):
        for entry in under_name(client, key, limit=PROBED_ITEMS, timeout=timeout):
            found.setdefault(entry.kind, entry)
    return list(found.values())


def probe_prefix(client: Client, prefix: bytes, timeout: float, *, but: Kind) -> list[Kind]:
    """Return the other kinds that a short scan finds under *prefix*. The first request that fails ends the search.

    It reads no values, so counters are `Kind.ITEM`, and collections `Kind.ATOMIC`.
    """
    starts = {
        Kind.ORDINARY: prefix,
        Kind.ITEM: items_prefix(prefix),
        Kind.ATOMIC: ATOMIC_PREFIX + prefix,
        Kind.ATOMIC_ITEM: ATOMIC_PREFIX + items_prefix(prefix),
    }
    found = []
    with suppress(DynafastError):
        for kind, start in starts.items():
            if kind is not but and _has_any(client, start, timeout):
                found.append(kind)
    return found


def _has_any(client: Client, start: bytes, timeout: float) -> bool:
    """Whether a scan of about *timeout* seconds finds a stored key that begins with *start*."""
    cursor = None
    deadline = time.monotonic() + timeout
    while True:
        keys, cursor, _ = client._run(partial(Call.keys, prefix=start, cursor=cursor, r=1, timeout=timeout))
        if any(not key.startswith(JANITOR_ITEMS) for key in keys):
            return True
        if cursor is None or time.monotonic() > deadline:
            return False
