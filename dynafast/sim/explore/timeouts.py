"""The fault ``timeout``: a node is cut off in the middle of a call, until that call has ended.

The same client then makes further calls, and only afterwards does the node get what was sent to it.
"""

from collections.abc import Callable, Iterator
from enum import Enum, auto
from random import Random

from dynafast.sim.explore.schedule import Begin, Setup, Step, kinds_for, number_of
from dynafast.sim.explore.trial import Trial

WAIT_MS = 500
PAUSE_MS = 250  # before the next call, which is more than the clocks differ
MOVES_MAX = 8  # of a call, before the outage begins


class _Phase(Enum):
    BEFORE = auto()
    DURING = auto()
    AFTER = auto()


class CutOff:
    """One outage during the call of *client*. *letters* are those of its further calls, and *draw_via* routes them."""

    def __init__(
        self, rng: Random, setup: Setup, client: str, letters: list[str], draw_via: Callable[[], tuple[int, ...]]
    ) -> None:
        self._rng = rng
        self._setup = setup
        self._client = client
        self._letters = letters
        self._draw_via = draw_via
        self._phase = _Phase.BEFORE
        self._call: Begin | None = None
        self._node = ""
        self._moves_left = rng.choice((0, rng.randrange(MOVES_MAX)))
        self._is_noticed = False

    @property
    def is_on(self) -> bool:
        """Whether the node is cut off."""
        return self._phase is _Phase.DURING

    def holds(self, wire: str) -> bool:
        """Whether nothing may arrive on a wire. A Redis client keeps its node, since it would never get a reply."""
        if not self.is_on or self._node not in wire[:3]:
            return False
        return (wire[0].isdigit() and wire[2].isdigit()) or (self._client in wire and not self._first.is_redis)

    def note(self, step: Step, trial: Trial) -> None:
        """Look at a step that was taken. The outage strikes a node to or from which a message is in flight."""
        if isinstance(step, Begin) and step.client == self._client:
            self._call = step
        if self._call is None or self._phase is not _Phase.BEFORE:
            return
        self._moves_left -= 1
        nodes = sorted({end for wire in trial.cluster.busy for end in wire[:3] if end.isdigit()})
        if self._moves_left < 0 and nodes and not trial.has_ended(self._call):
            self._node = self._rng.choice(nodes)
            self._phase = _Phase.DURING

    def steps(self, trial: Trial) -> Iterator[Step]:
        """Take the next steps once all else waits for the node. The last one ends the outage."""
        if not self._is_noticed and (trial.has_ended(self._first) or self._rng.random() < 0.1):
            self._is_noticed = True
            yield from self._between_nodes("suspect")
        elif trial.is_waiting:
            yield f"wait:{WAIT_MS}"
        elif self._letters:
            yield f"wait:{PAUSE_MS}"
            yield self._next_call()
            if not self._letters and self._rng.random() < 0.3:
                yield from self._end()
        else:
            yield from self._end()

    @property
    def _first(self) -> Begin:
        assert self._call is not None
        return self._call

    def _end(self) -> Iterator[Step]:
        self._phase = _Phase.AFTER
        yield from self._between_nodes("trust")

    def _between_nodes(self, verb: str) -> Iterator[Step]:
        for other in map(str, range(self._setup.nodes)):
            if other != self._node:
                yield f"{verb}:{other}{self._node}"
                yield f"{verb}:{self._node}{other}"

    def _next_call(self) -> Begin:
        first, setup = self._first, self._setup
        kinds = [kind for kind in kinds_for(setup) if kind.startswith("redis-") == first.is_redis]
        via = self._draw_via()
        if setup.region_of(via) != setup.region_of(first.via) or (first.is_redis and self._rng.random() < 0.5):
            via = first.via
        resumes = number_of(first.client)
        return Begin(self._letters.pop(0), self._rng.choice(kinds), via, away_ms=first.away_ms, resumes=resumes)
