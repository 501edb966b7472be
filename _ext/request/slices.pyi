from typing import final

__all__ = ["Span"]

@final
class Span:
    def __init__(self, key: bytes, start: bytes, stop: bytes | None, reverse: bool, limit: int, size: int) -> None: ...
