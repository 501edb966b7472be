"""Users who hold leases: atomic values with a short TTL, which they renew at the last moment or let expire.

Each lease is used again at some time between its expiry and the end of its garbage collection (GC). So requests meet
every step of that collection. The other clients leave an atomic key alone once they have moved on.
"""

from heapq import heappop, heappush

from dynafast._ext.data.atomic import holds_value
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.sim.checks.atomic import AtomicHistory, Operation
from dynafast.sim.checks.holdings import states
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.workloads.clients import LULL_POLL_NS, Client
from dynafast.sim.workloads.programs import Script, Sleep

LEASES = 12  # of each user
TTL_NS = SECOND
LAST_MOMENT_NS = 100 * MS  # a renewal begins at most this long before the expiry
COLLECTED_NS = 16 * SECOND  # by then, GC has usually taken an expired value
GONE_NS = 240 * SECOND  # by then it has left every disk, even if GC waits as on a server and then fails


class Leases:
    """So many *users*. The histories of their keys are checked with those of all other atomic keys."""

    def __init__(self, sim: SimulatedCluster, users: int) -> None:
        self._sim = sim
        keys = [b"lease-%d" % number for number in range(users * LEASES)]
        self._histories = [AtomicHistory(key, sim.clocks, counts=False) for key in keys]
        if users:
            sim.atomic_key()  # the other clients use the last history, so theirs must come first
            sim.atomics[:0] = self._histories
            sim.guarded |= dict.fromkeys(keys)
        self.tasks = [_Holder(sim, f"lease{number}", self._histories[number::users]).start() for number in range(users)]

    def check(self) -> None:
        """Check that every value leaves the disks."""
        if self._histories:
            self._sim.wait(self._remaining_value, GONE_NS, "garbage-goes", every_ns=SECOND)

    def _remaining_value(self) -> str | None:
        for host in self._sim.hosts:
            for history in self._histories:
                if any(map(holds_value, states(host, stored_as(ATOMIC_PREFIX + history.key), synced=False) or ())):
                    return f"{host.name} keeps the expired value of {history.key!r}"
        return None


class _Holder(Client):
    """One user, who attends to each of some leases when its time has come."""

    def __init__(self, sim: SimulatedCluster, name: str, leases: list[AtomicHistory]) -> None:
        super().__init__(sim, name, [], sim.options.habits)
        self._leases = leases

    def _life(self) -> Script[None]:
        rng = self._rng
        visits = sorted((self.now + rng.randrange(TTL_NS), number) for number in range(len(self._leases)))
        while self._sim.may_continue():
            if self._sim.is_lull or visits[0][0] > self.now:
                yield Sleep(LULL_POLL_NS if self._sim.is_lull else min(SECOND, visits[0][0] - self.now))
                continue
            _, number = heappop(visits)
            operation = self._draw(self._leases[number])
            yield from self._call_atomic(self._leases[number], operation)
            heappush(visits, (operation.started_ns + self._rest_ns(operation), number))
        self.core.close()

    def _draw(self, lease: AtomicHistory) -> Operation:
        """Return a read, or a change that takes or renews the lease."""
        if self._rng.random() < 0.3:
            return Operation("get", self.now)
        operation = Operation("set", self.now, b"%s-%d" % (self.name.encode(), self.now), ttl_ns=TTL_NS)
        if (known := self._versions.get(lease.key)) is not None:
            operation.expected = (known[0],)
        return operation

    def _rest_ns(self, operation: Operation) -> int:
        """Return how long after the start of an operation its lease is used again."""
        if operation.kind == "get" or operation.outcome == "conflict":
            return self._rng.randrange(TTL_NS)
        if self._rng.random() < 0.3:
            return TTL_NS - self._rng.randrange(LAST_MOMENT_NS)
        return TTL_NS + self._rng.randrange(COLLECTED_NS // 3, COLLECTED_NS)
