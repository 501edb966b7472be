"""One SLA run: a healthy cluster, some kinds of call, and one fault of one machine, several times in a row."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import IO

from dynafast.core.node import BUILD_COUNT
from dynafast.protocol.limits import TIMEOUT_MAX_MS
from dynafast.sim.draw import draw
from dynafast.sim.machines.world import MS, SECOND, World
from dynafast.sim.options import Options
from dynafast.sim.recorder import Recorder
from dynafast.sim.run import Result, Simulation, carry_out, seldom_collected
from dynafast.sim.sla import limits
from dynafast.sim.sla.callers import Callers
from dynafast.sim.sla.faults import MACHINE_FAULTS
from dynafast.sim.sla.kinds import KINDS

NODES_MIN = 3
NODES = (3, 3, 4, 5)
KINDS_COUNT = 12  # in each run
REPETITIONS = 3
LENGTHS_MS = (500, 1500, 1500, 4000)  # of a fault. Peers suspect a node in the second, and it steps down in the last
CALMS_MS = (500, 1500, 3000)  # before each repetition, from when all nodes are linked
LAST_CALM_NS = SECOND
STARTED_NS = 2 * SECOND  # until then a node is still starting, which would be a second event beside the fault
TWO_WORKERS_SHARE = 0.3  # of the runs that have enough nodes for three such machines
ORDINARY_ONE_IN = 10  # of the ordinary seeds, which add an SLA run


class SlaSimulation(Simulation):
    """A cluster whose users make the calls *kinds*, while the fault of its options strikes."""

    def __init__(self, options: Options, world: World, kinds: Sequence[str]) -> None:
        super().__init__(options, world)
        self._kinds = kinds

    def phases(self) -> Sequence[Callable[[], None]]:
        """See `Simulation`."""
        return (self.set_up, self.converge, self._time_calls)

    def _time_calls(self) -> None:
        world, fault = self.world, self.options.sla_fault
        world.run(world.now + STARTED_NS)
        rng = world.random("sla faults")
        label = rng.choice(self.hosts).label
        machine = [host for host in self.hosts if host.label == label]
        callers = Callers(self, machine, fault)
        for kind in self._kinds:
            callers.add(kind)
        for _ in range(REPETITIONS):
            begin_ns = world.now + rng.choice(CALMS_MS) * MS
            period = limits.FaultPeriod(begin_ns, begin_ns + rng.choice(LENGTHS_MS) * MS)
            callers.periods.append(period)
            world.run(period.begin_ns)
            world.trace(f"fault {fault} {label}")
            self.faults[fault] += 1
            end_fault = MACHINE_FAULTS[fault](self, machine, rng)
            world.run(period.end_ns)
            world.trace("faults end")
            end_fault()
            self.wait(self.unrest)
        world.run(world.now + LAST_CALM_NS)
        callers.is_over = True
        self.wait(callers.unrest, invariant=limits.INVARIANT)
        self.ops = len(callers.calls)
        self.outcomes.update(f"{call.name} {'ok' if call.error is None else 'failed'}" for call in callers.calls)
        limits.check_calls(callers.calls, label, fault, callers.periods)


def draws_sla(seed: int) -> bool:
    """Whether an ordinary seed adds an SLA run."""
    return not World(seed).random("has sla").randrange(ORDINARY_ONE_IN)


def _draw_options(world: World, nodes: int | None, faults: Sequence[str]) -> Options:
    """Draw a cluster in one data centre, with the default quorums, whose nodes work as servers do."""
    nodes = nodes or world.random("sla nodes").choice(NODES)
    rng = world.random("sla options")
    has_workers = rng.random() < TWO_WORKERS_SHARE and nodes >= 2 * NODES_MIN - 1
    return replace(
        draw(world, nodes=nodes, ops=1, faults=()),
        sla_fault=world.random("sla fault").choice(faults),
        workers=2 if has_workers else 1,
        partitions=8,
        replicas=3,
        r=2,
        w=2,
        clients=0,
        keys=0,
        tour=0,
        jitter_us=rng.choice([50, 500]),
        cold=0.0,
        build_count=BUILD_COUNT,
        gc_wait_ms=TIMEOUT_MAX_MS,
    )


@seldom_collected()
def simulate_sla(
    seed: int,
    *,
    nodes: int | None = None,
    faults: Sequence[str] = tuple(MACHINE_FAULTS),
    kinds: Sequence[str] | None = None,
    bugs: Iterable[str] = (),
    file: IO[str] | None = None,
    recorder: Recorder | None = None,
) -> Result:
    """Run one seed, which draws one of the *faults*, and the *nodes* and *kinds* if those are None.

    The other arguments are those of `simulate`.
    """
    sink = recorder or file
    world = World(seed, write=None if sink is None else sink.write)
    options = _draw_options(world, nodes, faults)
    kinds = kinds or world.random("sla kinds").sample(list(KINDS), KINDS_COUNT)
    return carry_out(SlaSimulation(options, world, kinds), bugs, recorder)
