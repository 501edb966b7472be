"""What the users of a group of items asked and were told, and the check that this is strictly serializable.

An item's value lists the requests that have written it. The items of a group are checked as one register.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from dynafast.sim.atomic import Operation, linearizable
from dynafast.sim.history import ViolationError

ITEMS = range(3)  # of a group

Values = tuple[str, ...]  # of all items of a group; "" is an absent item
Effect = Callable[[Values], Values | None]  # the values after a request; None: it cannot have had its outcome on these


@dataclass(slots=True, eq=False)
class Event(Operation):
    """A request with all its resends. Its times count events. Until it has ended, it may or may not take effect."""

    effect: Effect = tuple

    def after(self, value: bytes | None) -> tuple[bytes | None, ...]:
        """See `Operation`."""
        values = self.effect(tuple(value.decode().split("|")) if value else ("",) * len(ITEMS))
        return () if values is None else ("|".join(values).encode(),)


class Group:
    """The items of one partition key, and their history.

    Attributes:
        deleting: whether its items get deleted. That deletes their receipts, so users resend only transactions.
    """

    def __init__(self, name: str, ticks: Iterator[int], *, deleting: bool) -> None:
        self.name = name
        self.deleting = deleting
        self.events: list[Event] = []
        self._ticks = ticks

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
