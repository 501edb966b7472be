"""Index entries. An entry is written before the item that names its mark, and counts only while the item does.

So a gateway that dies can leave a surplus entry, but never a missing one. An entry holds the name of its item, and the
version that the write of the item requires. A transaction writes its entries between its locks and its commit.
"""

from collections.abc import Iterable
from typing import NamedTuple

from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.data.envelope import Lock, State
from dynafast.dynamodb.steps import Address, Context, Operation, Read, Write, perform, together, try_all
from dynafast.dynamodb.tables.schema import Index, Table
from dynafast.errors import LimitError

FORMAT = b"DE1"
MARK_SIZE = 8
_NAME = len(FORMAT) + 8


class Entry(NamedTuple):
    """An index entry: the item that it points to, the version that its writer had read, and its mark."""

    item: Address
    version: int
    mark: str

    @classmethod
    def decode(cls, table: Table, name: bytes, value: bytes) -> Entry:
        """Return the entry that is stored under a name."""
        if not value.startswith(FORMAT):
            raise envelope.unknown_format("An index entry")
        version = int.from_bytes(value[len(FORMAT) : _NAME])
        return cls(table.space.address(value[_NAME:]), version, name[-MARK_SIZE:].hex())


def mark(context: Context, table: Table, name: bytes, old: State, new: State) -> tuple[list[Address], list[Address]]:
    """Give *new* its marks. Return the entries that it needs written, and those that only *old* names."""
    added, obsolete = [], []
    for index in table.indexes.values():
        old_mark = old.marks.get(index.id)
        was = index.place(old.item.attributes, name) if old.item and old_mark else None
        place = index.place(new.item.attributes, name) if new.item and index.covers(new.item.attributes) else None
        if was and old_mark:
            if was == place:
                new.marks[index.id] = old_mark
                continue
            obsolete.append(index.space.address(was + bytes.fromhex(old_mark)))
        if place:
            new_mark = context.random.randbytes(MARK_SIZE)
            new.marks[index.id] = new_mark.hex()
            added.append(index.space.address(place + new_mark))
    return added, obsolete


def write_indexed(write: Write, entries: list[Address]) -> Operation[int | None]:
    """Write the new entries of an item, then perform its conditional *write* and return the result."""
    if entries:
        write.version = write.version or (yield envelope.placeholder(write.address))
        if write.version is None:
            return None
        yield from add(entries, write.address, write.version)
    try:
        version: int | None = yield write
    except LimitError:
        yield from discard(entries)
        raise
    if version is None and entries:
        yield from discard(entries)
    return version


def add(entries: list[Address], item: Address, version: int) -> Operation[None]:
    """Write entries for the state that will replace *version* of an item."""
    value = FORMAT + version.to_bytes(8) + item.name
    yield from together(perform(Write(entry, value, None)) for entry in entries)


def discard(entries: Iterable[Address]) -> Operation[None]:
    """Delete entries that no item will name again. What fails is left to the janitor."""
    return try_all(Write(entry, None, None) for entry in entries)


def sweep(context: Context, index: Index, address: Address, entry: Entry) -> Operation[None]:
    """Delete an entry if its item does not name it and never will."""
    value, version = yield Read(entry.item)
    held = envelope.decode(value)
    if (
        isinstance(held, State)
        and version == entry.version
        and not (yield from fence(context, entry.item, held, version))
    ):
        held = envelope.decode((yield Read(entry.item))[0])  # somebody wrote first, perhaps the entry's writer
    if entry.mark not in marks_of(held, index):
        yield Write(address, None, None)


def marks_of(held: State | Lock, index: Index) -> list[str | None]:
    """Return the marks that an item names, or may name once its transaction is decided."""
    return [state.marks.get(index.id) for state in ((held.old, held.new) if isinstance(held, Lock) else (held,))]


def fence(context: Context, address: Address, state: State, version: int) -> Operation[bool]:
    """Rewrite an item unchanged, so that a late writer fails. Return False if somebody else wrote first."""
    return (yield envelope.store(address, state, version, context.time())) is not None
