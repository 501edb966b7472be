"""How dynafast compares with other stores, and its targets: ratios of two loads of the same round."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from statistics import median

from bench.peers import systems
from bench.peers.systems import System

# The results of one load in one round: name -> number. Empty if the load failed.
Sample = Mapping[str, float | None]
# System -> measure -> one sample per round.
Samples = Mapping[str, Mapping[str, Sequence[Sample]]]

# Keys -> measure -> the least ratio to Kvrocks of the requests per CPU second.
AGAINST_KVROCKS = {systems.KEYS: dict(zip(systems.COUNTERS, (2.0, 2.0, 2.5, 2.0, 2.0), strict=True))}
AGAINST_KVROCKS_LAX = {
    100_000: dict(zip(systems.STRINGS, (1.1, 1.2, 1.5, 2.5), strict=True)),
    3_000_000: dict(zip(systems.STRINGS, (0.8, 1.2, 0.8, 1.0), strict=True)),
}
HASHES_AGAINST_KVROCKS = {systems.hash_keys(systems.KEYS): {"HGET": 1.7}}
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
        spread = f"{min(values):.2f} .. {max(values):.2f}{' (noise)' if min(values) < 1 < max(values) else ''}"
        measured: list[object] = [self.what, f"{median(values):.2f}x", spread]
        if self.target is None:
            return [*measured, "", ""]
        target = f"{'at least' if self.at_least else 'at most'} {self.target:g}x"
        return [*measured, target, "met" if self.met(samples) else "missed"]


def _against(ours: System, theirs: System, keys: int, measure: str, field: str, target: float | None = None) -> Ratio:
    unit = "per second" if field == "rate" else "per CPU second"
    what = f"{ours.label(keys)}: {measure}, {unit}, against {theirs.name.partition(',')[0]}"
    return Ratio(what, Side(ours.label(keys), measure, field), Side(theirs.label(keys), measure, field), target)


def _singles(
    trio: tuple[System, System, System], keys: int, measures: Sequence[str], targets: Mapping[str, float]
) -> Iterator[Ratio]:
    ours, kvrocks, valkey = trio
    yield from (_against(ours, kvrocks, keys, measure, "per_cpu_s", targets.get(measure)) for measure in measures)
    yield from (_against(ours, valkey, keys, measure, "per_cpu_s") for measure in measures)


def ratios(keys: int, sizes: Sequence[int]) -> Iterator[Ratio]:
    """Yield all ratios of a run with these numbers of keys."""
    synced = systems.ONE, systems.KVROCKS, systems.VALKEY
    yield from _singles(synced, keys, systems.COUNTERS, AGAINST_KVROCKS.get(keys, {}))
    for ours, targets in (
        (systems.THREE_REDIS, (None, None)),
        (systems.THREE, (3.5, 8.0)),
        (systems.ATOMIC, (2.5, None)),
    ):
        for measure, target in zip(("put", "get"), targets, strict=True):
            yield _against(ours, systems.ETCD, keys, measure, "rate", target)
    hashes = systems.hash_keys(keys)
    label = systems.ONE.label(hashes)
    for plain in ("SET", "GET"):
        field, string = (Side(label, measure, "server_us") for measure in (f"H{plain}", plain))
        yield Ratio(f"{label}: H{plain}, CPU time, against its own {plain}", field, string, 2.0, at_least=False)
        target = HASHES_AGAINST_KVROCKS.get(hashes, {}).get(f"H{plain}")
        yield _against(systems.ONE, systems.KVROCKS, hashes, f"H{plain}", "per_cpu_s", target)
    lax = systems.ONE_LAX, systems.KVROCKS_LAX, systems.VALKEY_LAX
    for size in sizes:
        yield from _singles(lax, size, systems.STRINGS, AGAINST_KVROCKS_LAX.get(size, {}))
    if LARGE in sizes and HUGE in sizes:
        for measure in systems.STRINGS:
            huge, large = (Side(systems.ONE_LAX.label(size), measure, "server_us") for size in (HUGE, LARGE))
            yield Ratio(f"{huge.system}: {measure}, CPU time, against {LARGE:,} keys", huge, large, 1.5, at_least=False)
    yield _against(systems.THREE_LAX, systems.WAIT, keys, "put", "rate", 0.9)
    yield _against(systems.THREE_LAX, systems.NATS, keys, "put", "rate", 2.0)
