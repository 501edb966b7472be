"""What the clients of one trial did and saw. Times are true nanoseconds, which no node or client knows."""

from dataclasses import dataclass, field
from typing import NamedTuple

from dynafast.sim.checks.atomic import Operation
from dynafast.sim.checks.orders import FOREVER
from dynafast.sim.machines.world import SECOND

DAY_S = 86_400


@dataclass(slots=True, eq=False)
class TrialWrite:
    """A put, delete or touch, with all its retries.

    Attributes:
        saw: the writes that the client was shown with the context that it passed; None: it passed none.
        touch: it only changes the TTL of what it saw. Each client touches with a different number of days.
        update: it is an attempt of ``update``, by a client that asks the key's home to decide.
        acked: when the client got the acknowledgement.
        strict: it was acknowledged without fallbacks.
        refused: the client was told that nothing was written.
        region: that of the client.
        lag_ns: by how much the time of its client has lagged. A TTL counts from that time.
        has_wrong_time: its client has missed a step of the cluster's time.
        follows: the writes before it in its Redis pipeline.
        caller: the letter of the first call of its client.
        given_up: when that client was told that the outcome is unknown.
    """

    name: str
    began: int
    overwrite: bool = False
    delete: bool = False
    saw: Shown | None = None
    ttl_ns: int = 0
    touch: bool = False
    update: bool = False
    acked: int = FOREVER
    strict: bool = False
    retried: bool = False
    refused: bool = False
    region: int = 0
    value: bytes | None = None
    lag_ns: int = 0
    has_wrong_time: bool = False
    follows: tuple[TrialWrite, ...] = ()
    caller: str = ""
    given_up: int = FOREVER

    @property
    def days(self) -> int:
        """The TTL in days, rounded, since an update passes on what is left of one."""
        return round(self.ttl_ns / (DAY_S * SECOND))


Shown = dict[TrialWrite, int]  # the write of each value, and the TTL that it had left, in whole days


@dataclass(slots=True, eq=False)
class Read:
    """A get that succeeded.

    Attributes:
        shown: its values, the oldest first.
        strict: its quorum overlaps those of strict writes.
        final: it came after repair.
        follows, precedes: the writes before and after it in its Redis pipeline.
    """

    name: str
    began: int
    ended: int
    shown: Shown
    strict: bool = True
    final: bool = False
    region: int = 0
    follows: tuple[TrialWrite, ...] = ()
    precedes: tuple[TrialWrite, ...] = ()


class LastRead(NamedTuple):
    """A get that shows only the last write, as with ``lww`` or Redis. It has a *value* or None, and no `Read.shown`."""

    read: Read
    value: bytes | None


@dataclass(slots=True)
class History:
    """The requests of all clients.

    Attributes:
        clock_error_ns: how far any two clocks can be apart.
        rank_error_ns: how far a wrong system clock has pushed ranks ahead. That moves no expiry.
        atomic: the operations, if the key is atomic.
        outcomes: the kind of each call that has ended, with ``ok``, ``uncertain`` or ``refused``.
    """

    clock_error_ns: int
    writes: list[TrialWrite] = field(default_factory=list)
    reads: list[Read] = field(default_factory=list)
    atomic: list[Operation] = field(default_factory=list)
    outcomes: list[tuple[str, str]] = field(default_factory=list)
    rank_error_ns: int = 0
    last_reads: list[LastRead] = field(default_factory=list)


def names(writes: Shown | set[TrialWrite]) -> str:
    """Return the names of some writes, for a message."""
    return "{" + " ".join(sorted(write.name for write in writes)) + "}"
