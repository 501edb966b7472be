"""A disk of the simulator: a memory store whose syncs take time and whose medium can fail.

A power loss leaves what was synced and, as in a log, perhaps some of the writes that came right after it. Attributes
and methods here cause the other faults of a disk: it refuses writes, fails to read, returns corrupt bytes, or is
replaced by an old copy of itself.
"""

import copy
from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from random import Random

from dynafast._ext.checksum import try_unseal, unseal
from dynafast._ext.data.record import Record
from dynafast._ext.keys import position_of
from dynafast._ext.staging import StagedWrites
from dynafast.errors import CorruptRecordError, StoreBusyError, StoreError
from dynafast.storage.interface import ON_DISK, Batch, CorruptFile, Family, Place, Until, object_key
from dynafast.storage.memory import MemoryStore

ENTRY = b"entry/"  # followed by a node's id: where a data directory keeps that member's entry
_LOCAL_SIZE = 25  # actor, boot, counter, number of hints; then come the ids of the hints' targets, and the record


Audit = Callable[[Family, bytes, bytes | None, bytes | None], None]


@lru_cache(maxsize=4096)
def stored_as(key: bytes) -> bytes:
    """Return the object key under which nodes store *key*."""
    return object_key(position_of(key), key)


def bare(data: bytes) -> bytes:
    """Return the encoded record in the value that a node stores under an object key, without its local part."""
    return data[_LOCAL_SIZE + 8 * data[_LOCAL_SIZE - 1] :]


def hinted_for(data: bytes) -> list[bytes]:
    """Return the ids of the nodes for which a record is kept as a hint, from the value stored under an object key."""
    return [data[at : at + 8] for at in range(_LOCAL_SIZE, _LOCAL_SIZE + 8 * data[_LOCAL_SIZE - 1], 8)]


def issued_in(data: bytes) -> int:
    """Return the id of the start in which the node last issued a dot for a key, from the value stored under it."""
    return int.from_bytes(data[8:16], "big")


def record_of(data: bytes) -> Record:
    """Return the record in the value that a node stores under an object key, without its local part."""
    return Record.decode(bare(data))


def _intact(key: bytes, stored: bytes | None) -> bytes | None:
    data = None if stored is None else try_unseal(key, stored)
    return data if isinstance(data, bytes) else None


