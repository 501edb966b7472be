"""Checks that no call fails while seats move, in a cluster that has converged and has no fault.

An agreement can lack its majority for a moment if one host serves several seats. So small clusters matter most.
"""

from collections.abc import Callable
from functools import partial
from itertools import count

from dynafast.client.calls import Call, CallSteps
from dynafast.client.calls.items import Items
from dynafast.protocol import Op, Status
from dynafast.sim.faults.operators import ask, enter, told
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS
from dynafast.sim.workloads.bystanders import ATOMIC, Bystanders
from dynafast.sim.workloads.programs import Begin, Script, Sleep

INVARIANT = "moves-serve"
KEYS = 4
PAUSE_NS = 100 * MS  # between two calls on a key
SLOW = 300  # the new machine's syncs take so many times longer, which keeps each seat in transit for a while


def check_moving_seats(sim: SimulatedCluster, unrest: Callable[[], str | None]) -> None:
    """Let a machine join and leave again. *unrest* says why the cluster has not converged."""
    first = sim.hosts[0]
    clients = _Clients(sim, first)
    host = sim.make_host(zone=first.zone)
    host.slow = min(SLOW, 300_000 // sim.options.sync_us)
    enter(sim, host, None, change=host)
    sim.wait(lambda: None if _is_up(sim, host) else f"{host.name} has not joined", invariant=INVARIANT)
    host.slow = 1
    sim.wait(unrest, invariant=INVARIANT)
    host.may_leave = True
    if told(ask(sim, host, Op.LEAVE, host.name)) == "ok":
        sim.wait(lambda: f"{host.name} has not left" if host in sim.hosts else None, invariant=INVARIANT)
    clients.stop()


def _is_up(sim: SimulatedCluster, host: Host) -> bool:
    return host in sim.hosts and host.node.cluster.own.status is Status.UP


class _Clients:
    """A program, and Redis clients at one node."""

    def __init__(self, sim: SimulatedCluster, host: Host) -> None:
        self._users = users = Bystanders(sim, INVARIANT, "a change of the members")
        self._program = users.program(host.region)
        self._is_over = False
        for _ in range(KEYS):
            users.start(self._count(host))
            for kind in (_increment, _read_strictly, _list):
                users.start(self._repeat(partial(kind, users.new_key())), self._program)

    def stop(self) -> None:
        self._is_over = True
        self._users.wait()
        self._users.stop()

    def _repeat(self, begin: Begin) -> Script[None]:
        while not self._is_over:
            yield from self._users.call(self._program, "a call", begin)
            yield Sleep(PAUSE_NS)

    def _count(self, host: Host) -> Script[None]:
        key = self._users.new_key()
        connection = yield from self._users.connect(host, ATOMIC)
        for number in count(1):
            if self._is_over:
                break
            yield from self._users.talk(connection, key, [("INCR KEY", f":{number}"), ("GET KEY", str(number))])
            yield Sleep(PAUSE_NS)
        connection.close()


def _increment(key: bytes, call: Call) -> CallSteps[object]:
    return call.change(key, "add", 1, {}, timeout=None)


def _read_strictly(key: bytes, call: Call) -> CallSteps[object]:
    return call.get(key, sloppy=False)


def _list(key: bytes, call: Call) -> CallSteps[object]:
    return call.range_page(Items(key, atomic=True), None)
