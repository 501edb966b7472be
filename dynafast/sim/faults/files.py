"""A corrupt SST file, which its node heals by streaming whole partitions again."""

from random import Random

from dynafast.sim.faults.failures import a_host, a_while
from dynafast.sim.faults.registry import Frequency, assume, fault
from dynafast.sim.machines.cluster import SimulatedCluster


@fault("files", Frequency.ONLY_NAMED)
def corrupt_file(sim: SimulatedCluster, rng: Random) -> str:
    """Let a machine find that the file with its latest changes of some keys is corrupt. Older files are beneath it."""
    host = a_host(sim, rng)
    assume(sim.options.replicas > 1 and host.disk.object_keys())
    older = host.disk.contents()
    first, last = sorted(rng.choices(sorted(host.disk.object_keys()), k=2))

    def notice() -> None:
        if not any(other.disk.corrupt_files for other in sim.hosts):  # each partition keeps intact replicas
            host.disk.corrupt_file(older, first, last)

    sim.heal_later(a_while(rng), notice)
    return host.name
