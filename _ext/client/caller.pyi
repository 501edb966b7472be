from collections.abc import Callable, Iterable, Sequence
from datetime import timedelta
from typing import Any, TypeVar

from typing_extensions import disjoint_base

from dynafast._ext.client.core import Core
from dynafast._ext.client.exchange import Batch, Exchange
from dynafast._ext.client.messages import Done, Found, Response, Written

__all__ = ["Caller"]

_A = TypeVar("_A", bound=Response)
_F = TypeVar("_F", bound=Found)
_W = TypeVar("_W", bound=Written)

@disjoint_base
class Caller:
    _core: Core
    _deadline: float
    _owner: Any
    _resolver: Callable[[list[bytes]], bytes] | None
    def __init__(self, core: Core, owner: Any, resolver: Callable[[list[bytes]], bytes] | None = None) -> None: ...
    def _limit(self, timeout: float | timedelta | None) -> None: ...
    def _reading(self, result: type[_F], key: bytes | str, options: dict[str, object]) -> Exchange[_F]: ...
    def _writing(
        self,
        result: type[_W],
        key: bytes | str,
        value: bytes | str | None,
        context: bytes | None,
        options: dict[str, object],
        id: bytes | None,
    ) -> Exchange[_W]: ...
    def _changing(
        self, key: bytes | str, action: str, argument: object, options: dict[str, object], id: bytes | None = None
    ) -> Exchange[Done]: ...
    def reading_for_update(self, key: bytes | str) -> Exchange[Done]: ...
    def reading_range(self, key: bytes, options: dict[str, object]) -> Exchange[Done]: ...
    def _together(self, begin: Callable[..., Exchange[_A]], requests: Iterable[tuple[Any, ...]]) -> Batch[_A]: ...
    def _writing_all(
        self,
        result: type[_W],
        writes: Sequence[tuple[bytes, bytes | None, bytes | None]],
        options: dict[str, object],
    ) -> Batch[_W]: ...
