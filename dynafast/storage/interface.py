"""The interface of a store. RocksDB and memory implement it, and pass the same tests.

The core calls a store from one thread. On the request path these calls do not wait for a slow disk: `put` and `write`
hand a change to the store's log without syncing it, and `peek` reads the disk only while that is fast. Two methods
are called from other threads: `sync`, which makes everything durable that was accepted so far, and `get_many`, which
reads from the disk. A store does not know what a record means.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import Enum, StrEnum
from typing import Final, NamedTuple, Protocol

from dynafast.errors import CorruptRecordError, InvariantViolation, StoreError
from dynafast.protocol.limits import KEY_MAX

SCAN_SIZE = 256 * 1024  # bytes of values after which a scan returns early, since all requests wait for it
SCAN_COUNT_MAX = 1 << 20  # `Store.scan_limit` on a fast disk
POSITION_SIZE = 8  # bytes at the start of an object key
FORMAT_KEY = b"store.format"  # in the family META; see `dynafast.storage.opening`
READ_MAX = 64  # keys of one `get_many`; all their values are in memory at once


class Family(StrEnum):
    """Column families: separate key spaces of a store.

    A key of `OBJECTS` is ``position (8 bytes, big-endian) + key``, so records are ordered on the disk as on the ring.
    Keys of `META` that begin with ``store.`` belong to the store itself. Scans return them too.
    """

    OBJECTS = "objects"
    HINTS = "hints"
    MERKLE = "merkle"
    META = "meta"


class Place(Enum):
    """Where an entry is, if it cannot be returned at once."""

    ON_DISK = "on disk"


ON_DISK: Final = Place.ON_DISK


@dataclass(frozen=True, slots=True)
class Until:
    """In a `Batch`, in the place of a value: delete all entries from the key up to *end*, which is not included."""

    end: bytes


@dataclass(frozen=True, slots=True)
class CorruptFile:
    """A file of the store that fails its checksums, with its first and last key. *family* is None for a blob file."""

    name: str
    family: Family | None
    first: bytes
    last: bytes


class Space(NamedTuple):
    """The space on the disk of a store, in bytes.

    Attributes:
        size, free: as the file system reports them.
        spare: the part of *free* that streams may fill. The rest is kept for compaction and for clients' writes.
    """

    size: int
    free: int
    spare: int


class Matches(NamedTuple):
    """What `Store.scan_matching` has found.

    Attributes:
        entries: the objects that match, as `Store.scan` returns them.
        last: the last key that was examined; None if the range has no more.
        examined: how many keys were examined.
    """

    entries: list[tuple[bytes, bytes | CorruptRecordError]]
    last: bytes | None
    examined: int


@dataclass(slots=True)
class Batch:
    """Changes that are applied in order, all or none of them.

    Attributes:
        frees_space: the batch serves to delete data, so even a store that is `full` takes it if it can.
        can_wait: such a batch gets only half of the space that is left, so that reads and deletions keep the rest.
    """

    ops: list[tuple[Family, bytes, bytes | Until | None]] = field(default_factory=list)  # None: delete
    frees_space: bool = False
    can_wait: bool = False

    def put(self, family: Family, key: bytes, value: bytes) -> None:
        """Add or replace one entry."""
        self.ops.append((family, key, value))

    def delete(self, family: Family, key: bytes) -> None:
        """Delete one entry. It is no error if there is none."""
        self.ops.append((family, key, None))

    def delete_range(self, family: Family, start: bytes, end: bytes) -> None:
        """Delete all entries with ``start <= key < end``, also those that were put earlier in this batch.

        Raises:
            InvariantViolation: *end* is before *start*. After such a range, RocksDB would accept no more writes.
        """
        if end < start:
            raise InvariantViolation(f"a range from {start[:16].hex()} back to {end[:16].hex()}")
        self.ops.append((family, start, Until(end)))


class Journal(Protocol):
    """Describes the owner's changes in entries of `Family.MERKLE`, each of which is atomic with its change."""

    def entry(self) -> tuple[bytes, ...] | None:
        """Return key and sealed value of each entry that goes with the next change, in one flat tuple; or None."""

    def accepted(self) -> None:
        """The store has accepted a change with that entry."""

    def refused(self) -> None:
        """A `commit` has failed, and the staged writes are dropped."""


