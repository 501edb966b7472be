from collections.abc import Callable
from typing import Any, TypeVar, final

from typing_extensions import disjoint_base

from dynafast._ext.client.core import Core
from dynafast._ext.client.limiter import Slot
from dynafast.client.calls import Call, CallSteps
from dynafast.client.loops import Loop

__all__ = ["Dispatcher", "Running"]

_T = TypeVar("_T")

@final
class Running(Slot):
    def cancel(self) -> None: ...

@disjoint_base
class Dispatcher:
    _core: Core
    _loop: Loop | None
    def __init__(
        self, core: Core, resolver: Callable[[list[bytes]], bytes] | None, call_type: type, run_type: type
    ) -> None: ...
    def start(
        self,
        begin: Callable[[Call], CallSteps[Any]],
        done: Callable[[Any, BaseException | None], object],
        size: int = 0,
    ) -> Running: ...
    async def run(self, begin: Callable[[Call], CallSteps[_T]], *, size: int = 0) -> _T: ...
    def _close(self) -> None: ...
    def _reopen(self) -> None: ...
    def _turn(self) -> None: ...
    def _ring(self) -> None: ...
    def _changed(self) -> None: ...
