"""A node's log of the change feed: opens, reads and trims what `LogWriter` appends.

The header is stored under the bare `LOG_PREFIX`. It has the *floor*, which is the position up to which the log is
trimmed. It also has the incarnations of the node's last two starts. If the previous start is neither of those two, it
ran without a log, and so the stored log is incomplete.

A reader's position is valid only if it is the floor, or an entry has it. That one rule detects a log that was trimmed,
started again, or restored from a copy of the disk.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from dynafast._ext.clock import from_ms, to_ms
from dynafast._ext.data.feed import LOG_PREFIX, LoggedReplica, LogWriter, read_entry
from dynafast._ext.data.replica import Replica
from dynafast.errors import CorruptRecordError, StoreError
from dynafast.protocol import LOG_START
from dynafast.storage.interface import Batch, Family, Store

READ_ENTRIES = 256  # entries that one read looks at
READ_KEYS = 1024  # keys that one read looks at, plus the rest of the last entry

_END = LOG_PREFIX + b"\xff" * 17


class FeedLimits(NamedTuple):
    """How long a log keeps its entries, and how many bytes of them at most."""

    retention_ms: int
    size: int


def delete_log(store: Store) -> None:
    """Delete the log that an earlier start has left, if there is one."""
    if store.scan(Family.MERKLE, LOG_PREFIX, _END, limit=1):
        batch = Batch()
        batch.delete_range(Family.MERKLE, LOG_PREFIX, _END)
        store.write(batch)


@contextmanager
def unlogged(replica: Replica) -> Iterator[None]:
    """Leave the writes of a ``with`` block out of the log, if there is one."""
    if not isinstance(replica, LoggedReplica):
        yield
        return
    replica.writer.paused = True
    try:
        yield
    finally:
        replica.writer.paused = False


class FeedLog:
    """The log of one node. Create it before the member entry of this start is written.

    Args:
        store: the node's store.
        writer: appends to the log.
        limits: what `trim` enforces.
        before, present: the incarnations of the previous start and of this one; equal for a new node.
        random64: returns random integers in 0..2**64-1.
    """

    def __init__(
        self,
        store: Store,
        writer: LogWriter,
        limits: FeedLimits,
        *,
        before: bytes,
        present: bytes,
        random64: Callable[[], int],
    ) -> None:
        self._store, self.writer, self.limits = store, writer, limits
        self._incarnations = present + before
        batch = Batch()
        found = self._recover(before)
        if found is None:
            start = LOG_START if before == present else bytes(8) + (random64() | 1).to_bytes(8, "big")
            found = start, start
            batch.delete_range(Family.MERKLE, LOG_PREFIX, _END)
        self.floor, writer.head = found
        batch.put(Family.MERKLE, LOG_PREFIX, self.floor + self._incarnations)
        store.write(batch)

    def _recover(self, before: bytes) -> tuple[bytes, bytes] | None:
        """Return floor and head of the stored log; None if there is none that can be continued."""
        try:
            header = self._store.read(Family.MERKLE, LOG_PREFIX)
            last = self._store.scan(Family.MERKLE, LOG_PREFIX + b"\0", _END, limit=1, reverse=True)
        except CorruptRecordError:
            return None
        if header is None or not _has_logged(header, before):
            return None
        return header[:16], last[0][0].removeprefix(LOG_PREFIX) if last else header[:16]

    @property
    def size(self) -> int:
        """The bytes of the entries' keys and values."""
        return _offset(self.writer.head) - _offset(self.floor)

    def age_ms(self, now: int) -> int:
        """Return the age of the oldest entry at the timestamp *now*; 0 without one."""
        try:
            _, time = self._first_from(_offset(self.floor) + 1)
        except StoreError:  # the status must show a failed disk
            return 0
        return to_ms(max(0, now - time)) if time else 0

    def read(self, after: bytes, until: bytes, prefixes: tuple[bytes, ...]) -> tuple[bytes, dict[bytes, int]] | None:
        """Read the next entries above *after*, up to *until*. Return the position reached, and key -> tag.

        Return None if the log cannot tell what has changed since *after*.
        """
        tags: dict[bytes, int] = {}
        if after == self.writer.head:
            return after, tags
        try:
            page = self._store.scan(Family.MERKLE, LOG_PREFIX + after, _END, limit=READ_ENTRIES)
            if page and page[0][0] == LOG_PREFIX + after:
                page = page[1:] or self._store.scan(Family.MERKLE, page[0][0] + b"\0", _END, limit=1)
            elif after != self.floor:
                return None
        except CorruptRecordError:
            return None
        count = 0
        for key, entry in page:
            position = key.removeprefix(LOG_PREFIX)
            if position > until or count >= READ_KEYS:
                break
            if isinstance(entry, CorruptRecordError):
                return None
            count += read_entry(entry, prefixes, tags)
            after = position
        return after, tags

    def trim(self, now: int) -> None:
        """Delete the entries that are too old at the timestamp *now*, and the oldest while the log is too large."""
        oldest = now - from_ms(self.limits.retention_ms)
        head = _offset(self.writer.head)
        excess = head - self.limits.size * 7 // 8 if self.size > self.limits.size else 0
        floor, low, high = self.floor, _offset(self.floor) + 1, head
        while low <= high:  # a binary search for the last entry that must go
            middle = (low + high) // 2
            position, time = self._first_from(middle)
            if middle <= excess or time < oldest:
                floor, low = position, _offset(position) + 1
            else:
                high = middle - 1
        if floor != self.floor:
            batch = Batch(frees_space=True)
            batch.delete_range(Family.MERKLE, LOG_PREFIX + self.floor, LOG_PREFIX + floor + b"\0")
            batch.put(Family.MERKLE, LOG_PREFIX, floor + self._incarnations)
            self._store.write(batch)
            self.floor = floor

    def _first_from(self, offset: int) -> tuple[bytes, int]:
        """Return the position and the timestamp of the first entry that ends at *offset* or later.

        A corrupt entry gets the timestamp 0, so that it counts as old.
        """
        try:
            page = self._store.scan(Family.MERKLE, LOG_PREFIX + offset.to_bytes(8, "big"), _END, limit=1)
        except CorruptRecordError:
            page = []
        if not page:
            return self.writer.head, 0
        key, entry = page[0]
        return key.removeprefix(LOG_PREFIX), int.from_bytes(entry[:8], "big") if isinstance(entry, bytes) else 0


def _has_logged(header: bytes, incarnation: bytes) -> bool:
    """Whether the start with this *incarnation* wrote to the log.

    The header names two starts, since the newer one may have crashed before it wrote its member entry.
    """
    return incarnation in (header[16:24], header[24:])


def _offset(position: bytes) -> int:
    return int.from_bytes(position[:8], "big")
