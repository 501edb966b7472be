"""How long a call may take beside one faulty machine, and the verdict on the calls of a run."""

from typing import NamedTuple

from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.world import MS
from dynafast.sim.sla.faults import CUT_FROM_BOTH, CUT_FROM_CLIENTS, CUT_FROM_PEERS, FROZEN
from dynafast.sim.sla.kinds import UPDATE

INVARIANT = "meets-sla"
LIMIT_NS = 300 * MS

# A Redis client leaves a node that is cut off from its peers only when that node steps down.
STEP_DOWN_NS = 1200 * MS

# Only a key's home checks its updates, so other nodes wait until the lease of a frozen one has ended.
# They cannot tell it from one that is cut off from them, and a shorter lease leaves siblings.
TAKEOVER_NS = 1200 * MS
TAKEN_OVER = frozenset({FROZEN, CUT_FROM_PEERS, CUT_FROM_BOTH})

# Under these faults a machine sends its own Redis clients nothing, so they wait for their sockets' timeouts.
SILENCING = frozenset({FROZEN, CUT_FROM_CLIENTS, CUT_FROM_BOTH})


class FaultPeriod(NamedTuple):
    """When the fault begins and ends, in one of its repetitions."""

    begin_ns: int
    end_ns: int


class TimedCall(NamedTuple):
    """A call that has ended, with an *error* or without.

    Attributes:
        is_homed: whether the faulty machine is the home of its key.
        is_local: whether it is a Redis command that was first sent to that machine.
    """

    kind: str
    began_ns: int
    ended_ns: int
    error: str | None
    is_homed: bool
    is_local: bool = False

    @property
    def took_ns(self) -> int:
        """How long it took."""
        return self.ended_ns - self.began_ns

    @property
    def name(self) -> str:
        """Its kind, and where it was sent if that matters."""
        return f"{self.kind} at the faulty machine" if self.is_local else self.kind


def limit_ns(call: TimedCall, fault: str, periods: list[FaultPeriod]) -> int:
    """Return how long a call may take."""
    if any(call.began_ns < period.end_ns and call.ended_ns > period.begin_ns for period in periods):
        if call.is_local and fault == CUT_FROM_PEERS:
            return STEP_DOWN_NS
        if call.kind == UPDATE and call.is_homed and fault in TAKEN_OVER:
            return TAKEOVER_NS
    return LIMIT_NS


def worst_misses(calls: list[TimedCall], fault: str, periods: list[FaultPeriod]) -> list[TimedCall]:
    """Return the worst call of each kind that has failed or was too slow. Failures come first, then the longest."""
    missed = [call for call in calls if call.error is not None or call.took_ns > limit_ns(call, fault, periods)]
    missed.sort(key=lambda call: (call.error is None, -call.took_ns))
    worst: dict[str, TimedCall] = {}
    for call in missed:
        worst.setdefault(call.name, call)
    return list(worst.values())


def check_calls(calls: list[TimedCall], machine: str, fault: str, periods: list[FaultPeriod]) -> None:
    """Raise ViolationError, which names each kind of call that has missed its limit."""
    if missed := worst_misses(calls, fault, periods):
        details = "; ".join(_describe(call, periods) for call in missed)
        raise ViolationError(INVARIANT, f"{machine} {fault}: {details}")


def _describe(call: TimedCall, periods: list[FaultPeriod]) -> str:
    outcome = "took" if call.error is None else f"failed with {call.error} after"
    return f"{call.name} {outcome} {call.took_ns // MS} ms ({_moment(call, periods)})"


def _moment(call: TimedCall, periods: list[FaultPeriod]) -> str:
    """Say when a call began, relative to the last repetition that began before its end."""
    begun = [period for period in periods if period.begin_ns < call.ended_ns]
    if not begun:
        return "before any fault"
    last = begun[-1]
    if call.began_ns >= last.end_ns:
        return f"from {(call.began_ns - last.end_ns) // MS} ms after fault {len(begun)}"
    return f"from {(call.began_ns - last.begin_ns) // MS} ms into fault {len(begun)}"
