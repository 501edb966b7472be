"""The results of client calls, and the resolver `lww`.

Terms: a *dot* identifies one version, as (actor, counter). A *context* is opaque bytes that stand for everything a read
has seen; a put with that context replaces it. A *receipt* says how many replicas have answered or stored something.

`Version` and `Receipt` are named tuples, since data classes would make the import of the client slower by a third.
`GetResult` and `PutResult` keep the answer of the node as it came. They make versions and receipts when somebody looks.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, ClassVar, Literal, NamedTuple, Self, SupportsIndex

from dynafast._ext.client.messages import Found, Written
from dynafast._ext.clock import to_seconds
from dynafast.errors import ConflictError
from dynafast.text.wording import count_text

Resolver = Callable[[list[bytes]], bytes]
Restored = Literal["written", "left", "deleted"]  # what `Client.restore_many` did with a key

REPR_SIZE = 60  # bytes of a value that the `repr` of a result shows
REPR_COUNT = 3  # values of a list that it shows


def short_value(value: bytes | None) -> str:
    """Return the `repr` of a value, or of its beginning with its size."""
    if value is None or len(value) <= REPR_SIZE:
        return repr(value)
    return f"{value[:REPR_SIZE]!r}... ({len(value):,} bytes)"


def short_values(values: Sequence[bytes]) -> str:
    """Return the `repr` of a list of values, or of its beginning."""
    shown = [short_value(value) for value in values[:REPR_COUNT]]
    if len(values) > REPR_COUNT:
        shown.append(f"and {len(values) - REPR_COUNT} more")
    return f"[{', '.join(shown)}]"


def _marks(receipt: Receipt) -> str:
    """Return the words for a `repr` that say if a result rests on less than a strict quorum."""
    return ", sloppy" * receipt.sloppy + ", degraded" * receipt.degraded


class Version(NamedTuple):
    """One version of a key.

    Attributes:
        actor, counter: the dot, which identifies the version.
        time: HLC timestamp of the write, ``unix milliseconds << 16 | counter``.
        write_id: 16 random bytes that the client chose for the write.
        value: the value.
        end: HLC timestamp at which the value expires; 0: never.
    """

    actor: int
    counter: int
    time: int
    write_id: bytes
    value: bytes
    end: int = 0


class AtomicValue(NamedTuple):
    """What an atomic key has. It is true if the key has a value, even an empty one.

    Attributes:
        value: the value, or None.
        version: a number that grows with each change of the key, and never comes again; 0: there is no value.
        expires: when the value expires, in seconds of Unix time; None: never.
    """

    value: bytes | None
    version: int
    expires: float | None

    def __bool__(self) -> bool:
        return self.value is not None

    def __repr__(self) -> str:
        return f"AtomicValue(value={short_value(self.value)}, version={self.version}, expires={self.expires})"


class Page[T](NamedTuple):
    """One page of a range of items.

    Attributes:
        items: the name of each item with what `get` returns for it, in order.
        cursor: pass it to the call for the next page; None: the range has no more items.
    """

    items: list[T]
    cursor: bytes | None

    def __repr__(self) -> str:
        return (
            f"<Page: {count_text(len(self.items), 'item')}, {'the last' if self.cursor is None else 'with a cursor'}>"
        )

    @property
    def sloppy(self) -> bool:
        """Whether fallbacks stood in for some of the key's replicas, so that the page may be stale."""
        return False

    @property
    def degraded(self) -> bool:
        """Whether the option *degrade* has lowered the quorum, so that the page may be stale."""
        return False


class SloppyPage[T](Page[T]):
    """A page without a strict quorum. Its marks are not fields, because programs unpack pages."""

    sloppy = False
    degraded = False


def marked_page[T](items: list[T], cursor: bytes | None, *, sloppy: bool, degraded: bool) -> Page[T]:
    """Return a page with these fields and marks."""
    if not (sloppy or degraded):
        return Page(items, cursor)
    page = SloppyPage(items, cursor)
    page.sloppy, page.degraded = sloppy, degraded
    return page


class Receipt(NamedTuple):
    """How many replicas an answer rests on.

    Attributes:
        needed: replicas that had to answer: R or W, or fewer while the cluster has fewer hosts.
        replicas: replicas that had answered when the result was sent: primaries and fallbacks.
        primaries: those of them that serve the key.
        fallbacks: those of them that stand in for a primary that could not be reached.
        synced: replicas that have the write synced to disk; 0 for a read.
        sloppy: a fallback was counted, so a later read may not see this write even if R + W > N.
        forwarded: the node that was asked does not serve the key, and passed the request on.
    """

    needed: int
    replicas: int
    primaries: int
    fallbacks: int
    synced: int
    sloppy: bool
    forwarded: bool

    @property
    def degraded(self) -> bool:
        """Whether the option *degrade* has lowered the quorums. `needed` is then the lower number."""
        return False


class DegradedReceipt(Receipt):
    """The receipt of a degraded call. That mark is not a field, because programs unpack receipts."""

    __slots__ = ()
    degraded = True


def lww[T](values: list[T]) -> T:
    """Resolver that chooses the last write: the version with the largest (time, actor, counter).

    The values of a read come in that order, so this function returns the last one.
    """
    return values[-1]


