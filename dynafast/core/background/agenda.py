"""What the next ticks of a node are needed for. `dynafast.shell.tick_schedule` derives their times from this.

Every task gets a tick soon after each event, and at least once in each period of the heartbeats. So a task that states
nothing is never starved, but its timers can be late by that period. A task states a deadline if that matters.
"""

from collections.abc import Hashable

NEVER_NS = 1 << 62


class Agenda:
    """The events and deadlines of one node. A deadline lapses at its task's next tick, which must state it again.

    Attributes:
        events: how often something has happened to which a task may have to react.
        routine_in_flight: how many of the node's requests in flight need no ticks.
        all_ns: by when all tasks need a tick.
        next_ns: by when any task does.
    """

    def __init__(self) -> None:
        self.events = 0
        self.routine_in_flight = 0
        self.all_ns = NEVER_NS
        self.next_ns = NEVER_NS
        self._deadlines: dict[Hashable, int] = {}

    def note_event(self) -> None:
        """Have all tasks tick soon."""
        self.events += 1

    def tick_all_by(self, deadline_ns: int) -> None:
        """Have all tasks tick at *deadline_ns* at the latest. This is for code that is not a task itself."""
        if deadline_ns < self.all_ns:
            self.all_ns = deadline_ns
            self.next_ns = min(self.next_ns, deadline_ns)

    def tick_by(self, task: Hashable, deadline_ns: int) -> None:
        """Have one task tick at *deadline_ns* at the latest."""
        if deadline_ns < self._deadlines.get(task, NEVER_NS):
            self._deadlines[task] = deadline_ns
            self.next_ns = min(self.next_ns, deadline_ns)

    def take_due(self, now_ns: int) -> set[Hashable]:
        """Return the tasks whose deadlines have come, and forget those deadlines."""
        if now_ns < self.next_ns:
            return set()
        due = {task for task, deadline_ns in self._deadlines.items() if deadline_ns <= now_ns}
        for task in due:
            del self._deadlines[task]
        self.next_ns = min([self.all_ns, *self._deadlines.values()])
        return due

    def clear(self) -> None:
        """Forget all deadlines, since all tasks are about to tick."""
        self.all_ns = self.next_ns = NEVER_NS
        self._deadlines.clear()
