"""What a view needs from a codec."""

from collections.abc import Callable

from dynafast._ext.client.arguments import as_bytes


class Format[T]:
    """How a view stores its values."""

    def __init__(self, encode: Callable[[T], bytes | str], decode: Callable[[bytes], T]) -> None:
        self._encode, self.decode = encode, decode

    def encode(self, value: T) -> bytes:
        """Return a value as the cluster stores it."""
        return as_bytes(self._encode(value), "the result of the codec's encode function")

    def may_hide_fields(self, _data: bytes, /) -> bool:
        """Whether the stored value that a value with this encoding replaces may have fields that the format hides."""
        return False

    def replace(self, _stored: list[bytes], data: bytes, /) -> bytes:
        """Return the bytes with which a finished value, which is encoded as *data*, replaces the *stored* ones."""
        return data

    def rewrite(self, _stored: list[bytes], values: list[T], change: Callable[[list[T]], T], /) -> bytes:
        """Return the bytes that replace the stored ones: what *change* makes of their decoded *values*."""
        return self.encode(change(values))
