"""A batch job that overloads one healthy node, and the check that nobody takes that node for sick.

Requests otherwise take no virtual time. Here each costs CPU time, so the delays follow from how many the node begins.
"""

from itertools import count

from dynafast.core.members.health import Health
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.workloads.programs import Program, Script, Sleep
from dynafast.sim.workloads.redis import RedisConnection

JOB_NS = 8 * SECOND
CONNECTIONS = 4
PIPELINE = 24  # commands
REQUEST_NS = 4 * MS  # of CPU time; far more than in reality, so that few requests overload the node
TURN_MAX_NS = 400 * MS
EVENTS_NS = 10 * MS  # for how long the node handles events before it pays for them


class BatchJob:
    """Increments counters at *host* in pipelines. If *checked*, nothing else may go wrong in the cluster meanwhile."""

    def __init__(self, sim: SimulatedCluster, host: Host, *, checked: bool) -> None:
        self._sim, self._host, self._checked = sim, host, checked
        self._until_ns = sim.world.now + JOB_NS
        program = Program(sim, "job", timeout_ms=5000)
        self._tasks = [program.spawn(script) for script in (self._charge(), *map(self._send, range(CONNECTIONS)))]

    def unrest(self) -> str | None:
        """Say why this is not over, or return None."""
        return None if all(task.done for task in self._tasks) else f"{self._host.name} runs a batch job"

    def _charge(self) -> Script[None]:
        process = self._host.running
        requests = process.node.coordinator
        paid = requests.begun
        while process.alive and self._sim.world.now < self._until_ns:
            cost_ns, paid = min(TURN_MAX_NS, (requests.begun - paid) * REQUEST_NS), requests.begun
            if cost_ns and not process.paused:
                process.compute(cost_ns)
            yield Sleep(cost_ns + EVENTS_NS)
            for host in self._sim.running:
                if fault := host.node.runner.task(Health).fault:
                    self._failed(f"{host.name} has stepped down: {fault.value}")

    def _send(self, number: int) -> Script[None]:
        connection = RedisConnection(self._host)
        commands = [(b"INCR", b"job-%d-%d" % (number, key)) for key in range(PIPELINE)]
        yield from connection.command(b"SELECT", b"1")
        for total in count(1):
            replies = yield from connection.pipeline(commands)
            if replies != [b":%d\r\n" % total] * PIPELINE:
                self._failed(f"pipeline {total} has got {replies}")
                break
            if self._sim.world.now >= self._until_ns:
                break
        connection.close()

    def _failed(self, what: str) -> None:
        if self._checked:
            raise ViolationError("healthy-serves", f"during a batch job at {self._host.name}, {what}")
