"""Loads that exceed the capacity of one healthy node, and the checks that it keeps serving.

Requests otherwise take no virtual time. Here each costs CPU time, so the delays follow from how many the node begins.
"""

from collections import Counter
from itertools import count
from typing import Any

from dynafast._ext.codec import FrameReader, frame
from dynafast._ext.sim.wires import End
from dynafast.core.health.monitor import HealthMonitor
from dynafast.protocol import Op, meaning
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.network import Owner
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.workloads.programs import Program, Script, Sleep
from dynafast.sim.workloads.redis import RedisConnection

REQUEST_NS = 4 * MS  # of CPU time; far more than in reality, so that few requests overload the node
LOOK_NS = 50 * MS
CONNECTIONS = 4

JOB_NS = 8 * SECOND
PIPELINE = 24  # commands

SURGE_NS = 4 * SECOND
SURGE_FACTOR = 3  # times the capacity
SURGE_TIMEOUT_MS = 3000
SURGE_COUNTERS = 32
GOODPUT_MIN = 0.7  # of the capacity, of which other clients take a part


class _Overload:
    """Clients of *host* that run for *duration_ns*. If *checked*, nothing else may go wrong meanwhile."""

    def __init__(self, sim: SimulatedCluster, host: Host, duration_ns: int, *, checked: bool) -> None:
        self._sim, self._host, self._checked = sim, host, checked
        self._until_ns = sim.world.now + duration_ns
        self._program = Program(sim, "job", timeout_ms=5000)
        self._tasks = [self._program.spawn(self._charge())]

    def unrest(self) -> str | None:
        """Say why this is not over, or return None."""
        return None if all(task.done for task in self._tasks) else f"{self._host.name} is overloaded"

    def _charge(self) -> Script[None]:
        process = self._host.running
        process.charge(REQUEST_NS)
        while process.alive and not all(task.done for task in self._tasks[1:]):
            yield Sleep(LOOK_NS)
            for host in self._sim.running:
                if fault := host.node.runner.component(HealthMonitor).fault:
                    self._failed("healthy-serves", f"{host.name} has stepped down: {fault.value}")
        process.charge(0)

    def _failed(self, invariant: str, what: str) -> None:
        if self._checked:
            raise ViolationError(invariant, f"while {self._host.name} is overloaded, {what}")


class BatchJob(_Overload):
    """Increments counters in the pipelines of Redis clients, which wait for their replies and are never refused."""

    def __init__(self, sim: SimulatedCluster, host: Host, *, checked: bool) -> None:
        super().__init__(sim, host, JOB_NS, checked=checked)
        self._tasks += [self._program.spawn(self._send(number)) for number in range(CONNECTIONS)]

    def _send(self, number: int) -> Script[None]:
        connection = RedisConnection(self._host)
        commands = [(b"INCR", b"job-%d-%d" % (number, key)) for key in range(PIPELINE)]
        yield from connection.command(b"SELECT", b"1")
        for total in count(1):
            replies = yield from connection.pipeline(commands)
            if replies != [b":%d\r\n" % total] * PIPELINE:
                self._failed("healthy-serves", f"pipeline {total} has got {replies}")
                break
            if self._sim.world.now >= self._until_ns:
                break
        connection.close()


