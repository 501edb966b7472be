"""A run leaves nothing behind, so that thousands of seeds fit into one process."""

import gc

from dynafast.core.node import Node
from dynafast.sim.draw import draw
from dynafast.sim.machines.world import World
from dynafast.sim.run import simulate


def nodes():
    gc.collect()
    # `isinstance` would wake the lazy objects that other tests have left, such as Django's.
    return {id(one): one for one in gc.get_objects() if issubclass(type(one), Node)}


def test_nodes_that_have_run_redis_commands_are_freed():
    seed = next(seed for seed in range(1, 100) if draw(World(seed), nodes=5, ops=300, faults=None).redis_users)
    before = nodes()  # other tests have left these
    assert simulate(seed, ops=300).violation is None
    assert nodes().keys() == before.keys()
