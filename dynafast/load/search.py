"""The search for the highest rate that meets an SLA."""

from collections.abc import Callable

FIRST_RATE = 1000
PRECISION = 1.1  # the search ends when a rate that missed is at most this factor above one that met
RATES_MAX = 20  # more than doubling and bisecting can take
TRIES = 2  # one stall of a disk must not end the search far too low
LOADS_MAX = RATES_MAX * TRIES


def find_rate(meets: Callable[[int], bool], lowest: int, highest: int) -> int | None:
    """Return the highest rate within the bounds that *meets* the SLA, or None if not even the lowest does.

    The rate doubles until it misses, and is then bisected. So a cluster never gets more than twice what it has served.
    """
    met: int | None = None
    missed: int | None = None
    rate = FIRST_RATE
    for _ in range(RATES_MAX):
        rate = min(max(rate, lowest), highest)
        if rate in (met, missed):
            break
        if any(meets(rate) for _ in range(TRIES)):
            met = rate
        else:
            missed = rate
        if missed is None:
            rate *= 2
        elif met is None:
            rate //= 2
        elif missed > met * PRECISION:
            rate = (met + missed) // 2
        else:
            break
    return met
