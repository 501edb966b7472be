"""Counts how often each latency occurs, as an HdrHistogram of nanoseconds with three significant digits."""

import base64
import struct
import zlib
from collections import Counter
from collections.abc import Iterable, Iterator
from fractions import Fraction
from math import ceil, inf
from typing import Any, Self

LONGEST_NS = 1 << 37  # about 137 s, as in _ext/load/counts.pxd; longer latencies count as this one
NAMED = (50, 90, 99, 99.9, 99.99)
_HDR_COOKIE, _HDR_COMPRESSED_COOKIE = 0x1C849313, 0x1C849314  # of version 2 of HdrHistogram's format


def share_of(percentile: float) -> Fraction:
    """Return a percentile as an exact share. With floats, 99.9 % of 1,000 would be more than 999."""
    return Fraction(str(percentile)) / 100


def _cell_of(ns: int) -> int:
    ns = min(max(ns, 0), LONGEST_NS - 1)
    shift = max(ns.bit_length() - 11, 0)
    return 1024 * shift + (ns >> shift)


def _highest_ms(cell: int) -> float:
    shift = max(cell // 1024 - 1, 0)
    return (((cell - 1024 * shift + 1) << shift) - 1) / 1e6


class Histogram:
    """Counts of latencies, which are rounded up by at most 0.1 %. *counts* are (nanoseconds, number of requests)."""

    def __init__(self, counts: Iterable[tuple[int, int]] = ()) -> None:
        self._counts: Counter[int] = Counter()
        self.add(counts)

    @classmethod
    def unpack(cls, packed: bytes) -> Self:
        """Return the histogram for counts that the compiled driver has returned."""
        histogram = cls()
        histogram._counts.update({word & 0xFFFF: word >> 16 for word in memoryview(packed).cast("Q")})
        return histogram

    def add(self, counts: Iterable[tuple[int, int]]) -> Self:
        """Add more latencies. Return self."""
        for ns, count in counts:
            self._counts[_cell_of(ns)] += count
        return self

    def merge(self, *others: Histogram) -> Self:
        """Add all latencies of other histograms. Return self."""
        for other in others:
            self._counts.update(other._counts)
        return self

    def __len__(self) -> int:
        return self._counts.total()

    def ms(self, percentile: float, *, failures: int = 0) -> float:
        """Return the latency in milliseconds that *percentile* percent did not exceed; 0 if there are none.

        *failures* are further requests, which count as infinitely slow.
        """
        rank = ceil(share_of(percentile) * (len(self) + failures))
        for cell in sorted(self._counts):
            rank -= self._counts[cell]
            if rank <= 0:
                return _highest_ms(cell)
        return inf if failures else 0.0

    def slower_than(self, limit_ms: float) -> int:
        """Return how many latencies exceed a limit."""
        return sum(count for ms, count in self.cells() if ms > limit_ms)

    @property
    def mean_ms(self) -> float:
        """The mean latency in milliseconds; 0 if there are none."""
        return sum(ms * count for ms, count in self.cells()) / max(len(self), 1)

    @property
    def max_ms(self) -> float:
        """The longest latency in milliseconds; 0 if there are none."""
        return _highest_ms(max(self._counts, default=0))

    def cells(self) -> Iterator[tuple[float, int]]:
        """Yield (milliseconds, number of requests) for each latency that has occurred, the shortest first."""
        for cell in sorted(self._counts):
            yield _highest_ms(cell), self._counts[cell]

    def json(self) -> dict[str, Any]:
        """Return some percentiles, and under "hdr" the whole histogram as text for HdrHistogram's own tools."""
        return {
            "count": len(self),
            "mean_ms": self.mean_ms,
            "max_ms": self.max_ms,
            **{f"p{percentile}_ms": self.ms(percentile) for percentile in NAMED},
            "hdr": self._encode(),
        }

    def _encode(self) -> str:
        counts = bytearray()
        for cell in range(max(self._counts, default=0) + 1):
            number = 2 * self._counts[cell]  # ZigZag, in LEB128
            while number > 0x7F:
                counts.append(number & 0x7F | 0x80)
                number >>= 7
            counts.append(number)
        body = zlib.compress(struct.pack(">IIIIQQd", _HDR_COOKIE, len(counts), 0, 3, 1, LONGEST_NS, 1.0) + counts)
        return base64.b64encode(struct.pack(">II", _HDR_COMPRESSED_COOKIE, len(body)) + body).decode()
