"""What the users of a group of items asked and were told, and the check that this is strictly serializable.

An item's value lists the requests that have written it. The items of a group, and whether their table exists, are
checked as one register.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial

from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.orders import FOREVER, Effect, Event, explain

ITEMS = range(3)  # of a group
COLORS = range(2)  # the index keys, through which an item cycles
WRITES_PER_COLOR = 2
SEARCHED_MAX_COUNT = 2_000_000  # states, after which a history stays unchecked

GONE, DOOMED = "gone", "doomed"  # a table that does not exist; one that must be deleted before the end

Values = tuple[str, ...]  # of all items of a group, with "" for an absent one, and then the state of their table


def is_gone(values: Values) -> bool:
    """Whether the table of a group does not exist."""
    return values[-1] == GONE


def exists(values: Values) -> bool:
    """Whether the table of a group exists."""
    return values[-1] != GONE


def has(found: dict[int, str], values: Values) -> bool:
    """Whether the table exists, and items have these values."""
    return exists(values) and all(values[item] == value for item, value in found.items())


@dataclass(eq=False)
class Group:
    """The items of one partition key, and their history."""

    name: str
    ticks: Iterator[int]
    table: str  # the name of their table
    deleting: bool  # whether its items get deleted
    volatile: bool  # whether it has a table of its own, which users create and delete
    events: list[Event] = field(default_factory=list)
    _prefixes: set[str] = field(default_factory=set)  # of the values that responses have shown

    def __post_init__(self) -> None:
        if self.volatile:
            absence = self.begin("no table yet", lambda values: (*values[:-1], GONE))
            absence.ended = self.now()

    def now(self) -> int:
        """Return a number that is larger than all before."""
        return next(self.ticks)

    def begin(self, text: str, effect: Effect) -> Event:
        """Note that a user sends a write."""
        self.events.append(Event(text, effect, self.now()))
        return self.events[-1]

    def observed(self, began: int, text: str, holds: Callable[[Values], bool]) -> None:
        """Note that a read claims that something was true at some moment since it *began*."""
        self.events.append(Event(text, lambda values: values if holds(values) else None, began, self.now(), reads=True))

    def found(self, began: int, text: str, found: dict[int, str]) -> None:
        """Note that a read claims that some items had these values together."""
        self.note_shown(found.values())
        self.observed(began, f"{text} {found}", partial(has, found))

    def note_shown(self, values: Iterable[str]) -> None:
        """Note values that a response has shown."""
        self._prefixes.update(value[: end + 1] for value in values for end in range(len(value)))

    def reduced(self, value: str) -> str:
        """Return as much of a value as matters to the check.

        If no response has shown it, or anything that was appended to it, only its index key matters. So the search
        need not try each order of the appends that nobody has seen.
        """
        if not value or value in self._prefixes:
            return value
        cycle = WRITES_PER_COLOR * len(COLORS)
        return "?," * (value.count(",") % cycle or cycle)

    def check(self) -> bool:
        """Raise ViolationError unless some order of the requests explains all responses. False: nobody can tell."""
        explained = explain(self.events, ("",) * (len(ITEMS) + 1), SEARCHED_MAX_COUNT)
        if explained is False:
            told = "; ".join(
                f"{one.began}-{'' if one.ended == FOREVER else one.ended} {one.text}" for one in self.events
            )
            raise ViolationError("serializable", f"no order explains group {self.name}: {told}")
        return bool(explained)
