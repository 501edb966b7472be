"""When a node needs frequent ticks, and when it may sleep until its next heartbeats. May not: wait.

Ticks fire the timers of requests, and drive background work. Each kind of work begins requests, reads or writes
records, or opens connections. So a few counters tell whether anything is going on, and no task needs to report it.
"""

from dynafast.core.background.admission import TICK_NS as TICK_NS
from dynafast.core.cluster.heartbeats import PING_NS
from dynafast.core.health.doubt import LEASE_NS
from dynafast.core.health.failure_detector import PAUSE_NS, FailureDetector
from dynafast.core.membership.member_changes import HEARD_NS
from dynafast.core.node import Node
from dynafast.shell.sync_interval import INTERVAL_NS

IDLE_NS = 300_000_000  # the period of heartbeats on a busy node too: `PING_NS`, rounded up to the next look
AWAKE_NS = 1_500_000_000  # after the last activity
IN_STEP_MAX = 25  # nodes; in larger clusters heartbeats are rarer than ticks, and should not come in bursts

assert IDLE_NS < LEASE_NS, "A sleeping node must renew its leases in time."
assert IDLE_NS < PAUSE_NS, "A node that takes its sleep for a pause does not count the silence of a dead peer."
assert PING_NS <= IDLE_NS < HEARD_NS, "A member that responds to every heartbeat must not be removed as dead."
assert AWAKE_NS > INTERVAL_NS, "A node must sync its last writes before it sleeps."


class Sleep:
    """Decides how long the process waits before the next tick of *node*.

    Attributes:
        is_asleep: whether that is a long wait, which ends early if the node `is_disturbed`.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._requests = node.coordinator
        self._seen: tuple[int, ...] = ()
        self._begun = 0  # requests, up to the end of the last tick
        self._awake_ns = 0  # until when
        self._ticked_ns = 0
        self._is_waiting = False  # whether a request has outlasted the wait, such as a heartbeat to a dead peer
        self.is_asleep = False

    @property
    def is_disturbed(self) -> bool:
        """Whether anything but heartbeats, gossip and polls of the status has happened since the last tick."""
        return self._requests.begun != self._begun or self._has_work() or self._counters() != self._seen

    @property
    def may_tick_early(self) -> bool:
        """Whether a node that a peer has just woken should tick now, since half of its sleep is over.

        Waking up costs more than the tick. This way the nodes of a small cluster fall into step, and wake up together.
        """
        is_small = len(self._node.cluster.peers) <= IN_STEP_MAX
        return self.is_asleep and is_small and self._requests.now_ns - self._ticked_ns >= IDLE_NS // 2

    @property
    def may_tick_lightly(self) -> bool:
        """Whether `Node.tick_requests` will do for the tick that is due. If so, the next one is `TICK_NS` later.

        Asking all tasks whether they have work costs as much as a few requests. So while the node has clients,
        a tick that follows a full one on time is light.
        """
        follows_full_tick = self._requests.now_ns - self._ticked_ns < 2 * TICK_NS
        return follows_full_tick and self._node.serves and not (self.is_asleep or self._node.runner.admission.is_idle)

    def _has_work(self) -> bool:
        return self._requests.has_work or self._node.computations.waiting > 0 or self._node.runner.admission.waiting > 0

    def _counters(self) -> tuple[int, ...]:
        node, cluster = self._node, self._node.cluster
        return cluster.store.sequence, cluster.replica.records_read, node.callers

    def before_tick(self) -> None:
        """Note what has happened during the wait."""
        if self.is_disturbed:
            self._stay_awake()
        self._seen, self._is_waiting = self._counters(), self._requests.busy > 0

    def after_tick(self) -> int:
        """Return how many nanoseconds to wait."""
        node, requests = self._node, self._requests
        is_stopping = requests.draining or node.awaits_redis_clients
        if self._has_work() or self._counters() != self._seen or is_stopping or not node.serves:
            self._stay_awake()
        in_step = self.is_asleep and requests.now_ns - self._ticked_ns >= PING_NS
        self.is_asleep = not (
            requests.now_ns < self._awake_ns or self._is_waiting or node.cluster.replica.trees.building
        )
        if self.is_asleep and not in_step:
            node.runner.component(FailureDetector).ping_all()  # from now on all heartbeats are due at the same ticks
        self._begun, self._ticked_ns = requests.begun, requests.now_ns
        return IDLE_NS if self.is_asleep else TICK_NS

    def _stay_awake(self) -> None:
        self._awake_ns = self._requests.now_ns + AWAKE_NS
