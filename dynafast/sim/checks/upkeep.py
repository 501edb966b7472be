"""Checks the upkeep of a cluster that has converged: it frees what it has used, collects garbage, and finds bit rot.

Clients notice none of these failures within a run. A server would run out of memory, space or intact copies.
"""

from collections.abc import Callable, Iterator
from functools import partial
from operator import attrgetter
from random import Random
from typing import Any

from dynafast._ext.clock import from_ms
from dynafast.core.background.conversation import Conversations
from dynafast.core.background.runner import Component
from dynafast.core.copies.apply import Applier
from dynafast.core.copies.standby import Standby
from dynafast.core.feed.polls import FeedPolls
from dynafast.core.feed.reads import FeedReads
from dynafast.core.gc.atomic_expiry import AtomicExpiry
from dynafast.core.gc.barrier import Barriers
from dynafast.core.gc.by_key import KeyCollection
from dynafast.core.gc.by_page import PageCollection
from dynafast.core.gc.page_steps import PageSteps
from dynafast.core.gc.sweep import Sweep
from dynafast.core.membership.member_changes import MemberChanges
from dynafast.core.repair.anti_entropy import AntiEntropy
from dynafast.core.repair.corrupt_files import FileRepair
from dynafast.core.repair.corrupt_records import CorruptionRepair
from dynafast.core.repair.hinted_handoff import HintedHandoff
from dynafast.core.repair.offers import Offers
from dynafast.core.repair.trees import Scrub
from dynafast.core.transfer.drop import Drop
from dynafast.core.transfer.receiver import TransferReceiver
from dynafast.core.transfer.sender import TransferSender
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
FINISHED_NS = 150 * SECOND  # the last tombstone may have to wait for a minute, and GC may then back off
SHOWN_NS = 60 * SECOND

# What each component has while it works. Whatever stays there is work that it has lost track of.
WORK: dict[type[Component], tuple[str, ...]] = {
    AntiEntropy: ("_queue",),
    Applier: ("_count",),
    AtomicExpiry: ("queue", "queue.size", "_attempts"),
    Barriers: ("_is_leading",),
    CorruptionRepair: ("_lost", "_telling", "_healing"),
    Drop: ("_due", "_busy"),
    FeedPolls: ("_count", "_waiting"),
    FeedReads: ("_count",),
    FileRepair: ("_left", "_discarding", "_giving_up"),
    KeyCollection: ("_waiting", "_collection", "_prefetching", "_news"),
    MemberChanges: ("_permit", "_undecided"),
    Offers: ("_accepted", "_pulled"),
    PageCollection: ("queue", "queue.size", "queue.value_pages", "_verifying", "_verified", "_reaps"),
    PageSteps: ("_waiting",),
    Standby: ("_untold",),
    Sweep: ("_waiting",),
    TransferReceiver: ("_paused", "_scheduler._due", "_scheduler._batch_counts"),
    TransferSender: ("_arrived", "_reminded"),
}


def check_nothing_remains(sim: SimulatedCluster) -> None:
    """Wait until each node has been idle for a moment. Heartbeats and comparisons keep it from staying so."""
    busy = list(sim.hosts)

    def unrest() -> str | None:
        busy[:] = [host for host in busy if any(_in_use(host).values())]
        if not busy:
            return None
        return f"{busy[0].name} still has { ({what: count for what, count in _in_use(busy[0]).items() if count}) }"

    sim.wait(unrest, IDLE_NS, "nothing-remains", every_ns=37 * MS)
    _await_end_of_each(sim, _unfinished, FINISHED_NS, "nothing-remains")


def _await_end_of_each(
    sim: SimulatedCluster, list_of: Callable[[Host], Iterator[str]], limit_ns: int, invariant: str
) -> None:
    """Wait until each thing that *list_of* names for a machine now has been absent for a moment."""
    left = {host: set(list_of(host)) for host in sim.hosts}

    def unrest() -> str | None:
        for host, names in left.items():
            if names:
                names.intersection_update(list_of(host))
        return next(
            (f"{host.name} still has {', '.join(sorted(names))}" for host, names in left.items() if names), None
        )

    sim.wait(unrest, limit_ns, invariant, every_ns=237 * MS)


def _unfinished(host: Host) -> Iterator[str]:
    """Name the background work that a node has begun."""
    component = host.node.runner.component
    for kind, names in WORK.items():
        yield from (f"{kind.__name__}.{name}" for name in names if attrgetter(name)(component(kind)))
    for pair in component(AntiEntropy)._pairs.values():
        if pair.comparing or pair.left:
            yield f"a comparison with {pair.peer.name}"
    for delivery in component(HintedHandoff)._deliveries.values():
        if delivery.queued or delivery.asked or delivery.asked_bytes:
            yield f"a delivery to {delivery.target.hex()}"


def check_status(sim: SimulatedCluster) -> None:
    """Wait until the metrics of a cluster without garbage show no work and no trouble, since operators act on them."""
    _await_end_of_each(sim, _troubles, SHOWN_NS, "status-is-true")


def _troubles(host: Host) -> Iterator[str]:
    metrics: dict[str, Any] = host.node.runner.metrics()
    for name in ("differ", "hints", "transfers", "moving", "streaming", "dropping", "standby"):
        if metrics.get(name):
            yield f"the metric {name}"
    for group in ("tombstones", "garbage", "corrupt"):
        yield from (f"the metric {group}.{name}" for name, value in metrics[group].items() if value)
    if metrics["clock"]["wrong"]:
        yield "a warning of its clock"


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
