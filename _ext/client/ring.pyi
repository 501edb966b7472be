from typing import Any, final

__all__ = ["RingMap"]

@final
class RingMap:
    version: int
    addresses: tuple[str, ...]
    dead: frozenset[str]
    named: dict[str, str]
    def __init__(self, result: Any) -> None: ...
    @property
    def partitions(self) -> int: ...
    def partition(self, key: bytes) -> int: ...
    def serving(self, key: bytes) -> tuple[str, ...]: ...
