"""The items of a counter. This is a stored format, which docs/internals/counters.md describes.

All times are milliseconds of the cluster's time.
"""

import json
import re
from collections.abc import Iterable
from typing import NamedTuple

from dynafast._ext.clock import MAX_OFFSET_MS
from dynafast._ext.keys import item_start, split_item
from dynafast.client.calls.items import Items
from dynafast.client.results import PutResult
from dynafast.errors import RefusedError
from dynafast.protocol import ITEM_PREFIX
from dynafast.protocol.limits import TIMEOUT_MAX_MS

MARK = b"#counter/"  # sorts before letters and digits, so the last item of a key tells whether it has others
BASE, ZERO = b"base", b"zero"  # these sort after the lanes, whose names begin with a digit
NEVER = 10**15 - 1  # later than any time
GRACE_MS = 90_000  # a window's items outlast its last read by this much
NAME_MAX = 100
_ENCODER = json.JSONEncoder(separators=(",", ":"), sort_keys=True)
_WINDOW = re.compile(rb"#counter/(0|[1-9]\d{0,14})/(0|[1-9]\d{0,14})/")


class Tuning(NamedTuple):
    """When lanes end and are folded. Only tests and the simulator change it.

    Attributes:
        lease_min_ms, lease_max_ms: between these, a new lane lasts as long as its client has been counting.
        idle_s: a lane that has rested for longer is read before its next put, since GC may have taken its tombstone.
        margin_ms: a seal that lies further in the future shows that the time has been set back.
        delay_ms: between a seal and the deletion of its lanes. Windows that are no longer than this are never folded.
        pause_s: between two folds of a counter by one client, unless the first has left work.
        ripe_count: so many ended lanes are worth a fold.
        page_count: lanes in one request.
        folded_count, deleted_count: the most lanes that one call folds, and that it deletes.
    """

    lease_min_ms: int = 5_000
    lease_max_ms: int = 3_600_000
    idle_s: float = 10.0
    margin_ms: int = 90_000
    delay_ms: int = 600_000
    pause_s: float = 10.0
    ripe_count: int = 16
    page_count: int = 1000
    folded_count: int = 250
    deleted_count: int = 48


assert GRACE_MS > TIMEOUT_MAX_MS, "A window's items must outlast a read that began while the window counted."
assert Tuning().margin_ms > MAX_OFFSET_MS, "A seal by a clock that is ahead must not look like a reset of the time."
assert 1000 * Tuning().idle_s < TIMEOUT_MAX_MS, "The tombstone of a lane that is not idle must still be stored."
assert Tuning().delay_ms > TIMEOUT_MAX_MS, "A lane must not be deleted while a delayed put can still bring it back."


class Fold(NamedTuple):
    """What the base says of the lanes of one era.

    Attributes:
        sealed, total: the lanes that end by *sealed* add up to exactly *total*.
        old, since: the lanes that end by *old* have been sealed since *since*, and wait for their deletion.
    """

    sealed: int = 0
    since: int = 0
    old: int = 0
    total: int = 0


class StoredFold(NamedTuple):
    """A `Fold` as it is stored. Of concurrent folds, the largest tuple counts.

    A stored counter may have a *summary* from release 0.4.0, whose *cut* and *total* lie beyond the seal.
    Such a summary can lack increments, so it is ignored here. Its lanes are still stored.
    """

    sealed: int = 0
    cut: int = 0
    since: int = 0
    old: int = 0
    sealed_total: int = 0
    total: int = 0


Base = dict[str, Fold]  # by era


class Zero(NamedTuple):
    """The total that the last reset has taken away. Of concurrent resets, the largest tuple counts."""

    generation: int = 0
    time: int = 0
    total: int = 0


class Lane(NamedTuple):
    """The running total of one client. It takes increments until *end*, and *number* counts its puts.

    *used_at* is when its client began the last put, on the core's clock. *written* has acknowledged that put.
    """

    name: bytes
    end: int
    era: str
    number: int = 0
    total: int = 0
    context: bytes | None = None
    used_at: float = 0.0
    written: PutResult | None = None


class Series:
    """The windows of one counter. A permanent counter has the length 0, and a single window."""

    __slots__ = ("items", "length_ms", "tuning")

    def __init__(self, key: bytes | str, length_ms: int = 0, tuning: Tuning | None = None) -> None:
        self.items, self.length_ms, self.tuning = Items(key, atomic=False), length_ms, tuning or Tuning()
        self.items.wire_key(bytes(NAME_MAX))  # raises if the key is too long

    @property
    def folds(self) -> bool:
        """Whether lanes end before their window expires, so that they can be folded."""
        return not 0 < self.length_ms <= self.tuning.delay_ms

    def window_at(self, time: int) -> CounterWindow:
        """Return the window in which a time lies."""
        return CounterWindow(self, time - time % self.length_ms if self.length_ms else 0)


