"""The state of a key, which all sources yield and all sinks take, and what a copy keeps of it."""

from collections.abc import Iterable

from dynafast._ext.keys import item_key, items_prefix, split_item
from dynafast._ext.states import StatePage, merge_runs
from dynafast.client.calls.apply import State
from dynafast.client.calls.items import JANITOR_ITEMS
from dynafast.dynamodb import layout
from dynafast.dynamodb.steps import Address
from dynafast.dynamodb.streams.redaction import without_records
from dynafast.protocol import ATOMIC_PREFIX, DATABASES_COUNT, database_prefix
from dynafast.text.wording import key_text

__all__ = [
    "ATOMIC_ITEMS",
    "State",
    "scope_text",
    "stored_key_text",
    "stored_prefixes",
    "table_of",
    "table_row",
    "worth_saving",
]

ATOMIC_ITEMS = ATOMIC_PREFIX + items_prefix(b"")


def table_row(key: bytes, value: bytes) -> tuple[Address, bytes] | None:
    """Return the address and the value of a stored key if it belongs to the DynamoDB gateway."""
    names = split_item(key) if key.startswith(ATOMIC_ITEMS) else None
    return (Address(*names), value) if names and layout.is_stored_by_gateways(names[0], value) else None


def table_of(address: Address) -> str | None:
    """Return the name of the table that a `table_row` belongs to; None: it is the janitor's."""
    if address.key == layout.CATALOG_KEY:
        return address.name.decode(errors="replace")
    return shard.table if (shard := layout.shard_of(address.key)) else None


def worth_saving(page: StatePage) -> Iterable[StatePage]:
    """Return a page as ascending pages, without the janitor's items and the records of DynamoDB Streams."""
    items, others = page.split((ATOMIC_ITEMS,))
    rows, kept = items.split((JANITOR_ITEMS,))[1].rows(), []
    for key, flags, version, fence, values in rows:
        if not values or (names := split_item(key)) is None:
            kept.append((key, flags, version, fence, values))
        elif (value := without_records(names[0], values[0][1])) is not None:
            kept.append((key, flags, version, fence, [(values[0][0], value, values[0][2])]))
    return [page] if len(rows) == len(items) and kept == rows else merge_runs([[others], [StatePage.of_rows(kept)]])


def stored_prefixes(prefix: bytes) -> tuple[bytes, ...]:
    """Return what the stored keys begin with that a plain prefix covers, as in a scan."""
    items = (items_prefix(prefix), item_key(b"", prefix))
    atomic = (*items, *(database_prefix(number) + prefix for number in range(DATABASES_COUNT)))
    return (prefix, *items, *(ATOMIC_PREFIX + one for one in atomic))


def stored_key_text(stored_key: bytes) -> str:
    """Return words for a stored key: its name in quotes, with its item or its Redis database."""
    if (names := split_item(stored_key)) is not None:
        return f"'{key_text(names[0])}' with item '{key_text(names[1])}'"
    key = stored_key.removeprefix(ATOMIC_PREFIX)
    for number in range(1, DATABASES_COUNT):
        if key.startswith(prefix := database_prefix(number)):
            return f"'{key_text(key.removeprefix(prefix))}' in database {number}"
    return f"'{key_text(key)}'"


def scope_text(prefix: bytes) -> str:
    """Return words for the keys with a prefix."""
    return f"the keys that begin with {prefix.decode(errors='backslashreplace')!r}" if prefix else "all keys"
