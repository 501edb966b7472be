from collections.abc import Callable, Iterable, Sequence
from typing import Any, final

from typing_extensions import disjoint_base

__all__ = ["Done", "Found", "Receipted", "Request", "Response", "Written", "hello", "read_hello", "read_listed"]

type _Row = tuple[int, int, int, bytes, bytes, int]
type _Receipt = tuple[int, int, int, int, int, bool, bool]

@final
class Request:
    op: int
    fields: tuple[object, ...]
    options: dict[str, object] | None
    timed: bool
    repeat: bool
    settles: bool
    first_sent: int
    rank: int
    preferred: Request | None
    def __init__(
        self,
        op: int,
        fields: tuple[object, ...] = (),
        options: dict[str, object] | None = None,
        *,
        timed: bool = False,
        result: type[Response] | None = None,
        resolver: Callable[[list[bytes]], bytes] | None = None,
    ) -> None: ...

@disjoint_base
class Response:
    degraded: bool

@final
class Done(Response):
    result: Any
    def __init__(self, result: Any) -> None: ...

@disjoint_base
class Receipted(Response):
    context: bytes | None
    def _receipt(self) -> _Receipt: ...
    def _flags(self) -> int: ...
    def _told(self) -> int: ...

@disjoint_base
class Found(Receipted):
    resolver: Callable[[list[bytes]], bytes] | None
    _count: int
    _sole: bytes | None
    def _fill(
        self,
        versions: Iterable[Sequence[Any]],
        context: bytes | None,
        receipt: Sequence[Any],
        resolver: Callable[[list[bytes]], bytes] | None = None,
    ) -> None: ...
    def _rows(self) -> tuple[_Row, ...]: ...
    def _size(self) -> int: ...

@disjoint_base
class Written(Receipted):
    live: int
    @property
    def dot(self) -> tuple[int, int]: ...
    @property
    def time(self) -> int: ...
    def _fill(
        self, dot: tuple[int, int], time: int, live: int, context: bytes | None, receipt: Sequence[Any]
    ) -> None: ...

def hello(cluster: bytes | None, token: str | None) -> list[Any]: ...
def read_hello(item: list[Any]) -> tuple[bytes, int, int]: ...
def read_listed[FoundT: Found](
    rows: list[Any], kind: type[FoundT], receipt: Sequence[Any], resolver: Callable[[list[bytes]], bytes] | None
) -> list[tuple[bytes, FoundT]]: ...
