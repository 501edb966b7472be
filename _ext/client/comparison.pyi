from collections.abc import Callable, Iterable
from typing import Any, final

__all__ = ["Comparison", "Rule", "has_mixed_keys"]

@final
class Rule:
    def __init__(
        self,
        check: Callable[[Any, Any], str | None] | None = None,
        fields: Iterable[tuple[str | int, str | int]] = (),
        parts: Callable[[Any, Any], Iterable[tuple[Any, Any, Any]]] | None = None,
        by_vars: tuple[bool, bool] = (False, False),
    ) -> None: ...

@final
class Comparison:
    def __init__(self, rule_for: Callable[[Any, Any], Rule], classes_max: int) -> None: ...
    def find_loss(self, put: object, read: object) -> tuple[str, Any, str] | None: ...

def has_mixed_keys(value: object) -> bool: ...
