"""Finds seeds by what they draw, since a seed's number means something else after each change."""

from dynafast.sim.draw import draw
from dynafast.sim.machines.world import World


def seeds_that_draw(wanted, nodes=5):
    """Yield the seeds whose options are *wanted*."""
    return (seed for seed in range(1, 5000) if wanted(draw(World(seed), nodes=nodes, ops=1, faults=None)))
