"""Lets the commands of one node that run scripts on the same key do so one after the other.

If they ran at the same time, they would all read the same value, and all but one would have to run again.
"""

from collections import OrderedDict, deque

from dynafast._ext.wire.resp import RespConnection

WAIT_NS = 10_000_000_000

Waiter = tuple[RespConnection, int]  # a command: its connection, and the id of its step


class Turns:
    """A queue for each key, whose first command has the turn. A connection has at most one command in each queue."""

    def __init__(self) -> None:
        self._queues: dict[bytes, OrderedDict[Waiter, int]] = {}  # key -> command -> since when it waits
        self._keys: dict[RespConnection, dict[int, bytes]] = {}
        self._waking: deque[Waiter] = deque()

    def take(self, connection: RespConnection, id: int, key: bytes, now_ns: int) -> None:
        """Respond to a `Turn`, now or later."""
        self.leave(connection, id)
        queue = self._queues.setdefault(key, OrderedDict())
        queue[connection, id] = now_ns
        self._keys.setdefault(connection, {})[id] = key
        if len(queue) == 1:
            connection.continue_command(id, response=True)

    def leave(self, connection: RespConnection, id: int) -> None:
        """Take a command out of its queue, if it is in one, and pass its turn on."""
        key = self._keys.get(connection, {}).pop(id, None)
        if key is None:
            return
        queue = self._queues[key]
        had_turn = next(iter(queue)) == (connection, id)
        del queue[connection, id]
        if not queue:
            del self._queues[key]
        elif had_turn:
            self._wake(next(iter(queue)))

    def _wake(self, waiter: Waiter) -> None:
        """Let a command continue. It may end at once and wake the next one, which must not nest."""
        self._waking.append(waiter)
        if len(self._waking) == 1:
            while self._waking:
                connection, id = self._waking[0]
                connection.continue_command(id, response=True)
                self._waking.popleft()

    def forget(self, connection: RespConnection) -> None:
        """A connection has ended."""
        for id in list(self._keys.get(connection, ())):
            self.leave(connection, id)
        self._keys.pop(connection, None)

    def expire(self, now_ns: int) -> None:
        """End the waits that have lasted too long."""
        waiting = (entry for queue in self._queues.values() for entry in list(queue.items())[1:])
        late = [waiter for waiter, since_ns in waiting if now_ns - since_ns >= WAIT_NS]
        for connection, id in late:  # all leave first, since one that continues could give another its turn
            self.leave(connection, id)
        for connection, id in late:
            connection.continue_command(id, response=False)
