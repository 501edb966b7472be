"""Lets the seed choose a last event for a cluster that has converged: a split, a freeze, a failure or a join.

No other check of a run can follow these.
"""

from collections.abc import Callable

from dynafast.sim.checks import fallbacks, freezes, moving_seats, waiting
from dynafast.sim.machines.cluster import SimulatedCluster

SPLIT_SHARE = 0.25  # of the runs with faults
FREEZE_SHARE = 0.3
FAILURE_SHARE = 0.4
JOIN_SHARE = 0.05  # every cluster with fewer machines than N gets one more


def check_drawn_event(sim: SimulatedCluster, unrest: Callable[[], str | None]) -> None:
    """Let the event happen, if the seed draws one. *unrest* says why the cluster has not converged."""
    rng = sim.world.random("last event")
    machines = sorted({waiting.machine_of(host) for host in sim.hosts})
    choice = rng.random()

    # Workloads account for every key.
    if not sim.options.weights or sim.options.workloads:
        return
    sim.histories = []
    if choice < SPLIT_SHARE and len(machines) > 1:
        chosen = rng.sample(machines, rng.randrange(1, len(machines)))
        waiting.check_split(sim, [host for host in sim.hosts if waiting.machine_of(host) in chosen], rng)
    elif len(machines) < sim.options.replicas or choice > 1 - JOIN_SHARE:
        moving_seats.check_moving_seats(sim, unrest)
    elif choice < SPLIT_SHARE + FREEZE_SHARE:
        if freezes.can_spare_a_machine(sim) and rng.random() < 0.75:
            freezes.check_one_frozen(sim, rng, is_brief=rng.random() < 0.5)
        else:
            freezes.check_most_frozen(sim, rng)
    elif choice < SPLIT_SHARE + FREEZE_SHARE + FAILURE_SHARE:
        fallbacks.check_fallbacks(sim, rng)