class Surge(_Overload, Owner):
    """Sends gets and increments at a fixed rate, whatever the responses are, as many independent clients do."""

    def __init__(self, sim: SimulatedCluster, host: Host, *, checked: bool) -> None:
        super().__init__(sim, host, SURGE_NS, checked=checked)
        self.place = "clients"
        self._readers: dict[End, FrameReader] = {}
        self._sent: dict[int, tuple[int, bytes | None]] = {}  # id -> when, and the counter that it increments
        self._done: Counter[bytes] = Counter()  # the increments that were acknowledged
        self._unknown: Counter[bytes] = Counter()
        self._wasted = 0  # requests that the node has begun, and not finished in time
        self._in_time = 0
        # Responses count for `SURGE_NS` from when the first can arrive, after a trip to connect and one to ask.
        distance_ns = sim.network.distance_ns
        trip_ns = 0 if distance_ns is None else 2 * distance_ns(self.place, host.name)
        self._counted_until_ns = self._until_ns + 2 * trip_ns
        for _ in range(CONNECTIONS):
            sim.network.connect(self, host.name, host.listening, self._opened)
        self._tasks.append(self._program.spawn(self._run()))

    def _run(self) -> Script[None]:
        world, ids = self._sim.world, count(1)
        while world.now < self._until_ns:
            for end in self._readers:
                self._sim.network.send(end, b"".join(self._request(next(ids)) for _ in range(SURGE_FACTOR)))
            yield Sleep(CONNECTIONS * REQUEST_NS)
        while self._sent and world.now < self._until_ns + SURGE_TIMEOUT_MS * MS:
            yield Sleep(LOOK_NS)
        for end in self._readers:
            self._sim.network.close(end)
        if self._checked:
            self._check_goodput()
            yield from self._check_counters()

    def _request(self, id: int) -> bytes:
        key, options = b"surge-%d" % (id // 4 % SURGE_COUNTERS), {"timeout": SURGE_TIMEOUT_MS}
        counter = None if id % 4 else key
        self._sent[id] = (self._sim.world.now, counter)
        if counter is None:
            return frame([Op.GET.value, id, key, options])
        return frame([Op.CHANGE.value, id, counter, "add", 1, b"surge-id" + id.to_bytes(8, "big"), options])

    def _opened(self, end: End | None) -> None:
        if end is not None:
            self._readers[end] = FrameReader()
            self._sim.network.send(end, frame([Op.HELLO.value, 0, {"version": 1, "role": "client"}]))

    def received(self, end: End, data: bytes) -> None:
        """See `Owner`."""
        for response in self._readers[end].feed(data):
            if response[1] in self._sent:
                self._count(response, *self._sent.pop(response[1]))

    def ended(self, _end: End) -> None:
        """See `Owner`. The requests in flight on it have an unknown outcome."""

    def _count(self, response: list[Any], sent_ns: int, counter: bytes | None) -> None:
        now_ns, error = self._sim.world.now, response[2] if response[0] == Op.ERROR else None
        if error is None and now_ns - sent_ns <= SURGE_TIMEOUT_MS * MS:
            self._in_time += now_ns <= self._counted_until_ns
        elif error != "overloaded":
            self._wasted += 1
        if counter is not None:
            self._done[counter] += error is None
            self._unknown[counter] += error is not None and meaning(error).unknown

    def _check_goodput(self) -> None:
        capacity, wasted = SURGE_NS // REQUEST_NS, self._wasted + len(self._sent)
        if self._in_time < GOODPUT_MIN * capacity or wasted > (1 - GOODPUT_MIN) * capacity:
            detail = (
                f"{self._in_time} requests have succeeded in time and {wasted} were late, at a capacity of {capacity}"
            )
            self._failed("goodput-holds", detail)

    def _check_counters(self) -> Script[None]:
        self._unknown.update(counter for _, counter in self._sent.values() if counter is not None)
        connection = RedisConnection(self._host)
        names = [b"surge-%d" % number for number in range(SURGE_COUNTERS)]
        replies = yield from connection.pipeline([(b"SELECT", b"1"), *((b"INCRBY", name, b"0") for name in names)])
        connection.close()
        if replies is None or not all(reply.startswith(b":") for reply in replies[1:]):
            self._failed("healthy-serves", f"reading the counters has got {replies}")
            return
        for name, reply in zip(names, replies[1:], strict=True):
            done, unknown = self._done[name], self._unknown[name]
            if not done <= int(reply[1:]) <= done + unknown:
                self._failed(
                    "refused-is-nothing", f"{name!r} is {reply!r} after {done} increments and {unknown} unknown"
                )
