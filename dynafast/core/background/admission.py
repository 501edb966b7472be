"""Limits background work so that it does not slow down client requests.

Source: Dynamo (SOSP 2007), section 6.5: a controller grants time slices to background tasks, depending on the 99th
percentile (p99) of foreground latencies. Here a bucket of bytes refills at a rate between a floor, so that repair never
stops, and a ceiling. After each window the rate changes, much as in TCP:

* If p99 is too high and background work has run, the rate is halved.
* If p99 is fine and background work has used the rate, the rate grows slowly.
* If background work has not used the rate, the rate falls to the floor: nothing shows that it would do no harm.
* If there were next to no requests, the rate doubles. It falls to the floor when requests come back.

No setting says which p99 is too high: the limit is a multiple of the p99 in windows with almost no background work.

Background work is cut into small messages, and few of them are under way at a time, since a node serves no request
while it handles one.
"""

from collections.abc import Sequence

from dynafast._ext.request.coordinator import Coordinator

WINDOW_NS = 500_000_000
SAMPLES_MIN_COUNT = 20  # a window with fewer requests has no meaningful p99, and leaves room for background work
FLOOR = 2_000_000  # bytes per second, and the first rate: some 500 small records, a few percent of a core
CEILING = 64_000_000
RAISE = 500_000  # per window
OPERATION = 1_000  # bytes charged for a message besides its own
RECORD = 2_000  # bytes charged for a record besides its own: reading, sending, merging and writing it takes some 30 us
LISTED = 500  # bytes charged for listing a key with its digest, and comparing that

# Limits of one message of background work. A node serves no request while it handles the message, which should
# therefore take less than half a millisecond. A larger record travels alone.
MESSAGE_RECORDS_MAX = 16
MESSAGE_KEYS_MAX = 64
MESSAGE_BYTES_MAX = 64 * 1024
FLIGHT_MAX = 48_000  # bytes that a node's open questions may move: answers that arrive together are handled in one go
BURST_NS = 50_000_000  # the bucket holds what refills in this time
TARGET_MIN_NS = 500_000  # a p99 below this is never too high
TARGET_FACTOR = 2  # times the quiet p99: above this a p99 is too high
USED_SHARE = 0.5  # of the rate: background work that moved less has not used the rate
QUIET_SHARE = 0.04  # of the ceiling: a window with less background work is quiet


def p99(samples: Sequence[float]) -> float:
    """Return the 99th percentile of *samples* (at least one): the smallest sample that 99 of 100 do not exceed."""
    return sorted(samples)[(99 * len(samples) + 99) // 100 - 1]


class Bucket:
    """A budget of bytes that refills with time. One item may overdraw it, so that a large record still passes."""

    def __init__(self) -> None:
        self.rate = FLOOR
        self._level = 0
        self._filled_ns = 0

    def take(self, size: int, now_ns: int) -> bool:
        """Take *size* bytes unless the bucket is empty or overdrawn; return whether they were taken."""
        most = self.rate * BURST_NS // 1_000_000_000
        gained = self.rate * (now_ns - self._filled_ns) // 1_000_000_000
        if gained > 0:
            self._level = min(most, self._level + gained)
            self._filled_ns = now_ns
        if self._level <= 0:
            return False
        self._level -= size
        return True

    def overdraw(self, size: int) -> None:
        """Take *size* bytes, whatever the bucket holds."""
        self._level -= size


class Admission:
    """Decides when background work may start; learns from the latencies of client requests how much is harmless.

    Attributes:
        alone: whether the last window had next to no requests.
    """

    def __init__(self, requests: Coordinator) -> None:
        self._requests = requests
        self._bucket = Bucket()
        self.alone = False
        self._window_ns = 0  # when the present window ends
        self._granted = 0  # bytes, in the present window
        self._flying = 0  # bytes granted to questions that are not answered yet
        self._quiet_ns = 0.0  # averaged p99 of quiet windows; 0: not known
        self._p99_ns = 0.0

    def room(self, size: int) -> bool:
        """Return whether background work of *size* bytes may start now. If so, the bytes are charged."""
        if not self._bucket.take(size + OPERATION, self._requests.now_ns):
            return False
        self._granted += size + OPERATION
        return True

    def start(self, size: int) -> bool:
        """As `room`, for a question to a peer. It counts as under way until `end`, which limits how many are."""
        if (self._flying and self._flying + size > FLIGHT_MAX) or not self.room(size):
            return False
        self._flying += size
        return True

    def start_anyway(self, size: int) -> None:
        """As `start`, for a question that can wait no longer. Other work waits until the bucket has made up for it."""
        self.spend(size + OPERATION)
        self._flying += size

    def end(self, size: int) -> None:
        """A question that `start` has admitted was answered, or never will be."""
        self._flying -= size

    def spend(self, size: int) -> None:
        """Charge *size* bytes of work that does not wait for room, or whose size is known only now.

        Later work waits until the bucket has made up for them.
        """
        self._bucket.overdraw(size)
        self._granted += size

    def tick(self, now_ns: int) -> None:
        """If the present window is over, set the rate for the next one."""
        if now_ns < self._window_ns:
            return
        self._window_ns = now_ns + WINDOW_NS
        self._learn(self._requests.take_latencies())
        self._granted = 0

    def figures(self) -> dict[str, object]:
        """Return what ``status`` shows of background work."""
        return {"background": {"bytes_per_second": self._bucket.rate, "p99_us": int(self._p99_ns) // 1000}}

    def _learn(self, samples: Sequence[float]) -> None:
        bucket, alone = self._bucket, self.alone
        self.alone = len(samples) < SAMPLES_MIN_COUNT
        if self.alone:
            bucket.rate = min(CEILING, 2 * bucket.rate)
            return
        self._p99_ns = p99(samples)
        quiet = self._granted < QUIET_SHARE * CEILING * WINDOW_NS / 1e9
        if quiet:
            # Other nodes may have done background work in this window, so a lower p99 is the better measure.
            weight = 1 / 2 if self._p99_ns < self._quiet_ns else 1 / 32
            self._quiet_ns += weight * (self._p99_ns - self._quiet_ns) if self._quiet_ns else self._p99_ns
        if alone or self._granted < USED_SHARE * bucket.rate * WINDOW_NS / 1e9:
            bucket.rate = FLOOR
        elif self._p99_ns <= max(TARGET_MIN_NS, TARGET_FACTOR * self._quiet_ns):
            bucket.rate = min(CEILING, bucket.rate + RAISE)
        elif not quiet:
            bucket.rate = max(FLOOR, bucket.rate // 2)
