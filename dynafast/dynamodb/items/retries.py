"""Bounded waiting between the attempts of one request."""

from dynafast.dynamodb.errors import ApiError
from dynafast.dynamodb.steps import Context, Operation, Pause
from dynafast.protocol.backoff import Backoff

FIRST_PAUSE_S = 0.002
PAUSE_MAX_S = 0.2
WAIT_MAX_S = 8.0
PAUSE_MAX_TRIPS = 8  # about one attempt of a transaction
WAIT_MAX_TRIPS = 40


class Retries:
    """Random pauses that grow, and end with an error `WAIT_MAX_S` after the first one.

    Its constants are the least values. On a slow network they grow with the round-trip time.
    """

    __slots__ = ("_began", "_context", "_pauses")

    def __init__(self, context: Context) -> None:
        self._context = context
        self._began: float | None = None
        self._pauses = 0

    @property
    def waited(self) -> float:
        """The seconds since the first pause began."""
        return 0.0 if self._began is None else self._context.monotonic() - self._began

    def pause(self, error: ApiError) -> Operation[None]:
        """Wait before the next attempt, or raise *error* if the time is up."""
        trip_s = self._context.trip_s
        if self._began is None:
            self._began = self._context.monotonic()
        elif self.waited > max(WAIT_MAX_S, WAIT_MAX_TRIPS * trip_s):
            raise error
        longest = Backoff(max(FIRST_PAUSE_S, trip_s), max(PAUSE_MAX_S, PAUSE_MAX_TRIPS * trip_s)).pause(self._pauses)
        self._pauses += 1
        yield Pause(self._context.random.uniform(0.0, longest))
