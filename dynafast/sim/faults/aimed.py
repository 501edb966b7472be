"""Faults that strike just after a step of a protocol, where one at a random time would almost never fall.

A *step* is the arrival of a request, the departure of its response, or a code probe. The steps come from the table of
operations and from `PROBES`, so a new protocol is a target without any change here. Each seed aims at some of them.
"""

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random
from typing import Any

from dynafast._ext.sim.wires import End
from dynafast.protocol import Op
from dynafast.sim.faults.budget import Budget
from dynafast.sim.faults.failures import RESERVES, a_while, may_go_down
from dynafast.sim.faults.registry import CannotStrike, assume
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host, Process
from dynafast.sim.machines.traffic import Served
from dynafast.sim.probes import PROBES

STEPS = (*(f"{op.name}{side}" for op in Op if op.roles for side in ("", " response")), *PROBES)

Blow = Callable[[SimulatedCluster, Random, Host, End], None]


def _cut_power(sim: SimulatedCluster, rng: Random, host: Host, _end: End) -> None:
    assume(may_go_down(sim))
    # In durability ``interval`` this loses data, which the checks expect only in runs that have the fault ``power``.
    if sim.options.group or ("power" in sim.options.weights and Budget(sim).allows_lost_tail(host)):
        sim.cut_power(host, whole_tail=True)
    else:
        host.kill()
    sim.heal_later(_briefly(rng), partial(sim.restart, host))


def _freeze(sim: SimulatedCluster, rng: Random, host: Host, _end: End) -> None:
    assume(may_go_down(sim))
    host.running.pause()
    sim.heal_later(_briefly(rng), host.running.resume)


def _fill_disk(sim: SimulatedCluster, rng: Random, host: Host, _end: End) -> None:
    assume(not host.disk.full)
    host.disk.full = True
    host.disk.reserve = rng.choice(RESERVES)
    sim.heal_later(_briefly(rng), partial(setattr, host.disk, "full", False))


def _hold_link(sim: SimulatedCluster, rng: Random, _host: Host, end: End) -> None:
    assume(not end.clogged)
    sim.network.clog(end)
    sim.heal_later(_briefly(rng), partial(sim.network.unclog, end))


def _reset_link(sim: SimulatedCluster, _rng: Random, _host: Host, end: End) -> None:
    sim.network.reset(end)


def _briefly(rng: Random) -> int:
    """Return how long a blow lasts. Most are short, so that the protocol soon gets to its next step."""
    return min(a_while(rng), a_while(rng))


BLOWS: tuple[Blow, ...] = (_cut_power, _cut_power, _freeze, _fill_disk, _hold_link, _hold_link, _reset_link)


class Aim:
    """Strikes the steps in the options of a run. *reached* is the set to which the probes add their names.

    The n-th occurrence of a step is struck with the probability 1/n. So a rare step is struck at once, and a frequent
    one does not keep the cluster down.
    """

    def __init__(self, sim: SimulatedCluster, reached: set[str]) -> None:
        self._sim, self._reached = sim, reached
        self._rng = sim.world.random("aim")
        steps = set(sim.options.aims)
        self._requests = {op for op in Op if op.name in steps}
        self._responses = {op for op in Op if f"{op.name} response" in steps}
        self._probes = steps & PROBES.keys()  # those that have not been reached yet
        self._counts: Counter[str] = Counter()
        self.ops = set(Op) if self._probes else self._requests | self._responses

    def requested(self, request: Served) -> None:
        """See `TrafficListener`."""
        if request.op in self._requests:
            self._pass(request.op.name, request)

    def responded(self, request: Served, _response: list[Any]) -> None:
        """See `TrafficListener`. A probe counts at the first response that follows it."""
        if request.op in self._responses:
            self._pass(f"{request.op.name} response", request)
        if not self._probes.isdisjoint(self._reached):
            self._pass(min(self._probes & self._reached), request)
            self._probes -= self._reached

    def _pass(self, step: str, request: Served) -> None:
        if self._sim.may_strike():
            self._counts[step] += 1
            if not self._rng.randrange(self._counts[step]):
                self._sim.world.after(0, self._strike, step, request.end)  # once the node's turn is over

    def _strike(self, step: str, end: End) -> None:
        """Strike the node that has taken the step, or the one that has asked for it."""
        sim, rng = self._sim, self._rng
        side = rng.choice([side for side in (end, end.far) if isinstance(side.owner, Process)])
        host, blow = side.owner.host, rng.choice(BLOWS)
        with suppress(CannotStrike):
            assume(sim.may_strike() and host in sim.hosts and host.process is side.owner and host.awake)
            blow(sim, rng, host, side)
            sim.world.trace(f"fault aimed {blow.__name__.lstrip('_')} {host.name} after {step}")
            sim.faults["aimed"] += 1
