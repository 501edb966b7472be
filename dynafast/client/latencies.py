"""Reads the histograms of request latencies in a node's status."""

from collections.abc import Sequence


def quantile_s(buckets: Sequence[int], share: float) -> float:
    """Return the latency that a *share* of the requests did not exceed, interpolated within its bucket.

    Raises:
        ValueError: the histogram is empty.
    """
    remaining = sum(buckets) * share
    for index, count in enumerate(buckets):
        if count and remaining <= count:
            start_ns, end_ns = _start_ns(index), _start_ns(index + 1)
            return (start_ns + (end_ns - start_ns) * remaining / count) / 1e9
        remaining -= count
    raise ValueError("a histogram without requests has no quantiles")


def _start_ns(index: int) -> int:
    """Return where a bucket begins. From 2**13 ns on, each power of two has four."""
    power, quarter = divmod(index - 1, 4)
    return (4 + quarter) << (11 + power) if index else 0
