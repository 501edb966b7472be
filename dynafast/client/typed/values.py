"""How a typed view converts keys and values, and the results of its reads."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import cached_property, partial
from typing import NamedTuple

from dynafast.client.calls.bulk import each_key
from dynafast.client.feed import Change
from dynafast.client.results import AtomicValue, GetResult, Resolver, differ, lww, short_value, short_values
from dynafast.client.typed.formats import Format
from dynafast.errors import BulkError, ConflictError, DecodeError

# Another program may have stored a key that is not UTF-8. It is listed with surrogates, and can be passed back.
_STRAY_BYTES = "surrogateescape"


class Coder[T]:
    """Converts the keys and values of one view, or the names and values of one key's items.

    Args:
        prefix: what the stored keys begin with.
        codec: encodes and decodes a value.
        resolver: the view's, for decoded siblings.
        fallback: the client's resolver, for stored siblings.
        parent: the stored key that the items belong to; None: this converts keys.

    Attributes:
        read_resolver: the resolver to read with. With `lww`, nodes send only the newest sibling.
    """

    def __init__(
        self,
        prefix: bytes,
        codec: Format[T],
        resolver: Callable[[list[T]], T] | None,
        fallback: Resolver | None,
        parent: bytes | None = None,
    ) -> None:
        if resolver is lww:  # needs no decoded siblings
            resolver, fallback = None, lww
        self.prefix, self._codec, self._resolver, self._parent = prefix, codec, resolver, parent
        self.read_resolver = fallback if resolver is None else None

    def for_items(self, key: str) -> Coder[T]:
        """Return the coder of the items of *key*."""
        return Coder(b"", self._codec, self._resolver, self.read_resolver, self.stored(key))

    # ---- keys

    def stored(self, key: str) -> bytes:
        """Return a key of the view as the cluster has it."""
        if not isinstance(key, str):
            raise TypeError(f"the keys and item names of a typed view must be str, not {type(key).__name__}")
        return self.prefix + key.encode(errors=_STRAY_BYTES)

    def all_stored(self, keys: Iterable[str]) -> Iterator[bytes]:
        """Apply `stored` to each key."""
        return map(self.stored, each_key(keys))

    def shown(self, key: bytes) -> str:
        """Return a stored key as the view shows it."""
        return key.removeprefix(self.prefix).decode(errors=_STRAY_BYTES)

    @contextmanager
    def showing_failures(self) -> Iterator[None]:
        """Let a `BulkError` that ends the block, or is the cause of an interruption, name the view's keys."""
        try:
            yield
        except BaseException as raised:
            error = raised if isinstance(raised, BulkError) else raised.__cause__
            if isinstance(error, BulkError):
                # The iterable of the call may have raised the error, and be another view's.
                error.failed = {
                    self.shown(key) if isinstance(key, bytes) else key: why for key, why in error.failed.items()
                }
            raise

    # ---- values

    def encode(self, value: T) -> bytes:
        """Return a value as the cluster stores it."""
        return self._codec.encode(value)

    def encode_pair(self, pair: tuple[str, T]) -> tuple[bytes, bytes]:
        """Return a key and its value as the cluster stores them."""
        if isinstance(pair, str):  # two characters would pass for a pair
            raise TypeError("expected a mapping or (key, value) pairs, but an element is str")
        key, value = pair
        return self.stored(key), self.encode(value)

    def decode(self, key: bytes, data: bytes) -> T:
        """Return the value of the stored *key*. Raises `DecodeError` if the codec raises anything."""
        try:
            return self._codec.decode(data)
        except Exception as error:
            cause = f"{type(error).__name__}: {error}"
            raise DecodeError(cause, *(name.decode(errors=_STRAY_BYTES) for name in self._names(key))) from error

    def decodes(self, data: bytes) -> bool:
        """Whether bytes are a value of the view."""
        try:
            self.decode(b"", data)
        except DecodeError:
            return False
        return True

    def may_hide_fields(self, data: bytes) -> bool:
        """Whether a put of *data* must read what it replaces, to keep the fields that the view hides."""
        return self._codec.may_hide_fields(data)

    def replacing(self, stored: list[bytes], data: bytes) -> bytes:
        """Return *data* with the fields of the *stored* values that the view hides."""
        return self._codec.replace(stored, data)

    def _names(self, key: bytes) -> list[bytes]:
        """Return what an error names: the stored key, or the parent and the item."""
        return [key] if self._parent is None else [self._parent, key]

    def resolve(self, key: bytes, siblings: list[bytes]) -> T:
        """Return the one value of a key that has at least one. Raises `ConflictError` if that takes a resolver."""
        if len(siblings) == 1:
            return self.decode(key, siblings[0])
        if self.read_resolver is not None:
            return self.decode(key, self.read_resolver(siblings))
        return self._merge(key, [self.decode(key, data) for data in self._to_merge(siblings)])

    def _to_merge(self, siblings: list[bytes]) -> list[bytes]:
        """Return the siblings that count. A resolver gets all of them, even equal ones, since it may add them up."""
        return siblings if self._resolver is not None or differ(siblings) else siblings[-1:]

    def _merge(self, key: bytes, values: list[T]) -> T:
        if len(values) == 1:
            return values[0]
        if self._resolver is None:
            raise ConflictError(values).about(*self._names(key))
        return self._resolver(values)

    def update_resolver(self, key: bytes) -> Resolver:
        """Return the resolver for a call that reads *key* and writes it back."""
        merge = partial(self._merge, key)
        return self.read_resolver or (lambda siblings: self._rewrite(key, self._to_merge(siblings), merge))

    def update_function(self, key: bytes, function: Callable[[T | None], T]) -> Callable[[bytes | None], bytes]:
        """Return the function of an update of *key*, for stored values."""

        def update(data: bytes | None) -> bytes:
            if data is None:
                return self.encode(function(None))
            return self._rewrite(key, [data], lambda values: function(values[0]))

        return update

    def _rewrite(self, key: bytes, stored: list[bytes], change: Callable[[list[T]], T]) -> bytes:
        return self._codec.rewrite(stored, [self.decode(key, data) for data in stored], change)


