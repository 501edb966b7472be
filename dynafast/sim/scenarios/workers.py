"""Scenarios in which a machine with two workers is replaced as a whole."""

from dynafast.protocol import Status
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.joining import Joiner
from dynafast.sim.scenarios.cluster import ScenarioCluster, shaped

MACHINE = "machine"
ZONE = "z"


@shaped(nodes=2)
def machine_replaced_by_more_workers(cluster: ScenarioCluster) -> None:
    """One machine of three is lost. The first of three new workers has both old ones removed."""
    old, keys = _add_workers(cluster, 2), cluster.fill(24)
    _lose(cluster, old)
    cluster.update(cluster.hosts[0], b"new", *keys)
    cluster.expect(_join(cluster, replace_host=MACHINE) == "ok", "the replacement is admitted")
    cluster.expect(_removed(cluster) == {worker.id for worker in old}, "all old workers are removed")
    cluster.expect(cluster.hosts[-1].node.cluster.own.zone == ZONE, "the replacement inherits the zone")
    _add_workers(cluster, 2)


@shaped(nodes=2)
def machine_with_a_live_worker_is_not_replaced(cluster: ScenarioCluster) -> None:
    """Only one worker is down, so the operator has named the wrong machine. That worker must be able to return."""
    workers = _add_workers(cluster, 2)
    cluster.fill(24)
    cluster.take_down(min(workers, key=lambda worker: worker.id))
    cluster.expect(_join(cluster, replace_host=MACHINE) == "alive", "the replacement is refused")
    cluster.expect(not _removed(cluster), "no worker is removed")


@shaped(nodes=2)
def late_request_to_replace_a_machine(cluster: ScenarioCluster) -> None:
    """A request hangs on its way to one seed, so another one admits the machine. It arrives while that is down."""
    slow, other = cluster.hosts
    old = _add_workers(cluster, 2)
    _lose(cluster, old)
    first = _new_worker(cluster)
    Joiner(first, [slow.address, other.address], lambda _code: cluster.sim.welcome(first), replace_host=MACHINE)
    network = cluster.sim.network

    def is_greeted() -> bool:
        return any(end.due_ns > cluster.world.now for end in network.between(first.name, slow.name) if end.tag)

    # The HELLO must get through, since only its response makes the worker send the request.
    cluster.sim.wait(lambda: None if is_greeted() else "the HELLO is on its way", every_ns=10_000)
    ends = list(network.between(first.name, slow.name))
    for end in ends:
        network.clog(end)
    cluster.until(lambda: first in cluster.hosts, "the other seed admits the worker")
    cluster.take_down(first, *_add_workers(cluster, 1))
    for end in ends:
        network.unclog(end)
    cluster.wait(5)
    cluster.expect(_removed(cluster) == {worker.id for worker in old}, "only the old workers are removed")


def _new_worker(cluster: ScenarioCluster) -> Host:
    worker = cluster.sim.make_host()
    worker.label = MACHINE
    worker.zone = ZONE
    return worker


def _join(cluster: ScenarioCluster, *, replace_host: str | None = None) -> str:
    """Let a new worker ask to join. Return ``ok``, or the code of the refusal."""
    worker, codes = _new_worker(cluster), list[str | None]()
    Joiner(worker, [cluster.hosts[0].address], codes.append, replace_host=replace_host)
    cluster.until(lambda: codes, "the seed responds")
    worker.counts = codes[0] is None
    if worker.counts:
        cluster.sim.welcome(worker)
    return codes[0] or "ok"


def _add_workers(cluster: ScenarioCluster, count: int) -> list[Host]:
    for _ in range(count):
        cluster.expect(_join(cluster) == "ok", "the worker is admitted")
    cluster.rest()
    return cluster.hosts[-count:]


def _lose(cluster: ScenarioCluster, workers: list[Host]) -> None:
    for worker in workers:
        cluster.bury(worker)
    cluster.wait(1)


def _removed(cluster: ScenarioCluster) -> set[bytes]:
    entries = cluster.hosts[0].node.cluster.membership.entries
    return {id for id, entry in entries.items() if entry.status is Status.REMOVED}
