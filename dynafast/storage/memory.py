"""A store in memory, for tests and the simulator. It does no input or output.

The store can simulate a power cut: it then forgets exactly what was not synced. Values carry the same checksums as on
the disk, so a test can damage them, and the damage is noticed in the same way.
"""

from bisect import bisect_left, insort
from collections.abc import Iterable, Sequence

from dynafast._ext.checksum import SEAL_SIZE, seal, try_unseal, unseal
from dynafast._ext.staging import StagedWrites
from dynafast.errors import CorruptRecordError, StoreError
from dynafast.storage.interface import (
    POSITION_SIZE,
    SCAN_COUNT_MAX,
    SCAN_SIZE,
    Batch,
    CorruptFile,
    Family,
    Journal,
    Matches,
    Place,
    Space,
    Until,
)
from dynafast.storage.opening import begin, finish

_Change = tuple[Family, bytes, bytes | None]  # family, key and sealed value; None: no entry


class MemoryStore:
    """A `Store` made of dicts, each with a sorted list of its keys."""

    full = False  # a store in memory is never full
    capacity: int | None = None  # the bytes that `space` reports as the size of the disk. Writes may exceed them
    throttled = False
    is_slow = False
    ranges_paused = ranges_resume_soon = False
    scan_limit = SCAN_COUNT_MAX
    refusal: str | None = None

    def __init__(self) -> None:
        self._stored: dict[Family, dict[bytes, bytes]] = {family: {} for family in Family}
        self._keys: dict[Family, list[bytes]] = {family: [] for family in Family}
        self.corrupt_files: list[CorruptFile] = []
        self._size = 0  # bytes of keys and sealed values
        self._accepted_bytes = self._synced_bytes = 0
        self.staged = StagedWrites()
        self._undo: list[list[_Change]] = []  # for each change that is not synced: the entries before it
        self.reopen()

    def __getstate__(self) -> dict[str, object]:
        """A copy of the store is like a copy of a data directory: the journal belongs to the process."""
        return {**vars(self), "journal": None}

    def reopen(self) -> None:
        """Open the store again after `close`, as a new process would. All writes are still there, synced or not."""
        self._is_open = True
        self.journal: Journal | None = None
        self._synced = 0
        self.sequence = 0
        self.boot, self.was_clean = begin(self)
        self._synced = 0
        self.sequence = 0

    def crash(self) -> None:
        """Simulate a power cut and open the store again. All changes after the last `sync` are lost."""
        for before in reversed(self._undo):
            for change in before:
                self._set(*change)
        self._undo.clear()
        self.staged.clear()
        self._accepted_bytes = self._synced_bytes
        self.reopen()

    @property
    def sequence(self) -> int:
        """See `Store`."""
        return self.staged.sequence

    @sequence.setter
    def sequence(self, number: int) -> None:
        self.staged.sequence = number

    @property
    def unsynced_bytes(self) -> int:
        """See `Store`."""
        return self._accepted_bytes - self._synced_bytes

    def get(self, key: bytes) -> bytes | None:
        """See `Store`."""
        return self.read(Family.OBJECTS, key)

    def peek(self, key: bytes) -> bytes | Place | None:
        """See `Store`. This one has everything in memory, so the result is never `ON_DISK`."""
        return self.get(key)

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | StoreError | None]:
        """See `Store`."""
        return [self._read_stored(key) for key in keys]

    def _read_stored(self, key: bytes) -> bytes | StoreError | None:
        try:
            self._check_open()
            stored = self._stored[Family.OBJECTS].get(key)
            return None if stored is None else unseal(key, stored)
        except StoreError as error:
            return error

    def put(self, key: bytes, value: bytes) -> int:
        """See `Store`."""
        return self._accept(((Family.OBJECTS, key, seal(key, value)),))

    def commit(self) -> None:
        """See `Store`."""
        try:
            self._accept(())
        except StoreError:
            self.staged.clear()
            if self.journal is not None:
                self.journal.refused()
            raise

    def read(self, family: Family, key: bytes) -> bytes | None:
        """See `Store`."""
        self._check_open()
        if family is Family.OBJECTS and (sealed := self.staged.get(key)) is not None:
            return unseal(key, sealed)
        stored = self._stored[family].get(key)
        return None if stored is None else unseal(key, stored)

    def write(self, batch: Batch) -> int:
        """See `Store`."""
        changes: list[_Change] = []
        for family, key, value in batch.ops:
            if isinstance(value, Until):
                changes += self._range(changes, family, key, value.end)
            else:
                changes.append((family, key, None if value is None else seal(key, value)))
        return self._accept(changes, counts=bool(batch.ops or (self.journal and self.journal.entry())))

    def scan(
        self, family: Family, start: bytes, end: bytes | None, *, limit: int, reverse: bool = False
    ) -> list[tuple[bytes, bytes | CorruptRecordError]]:
        """See `Store`."""
        self._check_open()
        if self.staged:
            self._accept(())
        keys = self._keys[family]
        result: list[tuple[bytes, bytes | CorruptRecordError]] = []
        size = 0
        indexes = range(bisect_left(keys, start), len(keys) if end is None else bisect_left(keys, end))
        for index in reversed(indexes) if reverse else indexes:
            key = keys[index]
            if len(result) >= limit or size >= SCAN_SIZE:
                break
            stored = self._stored[family][key]
            size += len(stored)
            result.append((key, try_unseal(key, stored)))
        return result

    def scan_matching(self, start: bytes, end: bytes, prefixes: tuple[bytes, ...], *, limit: int) -> Matches:
        """See `Store`."""
        page = self.scan(Family.OBJECTS, start, end, limit=limit)
        size = sum(len(self._stored[Family.OBJECTS][key]) for key, _ in page)
        last = page[-1][0] if len(page) == limit or size >= SCAN_SIZE else None
        return Matches([entry for entry in page if entry[0].startswith(prefixes, POSITION_SIZE)], last, len(page))

    def occupied(self, prefixes: list[bytes], *, limit: int) -> list[bool]:
        """See `Store`."""
        found: list[bool] = []
        for prefix in prefixes:
            if sum(found) == limit:
                break
            found.append(any(key.startswith(prefix) for key, _ in self.scan(Family.OBJECTS, prefix, None, limit=1)))
        return found

    def sync(self) -> int:
        """See `Store`."""
        self._check_open()
        # Read both numbers only once, since the owner may write meanwhile.
        self._synced_bytes, covered = self._accepted_bytes, len(self._undo)
        del self._undo[:covered]
        self._synced += covered
        return self._synced

    @property
    def pauses(self) -> bool:
        """See `Store`."""
        return False

    def stats(self) -> dict[str, int]:
        """See `Store`. This store has no caches and no compaction to report on."""
        return {}

    def warnings(self) -> list[str]:
        """See `Store`."""
        return []

    def recheck_files(self) -> None:
        """See `Store`. This store has no sectors."""

    def discard(self, file: CorruptFile) -> None:
        """See `Store`."""
        self.corrupt_files = [other for other in self.corrupt_files if other != file]

    def compact(self) -> None:
        """See `Store`. This store keeps nothing that was deleted."""

    def compaction(self) -> dict[str, object]:
        """See `Store`."""
        return {"state": "done", "done": self._size, "total": self._size, "error": None}

    def usage(self) -> tuple[int, int]:
        """See `Store`. The numbers of this store are exact."""
        self._check_open()
        return len(self._keys[Family.OBJECTS]), self._size

    def space(self) -> Space | None:
        """See `Store`. Nothing needs compaction here, so all free space is spare."""
        if self.capacity is None:
            return None
        free = max(0, self.capacity - self._size)
        return Space(self.capacity, free, free)

    def close(self, *, clean: bool = True) -> None:
        """See `Store`."""
        if self._is_open and clean:
            finish(self)
        self._is_open = False

    def _accept(self, changes: Iterable[_Change], *, counts: bool = False) -> int:
        """Accept the staged writes and then *changes*, as one change.

        *counts*: increase `sequence` even if there is nothing to change, as after the deletion of an empty range.
        """
        self._check_open()
        changes = [*((Family.OBJECTS, key, stored) for key, stored in self.staged.items()), *changes]
        journal = self.journal if counts or changes else None
        entry = None if journal is None else journal.entry()
        if entry is not None:
            changes += [(Family.MERKLE, entry[at], entry[at + 1]) for at in range(0, len(entry), 2)]
        before = [(family, key, self._stored[family].get(key)) for family, key, _ in changes]
        if counts or changes:
            # Save the old entries first, and all at once: a sync at the same time then covers all changes or none.
            self._undo.append(before)
            for family, key, stored in changes:
                self._set(family, key, stored)
                self._accepted_bytes += len(key) + (0 if stored is None else len(stored) - SEAL_SIZE)
            self.sequence += 1
            self.staged.clear()
        if journal is not None and entry is not None:
            journal.accepted()
        return self.sequence

    def _range(self, earlier: list[_Change], family: Family, start: bytes, end: bytes) -> list[_Change]:
        """Return the deletions for a range: of all stored keys in it, and of those that *earlier* changes put there."""
        keys = self._keys[family]
        inside = set(keys[bisect_left(keys, start) : bisect_left(keys, end)])
        inside.update(key for kind, key, _ in earlier if kind is family and start <= key < end)
        return [(family, key, None) for key in sorted(inside)]

    def _set(self, family: Family, key: bytes, stored: bytes | None) -> None:
        entries, keys = self._stored[family], self._keys[family]
        replaced = entries.pop(key, None)
        if replaced is not None:
            self._size -= len(key) + len(replaced)
        if stored is not None:
            entries[key] = stored
            self._size += len(key) + len(stored)
        if replaced is None and stored is not None:
            insort(keys, key)
        elif replaced is not None and stored is None:
            del keys[bisect_left(keys, key)]

    def _check_open(self) -> None:
        if not self._is_open:
            raise StoreError("the store is closed")
