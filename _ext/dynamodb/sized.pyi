from typing import Any

from orjson import Fragment
from typing_extensions import disjoint_base

__all__ = ["PARSED_MAX", "Sized", "checked_json", "forget_parsed", "item_in"]

PARSED_MAX: int

@disjoint_base
class Sized:
    size: int
    attributes: dict[str, dict[str, Any]]
    json: bytes
    shown: dict[str, dict[str, Any]] | Fragment
    def __init__(self, attributes: dict[str, Any] | bytes, size: int) -> None: ...

def forget_parsed() -> None: ...
def item_in(value: bytes) -> Sized | None: ...
def checked_json(stored: bytes) -> bytes: ...
