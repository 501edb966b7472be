from collections.abc import Callable
from typing import Any, TypeVar, final

__all__ = ["DeliveredTags", "are_states", "changes_of"]

_Change = TypeVar("_Change")

@final
class DeliveredTags:
    def __init__(self, size_max: int) -> None: ...
    def remember(self, key: bytes, tag: int) -> int: ...
    def next_keys(self, logged: dict[bytes, int], reading: set[bytes], count: int) -> list[bytes]: ...
    def deliver(
        self, logged: dict[bytes, int], keys: list[bytes], states: list[Any]
    ) -> list[tuple[bytes, list[Any]]]: ...

def are_states(states: list[Any]) -> bool: ...
def changes_of(
    states: list[tuple[bytes, list[Any]]],
    cursor: bytes,
    change: type[_Change],
    version: type,
    change_of: Callable[[bytes, list[Any], bytes], _Change],
) -> list[_Change]: ...
