"""A node's log of the change feed: opens, reads and trims what `LogWriter` appends.

The header is stored under the bare `LOG_PREFIX`. It has the *floor*, which is the position up to which the log is
trimmed. It also has the incarnations of the node's last two starts. If the previous start is neither of those two, it
ran without a log, and so the stored log is incomplete.

A reader's position is valid only if it is the floor, or an entry has it. That one rule detects a log that was trimmed,
started again, or restored from a copy of the disk.

A node also keeps the logs of nodes that have left (`dynafast.core.feed.heirs`). Each lies under `KEPT_PREFIX` and the
id of its node, with the same positions as it had there. Its header has only the floor.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

from dynafast._ext.clock import from_ms, to_ms
from dynafast._ext.data.feed import LOG_PREFIX, LoggedReplica, LogWriter, read_entry
from dynafast._ext.data.replica import Replica
from dynafast.errors import CorruptRecordError, StoreError
from dynafast.protocol import LOG_START
from dynafast.storage.interface import Batch, Family, Store

READ_ENTRIES = 256  # entries that one read looks at
READ_KEYS = 1024  # keys that one read looks at, plus the rest of the last entry

KEPT_PREFIX = LOG_PREFIX[:-1] + b"g"

_END = KEPT_PREFIX + b"\xff" * 26  # above this node's log and all that it keeps

Entries = list[tuple[bytes, bytes]]  # each with its position
Found = tuple[bytes, dict[bytes, int]]  # the position that a read has reached, and key -> tag


class FeedLimits(NamedTuple):
    """How long a log keeps its entries, and how many bytes of them at most."""

    retention_ms: int
    size: int


def delete_log(store: Store) -> None:
    """Delete the logs that an earlier start has left, if there are any."""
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


class StoredLog(ABC):
    """The entries under one *prefix* of the store.

    Attributes:
        limits: what `trim` enforces.
        floor: the position up to which the log is trimmed.
    """

    floor: bytes

    def __init__(self, store: Store, prefix: bytes, limits: FeedLimits) -> None:
        self._store = store
        self._prefix = prefix
        self._end = prefix + b"\xff" * 17
        self.limits = limits

    @property
    @abstractmethod
    def head(self) -> bytes:
        """The position of the newest entry, or the floor if there is none."""

    def _header(self, floor: bytes) -> bytes:
        return floor

    def _stored(self) -> tuple[bytes, bytes] | None:
        """Return the header and the head that the store has; None if it has no log, or cannot read it."""
        try:
            header = self._store.read(Family.MERKLE, self._prefix)
            last = self._store.scan(Family.MERKLE, self._prefix + b"\0", self._end, limit=1, reverse=True)
        except CorruptRecordError:
            return None
        if header is None:
            return None
        return header, last[0][0].removeprefix(self._prefix) if last else header[:16]

    @property
    def size(self) -> int:
        """The bytes of the entries' keys and values."""
        return _offset(self.head) - _offset(self.floor)

    def age_ms(self, now: int) -> int:
        """Return the age of the oldest entry at the timestamp *now*; 0 without one."""
        try:
            _, time = self._first_from(_offset(self.floor) + 1)
        except StoreError:  # the status must show a failed disk
            return 0
        return to_ms(max(0, now - time)) if time else 0

    def entries(self, after: bytes) -> Entries | None:
        """Return the next entries above *after*; None if the log cannot tell what has followed that position."""
        if after == self.head:
            return []
        start = self._prefix + after
        try:
            page = self._store.scan(Family.MERKLE, start, self._end, limit=READ_ENTRIES)
            if page and page[0][0] == start:
                page = page[1:] or self._store.scan(Family.MERKLE, start + b"\0", self._end, limit=1)
            elif after != self.floor:
                return None
        except CorruptRecordError:
            return None
        found = []
        for key, entry in page:
            if isinstance(entry, CorruptRecordError):
                break
            found.append((key.removeprefix(self._prefix), entry))
        return found or None

    def read(self, after: bytes, until: bytes, prefixes: tuple[bytes, ...]) -> Found | None:
        """Read the next entries above *after*, up to *until*.

        Return None if the log cannot tell what has changed since *after*.
        """
        entries = self.entries(after)
        if entries is None:
            return None
        tags: dict[bytes, int] = {}
        count = 0
        for position, entry in entries:
            if position > until or count >= READ_KEYS:
                break
            count += read_entry(entry, prefixes, tags)
            after = position
        return after, tags

    def trim(self, now: int) -> None:
        """Delete the entries that are too old at the timestamp *now*, and the oldest while the log is too large."""
        oldest = now - from_ms(self.limits.retention_ms)
        head = _offset(self.head)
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
            batch.delete_range(Family.MERKLE, self._prefix + self.floor, self._prefix + floor + b"\0")
            batch.put(Family.MERKLE, self._prefix, self._header(floor))
            self._store.write(batch)
            self.floor = floor

    def _first_from(self, offset: int) -> tuple[bytes, int]:
        """Return the position and the timestamp of the first entry that ends at *offset* or later.

        A corrupt entry gets the timestamp 0, so that it counts as old.
        """
        try:
            page = self._store.scan(Family.MERKLE, self._prefix + offset.to_bytes(8, "big"), self._end, limit=1)
        except CorruptRecordError:
            page = []
        if not page:
            return self.head, 0
        key, entry = page[0]
        return key.removeprefix(self._prefix), int.from_bytes(entry[:8], "big") if isinstance(entry, bytes) else 0


