"""The sizes of a run, and the rows that it yields."""

from typing import NamedTuple


class Size(NamedTuple):
    """How much a run measures.

    Attributes:
        partitions: of the clusters whose requests are counted.
        calls: of each kind that is counted.
        keys: of a load, of a replacement, and of an expiry.
        seconds, rounds: of each load.
    """

    partitions: int
    calls: int
    keys: int
    seconds: float
    rounds: int


class Count(NamedTuple):
    """A count that should be at most *target*. Its *floor* is the least that the guarantees allow, if that is known."""

    name: str
    measured: float
    target: float
    floor: float | None = None


class Time(NamedTuple):
    """A CPU time and its floor, in microseconds."""

    name: str
    measured: float
    floor: float
