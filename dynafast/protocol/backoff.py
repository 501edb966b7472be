"""Exponential backoff, for every layer. It reads no clock and draws no random number: callers wait, and add jitter."""

from collections.abc import Iterator
from dataclasses import dataclass

_DOUBLINGS_MAX = 64  # reaches any limit, and keeps the number small however long the failures last


@dataclass(frozen=True, slots=True)
class Backoff[Time: (int, float)]:
    """Pauses that begin at *first* and double up to *longest*, in any unit of time.

    It has no state, so one constant serves all users. A retry loop iterates over it, and must end by a bound of its
    own. A state machine counts its failures and calls `pause`.
    """

    first: Time
    longest: Time

    def pause(self, retries: int) -> Time:
        """Return the pause before the next retry, after so many *retries* in a row; 0: after the first failure."""
        return min(self.first * (1 << min(retries, _DOUBLINGS_MAX)), self.longest)

    def __iter__(self) -> Iterator[Time]:
        yield from map(self.pause, range(_DOUBLINGS_MAX))
        while True:
            yield self.longest
