from collections.abc import Callable, Sequence
from threading import Thread
from typing import final

from dynafast._ext.request.coordinator import Coordinator
from dynafast._ext.storage.lookup import Lookup
from dynafast.errors import StoreError

__all__ = ["JOIN_S", "THREADS", "THREADS_MAX", "ReaderPool"]

THREADS: int
THREADS_MAX: int
JOIN_S: float

@final
class ReaderPool:
    def __init__(
        self, get_many: Callable[[Sequence[bytes]], list[bytes | StoreError | None]], lookup: Lookup | None = None
    ) -> None: ...
    @property
    def done(self) -> int: ...
    @property
    def busy(self) -> int: ...
    @property
    def threads(self) -> list[Thread]: ...
    def begin(self, core: Coordinator) -> None: ...
    def end(self, core: Coordinator) -> None: ...
    def close(self) -> None: ...
