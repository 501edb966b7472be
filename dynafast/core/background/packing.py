"""Packs records into messages that are small enough for background work."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from dynafast._ext.data.record import Record
from dynafast._ext.data.replica import Replica
from dynafast.core.background.admission import MESSAGE_BYTES_MAX, MESSAGE_RECORDS_MAX
from dynafast.errors import CorruptRecordError


class Packed(NamedTuple):
    """The records for one message, which `pack` has read from the start of a list of object keys.

    Attributes:
        epoch: the GC epoch of this node when the records were read. It is sent with them.
        items: (object key, encoded record, digest) of each record that is to be sent.
        absent: the keys under which nothing is stored.
        corrupt_keys: the keys whose record cannot be read.
        left: the remaining keys, which did not fit into the message.
    """

    epoch: int
    items: list[tuple[bytes, bytes, int]]
    absent: list[bytes]
    corrupt_keys: list[bytes]
    left: Sequence[bytes]

    @property
    def size(self) -> int:
        """The bytes of all records."""
        return sum(len(data) for _, data, _ in self.items)

    def records(self) -> list[tuple[bytes, bytes]]:
        """Return the records as MERGE carries them."""
        return [(key, data) for key, data, _ in self.items]


def pack(replica: Replica, keys: Sequence[bytes], skips: Callable[[bytes, Record], bool] | None = None) -> Packed:
    """Read the records of *keys* until a message is full. Leave out those for which *skips* returns true."""
    number = replica.epoch
    items: list[tuple[bytes, bytes, int]] = []
    absent: list[bytes] = []
    corrupt_keys: list[bytes] = []
    size = taken = 0
    for key in keys:
        taken += 1
        try:
            record = replica.read(key)
        except CorruptRecordError:
            corrupt_keys.append(key)
            continue
        if record is None:
            absent.append(key)
        elif skips is None or not skips(key, record):
            items.append((key, record.encode(), record.digest()))
            size += len(items[-1][1])
            if len(items) >= MESSAGE_RECORDS_MAX or size >= MESSAGE_BYTES_MAX:
                break
    return Packed(number, items, absent, corrupt_keys, keys[taken:])
