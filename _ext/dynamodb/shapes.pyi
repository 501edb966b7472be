import re
from collections.abc import Callable
from typing import Any

from typing_extensions import disjoint_base

__all__ = ["FAULTS_MAX", "Shape"]

FAULTS_MAX: int

@disjoint_base
class Shape:
    def __init__(
        self,
        model: dict[str, Any],
        types: tuple[type, ...],
        pattern: re.Pattern[str] | None,
        members: dict[str, Shape | None],
        inner: Shape | None,
        further: Callable[[Any], list[Any]] | None,
        wrong_type: Callable[[object, str], Exception],
    ) -> None: ...
    def faults(self, value: object) -> list[tuple[Any, str, bool, tuple[str, ...]]] | None: ...
