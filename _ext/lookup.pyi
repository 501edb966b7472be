from collections.abc import Callable
from typing import Any, final

from dynafast.storage.interface import Place

__all__ = ["Lookup"]

@final
class Lookup:
    get: Callable[[bytes], Any]
    key_may_exist: Callable[..., Any]
    def __init__(
        self, staged: dict[bytes, bytes], on_disk: Place, failed: Callable[[Exception], Exception]
    ) -> None: ...
    @property
    def lookups(self) -> int: ...
    @property
    def waited(self) -> int: ...
    @property
    def deferred(self) -> int: ...
    def glance(self, key: bytes) -> bytes | Place | None: ...