class CounterWindow:
    """The names of the items that hold one count.

    Attributes:
        start: when the window begins.
        expiry: when all its items expire, which is after the next window; `NEVER` for a permanent counter.
        id: tells it from all other windows of all keys.
    """

    __slots__ = ("expiry", "id", "prefix", "series", "start")

    def __init__(self, series: Series, start: int) -> None:
        self.series, self.start = series, start
        self.expiry = start + 2 * series.length_ms + GRACE_MS if series.length_ms else NEVER
        self.prefix = series_prefix(series.length_ms) + b"%d/" % start
        self.id = series.items.head + self.prefix

    @classmethod
    def of(cls, id: bytes) -> CounterWindow:
        """Return the window with an id that `window_id` has found."""
        key, prefix = split_item(id) or (b"", b"")
        _, length_ms, start, _ = prefix.split(b"/")
        return cls(Series(key, int(length_ms)), int(start))

    def after(self, end: int) -> bytes:
        """Return the name at which the lanes begin that end later than *end*. For `NEVER`, that is the base."""
        return self.prefix + (BASE if end >= NEVER else b"%015d" % (end + 1))

    def new_lane(self, end: int, era: str, id: int) -> Lane:
        """Return an empty lane. *id* is a random number of 64 bits."""
        return Lane(b"%s%015d/%s/%016x" % (self.prefix, end, era.encode(), id), end, era)

    def read_lane(self, name: bytes, values: Iterable[bytes], context: bytes | None) -> Lane:
        """Return a stored lane. Of its siblings, the latest put counts. Raises ValueError or TypeError."""
        end, era, _ = name[len(self.prefix) :].decode().split("/")
        number, total = latest(_numbers(json.loads(value)) for value in values)
        return Lane(name, int(end), era, number, total, context)


def era_name(cluster: bytes, number: int) -> str:
    """Return the name of an era: a period in which the time of one cluster has not been set back."""
    return f"{cluster[:4].hex()}.{number}"


def series_prefix(length_ms: int) -> bytes:
    """Return what the names of all items of a counter begin with, whatever their window."""
    return b"%s%d/" % (MARK, length_ms)


def is_later_era(era: str, other: str) -> bool:
    """Whether *era* follows *other* in the same cluster."""
    (cluster, _, number), (other_cluster, _, other_number) = era.partition("."), other.partition(".")
    return cluster == other_cluster and int(number) > int(other_number)


def encode(value: dict[str, StoredFold] | tuple[int, ...]) -> bytes:
    """Return the value of an item."""
    return _ENCODER.encode(value).encode()


def encode_base(base: Base) -> bytes:
    """Return the value of a base."""
    return encode({era: as_stored(fold) for era, fold in base.items()})


def as_stored(fold: Fold) -> StoredFold:
    """Return the stored form of a fold, which has no summary."""
    return StoredFold(fold.sealed, fold.sealed, fold.since, fold.old, fold.total, fold.total)


def without_summary(stored: StoredFold) -> Fold:
    """Rule 8: return the part of a stored fold that is exact."""
    return Fold(stored.sealed, stored.since, stored.old, stored.sealed_total)


def latest(siblings: Iterable[tuple[int, ...]]) -> tuple[int, ...]:
    """Return the sibling of a lane that has the highest number."""
    return max(siblings)


def read_base(values: Iterable[bytes]) -> Base:
    """Return the merge of the siblings of a base. Raises ValueError or TypeError."""
    largest: dict[str, StoredFold] = {}
    for value in values:
        for era, numbers in dict(json.loads(value)).items():
            largest[era] = max(largest.get(era, StoredFold()), StoredFold._make(_numbers(numbers)))
    return {era: without_summary(stored) for era, stored in largest.items()}


def read_zero(values: Iterable[bytes]) -> Zero:
    """Return the sibling of a zero that counts. Raises ValueError or TypeError."""
    return max(Zero._make(_numbers(json.loads(value))) for value in values)


def window_id(stored_key: bytes) -> bytes | None:
    """Return the `CounterWindow.id` of an item by its stored key, or None if that is not a counter's."""
    start = item_start(stored_key) if stored_key.startswith(ITEM_PREFIX) else 0
    found = _WINDOW.match(stored_key, start) if start else None
    return stored_key[: found.end()] if found else None


def foreign_item(series: Series, name: bytes) -> RefusedError:
    """Return the error for a key that has an item which no counter has written."""
    key = bytes(series.items.key)
    message = f"the key {key!r:.80} has the item {name!r:.80}, which is no part of a counter"
    return RefusedError(f"{message}: choose another key, or delete that item", code="wrong-type")


def _numbers(value: object) -> tuple[int, ...]:
    if not isinstance(value, list) or not all(type(number) is int for number in value):
        raise TypeError("not a list of integers")
    return tuple(value)
