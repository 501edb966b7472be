"""What a client remembers of counters between two calls. Forgetting any of it is safe.

The core drops it at a fork, because two processes must never write to the same lane.
"""

from collections import OrderedDict
from typing import Any

from dynafast._ext.client.core import Core
from dynafast._ext.clock import MAX_OFFSET_MS, to_ms
from dynafast.client.counters.layout import Base, Lane, Zero, era_name

ENTRIES_MAX = 10_000  # of each table


class Recent[T](OrderedDict[bytes, T]):
    """A table that forgets the entries which were stored longest ago."""

    def keep(self, key: bytes, value: T) -> None:
        """Store an entry."""
        self[key] = value
        self.move_to_end(key)
        if len(self) > ENTRIES_MAX:
            self.popitem(last=False)


class Memory:
    """The tables of one client in one era, and its estimate of the cluster's time.

    The core's own time will not do. It ignores the responses to ranges, and hesitates to follow a large step.

    Attributes:
        born: when the client began to count, on the core's clock.
        lanes: the lanes that have no put in flight.
        batches: the increments that wait for the next put of each lane.
        heads: the base and the zero that were last read in each window.
        next_folds, next_checks: when a window may next be folded, and when a key must be checked for other items.
        swept: the time up to which this client has deleted each window's lanes, so that it skips their tombstones.
        fold_s: the time that a fold has needed here, if that is more than usual.
    """

    def __init__(self, core: Core) -> None:
        self._clock = core.clock
        self.era_number, self.era = core.era, era_name(core.cluster or b"", core.era)
        self.born = self._heard_at = core.clock()
        self._heard = to_ms(core.time)
        self.lanes: Recent[Lane] = Recent()
        self.batches: Recent[Any] = Recent()
        self.heads: Recent[tuple[Base, Zero]] = Recent()
        self.next_folds: Recent[float] = Recent()
        self.next_checks: Recent[float] = Recent()
        self.swept: Recent[int] = Recent()
        self.fold_s = 0.0

    def time(self, at: float | None = None) -> int:
        """Return the cluster's time in milliseconds: now, or *at* a time of the core's clock."""
        return self._heard + int(1000 * ((self._clock() if at is None else at) - self._heard_at))

    def hear(self, time: int) -> None:
        """Take in the time of a response. The estimate goes back only if no delay can explain the difference."""
        if not -MAX_OFFSET_MS <= time - self.time() <= 0:
            self._heard, self._heard_at = time, self._clock()


def memory_of(core: Core) -> Memory:
    """Return the memory of a client that has heard from a node. A new era begins with an empty one."""
    memory: Memory | None = core.counters
    if memory is None or memory.era_number != core.era:
        memory = core.counters = Memory(core)
    return memory
