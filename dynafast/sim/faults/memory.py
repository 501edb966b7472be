"""A lack of memory, under which requests with large values must wait and start again."""

from functools import partial
from random import Random

from dynafast._ext.wire.connection import Connection
from dynafast.sim.faults.failures import a_while
from dynafast.sim.faults.registry import Frequency, assume, fault
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Process

# Above the first size, a node serves one large value at a time on each connection. Above the second, it serves none.
UNREAD_SIZES = (100 << 20, 300 << 20, 300 << 20)


@fault("memory", Frequency.ONLY_NAMED)
def hoard(sim: SimulatedCluster, rng: Random) -> str:
    """Fill the memory of some nodes with responses that a client does not read."""
    assume(free := [host.running for host in sim.hosts if host.awake and not host.running.lacks_memory])
    struck = rng.sample(free, rng.randint(1, len(free)))
    for process in struck:
        connection = process.node.accept()
        assert connection is not None  # the node is never crowded
        connection.left(rng.choice(UNREAD_SIZES))
        process.lacks_memory = True
        sim.heal_later(a_while(rng) // 8, partial(_disconnect, process, connection))
    return " ".join(process.place for process in struck)


def _disconnect(process: Process, connection: Connection) -> None:
    process.lacks_memory = False
    process.disturbed_ns = process.world.now
    if process.alive:
        connection.drop()
        process.wake()
