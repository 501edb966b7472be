"""Checks the upkeep of a cluster that has converged: it frees what it has used, collects garbage, and finds bit rot.

Clients notice none of these failures within a run. A server would run out of memory, space or intact copies.
"""

from collections.abc import Iterator
from functools import partial
from random import Random

from dynafast._ext.clock import from_ms
from dynafast.core.background.conversation import Conversations
from dynafast.core.repair.trees import Scrub
from dynafast.core.transfer.receiver import TransferReceiver
from dynafast.sim.checks import invariants
from dynafast.sim.faults.budget import Budget
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import hinted_for
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND
from dynafast.storage.interface import Family

IDLE_NS = 70 * SECOND  # the last request of a client may have the longest timeout
COLLECTED_NS = 45 * SECOND  # less than a server's waiting time, which a run that hurries GC must not need
SCRUBBED_NS = 30 * SECOND


def check_nothing_remains(sim: SimulatedCluster) -> None:
    """Wait until each node has been idle for a moment. Heartbeats and comparisons keep it from staying so."""
    busy = list(sim.hosts)

    def unrest() -> str | None:
        busy[:] = [host for host in busy if any(_in_use(host).values())]
        if not busy:
            return None
        return f"{busy[0].name} still has { ({what: count for what, count in _in_use(busy[0]).items() if count}) }"

    sim.wait(unrest, IDLE_NS, "nothing-remains", every_ns=37 * MS)


def _in_use(host: Host) -> dict[str, int]:
    """Count what a node must not keep without clients and faults."""
    node = host.node
    requests = node.coordinator
    replica = node.cluster.replica
    return {
        "requests in flight": requests.busy - node.runner.agenda.routine_in_flight,
        "units of its budget": requests.budget.in_flight,
        "bytes of large values": requests.held,
        "bytes of input": requests.inbox_bytes,
        "pieces of background work": node.runner.admission.waiting,
        "conversations": sum(one._running for one in _conversations(host)),
        "transfers": len(node.runner.component(TransferReceiver)._transfers),
        "partitions with given seats": len(node.cluster.given),
        "nodes that it takes to be full": sum(peer.full for peer in node.cluster.view.peers),
        "corrupt keys": len(replica.corrupt_keys),
        "corrupt partitions": len(replica.corrupt_partitions),
        "pointers of hints": len(host.disk.scan(Family.HINTS, b"", None, limit=100)),
        "records with hints": sum(bool(hinted_for(data)) for data in host.disk.objects().values()),
    }


def _conversations(host: Host) -> Iterator[Conversations]:
    for component in host.node.runner._components.values():
        yield from (one for one in vars(component).values() if isinstance(one, Conversations))


def check_garbage_goes(sim: SimulatedCluster, since: int) -> None:
    """If the run hurries GC, wait until it has collected the tombstones from before the timestamp *since*."""
    clusters = [host.node.cluster for host in sim.hosts]

    # Under an epoch from the future, GC waits as on a server.
    if sim.options.gc_wait_ms or any(one.replica.epoch > one.clock.now() + from_ms(1000) for one in clusters):
        return
    sim.wait(partial(invariants.uncollected, sim, since), COLLECTED_NS, "garbage-goes", every_ns=500 * MS)


def check_scrub(sim: SimulatedCluster, rng: Random) -> None:
    """Corrupt a record that nobody reads, and hurry the scrub of its node until the record is repaired."""
    host = rng.choice(sim.hosts)
    keys = host.disk.object_keys()
    if not keys:
        return
    key = rng.choice(keys)
    if not Budget(sim).has_other_copy(host, key[8:]):
        return
    sim.lose_object(host, key)
    host.disk.corrupt_record(key)
    scrub = host.node.runner.component(Scrub)
    usual_ns = scrub.slot_ns
    scrub.slot_ns = 0

    def unrest() -> str | None:
        return f"the record of {key[8:]!r} at {host.name} is corrupt" if host.disk.context(key) is None else None

    sim.wait(unrest, SCRUBBED_NS, "scrub-finds")
    scrub.slot_ns = usual_ns
    host.check_derived()
