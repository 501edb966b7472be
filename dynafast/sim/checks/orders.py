"""Searches for an order of concurrent requests that explains their outcomes: the check of linearizability."""

from collections import deque
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass
from typing import Any

FOREVER = 1 << 62

State = tuple[Any, ...]
Effect = Callable[[State], State | None]  # the state after a request; None: it cannot have had its outcome in this one


@dataclass(slots=True, eq=False)
class Event:
    """A request with all its resends. Until it has ended, it may or may not take effect.

    Attributes:
        began: in any unit, as is *ended*.
        reads: it changes nothing.
        optional: it may have had no effect, even once it has ended.
        alike: events with the same one have the same effect, and differ only in when they began. None: it is unique.
        closes: events without an end that cannot take effect after this one.
    """

    text: str
    effect: Effect
    began: int
    ended: int = FOREVER
    reads: bool = False
    optional: bool = False
    alike: Hashable = None
    closes: tuple[Event, ...] = ()


def explain(events: list[Event], start: State, searched_max: int) -> bool | None:
    """Whether some order of events, consistent with real time, explains them; None: the search takes too long.

    Source: Wing and Gong (1993), with the memory of Lowe (2017), and these shortcuts:

    * A read that holds goes first, since it changes nothing.
    * Orders in which fewer unknown outcomes count are tried first, so no state is visited again with more of them.
    * Events that are alike count in the order in which they began. Of 30 uncertain increments, it only matters how
      many took effect, which leaves 31 cases of a billion.

    The search stays short if effects return equal states wherever no response could tell them apart.
    """
    events = sorted(events, key=lambda event: event.began)
    completed = sum(1 << at for at, event in enumerate(events) if event.ended != FOREVER)
    closed = {event: sum(1 << events.index(other) for other in event.closes) for event in events if event.closes}
    seen: dict[tuple[int, State], list[int]] = {}
    queue = deque([(0, start)])
    for _ in range(searched_max):
        if not queue:
            return False
        done, values = queue.pop()
        if done & completed == completed:
            return True
        visits = seen.setdefault((done & completed, values), [])
        if any(earlier & done == earlier for earlier in visits):
            continue
        visits.append(done)
        first, end = _candidates(events, done)
        moves = [(bit, event, event.effect(values)) for bit, event in first]
        if reads := sum(bit for bit, event, after in moves if event.reads and not event.closes and after is not None):
            queue.append((done | reads, values))
            continue
        for bit, event, after in reversed(moves):
            if after is not None:
                (queue.append if bit & completed else queue.appendleft)((done | bit | closed.get(event, 0), after))
            if event.optional and event.ended == end != FOREVER:
                queue.append((done | bit, values))
    return None


def _candidates(events: list[Event], done: int) -> tuple[Iterable[tuple[int, Event]], int]:
    """Return the events that can follow the set *done*, each with its bit, and the earliest end of those not done.

    The *events* are sorted by when they began, so the cost does not depend on the length of the history.
    """
    first: dict[Hashable, tuple[int, Event]] = {}
    left, end = ~done & (1 << len(events)) - 1, FOREVER
    while left:
        bit = left & -left
        event = events[bit.bit_length() - 1]
        if event.began > end:
            break
        first.setdefault(event.alike or event, (bit, event))
        left, end = left ^ bit, min(end, event.ended)
    return first.values(), end
