"""How dynafast compares with other stores, and its targets: ratios of two loads of the same round."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from statistics import median

from bench.peers.systems import (
    ALWAYS,
    ATOMIC,
    ETCD,
    KVROCKS,
    KVROCKS_HASHES,
    NATS,
    ONE,
    ONE_HASHES,
    ONE_SYNCED,
    RESP,
    THREE,
    THREE_SYNCED,
    VALKEY,
    WAIT,
    sized,
)

# The results of one load in one round: name -> number. Empty if the load failed.
Sample = Mapping[str, float | None]
# System -> measure -> one sample per round.
Samples = Mapping[str, Mapping[str, Sequence[Sample]]]

COMMANDS = dict(zip(RESP, ("SET", "GET", "SET, pipeline 16", "GET, pipeline 16"), strict=True))
# Keys -> measure -> the least ratio to Kvrocks of the requests per CPU second.
AGAINST_KVROCKS = {
    100_000: dict(zip(RESP, (1.2, 1.2, 1.5, 2.5), strict=True)),
    3_000_000: dict(zip(RESP, (0.7, 1.2, 0.7, 1.0), strict=True)),
}
LARGE, HUGE = 3_000_000, 30_000_000


@dataclass(frozen=True, slots=True)
class Side:
    """One side of a ratio: a field of the results of a measure of a system."""

    system: str
    measure: str
    field: str = "rate"

    def numbers(self, samples: Samples) -> list[float | None]:
        """Return the number for every round."""
        return [sample.get(self.field) for sample in samples.get(self.system, {}).get(self.measure, ())]


@dataclass(frozen=True, slots=True)
class Ratio:
    """*ours* divided by *theirs*, which should be at least (or at most) *target*; None: it has no target."""

    what: str
    ours: Side
    theirs: Side
    target: float | None = None
    at_least: bool = True

    def values(self, samples: Samples) -> list[float]:
        """Return the ratio for every round that has both numbers."""
        pairs = zip(self.ours.numbers(samples), self.theirs.numbers(samples), strict=False)
        return [ours / theirs for ours, theirs in pairs if ours is not None and theirs]

    def met(self, samples: Samples) -> bool | None:
        """Whether the median meets the target; None if there is no target, or the ratio was not measured."""
        values = self.values(samples)
        if not values or self.target is None:
            return None
        return median(values) >= self.target if self.at_least else median(values) <= self.target

    def row(self, samples: Samples) -> list[object]:
        """Return a row of the table of ratios: what, median, spread, target, verdict."""
        values = self.values(samples)
        measured: list[object] = [self.what, f"{median(values):.2f}x", f"{min(values):.2f} .. {max(values):.2f}"]
        if self.target is None:
            return [*measured, "", ""]
        target = f"{'at least' if self.at_least else 'at most'} {self.target:g}x"
        return [*measured, target, "met" if self.met(samples) else "missed"]


def ratios(sizes: Sequence[int]) -> Iterator[Ratio]:
    """Yield all ratios of a run whose single nodes had these numbers of keys."""
    for other, title in ((KVROCKS, "Kvrocks"), (VALKEY, "Valkey")):
        for keys in sizes:
            for measure, command in COMMANDS.items():
                yield Ratio(
                    f"{keys:,} keys, {command}: requests per CPU second against {title}",
                    Side(sized(ONE, keys), measure, "per_cpu_s"),
                    Side(sized(other, keys), measure, "per_cpu_s"),
                    AGAINST_KVROCKS.get(keys, {}).get(measure) if other == KVROCKS else None,
                )
    if LARGE in sizes and HUGE in sizes:
        for measure, command in COMMANDS.items():
            huge, large = (Side(sized(ONE, keys), measure, "server_us") for keys in (HUGE, LARGE))
            yield Ratio(f"{command}: CPU time with {HUGE:,} keys against {LARGE:,}", huge, large, 1.5, at_least=False)
    for plain in ("set", "get"):
        what, measure = f"H{plain.upper()} on a hash of 20 fields", f"resp-h{plain}"
        field, string = (Side(ONE_HASHES, name, "server_us") for name in (measure, f"resp-{plain}"))
        yield Ratio(f"{what}: CPU time against an atomic {plain.upper()}", field, string, 2.0, at_least=False)
        ours, theirs = (Side(name, measure, "per_cpu_s") for name in (ONE_HASHES, KVROCKS_HASHES))
        yield Ratio(f"{what}: requests per CPU second against Kvrocks", ours, theirs)
    ours, theirs = (Side(sized(name, min(sizes)), "resp-set") for name in (ONE_SYNCED, ALWAYS))
    yield Ratio("one node, group: SETs per second against Redis with appendfsync always", ours, theirs)
    for what, our, their, measure, target in (
        ("three nodes, group: puts per second against etcd", THREE_SYNCED, ETCD, "put", 4.0),
        ("three nodes, group: puts per second against NATS", THREE_SYNCED, NATS, "put", 2.0),
        ("three nodes: gets per second with R=2 against etcd", THREE_SYNCED, ETCD, "get", 8.0),
        ("three nodes, interval: puts per second against Redis with WAIT 1", THREE, WAIT, "put", 0.9),
        ("atomic keys: puts per second against etcd", ATOMIC, ETCD, "put", None),
        ("atomic keys: gets per second against etcd", ATOMIC, ETCD, "get", None),
    ):
        yield Ratio(what, Side(our, measure), Side(their, measure), target)