class Disk(MemoryStore):
    """The disk of one machine.

    Attributes:
        full: whether writes are refused. unreadable: whether reads of single objects fail (scans do not).
        is_stalled: whether the store needs a pause, as RocksDB does while its compaction is far behind.
        reserve: how many more bytes a full disk takes in batches that free space.
        tampered: whether a record was removed behind the node's back.
        recovered: whether the next check finds the corrupt file readable again.
        ever: every object key that has been written.
        now: returns the virtual time.
        changed_ns: when each object and each entry of the metadata was last written, deleted or rolled back.
        away: called at each read of the request path; returns whether the object is on the medium alone.
        watch: called with the key of each object that a write has changed.
        audit: called for each object or metadata entry that a write has changed, with its family, its key, and its
            values before and after. A value is None if there is no intact one.
        giving_up: called with the start and end of a range of object keys, before it is deleted beside a corrupt file.
    """

    tampered = recovered = is_stalled = False

    def __init__(self) -> None:
        self.full = False
        self.reserve = 0
        self.unreadable = False
        self.now: Callable[[], int] = lambda: 0
        self.changed_ns: dict[bytes, int] = {}
        self.away: Callable[[], bool] = lambda: False
        self.watch: Callable[[bytes], None] = lambda _key: None
        self.audit: Audit | None = None
        self.giving_up: Callable[[bytes, bytes], None] = lambda _start, _end: None
        self._beneath: dict[bytes, bytes | None] = {}  # what discarding the corrupt file would uncover, sealed
        self._covered: list[tuple[int, bytes, bytes]] = []  # ranges deleted since it was found, by sequence number
        self.ever: set[bytes] = set()
        self._changed: set[bytes] = set()
        super().__init__()

    @property
    def pauses(self) -> bool:
        """See `Store`."""
        return self.is_stalled

    def get(self, key: bytes) -> bytes | None:
        """See `Store`."""
        if self.unreadable:
            raise StoreError("input/output error")
        return super().get(key)

    def peek(self, key: bytes) -> bytes | Place | None:
        """See `Store`."""
        return ON_DISK if key not in self.staged and self.away() else self.get(key)

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | StoreError | None]:
        """See `Store`."""
        if self.unreadable:
            return [StoreError("input/output error") for _ in keys]
        return super().get_many(keys)

    def _accept(self, changes: Iterable[tuple[Family, bytes, bytes | None]], *, counts: bool = False) -> int:
        changes = list(changes)
        if self.full and (changes or counts or self.staged):
            raise StoreError("no space left on device")
        if self.is_stalled and (changes or counts or self.staged):
            raise StoreBusyError("the store is stalling writes")
        objects = [*self.staged, *(key for family, key, _ in changes if family is Family.OBJECTS)]
        writes = self.writes
        sequence = super()._accept(changes, counts=counts)
        for key in objects:
            self.watch(key)
        if self.audit is not None and self.writes > writes:
            self._audit_last_write(self.audit)
        return sequence

    def _audit_last_write(self, audit: Audit) -> None:
        for family, key, before in self._undo[-1]:
            if family is Family.OBJECTS or family is Family.META:
                audit(family, key, _intact(key, before), _intact(key, self._stored[family].get(key)))

    def _set(self, family: Family, key: bytes, stored: bytes | None) -> None:
        if family is Family.OBJECTS:
            self.ever.add(key)
            self._changed.add(key)
        if family is not Family.MERKLE:
            self.changed_ns[key] = self.now()
        super()._set(family, key, stored)

    def take_changed(self) -> set[bytes]:
        """Return the object keys that were written or deleted since the last call."""
        changed, self._changed = self._changed, set()
        return changed

    # ---- syncs that take time

    @property
    def writes(self) -> int:
        """How many writes the store has accepted since it was opened, or has found unsynced then."""
        return self._synced + len(self._undo)

    @property
    def synced_writes(self) -> int:
        """How many of those are synced."""
        return self._synced

    def begin_sync(self) -> tuple[int, int]:
        """Return a mark for `end_sync`: what a sync that begins now will cover."""
        return len(self._undo), self._accepted_bytes

    def end_sync(self, mark: tuple[int, int]) -> int:
        """End a sync: what it covered is durable now. Return the sequence number up to which that is."""
        covered, self._synced_bytes = mark
        del self._undo[:covered]
        self._synced += covered
        return self._synced

    def lose_power(self, rng: Random | None) -> int:
        """Keep what was synced and, with *rng*, perhaps the first writes after it. Return how many writes are lost."""
        kept = rng.randint(0, len(self._undo)) if self._undo and rng and rng.random() < 0.5 else 0
        del self._undo[:kept]
        lost = len(self._undo)
        self._roll_back()
        self._covered.clear()  # stricter than a real disk: a node must not rely on what an earlier process has done
        self._accepted_bytes = self._synced_bytes
        return lost

    def lose_until(self, key: bytes) -> bool:
        """Lose the unsynced writes up to the first of the object *key*, but keep later ones. False: there is none.

        RocksDB does so if a power cut takes the end of one WAL and spares the next.
        """
        wrote = [any(change[:2] == (Family.OBJECTS, key) for change in before) for before in self._undo]
        if True not in wrote:
            return False
        later = self._undo[wrote.index(True) + 1 :]
        kept = [(family, found, self._stored[family].get(found)) for before in later for family, found, _ in before]
        self._undo.insert(0, kept)
        self._roll_back()
        return True

    def _roll_back(self) -> None:
        while self._undo:
            for change in self._undo.pop():
                self._set(*change)

    # ---- for checks, which see the content whatever faults there are

    def durable(self, key: bytes) -> bytes | None:
        """Return the object that a power loss now would leave for certain, or None. Raises CorruptRecordError."""
        return self.last_synced(Family.OBJECTS, key)

    def present(self, key: bytes) -> bytes | None:
        """Return the object as last written, synced or not, or None. Raises CorruptRecordError."""
        return self.last_written(Family.OBJECTS, key)

    def copies(self, key: bytes) -> list[tuple[bytes, bool]]:
        """Return the object as last written, and as a power loss would leave it if that is another one.

        Each is ``(data, certain)``: *certain* says whether it would survive a power loss. Corrupt objects are left out.
        """
        present = self._stored[Family.OBJECTS].get(key)
        synced = self._as_synced(Family.OBJECTS, key, present) if self._undo else present
        both = [(present, True)] if synced is present else [(present, False), (synced, True)]
        return [(data, sure) for stored, sure in both if stored and isinstance(data := try_unseal(key, stored), bytes)]

    def _as_synced(self, family: Family, key: bytes, present: bytes | None) -> bytes | None:
        for before in self._undo:
            for changed_family, changed, stored in before:
                if changed == key and changed_family is family:
                    return stored
        return present

    def last_synced(self, family: Family, key: bytes) -> bytes | None:
        """Return an entry of any family as a power loss now would leave it for certain, or None."""
        stored = self._as_synced(family, key, self._stored[family].get(key))
        return None if stored is None else unseal(key, stored)

    def last_written(self, family: Family, key: bytes) -> bytes | None:
        """Return an entry of any family as last written, or None."""
        stored = self._stored[family].get(key)
        return None if stored is None else unseal(key, stored)

    def context(self, key: bytes) -> dict[int, int] | None:
        """Return what the object as last written covers, as ``{actor: counter}``, or None if it is corrupt."""
        try:
            data = self.present(key)
            return {} if data is None else {actor: counter for actor, counter, _ in record_of(data).context}
        except CorruptRecordError, ValueError:
            return None

    def object_keys(self, start: bytes = b"", end: bytes | None = None) -> list[bytes]:
        """Return the object keys from *start* on and below *end*, in order."""
        keys = self._keys[Family.OBJECTS]
        return keys[bisect_left(keys, start) : None if end is None else bisect_left(keys, end)]

    def objects(self, start: bytes = b"", end: bytes | None = None) -> dict[bytes, bytes]:
        """Return the intact objects from the key *start* on and below *end*, as last written."""
        stored = self._stored[Family.OBJECTS]
        return {key: data for key in self.object_keys(start, end) if (data := _intact(key, stored[key])) is not None}

    # ---- corruption and copies

    def corrupt_record(self, key: bytes) -> bool:
        """Flip a bit of the object under *key*; return False if there is no intact object."""
        stored = self._stored[Family.OBJECTS].get(key)
        if stored is None or not isinstance(try_unseal(key, stored), bytes):
            return False
        self._flip_last_bit(key)
        return True

    def recover_record(self, key: bytes) -> None:
        """Take back a `corrupt_record`, as if a bad sector had become readable again."""
        self._flip_last_bit(key)

    def _flip_last_bit(self, key: bytes) -> None:
        stored = self._stored[Family.OBJECTS][key]
        self._stored[Family.OBJECTS][key] = stored[:-1] + bytes([stored[-1] ^ 1])

    def corrupt_trees(self) -> None:
        """Report a corrupt file that holds Merkle trees."""
        self._beneath = {}
        self.corrupt_files = [CorruptFile("000008.sst", Family.MERKLE, b"\0", b"\xff")]

    def contents(self) -> dict[bytes, bytes]:
        """Return all objects, sealed, for `corrupt_file` or for a comparison."""
        return dict(self._stored[Family.OBJECTS])

    def corrupt_file(self, older: dict[bytes, bytes], first: bytes = b"\0", last: bytes = b"\xff" * 9) -> None:
        """Report a corrupt file that holds all changes from key *first* to *last* since the `contents` *older*."""
        keys = sorted({*older, *self._stored[Family.OBJECTS]})
        self._beneath = {key: older.get(key) for key in keys if first <= key <= last}
        self._covered = []
        self.corrupt_files = [CorruptFile("000007.sst", Family.OBJECTS, first, last)]

    def write(self, batch: Batch) -> int:
        """See `Store`."""
        ops = batch.ops if self.corrupt_files else ()
        ranges = [(key, end.end) for family, key, end in ops if family is Family.OBJECTS and isinstance(end, Until)]
        for start, end in ranges:
            self.giving_up(start, end)
        sequence = self._write_from_reserve(batch) if self.full and batch.frees_space else super().write(batch)
        self._covered += [(sequence, start, end) for start, end in ranges]
        return sequence

    def recheck_files(self) -> None:
        """See `Store`."""
        if self.recovered:
            self.corrupt_files, self.recovered = [], False

    def _write_from_reserve(self, batch: Batch) -> int:
        size = sum(len(key) + (len(value) if isinstance(value, bytes) else 0) for _, key, value in batch.ops)
        if size < self.reserve and not self.staged:
            self.full, self.reserve = False, self.reserve - size
        try:
            return super().write(batch)
        finally:
            self.full = True

    def discard(self, file: CorruptFile) -> None:
        """See `Store`. Keys that no durable range deletion covers get their older values back."""
        for key, stored in self._beneath.items() if file in self.corrupt_files else ():
            if not any(sequence <= self._synced and start <= key < end for sequence, start, end in self._covered):
                self._set(Family.OBJECTS, key, stored)
        super().discard(file)

    def remove(self, key: bytes) -> None:
        """Remove the object under *key* behind the node's back."""
        self.tampered = True
        self._set(Family.OBJECTS, key, None)

    def drop_trees(self) -> None:
        """Delete checkpoints and journal, so that the next start builds the trees. The node must be down."""
        for key in list(self._keys[Family.MERKLE]):
            self._set(Family.MERKLE, key, None)

    def copy(self) -> Disk:
        """Return a copy of the disk with its present content, writes that are not synced included."""
        twin = copy.copy(self)
        twin.full = twin.unreadable = twin.tampered = twin.is_slow = False
        twin.capacity = None
        twin.away = lambda: False
        twin.audit = None
        twin.changed_ns = dict(self.changed_ns)
        twin.ever, twin._changed = set(self.ever), set()
        twin._stored = {family: dict(entries) for family, entries in self._stored.items()}
        twin._keys = {family: list(keys) for family, keys in self._keys.items()}
        twin._synced_bytes, twin._undo, twin.staged = self._accepted_bytes, [], StagedWrites()
        twin.corrupt_files, twin._beneath, twin._covered = list(self.corrupt_files), dict(self._beneath), []
        twin.sequence = twin._synced = 0
        twin._is_open = True
        return twin
