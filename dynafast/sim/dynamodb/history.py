"""What the users of a group of items asked and were told, and the check that this is strictly serializable.

An item's value lists the requests that have written it. The items of a group, and whether their table exists, are
checked as one register.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from dynafast.sim.atomic import Operation, linearizable
from dynafast.sim.history import ViolationError

ITEMS = range(3)  # of a group

GONE, DOOMED = "gone", "doomed"  # a table that does not exist; one that must be deleted before the end

Values = tuple[str, ...]  # of all items of a group, with "" for an absent one, and then the state of their table
Effect = Callable[[Values], Values | None]  # the values after a request; None: it cannot have had its outcome on these


def is_gone(values: Values) -> bool:
    """Whether the table of a group does not exist."""
    return values[-1] == GONE


def exists(values: Values) -> bool:
    """Whether the table of a group exists."""
    return values[-1] != GONE


@dataclass(slots=True, eq=False)
class Event(Operation):
    """A request with all its resends. Its times count events. Until it has ended, it may or may not take effect.

    Attributes:
        optional: it may have had no effect, even once it has ended.
    """

    effect: Effect = tuple
    optional: bool = False

    def after(self, value: bytes | None) -> tuple[bytes | None, ...]:
        """See `Operation`."""
        values = self.effect(tuple(value.decode().split("|")) if value else ("",) * (len(ITEMS) + 1))
        after = () if values is None else ("|".join(values).encode(),)
        return (*after, value) if self.optional else after


class Group:
    """The items of one partition key, and their history.

    Attributes:
        table: the name of their table.
        deleting: whether its items get deleted.
        volatile: whether it has a table of its own, which users create and delete.
    """

    def __init__(self, name: str, ticks: Iterator[int], table: str, *, deleting: bool, volatile: bool) -> None:
        self.name = name
        self.table = table
        self.deleting = deleting
        self.volatile = volatile
        self.events: list[Event] = []
        self._ticks = ticks
        if volatile:
            absence = self.begin("no table yet", lambda values: (*values[:-1], GONE))
            absence.ended_ns = self.now()

    def now(self) -> int:
        """Return a number that is larger than all before."""
        return next(self._ticks)

    def begin(self, text: str, effect: Effect) -> Event:
        """Note that a user sends a write."""
        self.events.append(Event(text, self.now(), effect=effect))
        return self.events[-1]

    def observed(self, began: int, text: str, holds: Callable[[Values], bool]) -> None:
        """Note that a read claims that something was true at some moment since it *began*."""
        event = Event(text, began, ended_ns=self.now(), effect=lambda values: values if holds(values) else None)
        self.events.append(event)

    def check(self) -> None:
        """Raise ViolationError unless some order of the requests explains all responses."""
        if not linearizable(list(self.events)):
            told = "; ".join(f"{one.started_ns}-{min(one.ended_ns, self.now())} {one.kind}" for one in self.events)
            raise ViolationError("serializable", f"no order explains group {self.name}: {told}")
