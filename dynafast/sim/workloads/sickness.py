"""Checks that a cluster with one sick machine serves every kind of client, and repairs that machine.

Each *probe* is a client with keys of its own, so nothing but the sickness can make its calls fail. Probes connect
before the machine falls sick. One uses the Python library, as the gateway and the HTTP server do. Two are Redis
clients, one at the sick node and one at a healthy node, which move only when their connection ends.
"""

from collections.abc import Callable
from itertools import count, cycle
from random import Random

from dynafast.client.calls.items import Items
from dynafast.errors import DynafastError
from dynafast.sim.checks import excuses
from dynafast.sim.checks.clocks import NEVER
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.workloads.programs import Begin, Program, Script, Sleep
from dynafast.sim.workloads.redis import RedisConnection

WATCHED_NS = 20 * SECOND  # how long the sickness lasts at least
REPAIR_NS = 20 * SECOND  # for repair, besides the time in which the link can carry the missed values twice
PAUSE_NS = 100 * MS  # between two calls of a probe
MISSED_SIZES = (900_000, 100_000, 1000, 1000)  # on the narrowest link, the first takes longer than any fixed timeout

Cure = Callable[[], object]
Sickness = Callable[[SimulatedCluster, Host, Random], Cure]


class SickRun:
    """Makes *host* sick, watches the cluster, and cures it. With *behind*, the host first misses some large writes."""

    def __init__(self, sim: SimulatedCluster, host: Host, sickness: Sickness, *, behind: bool) -> None:
        self._sim, self._world, self._host = sim, sim.world, host
        self._sick_ns = NEVER
        self._is_over = False
        self._program = program = Program(sim, "probe", timeout_ms=5000)
        healthy = [other for other in sim.hosts if other is not host]
        scripts = [
            self._direct(sickness, behind=behind),
            self._probe_library(),
            self._probe_redis([host, *healthy]),
            self._probe_redis([*healthy, host]),
        ]
        self._tasks = [program.spawn(script) for script in scripts]

    def unrest(self) -> str | None:
        """Say why this is not over, or return None."""
        return None if all(task.done for task in self._tasks) else f"{self._host.name} is sick"

    def _direct(self, sickness: Sickness, *, behind: bool) -> Script[None]:
        sim, host = self._sim, self._host
        yield Sleep(SECOND)
        missed = (yield from self._fall_behind()) if behind else []
        cure = sickness(sim, host, self._world.random("sickness"))
        self._sick_ns = self._world.now
        limit_ns = REPAIR_NS
        if rate := sim.network.rates.get(host.name):
            limit_ns += 2 * sum(MISSED_SIZES) * SECOND // rate
        while why := self._unrepaired(missed):
            if self._world.now > self._sick_ns + limit_ns:
                raise ViolationError("sick-is-repaired", f"not within {limit_ns // SECOND} s: {why}")
            yield Sleep(SECOND)
        yield Sleep(max(0, self._sick_ns + WATCHED_NS - self._world.now))
        self._is_over = True
        cure()

    def _fall_behind(self) -> Script[list[bytes]]:
        """Write keys of the host while it is down, and return them."""
        own = bytes(self._host.node.cluster.view.own)
        keys = (key for number in count() if own[self._sim.partition(key := b"missed-%d" % number)])
        values = {key: bytes(size) for size, key in zip(MISSED_SIZES, keys, strict=False)}
        self._host.kill()
        yield Sleep(SECOND)
        failed: dict[bytes, DynafastError] = {}
        yield from self._program.calling(lambda call: call.put_many(list(values.items()), failed))
        if failed:
            raise ViolationError("sick-serves", f"with {self._host.name} down, puts have failed: {failed}")
        self._host.start()
        return list(values)

    def _unrepaired(self, keys: list[bytes]) -> str | None:
        for key in keys:
            if self._host.disk.present(stored_as(key)) is None:
                return f"{self._host.name} lacks {key!r}"
            for other in self._sim.running:
                if other.node.cluster.replica.hints.targets(stored_as(key)):
                    return f"{other.name} keeps a hint for {key!r}"
        return None

    # ---- the probes

    def _failed(self, began_ns: int, what: str) -> None:
        self._world.trace(f"probe {what}")
        after_ns = began_ns - self._sick_ns
        if not excuses.granted(excuses.for_failed_call(after_ns)):
            raise ViolationError("sick-serves", f"{after_ns / SECOND:.1f} s after {self._host.name} fell sick: {what}")

    def _probe_library(self) -> Script[None]:
        for number in count():
            for name, begin in _calls(b"probe-%d" % number).items():
                yield Sleep(PAUSE_NS)
                if self._is_over:
                    return
                began_ns = self._world.now
                try:
                    yield from self._program.calling(begin)
                except DynafastError as error:
                    self._failed(began_ns, f"{name} has failed: {error}")

    def _probe_redis(self, hosts: list[Host]) -> Script[None]:
        turns = cycle(hosts)
        host = next(turns)
        connection = RedisConnection(host)
        for number in count():
            for command in _commands(f"probe-{hosts[0].name}-{number}"):
                yield Sleep(PAUSE_NS)
                if self._is_over:
                    connection.close()
                    return
                if not connection.is_open:
                    host = next(turns)
                    connection = RedisConnection(host)
                    break  # the new connection has another database
                began_ns = self._world.now
                reply = yield from connection.command(*command.encode().split())
                if reply is None or reply.startswith(b"-"):
                    self._failed(began_ns, f"{command} at {host.name} has failed: {reply!r}")


def _calls(key: bytes) -> dict[str, Begin]:
    cart = Items(key, atomic=False)
    return {
        "put": lambda call: call.put(key, b"1", overwrite=True),
        "get": lambda call: call.get(key),
        "update": lambda call: call.update(key, lambda _old: b"2"),
        "delete": lambda call: call.delete(key),
        "put of an item": lambda call: call.put(cart.wire_key(b"item"), b"1"),
        "range": lambda call: call.range_page(cart, None),
        "increment": lambda call: call.change(key, "add", 1, {}, timeout=None),
        "atomic get": lambda call: call.change(key, "get", None, {}, timeout=None),
    }


def _commands(key: str) -> list[str]:
    """Return commands on an ordinary key, and on an atomic one in database 1."""
    return [f"SET {key} 1", f"GET {key}", f"DEL {key}", "SELECT 1", f"INCR {key}", f"GET {key}", "SELECT 0"]