def differ(siblings: Sequence[bytes]) -> bool:
    """Whether siblings are a conflict. Those with equal bytes are none, since any of them is the key's value."""
    return any(value != siblings[0] for value in siblings)


@Sequence.register
class _Fields:
    """Makes a result unpack, match and compare as a named tuple of its public fields, without building one.

    Subclasses fill themselves in `__new__`, because unpickling a named tuple calls nothing else.
    """

    __slots__ = ()
    _fields: ClassVar[tuple[str, ...]]
    _field_defaults: ClassVar[dict[str, Any]] = {}

    @classmethod
    def _make(cls, fields: Iterable[Any]) -> Self:
        return cls(*fields)

    def _asdict(self) -> dict[str, Any]:
        return {name: getattr(self, name) for name in self._fields}

    def _replace(self, **changes: Any) -> Self:
        if unknown := sorted(changes.keys() - self._fields):
            raise ValueError(f"{type(self).__name__} has no fields named {unknown}")
        return self._make((self._asdict() | changes).values())

    __replace__ = _replace

    def __iter__(self) -> Iterator[Any]:
        return iter(self._asdict().values())

    def __len__(self) -> int:
        return len(self._fields)

    def __getitem__(self, index: SupportsIndex | slice) -> Any:
        return tuple(self)[index]

    def __eq__(self, other: object) -> bool:
        return tuple(self) == tuple(other) if isinstance(other, tuple | _Fields) else NotImplemented

    def __hash__(self) -> int:
        return hash(tuple(self))

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), tuple(self)


class GetResult(_Fields, Found):
    """The result of a read. It is true if the key has a value, even an empty one.

    A key has several versions if several writes did not know of each other.

    Attributes:
        versions: all versions that no other write has replaced, the oldest first; empty if there is no value.
        context: pass it to the put or delete that is to replace what was read. A deleted key has no versions but a
            context. None: no replica that answered has ever had the key.
        receipt: how many replicas have answered.
        resolver: the client's, which makes one `value` of several versions.
        degraded: the option *degrade* has lowered the quorums, so the result may be stale.
    """

    __slots__ = ()
    _fields = __match_args__ = ("versions", "context", "receipt", "resolver")
    _field_defaults: ClassVar[dict[str, Any]] = {"resolver": None}

    def __new__(
        cls, versions: Iterable[Version], context: bytes | None, receipt: Receipt, resolver: Resolver | None = None
    ) -> Self:
        """Make a result of its fields."""
        self = super().__new__(cls)
        self._fill(versions, context, receipt, resolver)
        return self

    @property
    def versions(self) -> tuple[Version, ...]:
        """All versions that no other write has replaced, the oldest first; empty if there is no value."""
        return tuple([Version(*row) for row in self._rows()])

    @property
    def receipt(self) -> Receipt:
        """How many replicas have answered."""
        return (DegradedReceipt if self.degraded else Receipt)(*self._receipt())

    def __bool__(self) -> bool:
        return self._count > 0

    def __repr__(self) -> str:
        values = self.values
        if len(values) > 1:
            shown = f"{len(values)} siblings {short_values(values)}"
        else:
            shown = short_value(values[0]) if values else "not found"
        return f"<GetResult: {shown}{_marks(self.receipt)}>"

    @property
    def found(self) -> bool:
        """Whether the key has a value."""
        return self._count > 0

    @property
    def values(self) -> list[bytes]:
        """The values of all versions, the oldest first."""
        return [version.value for version in self.versions]

    @property
    def expires(self) -> float | None:
        """When the last value expires, in seconds of Unix time; None: never, or it has none now."""
        ends = [version.end for version in self.versions]
        return to_seconds(max(ends)) if ends and all(ends) else None

    @property
    def value(self) -> bytes | None:
        """The value of the key, or None if it has none. Of several values, the resolver makes one.

        Raises:
            ConflictError: the key has values that differ, and the client has no resolver.
        """
        if self._count <= 1:
            return self._sole
        values = self.values
        if self.resolver is not None:
            return self.resolver(values)
        if differ(values):
            raise ConflictError(values)
        return values[-1]


class PutResult(_Fields, Written):
    """The result of a write.

    Attributes:
        dot: (actor, counter) of the version written.
        time: HLC timestamp of the write.
        live: how many values the key has now. More than 1 after a put, or more than 0 after a delete: there are values
            that this write did not replace.
        context: pass it to the next put of this key, which then replaces this write. None if the key has other values:
            read the key first.
        receipt: how many replicas have stored the write.
        degraded: the option *degrade* has lowered the quorums, so the write may be on one disk.
    """

    __slots__ = ()
    _fields = __match_args__ = ("dot", "time", "live", "context", "receipt")

    def __new__(cls, dot: tuple[int, int], time: int, live: int, context: bytes | None, receipt: Receipt) -> Self:
        """Make a result of its fields."""
        self = super().__new__(cls)
        self._fill(dot, time, live, context, receipt)
        return self

    def __repr__(self) -> str:
        receipt = self.receipt
        return f"<PutResult: replicas={receipt.replicas}, live={self.live}{_marks(receipt)}>"

    @property
    def receipt(self) -> Receipt:
        """How many replicas have stored the write."""
        return (DegradedReceipt if self.degraded else Receipt)(*self._receipt())
