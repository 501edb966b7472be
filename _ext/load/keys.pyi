from array import array
from typing import final

__all__ = ["DISTRIBUTIONS", "Keys"]

DISTRIBUTIONS: dict[str, int]

@final
class Keys:
    records: int
    size_min: int
    size_max: int
    def __new__(
        cls,
        distribution: str,
        records: int,
        *,
        size_min: int = 100,
        size_max: int = 100,
        theta: float = 0.99,
        seed: int = 0,
        stride: int = 1,
        offset: int = 0,
        prefix: bytes = b"key-",
        items: int = 0,
        counters: bool = False,
    ) -> Keys: ...
    @property
    def extent(self) -> int: ...
    def draw(self, count: int) -> array[int]: ...
    def draw_ranks(self, count: int) -> array[int]: ...
    def key(self, number: int) -> bytes: ...
    def value(self, number: int) -> bytes: ...
    def is_right(self, number: int, value: bytes) -> bool: ...