class TypedResult[T]:
    """The result of a view's read, like `GetResult`. It is true if the key has a value, even one that decodes to None.

    Values are decoded when you first ask for them, so a bad one ends no scan, and can be replaced with its context.

    Attributes:
        context: pass it to the put or delete that is to replace what was read.
        raw: the `GetResult`, with the stored bytes, the versions and the receipt.
    """

    def __init__(self, coder: Coder[T], key: bytes, raw: GetResult) -> None:
        self._coder, self._key, self.raw, self.context = coder, key, raw, raw.context

    def __bool__(self) -> bool:
        return self.raw.found

    def __repr__(self) -> str:
        return f"<TypedResult of {self._key!r}: {short_values(self.raw.values)}>"

    @property
    def found(self) -> bool:
        """Whether the key has a value."""
        return self.raw.found

    @property
    def degraded(self) -> bool:
        """Whether the option *degrade* has lowered the quorums, so that the result may be stale."""
        return self.raw.degraded

    @property
    def expires(self) -> float | None:
        """When the last value expires, in seconds of Unix time; None: never, or it has none now."""
        return self.raw.expires

    @cached_property
    def values(self) -> list[T]:
        """All siblings, the oldest first. Raises `DecodeError` if one does not decode."""
        return [self._coder.decode(self._key, data) for data in self.raw.values]

    @cached_property
    def value(self) -> T | None:
        """The value of the key, or None if it has none. The resolver merges siblings.

        Raises:
            DecodeError: the value, or a sibling that the resolver needs, does not decode.
            ConflictError: the key has siblings that differ, and neither the view nor the client has a resolver.
        """
        return self._coder.resolve(self._key, self.raw.values) if self.raw.found else None


class TypedAtomicValue[T]:
    """The result of a view's atomic read, like `AtomicValue`. It is true if the key has a value.

    Attributes:
        version: pass it as *if_version* to write only if the key is unchanged; 0: there is no value.
        expires: when the value expires, in seconds of Unix time; None: never.
        raw: the `AtomicValue`, with the stored bytes.
    """

    def __init__(self, coder: Coder[T], key: bytes, raw: AtomicValue) -> None:
        self._coder, self._key, self.raw, self.version, self.expires = coder, key, raw, raw.version, raw.expires

    def __bool__(self) -> bool:
        return self.raw.value is not None

    def __repr__(self) -> str:
        return f"<TypedAtomicValue of {self._key!r}: {short_value(self.raw.value)}, version {self.version}>"

    @cached_property
    def value(self) -> T | None:
        """The value, or None if the key has none. Raises `DecodeError` if it does not decode."""
        return None if self.raw.value is None else self._coder.decode(self._key, self.raw.value)


class TypedChange[T]:
    """The state of a view's key or item after a write, like `Change`. Values are decoded as in `TypedResult`.

    Attributes:
        key: the key, without the view's prefix.
        item: the name of the item; None: the state is the key's own.
        deleted: whether it has no value.
        expires: when the last value expires, in seconds of Unix time; None: never, or it is deleted.
        cursor: resumes the feed after this change.
        raw: the `Change`, with the stored bytes, the context and the version.
    """

    def __init__(self, coder: Coder[T], raw: Change) -> None:
        self.key, self.raw, self.cursor, self.expires = coder.shown(raw.key), raw, raw.cursor, raw.expires
        self._coder, self._name = (coder, raw.key) if raw.item is None else (coder.for_items(self.key), raw.item)
        self.item = None if raw.item is None else self._coder.shown(raw.item)
        self.deleted = not raw.versions

    def __repr__(self) -> str:
        return f"<TypedChange of {self.key!r}, item {self.item!r}: {short_values(self.raw.values)}>"

    @cached_property
    def values(self) -> list[T]:
        """All siblings, the oldest first."""
        return [self._coder.decode(self._name, data) for data in self.raw.values]

    @cached_property
    def value(self) -> T | None:
        """The value, or None if it is deleted. The resolver merges siblings."""
        return None if self.deleted else self._coder.resolve(self._name, self.raw.values)


class TypedChangePage[T](NamedTuple):
    """Some changes of a view, perhaps none. The attributes are those of a `ChangePage`."""

    changes: list[TypedChange[T]]
    cursor: bytes
    caught_up: bool
