"""One section of the cluster's settings: a map from names to values, in which the later change of a name wins.

A cleared name keeps a tombstone, so that a node which has missed the change cannot bring the value back. To stay
bounded, a section forgets its oldest tombstones, and raises its *floor* above their stamps. From then on, a row below
the floor that the section lacks counts as cleared.

A change that all members have confirmed is in every copy, so no floor removes it. A change that a node has missed is
lost only if that node sees `CLEARED_MAX_COUNT` / 2 later tombstones before it hears of the change.
"""

from collections.abc import Iterable
from typing import NamedTuple

from xxhash import xxh3_64_intdigest

from dynafast._ext.codec import dumps, loads
from dynafast.protocol.limits import CLEARED_MAX_COUNT
from dynafast.protocol.messages import SettingRow, WholeSection
from dynafast.storage.interface import Batch, Family, Store, entries, walk

# The key of a floor in `Family.META` is this prefix and the section. That of a row adds a slash and the row's name.
_PREFIX = b"settings/"
_END = b"settings0"


def row_key(section: str, name: bytes) -> bytes:
    """Return the key of a row in `Family.META`."""
    return _PREFIX + section.encode() + b"/" + name


class Version(NamedTuple):
    """What a name was set to, and when. The value None is a tombstone."""

    stamp: int
    value: bytes | None

    @property
    def rank(self) -> tuple[int, bool, bytes]:
        """Of two versions, the one with the higher rank wins. Equal stamps are decided alike on all nodes."""
        return self.stamp, self.value is None, self.value or b""


class Section:
    """This node's copy of one section.

    Attributes:
        values: the names that are set.
        floor: tombstones with a lower stamp are forgotten.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self.values: dict[bytes, bytes] = {}
        self.floor = 0
        self._versions: dict[bytes, Version] = {}
        self._hash = 0
        self._changes: dict[bytes, bytes | None] = {}
        self._unwritten: dict[bytes, None] = {}
        self._written_floor = 0

    @property
    def digest(self) -> int:
        """A hash that is equal for equal copies, and 0 for an empty one."""
        return self._hash ^ self.floor

    def next_stamp(self, name: bytes, time: int) -> int:
        """Return the stamp for a change of *name* at *time*. It wins over all that this copy has seen."""
        known = self._versions.get(name)
        return max(time, self.floor, 0 if known is None else known.stamp + 1)

    def whole(self) -> WholeSection:
        """Return all of this copy, for `merge_whole`."""
        return WholeSection(self.floor, [SettingRow(name, *version) for name, version in self._versions.items()])

    def merge(self, rows: Iterable[SettingRow]) -> None:
        """Take in single changes."""
        self._take(rows)
        self._raise_floor(self.floor)

    def merge_whole(self, other: WholeSection) -> None:
        """Take in all of another copy. What that lacks below its floor was cleared."""
        named = {row.name for row in other.rows}
        for name, version in list(self._versions.items()):
            if version.stamp < other.floor and name not in named:
                self._set(name, None)
        self._take(other.rows)
        self._raise_floor(max(self.floor, other.floor))

    def take_changes(self) -> dict[bytes, bytes | None]:
        """Return the names whose values have changed since the last call, with their values."""
        changes = self._changes
        self._changes = {}
        return changes

    def _take(self, rows: Iterable[SettingRow]) -> None:
        for name, stamp, value in rows:
            version = Version(stamp, value)
            known = self._versions.get(name)
            if stamp >= self.floor if known is None else version.rank > known.rank:
                self._set(name, version)

    def _raise_floor(self, floor: int) -> None:
        """Raise the floor to *floor*, or further if there are too many tombstones. Forget those below it."""
        if floor == self.floor == 0 and len(self._versions) - len(self.values) <= CLEARED_MAX_COUNT:
            return
        cleared = sorted((stamp, name) for name, (stamp, value) in self._versions.items() if value is None)
        if len(cleared) > CLEARED_MAX_COUNT:
            last_forgotten, _ = cleared[-CLEARED_MAX_COUNT // 2 - 1]
            floor = max(floor, last_forgotten + 1)
        self.floor = floor
        for stamp, name in cleared:
            if stamp < floor:
                self._set(name, None)

    def _set(self, name: bytes, version: Version | None) -> None:
        if (known := self._versions.pop(name, None)) is not None:
            self._hash ^= xxh3_64_intdigest(dumps([name, *known]))
        if version is not None:
            self._versions[name] = version
            self._hash ^= xxh3_64_intdigest(dumps([name, *version]))
        self._unwritten[name] = None
        value = None if version is None else version.value
        if value == self.values.get(name):
            return
        self._changes[name] = value
        if value is None:
            del self.values[name]
        else:
            self.values[name] = value

    # ---- on disk

    @property
    def is_written(self) -> bool:
        """Whether the store has accepted all of this copy."""
        return not self._unwritten and self._written_floor == self.floor

    def write(self, store: Store) -> None:
        """Write what the store lacks, as one batch. Raises StoreError."""
        if self.is_written:
            return
        batch = Batch()
        batch.put(Family.META, _PREFIX + self.name.encode(), dumps(self.floor))
        for name in self._unwritten:
            if name in self._versions:
                batch.put(Family.META, row_key(self.name, name), dumps(list(self._versions[name])))
            else:
                batch.delete(Family.META, row_key(self.name, name))
        store.write(batch)
        self._note_written()

    def _note_written(self) -> None:
        self._unwritten = {}
        self._written_floor = self.floor

    @classmethod
    def load_all(cls, store: Store) -> dict[str, Section]:
        """Return the sections in a store, by their names. Raises StoreError."""
        sections: dict[str, Section] = {}
        for page in walk(store, Family.META, _PREFIX, _END, limit=1000):
            for key, data in entries(page):
                title, is_row, name = key.removeprefix(_PREFIX).partition(b"/")
                section = sections.setdefault(title.decode(), cls(title.decode()))
                if is_row:
                    section._set(name, Version(*loads(data)))
                else:
                    section.floor = loads(data)
        for section in sections.values():
            section.take_changes()
            section._note_written()
        return sections
