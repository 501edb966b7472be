"""What an operator does to a cluster with a primary region: add regions, and move the voting seats away and back.

Such a plan takes far longer than the clients' operations, and some steps need every member. So each step gets its share
of the operations: half of it at once, and half when a seat is on its way. Faults strike at the beginning of a step, and
then pause until it is done.
"""

from collections.abc import Callable, Generator, Iterator
from random import Random
from typing import Any

from dynafast.core.transfer.needs import VACANT_NS
from dynafast.protocol import Op, Status
from dynafast.sim.faults.operators import OperatorRequest, enter, told
from dynafast.sim.faults.regions import STEP_NS, advance, let_leave
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.network import REGIONS
from dynafast.sim.machines.world import SECOND

FAULTY_NS = 2 * SECOND  # of each step
RIVAL_SHARE = 0.5  # of the additions before another one: a second operator asks for that one at the same moment

Steps = Iterator[int]  # yields for how many nanoseconds to pause


class Plan:
    """The plan that the options of a run ask for. *opened* gets the number of each new region once it has machines."""

    def __init__(self, sim: SimulatedCluster, opened: Callable[[int], None]) -> None:
        self._sim = sim
        self._opened = opened
        self._rng: Random = sim.world.random("plan")
        options = sim.options
        self._added = options.later_regions
        steps = sum(2 + options.nodes_in(name) for name in self._added)
        if options.moves_votes:
            steps += 2 * max(options.replicas, options.nodes_in(str(options.primary)))
        self._share = options.ops // (steps + 2)
        self.is_done = not steps

    def begin(self) -> None:
        """Take the first step. The others follow by themselves, also after the faults have ended."""
        if not self.is_done:
            self._sim.ops_allowed = self._share
            self._sim.procedures.append(procedure := self._steps())
            advance(self._sim, procedure)

    def _steps(self) -> Steps:
        sim = self._sim
        yield self._rng.randrange(SECOND)
        for number, name in enumerate(self._added):
            yield from self._add(name, rivals=self._added[number + 1 :])
            for _ in range(sim.options.nodes_in(name)):
                yield from self._step(self._join(sim.make_host(zone=name)))
            sim.open_regions.append(name)
            self._opened(sim.facts.regions.index(name))
        if sim.options.moves_votes:
            yield from self._move_votes()
        self.is_done = True

    def _step(self, steps: Steps) -> Steps:
        sim = self._sim
        sim.ops_allowed += sim.ops_for_a_move + self._share // 2
        sim.ops_for_a_move = self._share // 2
        calm_ns = sim.world.now + FAULTY_NS
        for pause_ns in steps:
            sim.is_calm = sim.world.now >= calm_ns
            yield pause_ns
        sim.is_calm = False

    # ---- a new region

    def _add(self, name: str, rivals: tuple[str, ...]) -> Steps:
        """Do as ``dynafast regions add`` does. Nothing happens between the new facts and the first claims."""
        sim = self._sim
        if rivals and sim.running and self._rng.random() < RIVAL_SHARE:
            OperatorRequest(sim, self._rng.choice(sim.running), Op.ADD_REGION, [rivals[0], REGIONS[0], False])
        yield from self._step(self._ask_until(name, lambda _report: True))
        claims_ns = sim.world.now + VACANT_NS
        quiet_ns = sim.world.now + FAULTY_NS
        while sim.world.now < claims_ns - 2 * STEP_NS:
            sim.is_calm = sim.world.now >= quiet_ns
            yield STEP_NS
        yield from self._step(self._ask_until(name, lambda report: not report["vacant"]))

    def _ask_until(self, name: str, suffices: Callable[[dict[str, Any]], bool]) -> Steps:
        while True:
            response = yield from self._ask([name, REGIONS[0], False])
            self._sim.world.trace(f"add region {name} {told(response)}")
            if response is not None and told(response) == "ok" and suffices(response[2]):
                return
            yield 3 * STEP_NS

    def _ask(self, fields: list[Any]) -> Generator[int, None, list[Any] | None]:
        sim = self._sim
        if not sim.running:
            return None
        responses: list[list[Any] | None] = []
        OperatorRequest(sim, self._rng.choice(sim.running), Op.ADD_REGION, fields, responses.append)
        while not responses:
            yield STEP_NS
        return responses[0]

    def _join(self, host: Host) -> Steps:
        sim = self._sim
        sim.changing.append(host)
        enter(sim, host, None, change=host)
        while not host.id or (host in sim.running and host.node.cluster.own.status is Status.JOINING):
            yield STEP_NS

    # ---- the voting seats

    def _move_votes(self) -> Steps:
        """Close the primary, and open it again with new machines at the addresses that its clients know."""
        sim, primary = self._sim, str(self._sim.facts.primary)
        other = next(name for name in sim.open_regions if name != primary)

        # A region may be closed only while another one is as large.
        while sim.faulty and sim.count_hosts(other) < min(sim.options.replicas, sim.count_hosts(primary)):
            yield from self._step(self._join(sim.make_host(zone=other)))
        closed = [host for host in sim.hosts if host.region == sim.facts.primary_region]
        for host in closed:
            if sim.faulty:
                yield from self._step(let_leave(sim, self._rng, host))
        for former in [host for host in closed if host.ended == "left"]:
            while former.up:
                yield STEP_NS
            heir = sim.make_host(zone=primary)
            heir.swap_addresses(former)
            yield from self._step(self._join(heir))
        while sim.faulty and sim.primary_lacks_hosts():
            yield from self._step(self._join(sim.make_host(zone=primary)))
