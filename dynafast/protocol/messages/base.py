"""The base class of requests, the types that many of them share, and the check of a message against its type."""

import re
from collections.abc import Callable
from functools import cache
from typing import Annotated, Any, ClassVar, Protocol, Self, TypeGuard, TypeVar, cast, get_args

import msgspec
from msgspec import Meta, Struct

from dynafast.errors import PeerProtocolError
from dynafast.protocol import LABEL_PATTERN, LOG_START, Op, limits

NODE_ID_SIZE = 8
ROOTS_MAX = 1024  # partitions in one ROOTS

# CBOR has no integers above 2**64 - 1, so these need no upper bound.
UInt = Annotated[int, Meta(ge=0)]
Positive = Annotated[int, Meta(ge=1)]
UInt63 = Annotated[int, Meta(ge=0, le=2**63 - 1)]
NodeId = Annotated[bytes, Meta(min_length=NODE_ID_SIZE, max_length=NODE_ID_SIZE)]
Label = Annotated[str, Meta(pattern=rf"\A{LABEL_PATTERN}\Z")]
Key = Annotated[bytes, Meta(min_length=1, max_length=limits.KEY_MAX)]
ObjectKey = Annotated[bytes, Meta(min_length=9)]
BoundedObjectKey = Annotated[bytes, Meta(min_length=9, max_length=8 + limits.KEY_MAX)]
SeatBits = Annotated[int, Meta(ge=0, lt=1 << limits.SEATS_MAX_COUNT)]
LogPosition = Annotated[bytes, Meta(min_length=len(LOG_START), max_length=len(LOG_START))]
# A map that nodes only send or pass on, or that has a parser of its own.
Map = dict[Any, object]

_BUILTIN = (bytes,)


def encode(message: object) -> Any:
    """Return a message as the lists and maps that the codec takes."""
    return msgspec.to_builtins(message, builtin_types=_BUILTIN)


def decode[T](item: object, kind: type[T], what: str) -> T:
    """Return an *item* from the codec as the type *kind*. Raises PeerProtocolError, which calls it *what*."""
    any_kind: Any = kind
    try:
        decoded: T = msgspec.convert([item], _wrapper(any_kind), builtin_types=_BUILTIN).item
    except msgspec.ValidationError:
        return _decode_slowly(item, kind, what)
    return decoded


def _decode_slowly[T](item: object, kind: type[T], what: str) -> T:
    """Do as `decode`, but take keys of any type, and name the field in the error."""
    try:
        return msgspec.convert(_with_text_keys(item), kind, builtin_types=_BUILTIN)
    except msgspec.ValidationError as error:
        problem = str(error).replace("`object", "`map")
        for index, name in enumerate(getattr(kind, "__match_args__", ())):
            problem = problem.replace(f"$[{index}]", name)
        raise PeerProtocolError(f"malformed {what}: {problem}") from error


def decode_leniently[T](item: object, kind: type[T], what: str) -> T:
    """Do as `decode` for a map of independent fields, in which a malformed field counts as missing."""
    try:
        return decode(item, kind, what)
    except PeerProtocolError:
        if not isinstance(item, dict):
            raise
    fields = kind.__annotations__.items()
    return decode({name: item[name] for name, of in fields if name in item and fits(item[name], of)}, kind, what)


def fits[T](item: object, kind: type[T]) -> TypeGuard[T]:
    """Whether an *item* from the codec has the type *kind*."""
    try:
        decode(item, kind, "item")
    except PeerProtocolError:
        return False
    return True


@cache
def _wrapper(kind: Any) -> Any:
    """Return a struct with one field of this type. msgspec analyses a struct once, but other types at each use."""
    return msgspec.defstruct("Wrapper", [("item", kind)], array_like=True)


def _with_text_keys(item: object, *, nested: bool = False) -> object:
    """Turn the keys of a message's maps into text. msgspec refuses other keys, which should count as unknown ones."""
    if isinstance(item, dict):
        return {key if isinstance(key, str) else repr(key): value for key, value in item.items()}
    return [_with_text_keys(field, nested=True) for field in item] if isinstance(item, list) and not nested else item


class Caller(Protocol):
    """The connection on which a request has arrived."""

    def reply(self, id: int, result: object) -> None:
        """Respond with OK."""


class Request[R](Struct, array_like=True, forbid_unknown_fields=True):
    """A request whose response has the type *R*. The name of a subclass gives its `op`: `GcReap` is GC_REAP.

    A name that is taken gets the suffix ``Request``.

    Attributes:
        is_lenient: whether the response is read by `decode_leniently`.
    """

    op: ClassVar[Op]
    response_type: ClassVar[Any]
    is_lenient: ClassVar[bool] = False

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        [cls.response_type] = get_args(cast(Any, cls).__orig_bases__[0])
        if not isinstance(cls.response_type, TypeVar):
            cls.op = Op[re.sub(r"\B(?=[A-Z])", "_", cls.__name__.removesuffix("Request")).upper()]

    @classmethod
    def served_by[T](cls, handler: Callable[[T, int, Self], None]) -> dict[Op, Callable[[T, int, object], None]]:
        """Return the entry for a component's ``ops``. It checks the fields, and passes them to *handler*."""
        name = cls.op.name
        return {cls.op: lambda connection, id, fields: handler(connection, id, decode(fields, cls, name))}

    def reply(self, connection: Caller, id: int, response: R) -> None:
        """Send the response to this request."""
        connection.reply(id, encode(response))

    def decode_response(self, result: object) -> R:
        """Return the response in a peer's *result*. One of type None is not read. Raises PeerProtocolError."""
        if self.response_type is type(None):
            return cast(R, None)
        read = decode_leniently if self.is_lenient else decode
        response: R = read(result, self.response_type, "response")
        if not self._matches(response):
            raise PeerProtocolError(f"a response to {self.op.name} has the wrong number of items")
        return response

    def _matches(self, _response: R, /) -> bool:
        """Whether the response has as many items as this request calls for."""
        return True
