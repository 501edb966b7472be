"""The scans that wait, in the order of their arrival, because a node runs as many as it may."""

from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from dynafast._ext.wire.connection import Connection
from dynafast.core.background.conversation import Conversations
from dynafast.core.background.runner import BackgroundRunner
from dynafast.errors import OverloadedError, RequestError

# A Redis client takes a refusal for an error, and has one scan at a time. So its scan always waits, and for long.
REDIS_WAIT_NS = 10_000_000_000
# Other clients try another node after a refusal, and continue until their timeout.
WAIT_NS = 1_000_000_000
WAITING_MAX = 256
RETRY_AFTER_MS = 100


class _Waiter(NamedTuple):
    connection: Connection
    id: int
    until_ns: int
    begin: Callable[[], None]

    def refuse(self, error: RequestError) -> None:
        self.connection.fail(self.id, error.code, str(error), error.details)


def too_many_scans() -> OverloadedError:
    """Return the refusal of a scan."""
    return OverloadedError("too many scans are in progress", {"retry_after_ms": RETRY_AFTER_MS})


class ScanQueue:
    """The scans that wait for one of the *conversations* to end."""

    def __init__(self, runner: BackgroundRunner, conversations: Conversations) -> None:
        self._runner = runner
        self._conversations = conversations
        self._waiting: deque[_Waiter] = deque()

    def add(self, connection: Connection, id: int, begin: Callable[[], None]) -> None:
        """Call *begin* in its turn. A RequestError that it raises becomes the response. Raises OverloadedError."""
        if connection.fails_over and len(self._waiting) >= WAITING_MAX:
            raise too_many_scans()
        until_ns = self._runner.now_ns + (WAIT_NS if connection.fails_over else REDIS_WAIT_NS)
        self._waiting.append(_Waiter(connection, id, until_ns, begin))
        self._conversations.when_free(self._begin_next, first=False)

    def expire(self) -> None:
        """Refuse the scans that have waited too long."""
        if not self._waiting:
            return
        now_ns = self._runner.now_ns
        late = [waiter for waiter in self._waiting if waiter.until_ns <= now_ns]
        self._waiting = deque(waiter for waiter in self._waiting if waiter.until_ns > now_ns)
        for waiter in late:
            waiter.refuse(too_many_scans())

    def _begin_next(self) -> None:
        if not self._waiting:
            return
        waiter = self._waiting.popleft()
        try:
            if not waiter.connection.lost:
                waiter.begin()
        except RequestError as error:
            waiter.refuse(error)
