"""The shards of a stream. Each is one key, whose atomic items are batches of records, numbered from 1 without gaps."""

import struct
from collections.abc import Sequence
from typing import NamedTuple

import orjson

from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.steps import Address, Operation, Read, ReadRange
from dynafast.dynamodb.streams import records
from dynafast.dynamodb.streams.records import StreamRecord
from dynafast.dynamodb.tables import integrity

FORMAT = b"DQ1"
KEPT_S = 24 * 3600.0
RECORDS_MAX_COUNT = 1000  # of a batch
SIZE_MAX = 1024 * 1024  # a batch ends with the record that reaches this size
_HEAD = struct.Struct(">3sI")


class Batch(NamedTuple):
    """Records that were published together.

    Attributes:
        number: 0 stands for the batch before the first.
        records: those of one item are in the order of its changes.
        items: the names of the items whose outboxes had them.
        newest: the latest time of a record in this batch or any earlier one.
        final: it closes the shard.
        version: that of the stored batch.
    """

    number: int = 0
    records: Sequence[StreamRecord] = ()
    items: Sequence[bytes] = ()
    newest: float = 0.0
    final: bool = False
    version: int = 0

    def encode(self) -> bytes:
        """Return the stored value."""
        fields = orjson.dumps([[name.hex() for name in self.items], self.newest, self.final])
        return _HEAD.pack(FORMAT, len(fields)) + fields + records.pack(self.records)

    @classmethod
    def decode(cls, name: bytes, value: bytes, version: int) -> Batch:
        """Return the batch that is stored under a name."""
        if not value.startswith(FORMAT):
            raise envelope.unknown_format("A part of the stream")
        try:
            end = _HEAD.size + _HEAD.unpack_from(value)[1]
            items, newest, final = orjson.loads(value[_HEAD.size : end])
            names = [bytes.fromhex(item) for item in items[:RECORDS_MAX_COUNT]]
            return cls(int.from_bytes(name), records.unpack(value, end), names, float(newest), final, version)
        except integrity.MALFORMED as error:
            raise integrity.Malformed("A part of the stream", error) from error


def address(key: bytes, number: int) -> Address:
    """Return where a batch of a shard is stored."""
    return Address(key, number.to_bytes(8))


def get(key: bytes, number: int) -> Operation[Batch | None]:
    """Return a batch; None: it has expired, or is yet to come."""
    at = address(key, number)
    value, version = yield Read(at)
    return None if value is None else Batch.decode(at.name, value, version)


def following(key: bytes, number: int, count: int) -> Operation[list[Batch]]:
    """Return up to *count* batches from a number on; none only if there are none. Some between them may be missing."""
    return _page(ReadRange(key, address(key, number).name, None, count))


def last(key: bytes) -> Operation[Batch]:
    """Return the last batch of a shard. It never expires, so that no number is used twice."""
    found = yield from _page(ReadRange(key, b"", None, 1, reverse=True))
    return found[0] if found else Batch()


def _page(step: ReadRange) -> Operation[list[Batch]]:
    while True:
        rows, step.cursor = yield step
        if rows or step.cursor is None:
            return [Batch.decode(*row) for row in rows]
