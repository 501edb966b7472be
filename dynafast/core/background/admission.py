"""Throttles background work by the time that it takes, so that it does not slow down client requests.

Source: Dynamo (SOSP 2007), section 6.5: a controller grants time slices to background tasks, depending on the load.

Background work comes in pieces of a millisecond or less, and each piece is timed. Its duration is taken from a credit
that grows at the *share* of the event loop that background work may have. That share is whatever requests leave idle,
less some headroom for them, but at least `GUARANTEED`, so that repair never stops. Pieces for which there is no credit
wait in order, and run in slices of `SLICE_NS` between which the node serves requests.

Time that the event loop spends waiting for a core is not idle. Where processes share cores, requests would otherwise
seem to need less, the more they are starved, and background work would take even more. While a node has no clients,
there is nobody to protect, and that time does not count.

The same measurement tells when the node is *busy*: its requests leave no idle time, and delay its ticks. A node that is
frozen, swapping or hardly given a core has late ticks too, but spends little CPU time, so it is not busy.

The shell provides the stopwatch, so the simulator can provide a deterministic one.
"""

from collections import deque
from collections.abc import Callable, Sequence

from dynafast._ext.request.coordinator import Coordinator
from dynafast.errors import StoreError

# Returns (monotonic time, CPU time of the thread that owns the core), in nanoseconds.
Stopwatch = Callable[[], tuple[int, int]]
Piece = Callable[[], None]

SLICE_NS = 1_000_000
SLICE_PIECES_MAX = 32
CREDIT_MAX_NS = 2 * SLICE_NS  # enough to make up for a late wake-up
PAUSE_MAX_NS = 250_000_000  # the longest wait that one piece causes, such as one that met a slow disk
GUARANTEED = 0.2  # of the event loop's time
HEADROOM = 1.5  # times the CPU time that requests use is kept for them, so that their load can grow
LOAD_WINDOW_NS = 100_000_000
BUSY_GAP_NS = 50_000_000  # between two ticks of a busy node
BUSY_CPU = 0.1  # the part of a core that its requests get at least, however long they wait for it
WINDOW_NS = 500_000_000  # of the latencies and the time used that ``status`` shows
SAMPLES_MIN_COUNT = 20  # a window with fewer requests has no meaningful p99

# Limits of one message of repair. A node serves no request while it handles the message, which should therefore take
# less than half a millisecond. A larger record travels alone.
MESSAGE_RECORDS_MAX = 16
MESSAGE_KEYS_MAX = 64
MESSAGE_BYTES_MAX = 64 * 1024


