"""The body of a request: decompressed and parsed within bounds.

Parsed JSON can take thirty times the memory of its text, so its values are counted first. The items of a batch or a
transaction may have more values than the gateway parses at once: those stay text, and are parsed one at a time.
"""

import re
import zlib
from typing import Any, NamedTuple

import orjson

from dynafast._ext.dynamodb.bodies import count_values
from dynafast.dynamodb import errors
from dynafast.dynamodb.data.values import DEPTH_MAX, ITEM_MAX

BODY_MAX = 16 * 2**20  # as at Amazon; before and after decompression
VALUES_MAX = 2 * ITEM_MAX  # see `count_values`
STREAMS_MAX = 1024  # concatenated in a compressed body

_ENCODINGS = (b"gzip", b"x-gzip", b"deflate")
_GZIP_OR_ZLIB = 32 + zlib.MAX_WBITS
_FEW_VALUES = 2**14
_ITEMS_MAX = 100  # of a batch or a transaction
_WITH_ITEMS = ("BatchWriteItem", "TransactWriteItems")


class UnparsedItem(dict[str, Any]):
    """Stands for the ``Item`` of a request. As a map it only identifies the text, for a transaction's fingerprint."""

    def __init__(self, text: bytes) -> None:
        super().__init__(text=orjson.Fragment(text))
        self._text = text

    def parse(self) -> dict[str, Any]:
        """Return the item as it was sent."""
        _check_count(count_values(self._text))
        item: dict[str, Any] = _loads(self._text)
        return item


def too_large() -> errors.ApiError:
    """Return the error for a body beyond `BODY_MAX`."""
    return errors.RequestTooLarge(f"The request is larger than {BODY_MAX} bytes")


class Inflater:
    """Decompresses a body piece by piece, and never produces much more than `BODY_MAX`."""

    def __init__(self, encoding: bytes) -> None:
        if encoding not in _ENCODINGS:
            raise errors.SerializationError("Unsupported Content-Encoding: use gzip or deflate")
        self._stream, self._streams = zlib.decompressobj(_GZIP_OR_ZLIB), 1
        self._received = self._produced = 0

    def feed(self, data: bytes, *, last: bool) -> bytes:
        """Return what the next piece decompresses to."""
        self._received += len(data)
        pieces = []
        while data:
            if self._stream.eof:
                self._stream, self._streams = zlib.decompressobj(_GZIP_OR_ZLIB), self._streams + 1
            if self._streams > STREAMS_MAX:
                raise errors.SerializationError(f"The request has more than {STREAMS_MAX} compressed streams")
            try:
                pieces.append(self._stream.decompress(data, BODY_MAX + 1 - self._produced))
            except zlib.error as error:
                raise errors.SerializationError(f"The request does not match its Content-Encoding: {error}") from None
            self._produced += len(pieces[-1])
            if max(self._received, self._produced) > BODY_MAX:
                raise too_large()
            data = self._stream.unused_data
        if last and not self._stream.eof:
            raise errors.SerializationError("The compressed request is truncated")
        return b"".join(pieces)


def _check_count(count: int) -> None:
    if count > VALUES_MAX:
        raise errors.ValidationError(
            f"Item size has exceeded the maximum allowed size: the request has more than {VALUES_MAX} values "
            "in one item, or outside its items"
        )


def _loads(text: bytes) -> Any:
    try:
        return orjson.loads(text)
    except orjson.JSONDecodeError as error:  # also for more than 1,024 levels of nesting
        raise errors.SerializationError(f"The request is not valid JSON: {error}") from None


def _content(depth: int) -> bytes:
    """Return a pattern for what an object or array holds, with so many levels inside. It never backtracks."""
    nested = rb"|[\[{]%b[\]}]" % _content(depth - 1) if depth else b""
    return rb'(?:[^"\[\]{}]++|"[^"\\]*+(?:\\.[^"\\]*+)*+"%b)*+' % nested


# The members that hold attributes. Matching them all keeps an attribute that is named Item from being taken for one.
# If no item fits the pattern here, the rest of the text is skipped.
_ATTRIBUTES = re.compile(
    rb'[{,]\s*+"(Item|Key|ExpressionAttributeValues)"\s*+:\s*+(?=\{)(?:(\{%b\})|.*+)' % _content(2 * DEPTH_MAX + 2),
    re.DOTALL,
)


class Body(NamedTuple):
    """A request that is cheap enough to parse: its text, the count of its values, and the items cut out of it."""

    text: bytes
    values: int
    items: tuple[bytes, ...] = ()

    @classmethod
    def measure(cls, operation: str, text: bytes) -> Body:
        """Return the body of a request, or refuse one with too many values."""
        body = cls(text, count_values(text))
        if body.values > _FEW_VALUES and operation in _WITH_ITEMS:
            body = cls._without_items(text)
        _check_count(body.values)
        return body

    @classmethod
    def _without_items(cls, text: bytes) -> Body:
        """Replace each item by its number, under an empty attribute name, which no valid item has."""
        items: list[bytes] = []
        rest, end = bytearray(), 0
        for _, match in zip(range(2 * _ITEMS_MAX), _ATTRIBUTES.finditer(text), strict=False):
            if match[1] == b"Item" and match.start(2) >= 0:
                rest += text[end : match.start(2)] + b'{"":%d}' % len(items)
                items.append(match[2])
                end = match.end()
        text = bytes(rest) + text[end:]
        return cls(text, count_values(text), tuple(items))

    def parse(self) -> Any:
        """Return the request. Items that were cut out are `UnparsedItem`."""
        request = _loads(self.text)
        pending = [request] if self.items else []
        while pending:
            value = pending.pop()
            if type(value) is list:
                pending += value
            elif type(value) is dict:
                match value.get("Item"):
                    case {"": int(number)} if 0 <= number < len(self.items):
                        value["Item"] = UnparsedItem(self.items[number])
                pending += value.values()
        return request
