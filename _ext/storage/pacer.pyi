from collections.abc import Iterable
from typing import final

__all__ = ["Pacer"]

@final
class Pacer:
    def __init__(self, threads: Iterable[int]) -> None: ...
    def allow(self, share: float) -> None: ...
