from typing import Self, final

from typing_extensions import disjoint_base

from dynafast.errors import NotReachedError

__all__ = ["CALLS_MAX_BYTES", "CALLS_MAX_COUNT", "URGENT", "Limiter", "Slot"]

CALLS_MAX_COUNT: int
CALLS_MAX_BYTES: int
URGENT: int

@disjoint_base
class Slot:
    waiting: bool
    failure: NotReachedError | None
    def __new__(cls, size: int = 0) -> Self: ...

@final
class Limiter:
    def __new__(cls, patience_s: float) -> Self: ...
    def enter(self, slot: Slot, now: float) -> None: ...
    def resume(self, slot: Slot) -> None: ...
    def leave[S: Slot](self, slot: S, now: float, succeeded: bool) -> list[S]: ...
