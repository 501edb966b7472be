from collections.abc import Callable, Iterable
from typing import final

from dynafast._ext.request.coordinator import Coordinator

__all__ = ["Prefetch"]

@final
class Prefetch:
    def __init__(self, table: Coordinator, keys: Iterable[bytes], done: Callable[[], None]) -> None: ...
    def start(self) -> None: ...
