"""The history of a counter, and the check of each read. It knows only what clients asked and were told.

Increment number i adds or subtracts 16**i. So the digits of a value tell how often each increment was counted.
"""

from dataclasses import dataclass
from typing import Literal

from dynafast._ext.clock import to_ms
from dynafast.client.counters.layout import GRACE_MS, CounterWindow, Series
from dynafast.client.counters.requests import View
from dynafast.client.results import PutResult
from dynafast.protocol import Op
from dynafast.sim.checks import excuses
from dynafast.sim.checks.clocks import NEVER
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.cluster import SimulatedCluster

Outcome = Literal["in flight", "acknowledged", "uncertain", "refused"]


@dataclass(slots=True)
class CounterCall:
    """An increment or a reset.

    Attributes:
        amount: 0 for a reset.
        window: the start of the window in which it was acknowledged.
        is_strict: whether every later strict read must see it.
        place: how many increments its own strict read has shown, itself included; None if it has made none.
    """

    amount: int
    began_ns: int
    ended_ns: int = NEVER
    outcome: Outcome = "in flight"
    window: int | None = None
    is_strict: bool = False
    place: int | None = None

    def is_acknowledged_by(self, ns: int) -> bool:
        """Whether its caller had the acknowledgement before a time."""
        return self.outcome == "acknowledged" and self.ended_ns < ns


class CounterHistory:
    """The calls on one counter. *keeps_quorums*: no fault of the run takes an acknowledged write from a replica.

    Only the calls in one *region* can be strict, and only that one resets the counter.
    """

    def __init__(self, sim: SimulatedCluster, series: Series, *, keeps_quorums: bool = True, region: int = 0) -> None:
        self._sim, self.series, self.region = sim, series, region
        self._overlaps = keeps_quorums and sim.options.r + sim.options.w > sim.options.replicas
        self.increments: list[CounterCall] = []
        self.resets: list[CounterCall] = []

    def begin_increment(self, sign: int) -> CounterCall:
        """Note an increment. Its amount is that of no other."""
        self.increments.append(call := CounterCall(sign << 4 * len(self.increments), self._sim.world.now))
        return call

    def begin_reset(self) -> CounterCall:
        """Note a reset to zero."""
        self.resets.append(call := CounterCall(0, self._sim.world.now))
        return call

    def fail(self, call: CounterCall, *, is_uncertain: bool) -> None:
        """Note that a call has raised an error."""
        call.outcome, call.ended_ns = "uncertain" if is_uncertain else "refused", self._sim.world.now

    def acknowledge(
        self, call: CounterCall, written: PutResult, window: CounterWindow | None = None, *, region: int = 0
    ) -> None:
        """Note a success."""
        sim, receipt = self._sim, written.receipt
        call.outcome, call.ended_ns, call.window = "acknowledged", sim.world.now, window.start if window else None
        is_quorum = excuses.is_strict(sim, Op.PUT, [*receipt[:5], 0]) and not receipt.degraded
        call.is_strict = is_quorum and region == self.region

    def check(self, view: View, began_ns: int, *, is_final: bool = False, region: int = 0) -> None:
        """Check the value of a read. One that *is_final* comes after the cluster has converged."""
        is_fresh = self._is_fresh(view, self.region if is_final else region)
        is_kept = self._is_kept(view)
        for number, (increment, count) in enumerate(zip(self.increments, self._counts(view), strict=True)):
            is_due = is_kept and increment.is_acknowledged_by(began_ns)
            is_due &= is_final or (is_fresh and increment.is_strict)
            if increment.outcome == "refused" or increment.window not in (None, view.window.start):
                allowed = {0}
            else:
                allowed = self._allowed(increment, began_ns, is_due=is_due, is_fresh=is_fresh)
            if count not in allowed:
                what = f"increment {number} of {bytes(self.series.items.key)!r}, which was {increment.outcome}"
                raise ViolationError("counted-once", f"a read counts {what}, {count} times, not {sorted(allowed)}")

    def check_limit(self, own: CounterCall, view: View, *, region: int = 0) -> None:
        """Check the count that has come with an increment: whatever its limit, a rate limiter must keep it."""
        if self.resets:
            return
        counts = self._counts(view)
        if not any(count for increment, count in zip(self.increments, counts, strict=True) if increment is own):
            raise ViolationError("limit-holds", "the count that has come with an increment lacks it")
        if not (own.is_strict and self._is_fresh(view, region) and self._is_kept(view)):
            return
        own.place = sum(counts)
        places = sorted(one.place for one in self.increments if one.place and one.window == own.window)
        for admitted, limit in enumerate(places, 1):
            if admitted > limit:
                raise ViolationError("limit-holds", f"a limit of {limit} would admit {admitted} calls in one window")

    def _counts(self, view: View) -> list[int]:
        """Return how often a value counts each increment."""
        rest = view.value()
        counts = []
        for increment in self.increments:
            rest, digit = divmod(rest + 8, 16)
            counts.append(digit - 8 if increment.amount > 0 else 8 - digit)
        if rest:
            raise ViolationError("counted-once", "a read counts an increment that nobody has made")
        return counts

    def _is_fresh(self, view: View, region: int) -> bool:
        """Whether a read must show all strict increments that were acknowledged before it."""
        return self._overlaps and not view.is_sloppy and region == self.region

    def _is_kept(self, view: View) -> bool:
        """Whether the items of a window are still far from their expiry."""
        return to_ms(self._sim.clocks.latest_time()) < view.window.expiry - GRACE_MS // 4

    def _allowed(self, increment: CounterCall, began_ns: int, *, is_due: bool, is_fresh: bool) -> set[int]:
        """Return how often a read may count an increment. That is -1 if it lacks one that a reset has taken away."""
        resets = [reset for reset in self.resets if reset.outcome != "refused"]
        rivals = [reset for reset in resets if reset.ended_ns >= increment.began_ns]
        if not rivals:
            return {1} if is_due else {0, 1}

        def precedes(some: list[CounterCall]) -> bool:
            return is_fresh and increment.is_strict and all(increment.ended_ns < reset.began_ns for reset in some)

        done = [reset.began_ns for reset in resets if reset.is_acknowledged_by(began_ns)]
        if done and precedes([one for one in resets if not one.is_acknowledged_by(max(done))]):  # these may have won
            return {0}
        return {0, 1} if is_due or precedes(rivals) else {-1, 0, 1}
