"""The faults of one machine that an SLA run can draw. Each is a function that returns the function which ends it."""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import product
from random import Random

from dynafast.errors import ConfigError
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.network import REDIS_CLIENTS

KILLED = "killed"
FROZEN = "frozen"
CUT_FROM_PEERS = "cut_from_peers"
CUT_FROM_CLIENTS = "cut_from_clients"
CUT_FROM_BOTH = "cut_from_both"
SLOW_DISK = "slow_disk"
SYNCS_MS = (400, 400, 1000, 3000)  # on average
CLIENT_PLACES = ("clients", REDIS_CLIENTS)

Ending = Callable[[], None]


def _kill(_sim: SimulatedCluster, machine: Sequence[Host], _rng: Random) -> Ending:
    for host in machine:
        host.kill()

    def end() -> None:
        for host in machine:
            host.start()

    return end


def _freeze(_sim: SimulatedCluster, machine: Sequence[Host], _rng: Random) -> Ending:
    for host in machine:
        host.running.pause()

    def end() -> None:
        for host in machine:
            host.running.resume()

    return end


def _cut(sim: SimulatedCluster, machine: Sequence[Host], _rng: Random, *, peers: bool, clients: bool) -> Ending:
    places = [host.name for host in sim.hosts if peers and host not in machine]
    if clients:
        places += CLIENT_PLACES
    pairs = list(product([host.name for host in machine], places))
    for one, other in pairs:
        sim.network.block(one, other)
        sim.network.block(other, one)

    def end() -> None:
        for one, other in pairs:
            sim.network.unblock(one, other)
            sim.network.unblock(other, one)

    return end


def _slow_disk(sim: SimulatedCluster, machine: Sequence[Host], rng: Random) -> Ending:
    factor = 1000 * rng.choice(SYNCS_MS) // sim.options.sync_us
    for host in machine:
        host.slow = factor

    def end() -> None:
        for host in machine:
            host.slow = 1

    return end


MACHINE_FAULTS: dict[str, Callable[[SimulatedCluster, Sequence[Host], Random], Ending]] = {
    KILLED: _kill,
    FROZEN: _freeze,
    CUT_FROM_PEERS: partial(_cut, peers=True, clients=False),
    CUT_FROM_CLIENTS: partial(_cut, peers=False, clients=True),
    CUT_FROM_BOTH: partial(_cut, peers=True, clients=True),
    SLOW_DISK: _slow_disk,
}


def named_machine_faults(text: str) -> list[str]:
    """Return the faults that ``--faults`` names for SLA runs. Raises ConfigError for an unknown name."""
    names = list(MACHINE_FAULTS) if text == "all" else text.split(",")
    for name in names:
        if name not in MACHINE_FAULTS:
            raise ConfigError(f"with --sla, faults must be all, or a list of {', '.join(MACHINE_FAULTS)}, got {name!r}")
    return names
