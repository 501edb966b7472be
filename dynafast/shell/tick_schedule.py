"""When a node ticks, in a server and in the simulator alike. May not: wait.

A *full* tick asks every task whether it has work, which costs as much as a few requests. A *light* tick only fires the
timers of requests, and runs the tasks that are urgent or whose deadlines have come. Ticks lie at least `TICK_NS` apart,
and a node sleeps unless one of these is due:

* After an event, a full tick follows within `TICK_NS`, but no sooner than `FULL_NS` after the last one.
* Requests in flight get light ticks, unless they are routine, as heartbeats are.
* While background work waits, or the node starts or stops, a full tick comes every `FULL_NS`.
* A deadline on the node's `Agenda` gets a tick.
* A full tick comes at least every `IDLE_NS`. That one sends the heartbeats, and renews the leases.

Most events show in a few counters: requests begun and in flight, pieces of work, batches written and records read.
`Node` notes the others.
"""

from dynafast.core.background.admission import TICK_NS as TICK_NS
from dynafast.core.cluster.heartbeats import PING_NS
from dynafast.core.health.doubt import LEASE_NS
from dynafast.core.health.failure_detector import PAUSE_NS
from dynafast.core.membership.member_changes import HEARD_NS
from dynafast.core.node import Node

FULL_NS = 2 * TICK_NS
IDLE_NS = PING_NS

assert IDLE_NS + TICK_NS < LEASE_NS, "A sleeping node must renew its leases in time."
assert IDLE_NS + TICK_NS < PAUSE_NS, (
    "A node that takes its sleep for a pause does not count the silence of a dead peer."
)
assert IDLE_NS < HEARD_NS, "A member that responds to every heartbeat must not be removed as dead."


class TickSchedule:
    """Decides when *node* ticks, and which ticks are full. It takes the time from the last call of `Node.at`.

    A shell surrounds each tick with `begin_tick` and `end_tick`. While the node `is_asleep`, it must also ask for
    `wait_ns` after the events that it has passed to the node.

    Attributes:
        is_asleep: whether the next tick is so far away that an event can bring it forward.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._requests = node.coordinator
        self._agenda = node.runner.agenda
        self._admission = node.runner.admission
        self._computations = node.computations
        self._store = node.cluster.store
        self._replica = node.cluster.replica
        self._due_ns = 0
        self._ticked_ns = 0
        self._full_ns = 0  # of the last full tick
        self._owes_full_tick = True
        # These counters are from the beginning of the last tick, so that what a tick does is an event too.
        self._seen = self._counters()
        # This one is from its end, since heartbeats are no events. The runner notes the other requests of tasks.
        self._begun = 0
        self.is_asleep = False

    def wait_ns(self) -> int:
        """Return how long it is until the next tick."""
        now_ns = self._requests.now_ns
        if self.is_asleep:
            self._due_ns = min(self._due_ns, max(self._needed_ns(now_ns), self._ticked_ns + TICK_NS))
            self.is_asleep = self._due_ns > now_ns + TICK_NS
        return max(0, self._due_ns - now_ns)

    def _needed_ns(self, now_ns: int) -> int:
        """Return when the events so far and the deadlines need a tick."""
        deadline_ns = self._agenda.next_ns
        # This is when a node that had never slept would tick.
        soon_ns = now_ns + TICK_NS - (now_ns - self._ticked_ns) % TICK_NS
        if self._requests.busy > self._agenda.routine_in_flight:
            return min(deadline_ns, soon_ns)
        if self._owes_full_tick or self._has_news():
            return min(deadline_ns, max(soon_ns, self._full_ns + FULL_NS))
        return deadline_ns

    def begin_tick(self) -> bool:
        """Return whether the tick that is due must be a full one, `Node.tick`, rather than `Node.tick_lightly`."""
        now_ns = self._requests.now_ns
        is_owed = self._owes_full_tick or self._has_news()
        is_full = is_owed and now_ns - self._full_ns >= FULL_NS
        is_full = is_full or now_ns >= min(self._agenda.all_ns, self._full_ns + IDLE_NS)
        if is_full:
            self._full_ns = now_ns
        self._owes_full_tick = is_owed and not is_full
        self.is_asleep = False
        self._ticked_ns = now_ns
        self._seen = self._counters()
        return is_full

    def end_tick(self) -> int:
        """Return `wait_ns`."""
        self._begun = self._requests.begun
        self._owes_full_tick = self._owes_full_tick or self._is_active()
        self._due_ns = max(self._ticked_ns + TICK_NS, self._full_ns + IDLE_NS)
        self.is_asleep = True
        return self.wait_ns()

    def _is_active(self) -> bool:
        """Whether background work waits, or the node is starting, joining, leaving or stopping."""
        node = self._node
        return self._admission.waiting > 0 or not node.serves or self._requests.draining or node.awaits_redis_clients

    def _has_news(self) -> bool:
        return self._requests.begun != self._begun or self._counters() != self._seen or self._computations.waiting > 0

    def _counters(self) -> tuple[int, ...]:
        in_flight = self._requests.busy - self._agenda.routine_in_flight
        return in_flight, self._agenda.events, self._admission.pieces, self._store.sequence, self._replica.records_read
