"""Lets the commands of one node that run scripts on the same key do so one after the other, and share their write.

If they ran at the same time, they would all read the same value, and all but one would have to run again.

A command that has changed the value need not write it. It may pass its `Draft` on to the next command, and wait. The
last command of such a *group* writes, on the condition that the key still has the version that the first one has read.
All commands of the group are in flight at that moment, so they take effect together, in the order of their turns.
"""

from collections import OrderedDict, deque
from dataclasses import dataclass, field
from itertools import islice
from typing import NamedTuple

from dynafast._ext.wire.resp import RespConnection
from dynafast.core.redis.steps import Draft, Outcome, Turn

WAIT_NS = 10_000_000_000
UNKNOWN = "-UNCERTAIN the write has ended without a response; outcome unknown"
GROUP_MAX = 64
# A large group is slow, and so is more easily beaten by other writers. Each conflict shrinks the next group by this
# factor, which lets groups grow as long as one write in five succeeds, as it does among the groups of a few nodes.
SHRINKING = 0.85
# A group that is older takes no further command, so that slow scripts delay no earlier ones for long.
GROUP_NS = 20_000_000

Waiter = tuple[RespConnection, int]  # a command: its connection, and the id of its step


class _Wait(NamedTuple):
    since_ns: int
    joins: bool


@dataclass(slots=True)
class _Queue:
    """The commands on one key.

    Attributes:
        waiting: the first of these has the turn.
        passed: the commands of the group that have passed the draft on, and wait for its outcome.
        draft: what they have made of the key.
        began_ns: when the first of them passed it on.
        group_max: how many commands a group may have. This doubles with each write that succeeds.
        is_writing: whether the draft is being written.
    """

    waiting: OrderedDict[Waiter, _Wait] = field(default_factory=OrderedDict)
    passed: dict[Waiter, _Wait] = field(default_factory=dict)
    draft: Draft | None = None
    began_ns: int = 0
    group_max: float = 1
    is_writing: bool = False

    @property
    def holder(self) -> Waiter:
        """The command that has the turn."""
        return next(iter(self.waiting))


class Turns:
    """A queue for each key. A connection has at most one command in each queue."""

    def __init__(self) -> None:
        self._queues: dict[bytes, _Queue] = {}
        self._keys: dict[RespConnection, dict[int, bytes]] = {}
        self._waking: deque[tuple[Waiter, object]] = deque()

    def take(self, connection: RespConnection, id: int, turn: Turn, now_ns: int) -> None:
        """Respond to a `Turn`, now or later."""
        self.leave(connection, id)
        queue = self._queues.get(turn.key)
        if queue is None:
            queue = self._queues[turn.key] = _Queue()
        queue.waiting[connection, id] = _Wait(now_ns, turn.joins)
        self._keys.setdefault(connection, {})[id] = turn.key
        if len(queue.waiting) == 1:
            connection.continue_command(id, response=True)

    def leave(self, connection: RespConnection, id: int, error: str | None = None) -> None:
        """Take a command out of its queue, if it is in one, and pass its turn on. *error* is what has ended it."""
        key = self._keys.get(connection, {}).pop(id, None)
        if key is None:
            return
        queue = self._queues[key]
        if queue.passed.pop((connection, id), None):
            return
        had_turn = queue.holder == (connection, id)
        wakes = []
        if had_turn:
            wakes = self._end_group(queue, (error or UNKNOWN) if queue.is_writing else Outcome.BEATEN)
        del queue.waiting[connection, id]
        if not queue.waiting:
            del self._queues[key]
        elif had_turn:
            wakes.append((queue.holder, True))
        self._wake(wakes)

    def _wake(self, wakes: list[tuple[Waiter, object]]) -> None:
        """Let commands continue with a response. One may end at once and wake the next one, which must not nest."""
        is_nested = bool(self._waking)
        self._waking += wakes
        while self._waking and not is_nested:
            (connection, id), response = self._waking[0]
            connection.continue_command(id, response)
            self._waking.popleft()

    def forget(self, connection: RespConnection) -> None:
        """A connection has ended."""
        for id in list(self._keys.get(connection, ())):
            self.leave(connection, id)
        self._keys.pop(connection, None)

    def expire(self, now_ns: int) -> None:
        """End the waits that have lasted too long."""
        waiting = (entry for queue in self._queues.values() for entry in list(queue.waiting.items())[1:])
        late = [waiter for waiter, wait in waiting if now_ns - wait.since_ns >= WAIT_NS]
        for connection, id in late:  # all leave first, since one that continues could give another its turn
            self.leave(connection, id)
        for connection, id in late:
            connection.continue_command(id, response=False)

    # ---- for the command that has the turn

    def draft(self, key: bytes) -> Draft | None:
        """Return the draft that was passed on to it, if any."""
        return self._queues[key].draft

    def can_pass(self, key: bytes, now_ns: int) -> bool:
        """Whether the next command may join its group."""
        queue = self._queues[key]
        if len(queue.waiting) == 1 or len(queue.passed) + 1 >= queue.group_max:
            return False
        _, following = islice(queue.waiting.values(), 2)
        return following.joins and not (queue.draft and now_ns - queue.began_ns > GROUP_NS)

    def pass_on(self, key: bytes, draft: Draft, now_ns: int) -> None:
        """Give its turn and its draft to the next command. It gets the response to its `PassOn` later."""
        queue = self._queues[key]
        waiter, wait = queue.waiting.popitem(last=False)
        if queue.draft is None:
            queue.began_ns = now_ns
        queue.passed[waiter] = wait
        queue.draft = draft
        self._wake([(queue.holder, True)])

    def begin_write(self, key: bytes) -> None:
        """Note that it writes the draft. Its group must learn the outcome, even if its own client disconnects."""
        queue = self._queues[key]
        if queue.passed:
            queue.is_writing = True
            queue.holder[0].pins += 1

    def settle(self, key: bytes, outcome: Outcome | str) -> None:
        """Tell its group the outcome of the write. It keeps the turn."""
        queue = self._queues[key]
        factor = 2 if outcome is Outcome.WRITTEN else SHRINKING
        queue.group_max = max(1, min(factor * queue.group_max, GROUP_MAX))
        self._wake(self._end_group(queue, outcome))

    def _end_group(self, queue: _Queue, outcome: Outcome | str) -> list[tuple[Waiter, object]]:
        """Forget the draft, and return whom to tell what."""
        if queue.is_writing:
            queue.is_writing = False
            queue.holder[0].pins -= 1
        passed = queue.passed
        queue.passed = {}
        queue.draft = None
        if outcome is Outcome.BEATEN:
            # They wait again, ahead of later commands, so that no command is passed over time and again.
            holder = queue.holder
            queue.waiting.update(passed)
            for waiter in (*reversed(passed), holder):
                queue.waiting.move_to_end(waiter, last=False)
            return []
        for connection, id in passed:
            del self._keys[connection][id]
        return [(waiter, outcome) for waiter in passed]
