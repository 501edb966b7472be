"""What a view needs from a codec."""

from collections.abc import Callable
from typing import Generic, TypeVar

from dynafast._ext.client.arguments import as_bytes

_T = TypeVar("_T")


class Format(Generic[_T]):
    """How a view stores its values."""

    def __init__(self, encode: Callable[[_T], bytes | str], decode: Callable[[bytes], _T]) -> None:
        self._encode, self.decode = encode, decode

    def encode(self, value: _T) -> bytes:
        """Return a value as the cluster stores it."""
        return as_bytes(self._encode(value), "the result of the codec's encode function")

    def rewrite(self, _stored: list[bytes], values: list[_T], change: Callable[[list[_T]], _T], /) -> bytes:
        """Return the bytes that replace the stored ones: what *change* makes of their decoded *values*."""
        return self.encode(change(values))
