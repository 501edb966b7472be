"""An operator who switches a cluster to the current data format, while clients work and faults strike."""

from dynafast.client.calls import Call
from dynafast.core.formats.switch import FormatSwitch
from dynafast.limits import NEWEST_FORMAT
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.workloads.programs import Program

POLL_NS = 20 * MS
RETRY_NS = 200 * MS
LATEST_NS = 20 * SECOND  # the switch begins by then, however slow the clients are


class Upgrader:
    """Runs ``dynafast upgrade`` at some point in the first half of the clients' operations, until it succeeds."""

    def __init__(self, sim: SimulatedCluster) -> None:
        self._sim, self._world = sim, sim.world
        self._after_ops = sim.world.random("switch").randint(0, sim.options.ops // 2)
        self._latest_ns = sim.world.now + LATEST_NS
        self._error: Exception | None = None
        self._begin_when_due()

    def unrest(self) -> str | None:
        """Say why the switch is not complete, or return None."""
        if self._sim.format < NEWEST_FORMAT:
            return f"the switch of the format has not succeeded: {self._error}"
        for host in self._sim.running:
            if (enabled := host.node.runner.component(FormatSwitch).stage.enabled) < NEWEST_FORMAT:
                return f"{host.name} still writes format {enabled}"
        return None

    def _begin_when_due(self) -> None:
        if self._sim.ops < self._after_ops and self._world.now < self._latest_ns:
            self._world.after(POLL_NS, self._begin_when_due)
        else:
            self._start_command()

    def _start_command(self) -> None:
        """Start a new process, which knows the addresses of the present members."""
        command = Program(self._sim, f"upgrade.{self._world.events}", timeout_ms=5000)
        task = command.spawn(command.calling(Call.upgrade), lambda: self._command_ended(command, task.error))

    def _command_ended(self, command: Program, error: Exception | None) -> None:
        command.stop()
        self._error = error
        self._world.trace(f"upgrade {error or 'ok'}")
        if error is None:
            self._sim.format = NEWEST_FORMAT
            self._sim.outcomes["upgrade amid calls" if self._sim.may_continue() else "upgrade after calls"] += 1
        elif self._sim.options.is_healthy:
            raise ViolationError("healthy-serves", f"without any fault, the switch of the format has failed: {error}")
        else:
            self._world.after(RETRY_NS, self._start_command)
