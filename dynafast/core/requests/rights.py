"""Which stored keys a scan lists, given the prefix that it asks for and the token of its caller."""

from dynafast._ext.keys import item_key, items_prefix
from dynafast.errors import AccessDeniedError
from dynafast.protocol import ATOMIC_PREFIX, DATABASES_COUNT, ITEM_PREFIX, RESERVED_PREFIX, database_prefix

# What precedes the user's key in a stored key: a mark for each Redis database, of which the last is also that of
# `Client.atomic`, and then the empty mark of ordinary keys.
_MARKS = (*(ATOMIC_PREFIX + database_prefix(number) for number in reversed(range(DATABASES_COUNT))), b"")
_RESERVED = ATOMIC_PREFIX + RESERVED_PREFIX
ITEM_MARKS = (ITEM_PREFIX, ATOMIC_PREFIX + ITEM_PREFIX)


def narrowed(wanted: bytes, prefix: bytes) -> bytes:
    """Return the prefix of a scan for a caller who may use only keys that begin with *prefix*.

    *wanted* is the prefix that the caller asks for. It may begin with `ATOMIC_PREFIX`, and then with the prefix of a
    database. Raises AccessDeniedError if the caller may use none of these keys.
    """
    mark = next(mark for mark in _MARKS if wanted.startswith(mark))
    return _narrowed(wanted, [mark + prefix])


def narrowed_items(wanted: bytes, prefix: bytes) -> bytes:
    """Do as `narrowed` for a scan of items alone, whose *wanted* begins with one of `ITEM_MARKS`."""
    mark = ATOMIC_PREFIX if wanted.startswith(ATOMIC_PREFIX) else b""
    return _narrowed(wanted, [mark + allowed for allowed in item_prefixes(prefix)])


def visible_prefix(wanted: bytes, prefix: bytes | None) -> bytes:
    """Do as `narrowed` for a request that applies one prefix to the names of all kinds of key."""
    return _narrowed(wanted, [prefix or b""])


def _narrowed(wanted: bytes, allowed: list[bytes]) -> bytes:
    for prefix in allowed:
        if wanted.startswith(prefix) or prefix.startswith(wanted):
            return max(wanted, prefix)
    raise AccessDeniedError("the token is for keys with another prefix", code="forbidden")


def stored_prefixes(prefix: bytes) -> tuple[bytes, ...]:
    """Return what the stored keys of a scan begin with. A plain *prefix* applies to the keys of every database."""
    if prefix.startswith(ATOMIC_PREFIX) or not prefix:
        return (prefix,)
    return tuple(mark + prefix for mark in reversed(_MARKS))


def item_prefixes(prefix: bytes) -> tuple[bytes, ...]:
    """Return what the stored keys begin with of the ordinary items that a plain *prefix* covers.

    It covers all items of a key that begins with it. Under the empty key, it covers the items whose names do.
    """
    return items_prefix(prefix), item_key(b"", prefix)


def listed_prefixes(prefix: bytes) -> tuple[bytes, ...]:
    """Return what a replica lists for a scan. That includes items, which the coordinator leaves out unless wanted."""
    items = [mark + one for mark in (b"", ATOMIC_PREFIX) for one in item_prefixes(prefix)]
    return (*stored_prefixes(prefix), *items)


def hidden_prefix(prefix: bytes) -> bytes | None:
    """Return the prefix of the stored keys that a scan of `Client.atomic` leaves out: those of other databases."""
    return _RESERVED if prefix.startswith(ATOMIC_PREFIX) and not prefix.startswith(_RESERVED) else None
