"""Keeps stream records out of exports and backups: no restore uses them, and they hold what has been deleted.

Like `dynafast.dynamodb.layout`, it needs none of the gateway's packages, so it works on the bytes of envelopes.
"""

import struct

from dynafast.dynamodb import layout

_HEAD = struct.Struct(">3sII")  # of an envelope


def without_records(key: bytes, value: bytes) -> bytes | None:
    """Return an atomic item of *key* without its outbox; None: it is a batch of a stream."""
    if not value.startswith((b"DS2", b"DL1", b"DQ1")) or len(value) < _HEAD.size or layout.shard_of(key) is None:
        return value
    kind, first, second = _HEAD.unpack_from(value)
    if kind != b"DL1":
        return None if kind == b"DQ1" else _state(value)
    start = _HEAD.size + first
    old, new = _state(value[start : start + second]), _state(value[start + second :])
    return b"".join((_HEAD.pack(kind, first, len(old)), value[_HEAD.size : start], old, new))


def _state(value: bytes) -> bytes:
    if not value.startswith(b"DS2") or len(value) < _HEAD.size:
        return value
    end = value.find(b"\n", _HEAD.size + _HEAD.unpack_from(value)[1])
    return value if end < 0 else value[: end + 1]
