"""The tables in a copy of a cluster's atomic items, such as an export: their blueprints, and their committed items.

The copy need not be a snapshot, nor have any order. Its index entries are not used. Like the cluster, it may hold
whatever a token with a prefix has written, so one table's data is never taken for another's.
"""

from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple

from dynafast.dynamodb import layout
from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.data.envelope import Lock
from dynafast.dynamodb.data.values import item_size, normal_item
from dynafast.dynamodb.errors import ApiError
from dynafast.dynamodb.items.locks import Register
from dynafast.dynamodb.requests import rules
from dynafast.dynamodb.restore import Blueprint
from dynafast.dynamodb.steps import Address
from dynafast.dynamodb.tables import catalog
from dynafast.dynamodb.tables.integrity import MALFORMED
from dynafast.dynamodb.tables.schema import Sized, Table

Rows = Callable[[], Iterable[tuple[Address, bytes]]]  # each call reads the copy again
Changes = Iterable[tuple[Address, bytes | None]]  # rows that were written, or with None deleted


@dataclass(slots=True)
class SavedTable:
    """One table of a copy.

    Attributes:
        prefix: that of its keys.
        blueprint: None if the copy has its items, but not its catalog record.
        problem: why it cannot be restored.
        is_orphan: whether the copy's catalog has no such table: it was created or deleted during the copy.
        strays: how many items the copy has of other tables that have had this name, and were not known as deleted.
        undecided: how many items are locked by a transaction that the copy does not show as committed.
    """

    prefix: str = ""
    blueprint: Blueprint | None = None
    problem: str | None = None
    is_orphan: bool = False
    strays: int = 0
    undecided: int = 0


class SavedItem(NamedTuple):
    """The envelope of an item, under its name in a table."""

    table: str
    name: bytes
    value: bytes


class SavedTables:
    """Surveys a copy, in one pass, or two if it has locks. Memory grows only with its tables and locks.

    Attributes:
        tables: by name.
    """

    def __init__(self, rows: Rows) -> None:
        self.tables: dict[str, SavedTable] = {}
        self._rows = rows
        self._dropped: set[str] = set()
        self._committed: set[tuple[Address, str]] = set()
        counts: dict[str, dict[str, int]] = defaultdict(lambda: defaultdict(int))
        locks: list[tuple[layout.Shard, Address, str]] = []
        for address, value in rows():
            if address.key == catalog.KEY:
                self._add_record(address.name.decode(errors="replace"), value)
            elif (shard := layout.shard_of(address.key)) is not None and shard.kind == layout.ITEMS:
                counts[shard.table][shard.prefix] += 1
                with suppress(ApiError, *MALFORMED):  # `item` reports it
                    if value.startswith(envelope.LOCK) and isinstance(held := envelope.decode(value), Lock):
                        locks.append((shard, held.register, held.attempt))
        for name, by_prefix in counts.items():
            self._add_counts(name, by_prefix)
        registers = {register for _, register, _ in locks}
        for address, value in rows() if registers else ():
            with suppress(ApiError):
                if address in registers and (register := Register.decode(value)).committed:
                    self._committed.add((address, register.attempt))
        for shard, at, attempt in locks:
            if (table := self.tables.get(shard.table)) is not None and table.prefix == shard.prefix:
                table.undecided += (at, attempt) not in self._committed

    def _add_record(self, name: str, value: bytes) -> None:
        try:
            record = catalog.checked(name, value)
            self._dropped.update(prefix for one in record.dropped for prefix, _ in one["spaces"])
            if record.table is not None:
                self.tables[name] = SavedTable(record.table["prefix"], Blueprint.defined(record.table))
        except (ApiError, *MALFORMED) as error:
            self.tables[name] = SavedTable(problem=f"its definition in the export cannot be read: {error}")

    def _add_counts(self, name: str, by_prefix: dict[str, int]) -> None:
        alive = {
            prefix: count for prefix, count in by_prefix.items() if f"{prefix}{layout.ITEMS}/" not in self._dropped
        }
        if name in self.tables:
            self.tables[name].strays = sum(alive.values()) - alive.get(self.tables[name].prefix, 0)
        elif len(alive) == 1:
            self.tables[name] = SavedTable(next(iter(alive)), is_orphan=True)
        elif alive:
            problem = "the export has items of several such tables, and no definition"
            self.tables[name] = SavedTable(problem=problem, is_orphan=True)

    def items(self, names: Container[str]) -> Iterator[SavedItem]:
        """Read the copy again, and yield the envelopes of some tables."""
        for address, value in self._rows():
            if (table := self._owner(address, names)) is not None:
                yield SavedItem(table, address.name, value)

    def deletions(self, changes: Changes, names: Container[str]) -> Iterator[tuple[str, bytes]]:
        """Yield the table and the name of each item of some tables that is absent after the changes.

        The envelope of a deleted item may stay for a while, with receipts or stream records.
        """
        for address, value in changes:
            if (table := self._owner(address, names)) is None:
                continue
            try:
                is_absent = self._committed_item(value) is None
            except (ApiError, *MALFORMED):  # `item` reports it
                continue
            if is_absent:
                yield table, address.name

    def _owner(self, address: Address, names: Container[str]) -> str | None:
        """Return which of some tables has an item at an address, if one has."""
        shard = layout.shard_of(address.key)
        if shard is None or shard.kind != layout.ITEMS or shard.table not in names:
            return None
        return shard.table if shard.prefix == self.tables[shard.table].prefix else None

    def _committed_item(self, value: bytes | None) -> Sized | None:
        held = envelope.decode(value)
        return (self.outcome(held) if isinstance(held, Lock) else held).item

    def item(self, saved: SavedItem, table: Table) -> Sized | None:
        """Return the item in an envelope, if it has one. Raises ValueError unless it is valid and fits *table*."""
        try:
            found = self._committed_item(saved.value)
            if found is None:
                return None
            attributes = normal_item(found.attributes)
            name = table.key.name_of(rules.key_of(table, attributes))
        except (ApiError, *MALFORMED) as error:
            raise ValueError(str(error)) from error
        if name != saved.name:
            raise ValueError("it was stored under another key than the table gives it")
        return Sized(attributes, item_size(attributes))

    def outcome(self, lock: Lock) -> envelope.State:
        """Return the state of a locked item: the new one only if the copy shows that its transaction has committed."""
        return lock.new if (lock.register, lock.attempt) in self._committed else lock.old
