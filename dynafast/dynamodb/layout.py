"""Which keys belong to which table. docs/internals/dynamodb.md has the stored format.

A token with a prefix can store anything in the tables that it covers. Stored data that points to other keys is checked
against this layout before anybody follows it. The module needs none of the gateway's packages, so that an import can
recognise tables without them. What nodes and clients must know too is in `dynafast.protocol.tables`.
"""

import json

from dynafast.protocol.tables import CATALOG_KEY as CATALOG_KEY
from dynafast.protocol.tables import ITEMS as ITEMS
from dynafast.protocol.tables import JANITOR_KEY as JANITOR_KEY
from dynafast.protocol.tables import REGISTERS as REGISTERS
from dynafast.protocol.tables import Shard as Shard
from dynafast.protocol.tables import is_id as is_id
from dynafast.protocol.tables import is_stored_by_gateways as is_stored_by_gateways
from dynafast.protocol.tables import is_table_name as is_table_name
from dynafast.protocol.tables import shard_of as shard_of

SHARDS_MAX = 128  # `shard_of` knows no higher numbers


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
