"""Which seed a joining node asks next, and when it gives up. May not: connect, or wait.

The messages of a join are in `dynafast.core.membership.join`.
"""

from collections.abc import Sequence

from dynafast.protocol import Next, meaning

PATIENCE_NS = 30_000_000_000  # after this, no further attempt begins
TRY_NS = 5_000_000_000  # how long a seed may be silent
PAUSE_NS = 200_000_000  # each time all seeds have been asked
DYING_NS = 6_000_000_000  # for this long after a node has died, the members may still believe that it is alive


class Seeds[S]:
    """Chooses the seed to ask next, and when to stop asking.

    Args:
        seeds: addresses of members, in the order in which to ask them; at least one.
        now_ns: the time at which the node begins to ask.
    """

    def __init__(self, seeds: Sequence[S], now_ns: int) -> None:
        self._seeds = seeds
        self._begun_ns = now_ns
        self._asked = 0

    def next(self) -> tuple[int, S]:
        """Return how many nanoseconds to wait, and which seed to ask after that."""
        turn = self._asked % len(self._seeds)
        pause_ns = PAUSE_NS if self._asked and turn == 0 else 0
        self._asked += 1
        return pause_ns, self._seeds[turn]

    def is_over(self, now_ns: int) -> bool:
        """Return whether the node must give up: it has asked for `PATIENCE_NS`."""
        return now_ns - self._begun_ns >= PATIENCE_NS

    def may_pass(self, code: str, now_ns: int) -> bool:
        """Return whether to keep asking after a refusal with error code *code*, since its cause may be temporary."""
        if code == "unauthenticated":  # other seeds want the same certificate
            return False
        return meaning(code).then is not Next.GIVE_UP or (code == "alive" and now_ns - self._begun_ns < DYING_NS)
