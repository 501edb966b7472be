"""Bounded waiting between the attempts of one request."""

from dynafast.dynamodb.errors import ApiError
from dynafast.dynamodb.steps import Context, Operation, Pause

FIRST_PAUSE_S = 0.002
PAUSE_MAX_S = 0.2
WAIT_MAX_S = 8.0


class Backoff:
    """Random pauses that grow, and end with an error `WAIT_MAX_S` after the first one."""

    __slots__ = ("_began", "_context", "_longest")

    def __init__(self, context: Context) -> None:
        self._context = context
        self._began: float | None = None
        self._longest = FIRST_PAUSE_S

    @property
    def waited(self) -> float:
        """The seconds since the first pause began."""
        return 0.0 if self._began is None else self._context.monotonic() - self._began

    def pause(self, error: ApiError) -> Operation[None]:
        """Wait before the next attempt, or raise *error* if the time is up."""
        if self._began is None:
            self._began = self._context.monotonic()
        elif self.waited > WAIT_MAX_S:
            raise error
        longest, self._longest = self._longest, min(2 * self._longest, PAUSE_MAX_S)
        yield Pause(self._context.random.uniform(0.0, longest))