class KeptLog(StoredLog):
    """The copy of another *node*'s log, as the store has it now.

    Attributes:
        exists: whether the store has such a copy. If not, the log counts as empty.
    """

    def __init__(self, store: Store, node: bytes, limits: FeedLimits) -> None:
        super().__init__(store, KEPT_PREFIX + node, limits)
        stored = self._stored()
        self.exists = stored is not None
        self.floor, self._head = stored or (LOG_START, LOG_START)

    @property
    def head(self) -> bytes:
        """See `StoredLog`."""
        return self._head

    def begin(self, floor: bytes) -> None:
        """Replace the copy by an empty one that begins at *floor*."""
        batch = Batch()
        batch.delete_range(Family.MERKLE, self._prefix, self._end)
        batch.put(Family.MERKLE, self._prefix, floor)
        self._store.write(batch)
        self.exists = True
        self.floor = self._head = floor

    def append(self, entries: Entries) -> None:
        """Add the entries that follow the head."""
        batch = Batch()
        for position, entry in entries:
            batch.put(Family.MERKLE, self._prefix + position, entry)
        self._store.write(batch)
        self._head = entries[-1][0]


class FeedLog(StoredLog):
    """The log of this node. Create it before the member entry of this start is written.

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
        super().__init__(store, LOG_PREFIX, limits)
        self.writer = writer
        self._incarnations = present + before
        batch = Batch()
        stored = self._stored()
        if stored is not None and _has_logged(stored[0], before):
            self.floor = stored[0][:16]
            writer.head = stored[1]
        else:
            start = LOG_START if before == present else bytes(8) + (random64() | 1).to_bytes(8, "big")
            self.floor = writer.head = start
            batch.delete_range(Family.MERKLE, LOG_PREFIX, self._end)
        batch.put(Family.MERKLE, LOG_PREFIX, self._header(self.floor))
        store.write(batch)

    @property
    def head(self) -> bytes:
        """See `StoredLog`."""
        return self.writer.head

    def _header(self, floor: bytes) -> bytes:
        return floor + self._incarnations

    def kept(self, node: bytes) -> KeptLog:
        """Return this node's copy of the log of another *node*."""
        return KeptLog(self._store, node, self.limits)

    def kept_nodes(self) -> list[bytes]:
        """Return the ids of the nodes of whose logs this node has a copy that it can read."""
        nodes = []
        start = KEPT_PREFIX
        with suppress(CorruptRecordError):
            while page := self._store.scan(Family.MERKLE, start, _END, limit=1):
                nodes.append(page[0][0].removeprefix(KEPT_PREFIX)[:8])
                start = KEPT_PREFIX + nodes[-1] + b"\xff" * 17
        return nodes


def _has_logged(header: bytes, incarnation: bytes) -> bool:
    """Whether the start with this *incarnation* wrote to the log.

    The header names two starts, since the newer one may have crashed before it wrote its member entry.
    """
    return incarnation in (header[16:24], header[24:])


def _offset(position: bytes) -> int:
    return int.from_bytes(position[:8], "big")
