from typing import Self, final

__all__ = ["Glob"]

@final
class Glob:
    def __new__(cls, pattern: bytes) -> Self: ...
    def fullmatch(self, name: bytes) -> bool: ...
