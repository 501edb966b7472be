"""The requests of a load: the share of each kind, the distribution of the keys, and the size of the values."""

from dataclasses import dataclass, replace
from typing import Any, Self

from dynafast.errors import ConfigError

DISTRIBUTIONS = ("uniform", "ycsb", "zipfian", "latest")
KINDS = ("reads", "updates", "inserts", "changes", "ranges", "deletes")
DIGITS = 12  # of the number in a key


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """The requests of a load.

    Attributes:
        reads: percent of all requests that read an existing record.
        updates: percent that write an existing record.
        inserts: percent that write a new record.
        changes: percent that read a record and then write it with the context that was read.
        ranges: percent that read a range of items.
        deletes: percent that delete a record.
        keys: "uniform", "zipfian" (some keys are much more frequent), "ycsb" (YCSB's own Zipfian distribution, which
            is less skewed) or "latest" (the newest keys are the most frequent).
        theta: the skew of all but "uniform".
        records: the number of records before the load starts.
        size_min, size_max: the size of values in bytes.
        prefix: what all keys begin with.
        items: if not 0, the records are items, and each key starts with so many.
        range_max: a range has 1 to so many items; 0: it has all items of its key.
        counters: whether the records are atomic counters, which an update increments.
        lanes: whether they are counters of `Client.counter` instead, which the Python client drives.

    Raises:
        ConfigError: the shares do not sum to 100, or another value is out of range.
    """

    reads: float = 50.0
    updates: float = 50.0
    inserts: float = 0.0
    changes: float = 0.0
    ranges: float = 0.0
    deletes: float = 0.0
    keys: str = "uniform"
    theta: float = 0.99
    records: int = 100_000
    size_min: int = 100
    size_max: int = 100
    prefix: str = "key-"
    items: int = 0
    range_max: int = 0
    counters: bool = False
    lanes: bool = False

    def __post_init__(self) -> None:
        if sum(self.mix) != 10000 or min(self.mix) < 0:
            raise ConfigError(f"the shares of requests must sum to 100, got {sum(self.mix) / 100:g}")
        if self.keys not in DISTRIBUTIONS:
            raise ConfigError(f"keys must be one of {', '.join(DISTRIBUTIONS)}, got {self.keys!r}")
        if not 1 <= self.records <= 10**11:
            raise ConfigError(f"records must be in 1..10^11, got {self.records}")
        if not 1 <= self.size_min <= self.size_max <= 8 << 20:
            raise ConfigError(f"sizes of values must be in 1..{8 << 20}, got {self.size_min}-{self.size_max}")

    @property
    def mix(self) -> tuple[int, ...]:
        """The shares of the `KINDS` as parts of 10,000, for the driver."""
        return tuple(round(100 * getattr(self, kind)) for kind in KINDS)

    @property
    def record_size(self) -> int:
        """The mean size of a key with its value."""
        return len(self.prefix) + DIGITS + (self.size_min + self.size_max) // 2

    @property
    def description(self) -> str:
        """The requests and the records in a few words."""
        shares = ", ".join(f"{getattr(self, kind):g}% {kind}" for kind in KINDS if getattr(self, kind))
        size = "-".join(f"{size:,}" for size in sorted({self.size_min, self.size_max}))
        records = f"{'items' if self.items else 'keys'} of {size} bytes"
        if self.counters or self.lanes:
            records = "atomic counters" if self.counters else "counters"
        return f"{shares}; {self.records:,} {records}, {self.keys}"

    def only(self, kind: str) -> Self:
        """Return a workload on the same records that has just one of the `KINDS`."""
        shares: dict[str, Any] = dict.fromkeys(KINDS, 0) | {kind: 100}
        return replace(self, **shares)

    def sized(self, size: str) -> Self:
        """Return the same workload with values of *size* bytes, for example "100" or "10-1000"."""
        low, _, high = size.partition("-")
        try:
            return replace(self, size_min=int(low), size_max=int(high or low))
        except ValueError:
            raise ConfigError(f"a size must be BYTES or MIN-MAX, got {size!r}") from None


# The core workloads of the Yahoo! Cloud Serving Benchmark (2010), with records of 1 kB. Any store can run these.
_YCSB = Workload(keys="ycsb", size_min=1000, size_max=1000)
YCSB = {
    "a": _YCSB,
    "b": replace(_YCSB, reads=95, updates=5),
    "c": replace(_YCSB, reads=100, updates=0),
    "d": replace(_YCSB, reads=95, updates=0, inserts=5, keys="latest"),
    "f": replace(_YCSB, updates=0, changes=50),
}
WORKLOADS = YCSB | {
    "e": replace(_YCSB, reads=0, updates=0, ranges=95, inserts=5, items=1000, range_max=100),
    "sessions": Workload(reads=80, updates=0, changes=20, size_min=2000, size_max=2000),
    "carts": Workload(reads=0, updates=30, ranges=70, items=5),
    "counters": Workload(reads=10, updates=90, counters=True, size_min=8, size_max=8),
    "views": Workload(reads=10, updates=90, lanes=True, keys="zipfian"),
}
