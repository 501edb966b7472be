"""Decides how much of the event loop expiry and garbage collection (GC) get.

Other background work gets what requests leave idle (`Admission`). That is wrong for garbage at both ends. Writers that
leave nothing idle make the most garbage. And a page takes milliseconds, so a mass expiry that filled all idle time
would delay every hop of every request. So garbage has a small share of the time, and each write pays for more.
"""

from collections import deque

from dynafast.core.background.admission import Piece
from dynafast.core.background.runner import BackgroundRunner

SHARE = 0.2  # of the time
WRITE_NS = 250_000  # that each write pays: a few times what a node takes to collect a key
CREDIT_MAX_NS = 30_000_000
DEBT_MAX_NS = 50_000_000  # so that a piece that met a slow disk does not make the next ones time out
SLICE_PIECES_MAX = 8


class Pace:
    """Runs the pieces of expiry and GC in order, in the gaps between requests."""

    def __init__(self, runner: BackgroundRunner) -> None:
        self._requests, self._admission = runner.requests, runner.admission
        self._pieces: deque[Piece] = deque()  # the sweep and `PageSteps` have at most one each
        self._armed_ns: int | None = None  # since when a slice waits for its gap
        self._credit_ns: float = 0
        self._credited_ns = self._credited_writes = 0  # up to where the credit has grown

    def later(self, piece: Piece) -> None:
        """Run *piece* once there is credit. It must not raise."""
        self._pieces.append(piece)
        self._arm()

    def _arm(self) -> None:
        if self._pieces and self._armed_ns is None:
            self._armed_ns = self._admission.now_ns()
            self._requests.after_gap(self._slice)

    def _slice(self) -> None:
        """Run one piece. Run more if requests have taken longer than that, or heavy writers would outrun them."""
        now_ns = self._admission.now_ns()
        until_ns = now_ns + (now_ns - (self._armed_ns or now_ns))
        self._earn(now_ns)
        for _ in range(SLICE_PIECES_MAX):
            if not self._pieces or self._credit_ns <= 0 or now_ns > until_ns:
                break
            self._admission.charge(self._pieces.popleft())
            begun_ns, now_ns = now_ns, self._admission.now_ns()
            self._credit_ns -= now_ns - begun_ns
        self._armed_ns = None
        self._arm()

    def _earn(self, now_ns: int) -> None:
        writes = self._requests.writes
        earned_ns = SHARE * (now_ns - self._credited_ns) + WRITE_NS * (writes - self._credited_writes)
        self._credit_ns = min(max(self._credit_ns, -DEBT_MAX_NS) + earned_ns, CREDIT_MAX_NS)
        self._credited_ns, self._credited_writes = now_ns, writes
