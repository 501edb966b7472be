from collections.abc import Callable, Generator
from typing import Any, Self

from typing_extensions import disjoint_base

from dynafast._ext.client.core import Core
from dynafast._ext.client.exchange import Steps

__all__ = ["IDLE_S", "RECEIVE_S", "Driver"]

IDLE_S: float
RECEIVE_S: float

@disjoint_base
class Driver[Call]:
    _core: Core
    _resolver: Callable[[list[bytes]], bytes] | None
    _wires: Any
    def __class_getitem__(cls, _call: object) -> type[Self]: ...
    def __init__(
        self, core: Core, resolver: Callable[[list[bytes]], bytes] | None, call_type: type, run_type: type
    ) -> None: ...
    def _begin(self, wires: Any) -> None: ...
    def _close(self) -> None: ...
    def _locked(self, function: Callable[[], object]) -> None: ...
    def run[T](self, begin: Callable[[Call], Generator[Any, Any, T] | Steps[T]], *, size: int = 0) -> T: ...