def p99(samples: Sequence[float]) -> float:
    """Return the 99th percentile of *samples* (at least one): the smallest sample that 99 of 100 do not exceed."""
    return sorted(samples)[(99 * len(samples) + 99) // 100 - 1]


class Admission:
    """Decides when the pieces of background work run.

    Args:
        requests: the request path of the node.
        stopwatch: measures the pieces and the load; None: pieces take no time.
        starved_ns: returns for how long the event loop has been ready to run without getting a core.
        limit_percent: the largest share of the event loop's time that background work gets.
        refused: called with the error of a waiting piece whose write the store has refused.

    Attributes:
        share: the part of the event loop's time that background work may have at present, 0 to 1.
        alone: whether the last window had next to no requests.
        busy_ns: for how long the node has been busy since its start.
    """

    def __init__(
        self,
        requests: Coordinator,
        *,
        stopwatch: Stopwatch | None,
        starved_ns: Callable[[], int],
        limit_percent: int,
        refused: Callable[[StoreError], None],
    ) -> None:
        self._requests = requests
        self._stopwatch = stopwatch or (lambda: (requests.now_ns, 0))
        self._starved_ns = starved_ns
        self._limit = limit_percent / 100
        self._refused = refused
        self.share = min(self._limit, GUARANTEED)
        self.alone = False
        self.busy_ns = 0
        self._queues: deque[deque[Piece]] = deque([deque(), deque()])  # they take turns
        self._bulk, self._awaited = self._queues
        self._armed = False  # whether the shell will call `_slice`
        self._timing = False  # whether a piece is running
        self._credit_ns: float = CREDIT_MAX_NS
        self._credited_ns, cpu_ns = self._stopwatch()  # up to when the credit has grown
        self._used_ns = self._used_cpu_ns = 0  # by all pieces so far
        self._load_mark = (self._credited_ns, cpu_ns, starved_ns())  # the CPU time is that of everything but pieces
        self._window_mark = (self._credited_ns, 0)  # the time, and `_used_ns`
        self._ticked_ns, self._has_late_tick = self._credited_ns, False
        self._used_share = self._p99_ns = 0.0

    @property
    def waiting(self) -> int:
        """How many pieces wait."""
        return len(self._bulk) + len(self._awaited)

    @property
    def eager(self) -> bool:
        """Whether pieces wait that may run as soon as the events that have arrived are handled."""
        return self._armed and self._credit_ns > 0

    def run(self, piece: Piece, *, awaited: bool = False) -> None:
        """Run *piece* now if there is credit and no other piece waits; otherwise as `later` does."""
        if not self.waiting and self._refill() > 0:
            self.charge(piece)
        else:
            self.later(piece, awaited=awaited)

    def later(self, piece: Piece, *, awaited: bool = False) -> None:
        """Run *piece* in a slice. *awaited*: a user or a handover waits for it, so it need not wait for bulk work."""
        (self._awaited if awaited else self._bulk).append(piece)
        self._arm()

    def charge(self, piece: Piece) -> None:
        """Run *piece* now. Other work waits until the credit has made up for it."""
        if self._timing:
            piece()
            return
        begun_ns, begun_cpu_ns = self._stopwatch()
        self._grow(begun_ns)
        self._timing = True
        try:
            piece()
        finally:
            self._timing = False
            self._credited_ns, cpu_ns = self._stopwatch()
            took_ns = self._credited_ns - begun_ns
            self._credit_ns = max(self._credit_ns - took_ns * (1 - self.share), -PAUSE_MAX_NS * self.share)
            self._used_ns += took_ns
            self._used_cpu_ns += cpu_ns - begun_cpu_ns

    def now_ns(self) -> int:
        """Return the monotonic time. Unlike that of the turn, it advances while pieces run."""
        return self._stopwatch()[0]

    def tick(self, _now_ns: int) -> None:
        """Set the share from the recent load."""
        now_ns, cpu_ns = self._stopwatch()
        if now_ns - self._ticked_ns >= BUSY_GAP_NS:
            self._has_late_tick = True
        self._ticked_ns = now_ns
        since_ns, before_ns, starved_ns = self._load_mark
        if now_ns - since_ns >= LOAD_WINDOW_NS:
            self._load_mark = (now_ns, cpu_ns - self._used_cpu_ns, self._starved_ns())
            running = (self._load_mark[1] - before_ns) / (now_ns - since_ns)
            load = running + max(0, self._load_mark[2] - starved_ns) / (now_ns - since_ns)
            self.share = min(self._limit, max(GUARANTEED, 1 - HEADROOM * (running if self.alone else load)))
            if self._has_late_tick and HEADROOM * load >= 1 and running >= BUSY_CPU:
                self.busy_ns += now_ns - since_ns
            self._has_late_tick = False
        since_ns, before_ns = self._window_mark
        if now_ns - since_ns >= WINDOW_NS:
            self._window_mark = (now_ns, self._used_ns)
            self._used_share = (self._used_ns - before_ns) / (now_ns - since_ns)
            samples = self._requests.take_latencies()
            self.alone = len(samples) < SAMPLES_MIN_COUNT
            self._p99_ns = self._p99_ns if self.alone else p99(samples)

    def figures(self) -> dict[str, int]:
        """Return what ``status`` shows of the throttle."""
        return {
            "allowed_percent": round(100 * self.share),
            "used_percent": round(100 * self._used_share),
            "p99_us": int(self._p99_ns) // 1000,
        }

    def _refill(self) -> float:
        if not self._timing:
            self._grow(self._stopwatch()[0])
        return self._credit_ns

    def _grow(self, now_ns: int) -> None:
        self._credit_ns = min(CREDIT_MAX_NS, self._credit_ns + (now_ns - self._credited_ns) * self.share)
        self._credited_ns = now_ns

    def _arm(self) -> None:
        if self.waiting and not self._armed:
            self._armed = True
            self._requests.after_gap(self._slice)

    def _slice(self) -> None:
        self._refill()
        until_ns = self._used_ns + SLICE_NS
        for _ in range(SLICE_PIECES_MAX):
            if not self.waiting or self._credit_ns <= 0 or self._used_ns >= until_ns:
                break
            self._queues.rotate()
            try:
                self.charge((self._queues[0] or self._queues[1]).popleft())
            except StoreError as error:
                self._refused(error)
        self._armed = False
        self._arm()
