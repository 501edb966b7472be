"""Which atomic items hold DynamoDB tables, and which prefixes select them. docs/internals/dynamodb.md has the format.

A prefix selects a table by its name. The keys of the table ``cart`` begin with ``cart/``, and yet that prefix does not
select them. Only a prefix that also has the table's random id does, as when a gateway follows the feed of one table.

A node knows no more than the form of a key when it checks a token. A client also sees the values, so it can tell a
table's rows from the items of a program whose key merely has the same form.
"""

import re
from typing import NamedTuple

from dynafast.protocol import ATOMIC_PREFIX, ITEM_PREFIX

CATALOG_KEY = b""
JANITOR_KEY = b"\0dynamodb janitor"  # beyond the prefix of any token that is meant for tables
ITEMS = "items"
REGISTERS = "transactions"
HASH_SIZE = 16  # bytes of the hash with which the name of a row begins
DENIED = (
    "the key has the form of a DynamoDB table's keys, and the table's name lacks the token's prefix:"
    " use a token with a shorter prefix, or a key of another form"
)

_NAME = "[a-zA-Z0-9_.-]{3,255}"
_ID = "[0-9a-f]{12}"
_SHARD = f"(({_NAME})/{_ID}/)({ITEMS}|{REGISTERS}|{_ID})/(12[0-7]|1[01][0-9]|[1-9]?[0-9])".encode()

is_table_name = re.compile(_NAME).fullmatch
is_id = re.compile(_ID).fullmatch

# Whether a prefix ends between the name of a table and the end of its id, and so selects none of the table's keys.
ends_before_id = re.compile(f"{_NAME}/[0-9a-f]{{0,12}}".encode()).fullmatch

# Whether a stored key, from the given index on, is that of an atomic item of a shard.
is_in_shard = re.compile(re.escape(ATOMIC_PREFIX + ITEM_PREFIX) + _SHARD + rb"\x00\x01").match

_has_format = re.compile(rb"D[A-Z][0-9]").match
_split = re.compile(_SHARD).fullmatch
_name_and_id = re.compile(f"{_NAME}/{_ID}/".encode()).match


class Shard(NamedTuple):
    """What the key of a shard says.

    Attributes:
        table: the table's name.
        prefix: that of the table's definition. It differs between tables that have had the same name.
        kind: `ITEMS`, `REGISTERS`, or the id of an index or a stream.
        number: its place among the shards of that kind.
    """

    table: str
    prefix: str
    kind: str
    number: int


def shard_of(key: bytes) -> Shard | None:
    """Return the shard that has this key; None if no table can have it."""
    parts = _split(key)
    return None if parts is None else Shard(parts[2].decode(), parts[1].decode(), parts[3].decode(), int(parts[4]))


def first_shard(prefix: bytes) -> bytes | None:
    """Return the key of a table's first shard, if *prefix* begins with the table's name and id."""
    table = _name_and_id(prefix)
    return None if table is None else table[0] + f"{ITEMS}/0".encode()


def is_stored_by_gateways(key: bytes, value: bytes) -> bool:
    """Whether an atomic item of *key* is a catalog record, a part of a table, or a note of the janitor."""
    if key == CATALOG_KEY:
        return value.startswith(b"DT") and bool(_has_format(value))
    return key == JANITOR_KEY or bool(_has_format(value) and _split(key))


def is_row(key: bytes, item: bytes, value: bytes | None) -> bool:
    """Do as `is_stored_by_gateways` for an item that may have no value to tell by, such as a deleted one.

    Then its name decides. In a shard, that is a bare hash or contains a zero byte.
    """
    if value is not None:
        return is_stored_by_gateways(key, value)
    return key == JANITOR_KEY or bool((len(item) == HASH_SIZE or b"\0" in item) and _split(key))


def has_table(record: bytes) -> bool:
    """Whether an atomic item of `CATALOG_KEY` defines a table. The record of a deleted table outlives it."""
    return is_stored_by_gateways(CATALOG_KEY, record) and record.startswith(b"[{", 3)
