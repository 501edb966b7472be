from collections.abc import Callable

from rocksdict import ColumnFamily, Rdict, WriteBatch
from typing_extensions import disjoint_base

from dynafast._ext.staging import StagedWrites
from dynafast.storage.interface import Batch, Family, Journal

__all__ = ["Committer"]

@disjoint_base
class Committer:
    sequence: int
    accepted_bytes: int
    staged: StagedWrites
    journal: Journal | None
    _database: Rdict
    _handles: dict[Family, ColumnFamily]
    _allowed: int
    @property
    def unsynced_bytes(self) -> int: ...
    def _add(self, batch: Batch, changes: WriteBatch) -> int: ...
    def _finish_sync(self, sync: Callable[[], object], covered_bytes: int) -> object: ...
    def _abandon(self) -> None: ...
    def commit(self) -> None: ...
    def _submit(
        self, add_more: Callable[[WriteBatch], int] | None, *, frees_space: bool = False, can_wait: bool = False
    ) -> int: ...
