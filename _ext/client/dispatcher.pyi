from collections.abc import Callable, Generator
from typing import Any, Self, final

from typing_extensions import disjoint_base

from dynafast._ext.client.core import Core
from dynafast._ext.client.exchange import Steps
from dynafast._ext.client.limiter import Slot

__all__ = ["Dispatcher", "Running"]

@final
class Running(Slot):
    def cancel(self) -> None: ...

@disjoint_base
class Dispatcher[Call]:
    _core: Core
    _loop: Any
    def __class_getitem__(cls, _call: object) -> type[Self]: ...
    def __init__(
        self, core: Core, resolver: Callable[[list[bytes]], bytes] | None, call_type: type, run_type: type
    ) -> None: ...
    def start(
        self,
        begin: Callable[[Call], Generator[Any, Any, Any] | Steps[Any]],
        done: Callable[[Any, BaseException | None], object],
        size: int = 0,
    ) -> Running: ...
    async def run[T](self, begin: Callable[[Call], Generator[Any, Any, T] | Steps[T]], *, size: int = 0) -> T: ...
    def _close(self) -> None: ...
    def _reopen(self) -> None: ...
    def _turn(self) -> None: ...
    def _ring(self) -> None: ...
    def _changed(self) -> None: ...
