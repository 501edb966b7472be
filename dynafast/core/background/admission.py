"""Admits all background work of a node, in slices between which the node serves requests.

Background work comes in pieces of about a millisecond, and each piece is timed. Its duration is taken from a common
credit, which grows at the *share* of the event loop that the `Controller` finds harmless. A node cannot time a request
that still waits in its socket, or one that it serves only as a replica. So the share also leaves requests the CPU time
that they need.

Pieces wait in three lanes, which take turns. Each lane also has a credit of its own, so that it never stops:

* Bulk work, such as streams and repair, keeps `TRICKLE` of the time. While a partition has lost a replica, it keeps
  `GUARANTEED`, since another failure could then lose data.
* Work that a user or a handover awaits, such as a scan or the change feed, keeps `GUARANTEED`.
* Expiry and garbage collection (GC) keep `GUARANTEED`, and each write pays for more. Otherwise the writers that make
  the most garbage would leave the least time to collect it.

Only a lane's own work spends its credit, since that work stops when the credit is gone. Work that the node cannot hold
back, such as a peer's MERGE, spends only the common credit. Otherwise peers could keep a lane in debt permanently.

During a probe of the `Controller`, each lane keeps only `TRICKLE`, and what the writes pay.

The shell provides the stopwatch, so the simulator can provide a deterministic one.
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from dynafast._ext.request.coordinator import Coordinator
from dynafast.core.background.controller import IDLE_NS, SAMPLES_MIN_COUNT, TRICKLE, Controller, Latencies, percentile
from dynafast.core.background.load_meter import LoadMeter
from dynafast.core.background.sizing import PieceSizer
from dynafast.errors import StoreError

# Returns (monotonic time, CPU time of the thread that owns the core), in nanoseconds.
Stopwatch = Callable[[], tuple[int, int]]
Piece = Callable[[], None]

TICK_NS = 20_000_000  # between two ticks of a node that has work
SLICE_NS = 400_000  # after which a slice begins no further piece
SLICE_PIECES_MAX = 32
CREDIT_MAX_NS = 2_000_000  # enough to compensate for a late wake-up
PAUSE_MAX_NS = 250_000_000  # the longest wait that one piece causes, such as one that met a slow disk
GUARANTEED = 0.2  # of the event loop's time
WRITE_NS = 250_000  # that each write pays: a few times what a node takes to collect a key
GARBAGE_CREDIT_MAX_NS = 30_000_000  # enough for the writes of a long pipeline
SPLIT = 4  # pieces are so many times smaller while requests would notice them
WINDOW_NS = 500_000_000  # of the latencies and the time used that ``status`` shows
WINDOW_SAMPLES_MAX = 2048

# Limits of one message of repair. A node serves no request while it handles the message, which should therefore take
# less than half a millisecond. A larger record travels alone.
MESSAGE_RECORDS_MAX = 16
MESSAGE_KEYS_MAX = 64
MESSAGE_BYTES_MAX = 64 * 1024


def p99(samples: Sequence[float]) -> float:
    """Return the 99th percentile of *samples* (at least one): the smallest sample that 99 of 100 do not exceed."""
    return percentile(samples, 99)


@dataclass(slots=True)
class _Credit:
    """Time for background work, which grows at *share* of the time that passes."""

    share: float
    most_ns: int = CREDIT_MAX_NS
    left_ns: float = CREDIT_MAX_NS

    def add(self, ns: float) -> None:
        left_ns = self.left_ns + ns
        self.left_ns = self.most_ns if left_ns >= self.most_ns else max(left_ns, -PAUSE_MAX_NS * self.share)


@dataclass(slots=True)
class _Lane(_Credit):
    """Pieces that wait in order, and the time that is guaranteed to them."""

    pieces: deque[Piece] = field(default_factory=deque)


class Admission:
    """Decides when the pieces of background work run.

    Args:
        requests: the request path of the node.
        stopwatch: measures the pieces and the load; None: pieces take no time.
        starved_ns: returns for how long the event loop has been ready to run without getting a core.
        limit_percent: the largest share of the event loop's time that background work gets, apart from GC's own.
        refused: called with the error of a waiting piece whose write the store has refused.

    Attributes:
        pieces: a number that grows whenever a piece of a lane is queued or runs.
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
        self._limit = limit_percent / 100
        self._refused = refused
        now_ns, cpu_ns = self._stopwatch()
        self._controller, self._load = Controller(now_ns), LoadMeter(now_ns, cpu_ns, starved_ns)
        self._bulk, self._awaited = _Lane(0), _Lane(0)
        self.set_guarantees(is_rebuilding=False)
        self._garbage = _Lane(GUARANTEED, GARBAGE_CREDIT_MAX_NS)
        self._lanes = deque([self._awaited, self._bulk, self._garbage])  # the first has the next turn
        self._common = _Credit(min(self._limit, GUARANTEED))
        self._credits = (self._common, *self._lanes)
        self._credited_ns, self._credited_writes = now_ns, 0  # up to where the credits have grown
        self._written_ns = now_ns  # when they last grew for a write
        self._armed_cpu_ns: int | None = None  # the CPU time at which `_slice` began to wait for the shell's call
        self.pieces = 0
        self._timing = False  # whether a piece is running
        self._used_ns = self._used_cpu_ns = 0  # by all pieces so far
        self._observed_ns, self._was_held = 0, False  # for the controller: the `_used_ns` that it knows of
        self._window_mark = (now_ns, 0)  # the time, and `_used_ns`
        self._latencies: list[float] = []  # since then
        self._used_share = self._p99_ns = 0.0

    @property
    def share(self) -> float:
        """The part of the event loop's time that background work may have at present, 0 to 1."""
        return self._common.share

    @property
    def is_idle(self) -> bool:
        """Whether the node has next to no requests."""
        return self._controller.is_idle

    @property
    def busy_ns(self) -> int:
        """See `LoadMeter`."""
        return self._load.busy_ns

    @property
    def waiting(self) -> int:
        """How many pieces wait."""
        return len(self._bulk.pieces) + len(self._awaited.pieces) + len(self._garbage.pieces)

    @property
    def eager(self) -> bool:
        """Whether pieces wait that may run as soon as the events that have arrived are handled."""
        return self._armed_cpu_ns is not None and self._common.left_ns > 0

    def set_guarantees(self, *, is_rebuilding: bool) -> None:
        """Set what the lanes keep. *is_rebuilding*: the seats of a removed node do not all have new owners yet."""
        bulk = GUARANTEED if is_rebuilding else TRICKLE
        scale = min(1, self._limit / (bulk + GUARANTEED))  # the guarantees keep to the limit too
        self._bulk.share, self._awaited.share = scale * bulk, scale * GUARANTEED

    def piece_size(self, count: int) -> int:
        """Return how many records a piece should take, if *count* at a time are the most efficient.

        Smaller pieces delay requests less. That is of no use if there are no requests, or if there are so many that
        they queue behind each other anyway.
        """
        is_idle = self.is_idle and self._credited_ns - self._written_ns >= IDLE_NS  # peers send it no writes either
        return count if is_idle or self._load.spare < 1 / 2 else -(-count // SPLIT)

    def sizer(self, most: int) -> PieceSizer:
        """Return what sizes a kind of piece by its CPU time, for work whose cost per record varies."""
        return PieceSizer(most, lambda: self._stopwatch()[1])

    def run(self, piece: Piece, *, awaited: bool = False) -> None:
        """Run *piece* now if there is credit and no other piece waits; otherwise as `later` does."""
        lane = self._awaited if awaited else self._bulk
        if not self._timing:
            self._settle(self._stopwatch()[0])
        if not self.waiting and self._has_credit(lane):
            self._charge(lane, piece)
        else:
            self._queue(lane, piece)

    def later(self, piece: Piece, *, awaited: bool = False) -> None:
        """Run *piece* in a slice. *awaited*: a user or a handover waits for it, so it need not wait for bulk work."""
        self._queue(self._awaited if awaited else self._bulk, piece)

    def collect(self, piece: Piece) -> None:
        """Run a *piece* of expiry or GC in a slice."""
        self._queue(self._garbage, piece)

    def charge(self, piece: Piece, *, awaited: bool = False) -> None:
        """Run *piece* now, as part of a lane's own work, such as the handling of a response. The lane pays for it."""
        self._charge(self._awaited if awaited else self._bulk, piece)

    def absorb(self, piece: Piece) -> None:
        """Run *piece* now, although no lane sets its pace. It slows other work down, but spends no guarantee."""
        self._charge(None, piece)

    def tick(self, _now_ns: int) -> None:
        """Resume the work that has credit again, and set the share from the recent requests."""
        now_ns, cpu_ns = self._stopwatch()
        if self.waiting:
            self._settle(now_ns)
            self._arm()
        if not self._load.tick(now_ns, cpu_ns - self._used_cpu_ns, is_saturated=self._requests.saturated):
            return
        latencies = self._requests.take_latencies()
        self._controller.observe(
            now_ns, latencies, worked_ns=self._used_ns - self._observed_ns, was_held=self._was_held
        )
        self._observed_ns, self._was_held = self._used_ns, False
        self._common.share = min(self._limit, self._controller.share, max(GUARANTEED, self._load.spare))
        self._update_metrics(now_ns, latencies)

    def metrics(self) -> dict[str, int]:
        """Return what ``status`` shows of the throttle."""
        return {
            "allowed_percent": round(100 * self.share),
            "used_percent": round(100 * self._used_share),
            "p99_us": int(self._p99_ns) // 1000,
        }

    def _update_metrics(self, now_ns: int, latencies: Latencies) -> None:
        if len(self._latencies) < WINDOW_SAMPLES_MAX:  # all kinds or none, so that each keeps its weight
            for samples in latencies.values():
                self._latencies += samples
        since_ns, before_ns = self._window_mark
        if now_ns - since_ns >= WINDOW_NS:
            self._used_share = (self._used_ns - before_ns) / (now_ns - since_ns)
            if len(self._latencies) >= SAMPLES_MIN_COUNT:
                self._p99_ns = p99(self._latencies)
            self._window_mark, self._latencies = (now_ns, self._used_ns), []

    # ---- credit

    def _has_credit(self, lane: _Lane) -> bool:
        self._was_held |= self._common.left_ns <= 0
        return self._common.left_ns > 0 or lane.left_ns > 0

    def _charge(self, lane: _Lane | None, piece: Piece) -> None:
        self.pieces += lane is not None
        if self._timing:
            piece()
            return
        begun_ns, begun_cpu_ns = self._stopwatch()
        self._settle(begun_ns)
        self._timing = True
        try:
            piece()
        finally:
            self._timing = False
            now_ns, cpu_ns = self._stopwatch()
            took_ns = now_ns - begun_ns
            if lane is not None:
                lane.left_ns -= took_ns
            self._common.left_ns -= took_ns
            self._settle(now_ns)
            self._used_ns += took_ns
            self._used_cpu_ns += cpu_ns - begun_cpu_ns

    def _settle(self, now_ns: int) -> None:
        """Let the credits grow up to *now_ns*, within their bounds."""
        passed_ns, writes = now_ns - self._credited_ns, self._requests.writes
        if writes > self._credited_writes:
            self._garbage.left_ns += WRITE_NS * (writes - self._credited_writes)
            self._written_ns = now_ns
        is_probing = self._controller.is_probing
        for credit in self._credits:
            credit.add(passed_ns * (min(credit.share, TRICKLE) if is_probing else credit.share))
        self._credited_ns, self._credited_writes = now_ns, writes

    # ---- slices

    def _queue(self, lane: _Lane, piece: Piece) -> None:
        self.pieces += 1
        lane.pieces.append(piece)
        self._arm()

    def _arm(self) -> None:
        if self._armed_cpu_ns is None and self.waiting and not self._can_await_tick():
            self._armed_cpu_ns = self._stopwatch()[1]
            self._requests.after_gap(self._slice)

    def _can_await_tick(self) -> bool:
        """Whether only bulk work waits, and loses no credit until the next tick. Polling for it costs CPU time."""
        if self._awaited.pieces or self._garbage.pieces or self._has_credit(self._bulk):
            return False
        return self._common.left_ns + self.share * TICK_NS <= CREDIT_MAX_NS

    def _next_lane(self) -> _Lane | None:
        for _ in range(len(self._lanes)):
            lane = self._lanes[0]
            self._lanes.rotate(-1)
            if lane.pieces and self._has_credit(lane):
                return lane
        return None

    def _slice(self) -> None:
        """Run pieces for `SLICE_NS`, or for as much CPU time as requests have just taken, if that is longer.

        With slices of a fixed length, pipelined writes would outrun GC. Time spent waiting for a core does not count.
        Otherwise slices would grow just when the machine is short of cores.
        """
        now_ns, cpu_ns = self._stopwatch()
        self._settle(now_ns)
        until_ns = self._used_ns + SLICE_NS
        until_cpu_ns = self._used_cpu_ns + cpu_ns - (self._armed_cpu_ns or cpu_ns)
        for _ in range(SLICE_PIECES_MAX):
            is_over = self._used_ns >= until_ns and self._used_cpu_ns >= until_cpu_ns
            if is_over or (lane := self._next_lane()) is None:
                break
            try:
                self._charge(lane, lane.pieces.popleft())
            except StoreError as error:
                self._refused(error)
        self._was_held |= self._common.left_ns <= 0 < self.waiting  # the next slice comes only after a gap
        self._armed_cpu_ns = None
        self._arm()