class Staged(Protocol):
    """A `dynafast._ext.staging.StagedWrites`, which compiled code uses directly."""

    def __len__(self) -> int:
        """Return the number of staged writes."""

    def __setitem__(self, key: bytes, sealed: bytes, /) -> None:
        """Stage a write."""


class Store(Protocol):
    """The store of one node. Only `sync` and `get_many` may be called from other threads than the owner's.

    Attributes:
        boot: how often this store was opened, at least 1. The number is durable before the constructor returns.
        was_clean: whether the store was closed in good order the last time; True for a new store.
        sequence: the number of changes accepted since the store was opened. Each `put` counts as one, as does each
            `write` of a batch that is not empty, and each `commit` that has something to accept. `sync` returns the
            number up to which changes are durable.
        corrupt_files: the files in which a read or a compaction has found corruption since the store was opened.
        staged: object key -> sealed value (`dynafast._ext.checksum`). The owner may add writes here. The next `commit`
            puts them into `Family.OBJECTS`, or the next other change does so before it. Reads see them at once. It
            costs much less to accept many writes together than one by one. The map stays the same while the store is
            open.
        journal: the owner's `Journal`, or None. With an entry, even the `write` of an empty batch is a change.

    All methods of a closed store but `close` raise `StoreError`.
    """

    boot: int
    was_clean: bool
    sequence: int
    corrupt_files: list[CorruptFile]
    journal: Journal | None

    @property
    def staged(self) -> Staged:
        """See the attributes."""

    @property
    def full(self) -> bool:
        """Whether the last write was refused because the disk is full."""

    @property
    def refusal(self) -> str | None:
        """Why the store refuses writes, other than for a pause; None once it has accepted one."""

    @property
    def unsynced_bytes(self) -> int:
        """The size of all keys and values that were accepted but are not covered by a finished `sync`."""

    def get(self, key: bytes) -> bytes | None:
        """Return the object under *key*, or None if there is none.

        Raises:
            CorruptRecordError: the object fails its checksum.
            StoreError: the disk cannot be read.
        """

    def peek(self, key: bytes) -> bytes | Place | None:
        """Do as `get`, but return `ON_DISK` if that would take a read from a slow disk.

        *key* may be a bare position. No object has that key, but reading it loads the first blocks of that position's
        objects, so that a `scan` of them need not wait. A store may skip that while its disk is fast.
        """

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | StoreError | None]:
        """Return what `get` would return or raise for each of at most `READ_MAX` keys. Staged writes are not seen.

        This method blocks. Several threads may call it at the same time while the owner goes on writing. Each object is
        returned as it was at some moment during the call. Errors are returned, not raised.
        """

    def put(self, key: bytes, value: bytes) -> int:
        """Write *value* under *key* to `Family.OBJECTS` and return the new `sequence`. Errors as for `write`."""

    def commit(self) -> None:
        """Accept all staged writes as one change. Errors as for `write`; the staged writes are dropped then.

        If another change fails that would have taken the staged writes along, they stay staged.
        """

    def read(self, family: Family, key: bytes) -> bytes | None:
        """Return an entry of any family, or None if there is none. Errors as for `get`."""

    def write(self, batch: Batch) -> int:
        """Apply *batch* atomically and return the new `sequence`.

        Raises:
            StoreBusyError: the store needs a pause. Nothing was written.
            StoreError: the disk is full, read-only or broken. Nothing was written.
        """

    def scan(
        self, family: Family, start: bytes, end: bytes | None, *, limit: int, reverse: bool = False
    ) -> list[tuple[bytes, bytes | CorruptRecordError]]:
        """Return the first entries with ``start <= key < end``, in key order. A damaged value is returned as its error.

        The result has at most *limit* entries (1 or more), and ends early once its sealed values have `SCAN_SIZE`
        bytes. So a short result alone does not mean that the range has no more entries. `walk` reads a whole range.
        With *reverse*, return the last entries, the highest key first.

        Raises:
            CorruptRecordError: a damaged file hides a part of the range, so it is unknown which keys are there.
            StoreError: the disk cannot be read.
        """

    def scan_matching(self, start: bytes, end: bytes, prefixes: tuple[bytes, ...], *, limit: int) -> Matches:
        """Examine the first objects of a range, and return those with one of *prefixes* behind their position.

        The values of the others are not checked. This examines at most *limit* keys, and ends early if their values are
        large. Errors as for `scan`.
        """

    def occupied(self, prefixes: list[bytes], *, limit: int) -> list[bool]:
        """Return for the first *prefixes* whether the key of some object begins with each. Each includes a position.

        The result ends with the *limit*-th prefix that is occupied, or early if this takes long. Errors as for `scan`.
        """

    @property
    def is_slow(self) -> bool:
        """Whether reads have often had to wait for the disk lately."""

    @property
    def scan_limit(self) -> int:
        """How many objects background work should `scan` at once, so that the disk delays requests only briefly."""

    @property
    def ranges_paused(self) -> bool:
        """Whether scans within one position have waited so much for the disk that other requests must get a turn."""

    @property
    def ranges_resume_soon(self) -> bool:
        """Whether that pause ends so soon that the event loop should poll for requests instead of sleeping."""

    def sync(self) -> int:
        """Make everything durable that was accepted before the call. Return the sequence number up to which that holds.

        This method blocks. The sync thread calls it while the owner goes on writing. Only one call may run at a time.

        Raises:
            StoreError: accepted changes may be lost, or a restart would not find them. The node must stop as if it had
                crashed. All later calls raise too, since a second fsync can succeed without having written what the
                first one lost.
        """

    @property
    def pauses(self) -> bool:
        """Whether the store would refuse every write now with StoreBusyError, as far as it can tell. This is cheap."""

    @property
    def throttled(self) -> bool:
        """Whether writers are being slowed down because compaction is behind. Bulk writes should wait then."""

    def stats(self) -> dict[str, int]:
        """Return the store's metrics for ``status``. Raises StoreError."""

    def warnings(self) -> list[str]:
        """Return what an operator should know about the disk, besides the `refusal`. This is cheap."""

    def recheck_files(self) -> None:
        """Read bad sectors again, and take their files off `corrupt_files` unless they are still bad.

        Call this before deleting anything because of a corrupt file. It waits for the disk.
        """

    def discard(self, file: CorruptFile) -> None:
        """Remove a corrupt file. All keys in its span must have been durably deleted or rewritten since it was found.

        Otherwise their older values come back.
        """

    def compact(self) -> None:
        """Begin to erase everything from the disk that has been deleted or overwritten so far."""

    def compaction(self) -> dict[str, object]:
        """Return the progress of the last `compact`.

        ``state`` is idle, running, done or failed; ``done`` and ``total`` are bytes; ``error`` is a message or None.
        """

    def usage(self) -> tuple[int, int]:
        """Return an estimate of the number of objects, and the bytes that the store takes. This is cheap.

        The number may count an object once for each time it was written. 0 does not prove that there are no objects;
        only an empty scan does.
        """

    def space(self) -> Space | None:
        """Return the space on the disk, or None if it is not known. This is cheap."""

    def close(self, *, clean: bool = True) -> None:
        """Close the store, while no other call is under way.

        *clean*: sync everything first, and leave a marker, so that `was_clean` is True after the next opening.
        """


