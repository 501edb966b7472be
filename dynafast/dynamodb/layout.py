"""Which keys belong to which table. docs/internals/dynamodb.md has the stored format.

A token with a prefix can store anything in the tables that it covers. Stored data that points to other keys is checked
against this layout before anybody follows it. The module needs none of the gateway's packages, so that an import can
recognise tables without them.
"""

import json
import re
from typing import NamedTuple

from dynafast.text.wording import JANITOR_KEY as JANITOR_KEY

CATALOG_KEY = b""
ITEMS, REGISTERS = "items", "transactions"
SHARDS_MAX = 128

is_table_name = re.compile(r"[a-zA-Z0-9_.-]{3,255}").fullmatch
is_id = re.compile(r"[0-9a-f]{12}").fullmatch
_has_format = re.compile(rb"D[A-Z][0-9]").match
_split = re.compile(rb"(([a-zA-Z0-9_.-]{3,255})/[0-9a-f]{12}/)([0-9a-z]+)/[0-9]{1,4}").fullmatch


class Shard(NamedTuple):
    """What the key of a shard says.

    Attributes:
        table: the table's name.
        prefix: that of the table's definition. It differs between tables that have had the same name.
        kind: `ITEMS`, `REGISTERS`, or the id of an index.
    """

    table: str
    prefix: str
    kind: str


def shard_of(key: bytes) -> Shard | None:
    """Return the shard that has this key; None if no table can have it."""
    parts = _split(key)
    return None if parts is None else Shard(parts[2].decode(), parts[1].decode(), parts[3].decode())


def is_stored_by_gateways(key: bytes, value: bytes) -> bool:
    """Whether an atomic item of *key* is a catalog record, a part of a table, or a note of the janitor."""
    if key == CATALOG_KEY:
        return value.startswith(b"DT") and bool(_has_format(value))
    return key == JANITOR_KEY or bool(_split(key) and _has_format(value))


def table_prefix(record: bytes) -> object:
    """Return the `Shard.prefix` of the table in a catalog record; None if it has no table, or is malformed."""
    try:
        return json.loads(record[3:])[0]["prefix"]
    except ValueError, LookupError, TypeError, RecursionError:
        return None


def is_shard(key: bytes, kind: str) -> bool:
    """Whether some table can keep its `ITEMS` or its `REGISTERS` under a key."""
    shard = shard_of(key)
    return shard is not None and shard.kind == kind
