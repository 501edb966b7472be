from collections.abc import Callable
from typing import Any, final

__all__ = ["DeliveredTags", "are_states", "changes_of"]

@final
class DeliveredTags:
    def __init__(self, size_max: int) -> None: ...
    def remember(self, key: bytes, tag: int) -> int: ...
    def next_keys(self, logged: dict[bytes, int], reading: set[bytes], count: int) -> list[bytes]: ...
    def deliver(
        self, logged: dict[bytes, int], keys: list[bytes], states: list[Any]
    ) -> list[tuple[bytes, list[Any]]]: ...

def are_states(states: list[Any]) -> bool: ...
def changes_of[Change](
    states: list[tuple[bytes, list[Any]]],
    cursor: bytes,
    change: type[Change],
    version: type,
    change_of: Callable[[bytes, list[Any], bytes], Change],
) -> list[Change]: ...
