"""What a view lists, watches and clears: its values. Locks, counters, collections and tables may lie among them."""

from typing import Any

from dynafast._ext.keys import item_key
from dynafast.client.feed import Change
from dynafast.client.results import AtomicValue
from dynafast.client.typed.values import Coder
from dynafast.protocol.lock_ids import is_lock_id, may_be_unmarked_id
from dynafast.protocol.tables import is_row


def is_counter(key: bytes) -> bool:
    """Whether the wire key of an ordinary item is part of a counter."""
    from dynafast.client.counters.layout import window_id  # here: few programs need counters

    return window_id(key) is not None


def is_lock(coder: Coder[Any], value: bytes | None, expires: float | None) -> bool:
    """Whether an atomic key is a lock that is held."""
    if value is None:
        return False
    # A lock of release 0.6.0 has no mark.
    return is_lock_id(value) or (expires is not None and may_be_unmarked_id(value) and not coder.decodes(value))


def is_own_change(coder: Coder[Any], change: Change) -> bool:
    """Whether a change may concern a value. The release of a lock does, since it looks like any other delete."""
    if change.database or change.collection:
        return False
    # The feed also has the items of the empty key whose own names have the prefix.
    if not change.key.startswith(coder.prefix):
        return False
    if change.item is not None and change.atomic:
        return not is_row(change.key, change.item, change.values[0] if change.versions else None)
    if change.item is not None:
        return not is_counter(item_key(change.key, change.item))
    return not (change.atomic and change.versions and is_lock(coder, change.values[0], change.expires))


def own_atomic_keys(coder: Coder[Any], entries: list[tuple[bytes, AtomicValue]]) -> list[bytes]:
    """Return those keys of a page that are no locks."""
    return [key for key, found in entries if not is_lock(coder, found.value, found.expires)]


def own_items(keys: list[bytes]) -> list[bytes]:
    """Return those wire keys of ordinary items that belong to no counter."""
    return [key for key in keys if not is_counter(key)]
