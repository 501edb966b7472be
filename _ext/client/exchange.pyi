from collections.abc import Generator, Sequence
from typing import Any, Self, final

from typing_extensions import disjoint_base

from dynafast._ext.client.core import Core, Turn
from dynafast._ext.client.link import Ticket
from dynafast._ext.client.messages import Request, Response
from dynafast.errors import DynafastError

__all__ = ["Batch", "Exchange", "PagedBatch", "Steps", "Wait", "advance", "has_silent_home"]

ALWAYS_LISTED: tuple[str, ...]

@disjoint_base
class Wait:
    until: float
    ticket: Ticket | Turn | None
    @property
    def settled(self) -> bool: ...
    def __init__(self, until: float, ticket: Ticket | Turn | None) -> None: ...
    def left_s(self, core: Core) -> float: ...

@disjoint_base
class Steps[R](Wait):
    @classmethod
    def __class_getitem__(cls, _answer: object) -> type[Self]: ...
    def __iter__(self) -> Generator[Wait, Any, R]: ...
    def close(self) -> None: ...

@final
class Exchange[A: Response](Steps[A]):
    has_second_try: bool
    is_second_try: bool
    def __init__(
        self,
        core: Core,
        request: Request,
        deadline: float,
        owner: object,
        *,
        key: bytes | None = None,
        effect: bool = False,
        only: str | None = None,
        sloppy_range: bool = False,
    ) -> None: ...

@disjoint_base
class Batch[A: Response](Steps[list[A | DynafastError]]):
    def __init__(self, core: Core, exchanges: Sequence[Exchange[A] | DynafastError]) -> None: ...

@final
class PagedBatch[A: Response](Batch[A]):
    def __init__(self, core: Core, exchanges: Sequence[Exchange[A]]) -> None: ...

def has_silent_home(core: Core, key: bytes) -> bool: ...
def advance[S, T](steps: Generator[S, Any, T] | Steps[T]) -> S | Wait | T: ...
