from collections.abc import Callable
from typing import final

from dynafast._ext.data.hints import Hints
from dynafast._ext.data.index import ExpiryIndex
from dynafast._ext.data.record import Record
from dynafast._ext.data.records import Records
from dynafast._ext.data.trees import Trees

STEP_COST: int
HOLDS_NOTHING: int
HOLDS_SAME: int
HOLDS_OTHER: int
HOLDS_HINT: int

@final
class GarbageCollector:
    def __init__(self, records: Records, hints: Hints, trees: Trees) -> None: ...
    @property
    def reaped(self) -> dict[bytes, tuple[int, tuple[int, ...] | None]]: ...
    @property
    def over(self) -> int: ...
    @property
    def index(self) -> ExpiryIndex: ...
    def sweep(self, now: int, offer: Callable[[bytes, Record, int], int], budget: int = ...) -> bool: ...
    def review(
        self,
        after: bytes,
        now: int,
        offer: Callable[[bytes, Record, int], int],
        unlisted: Callable[[int], None] | None = ...,
    ) -> bytes | None: ...
    def keys_to_sweep(self, now: int) -> list[bytes]: ...
    def keys_to_review(self, after: bytes) -> list[bytes]: ...
    def read(self, object_key: bytes) -> Record | None: ...
    def compare(self, object_key: bytes, digest: int) -> int: ...
    def reap(self, object_key: bytes, digest: int, actors: tuple[int, ...] | None = ...) -> bool: ...
