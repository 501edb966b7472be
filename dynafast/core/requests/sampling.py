"""Tells ``dynafast top`` of the requests that cover many keys, such as scans. Compiled code samples all others."""

from collections.abc import Sequence

from dynafast._ext.keys import item_key
from dynafast._ext.request.activity import user_key
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.runner import BackgroundRunner
from dynafast.protocol import ATOMIC_PREFIX, ITEM_PREFIX
from dynafast.protocol.tables import first_shard


def sample_scan(runner: BackgroundRunner, connection: Connection, prefix: bytes, *, size: int, records: int) -> None:
    """Count a request under the stored *prefix* that it has asked for, whichever *records* it has read for that."""
    _, name = user_key(prefix)
    if name.startswith(ITEM_PREFIX):
        name = name.removeprefix(ITEM_PREFIX).replace(b"\0\xff", b"\0")
    # A read of one table counts for that table, which a prefix such as `cart/` must not show.
    if shard := first_shard(name):
        name = ATOMIC_PREFIX + item_key(shard, b"")
    runner.requests.sampler.add_batch(connection, name, runner.now_ns, writes=False, size=size, records=records)


def sample_batch(
    runner: BackgroundRunner, connection: Connection, keys: Sequence[bytes], *, writes: bool, size: int
) -> None:
    """Count a request for many stored *keys* under one of them. That varies, so each prefix gets its share."""
    if keys:
        key = keys[runner.now_ns // 1000 % len(keys)]
        runner.requests.sampler.add_batch(connection, key, runner.now_ns, writes=writes, size=size, records=len(keys))