def partition_range(partition: int, partitions: int) -> tuple[bytes, bytes]:
    """Return the range ``(start, end)`` of a partition's keys in `Family.OBJECTS`. *end* is not included."""
    span = 2**64 // partitions
    start = (partition * span).to_bytes(8, "big")
    if partition == partitions - 1:
        return start, b"\xff" * (8 + KEY_MAX + 1)  # above the largest key of the largest position
    return start, ((partition + 1) * span).to_bytes(8, "big")


def object_key(position: int, key: bytes) -> bytes:
    """Return the key in `Family.OBJECTS` for the client's *key*, whose position on the ring is *position*."""
    return position.to_bytes(8, "big") + key


def walk(
    store: Store, family: Family, start: bytes, end: bytes | None, *, limit: int
) -> Iterator[list[tuple[bytes, bytes | CorruptRecordError]]]:
    """Yield the entries of a whole range in lists of at most *limit*. Writes made meanwhile may be seen or not."""
    while chunk := store.scan(family, start, end, limit=limit):
        yield chunk
        start = chunk[-1][0] + b"\0"  # the next key in byte order


def entries(items: Iterable[tuple[bytes, bytes | CorruptRecordError]]) -> list[tuple[bytes, bytes]]:
    """Return the entries of a scan. Raise the first error among them, if there is one."""
    result: list[tuple[bytes, bytes]] = []
    for key, value in items:
        if isinstance(value, CorruptRecordError):
            raise value
        result.append((key, value))
    return result
