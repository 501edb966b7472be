"""Which stored keys a scan lists, given the prefix that it asks for and the token of its caller."""

from collections.abc import Callable, Iterable

from dynafast._ext.keys import item_key, items_prefix
from dynafast._ext.request.activity import user_key
from dynafast.errors import AccessDeniedError
from dynafast.protocol import (
    ATOMIC_PREFIX,
    DATABASES_COUNT,
    ITEM_PREFIX,
    MARK_BEGINNINGS,
    RESERVED_PREFIX,
    database_prefix,
)
from dynafast.protocol.tables import ends_before_id, is_in_shard, shard_of

# What precedes the user's key in a stored key: a mark for each Redis database, of which the last is also that of
# `Client.atomic`, and then the empty mark of ordinary keys.
_MARKS = (*(ATOMIC_PREFIX + database_prefix(number) for number in reversed(range(DATABASES_COUNT))), b"")
_RESERVED = ATOMIC_PREFIX + RESERVED_PREFIX
ITEM_MARKS = (ITEM_PREFIX, ATOMIC_PREFIX + ITEM_PREFIX)

# Takes bytes and the index at which a stored key begins in them, and says whether to leave that key out.
type Hides = Callable[[bytes, int], object]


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


def name_filter(wanted: bytes, token_prefix: bytes | None) -> Callable[[str, bytes], bool]:
    """Return whether statistics of the prefix *wanted* cover a `user_key`. Raises as `narrowed` does."""
    prefix = _narrowed(wanted, [token_prefix or b""])
    spares_tables = ends_before_id(prefix) or ends_before_id(token_prefix or b"")

    def covers(kind: str, name: bytes) -> bool:
        return name.startswith(prefix) and not (spares_tables and kind == "atomic items" and shard_of(name))

    return covers


def false_matches(prefix: bytes, token_prefix: bytes | None) -> Hides | None:
    """Return what finds the stored keys that begin as `listed_prefixes` says, but must not be shown; None: none do.

    A token does not cover a table whose name is shorter than its prefix. And a prefix such as the single byte ff is
    also the beginning of the marks of other kinds of key, whatever their names are.
    """
    if token_prefix and ends_before_id(token_prefix):
        return is_in_shard
    if prefix in MARK_BEGINNINGS:
        return lambda key, start: not user_key(key[start:])[1].startswith(prefix)
    return None


def check_covered(keys: Iterable[bytes], token_prefix: bytes | None) -> None:
    """Raise AccessDeniedError unless a token covers all of some stored keys."""
    if token_prefix:
        allowed = listed_prefixes(token_prefix)
        hides = false_matches(token_prefix, token_prefix)
        if any(not key.startswith(allowed) or (hides and hides(key, 0)) for key in keys):
            raise AccessDeniedError("the token is for keys with another prefix", code="forbidden")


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
