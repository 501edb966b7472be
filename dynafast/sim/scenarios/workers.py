"""Scenarios in which a machine with two workers is replaced as a whole."""

from dynafast.protocol import Status
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.joining import Joiner
from dynafast.sim.scenarios.cluster import Stage, shaped

MACHINE = "machine"


@shaped(nodes=2)
def machine_replaced_by_more_workers(stage: Stage) -> None:
    """One machine of three is lost. The first of three new workers has both old ones removed."""
    old, keys = _add_workers(stage, 2), stage.fill(24)
    _lose(stage, old)
    stage.update(stage.hosts[0], b"new", *keys)
    stage.expect(_join(stage, replace_host=MACHINE) == "ok", "the replacement is admitted")
    stage.expect(_removed(stage) == {worker.id for worker in old}, "all old workers are removed")
    _add_workers(stage, 2)


@shaped(nodes=2)
def machine_with_a_live_worker_is_not_replaced(stage: Stage) -> None:
    """Only one worker is down, so the operator has named the wrong machine. That worker must be able to return."""
    workers = _add_workers(stage, 2)
    stage.fill(24)
    stage.take_down(min(workers, key=lambda worker: worker.id))
    stage.expect(_join(stage, replace_host=MACHINE) == "alive", "the replacement is refused")
    stage.expect(not _removed(stage), "no worker is removed")


@shaped(nodes=2)
def late_request_to_replace_a_machine(stage: Stage) -> None:
    """A request hangs on its way to one seed, so another one admits the machine. It arrives while that is down."""
    slow, other = stage.hosts
    old = _add_workers(stage, 2)
    _lose(stage, old)
    first = _new_worker(stage)
    Joiner(first, [slow.address, other.address], lambda _code: stage.sim.welcome(first), replace_host=MACHINE)
    network = stage.sim.network
    stage.sim.wait(lambda: None if network.between(first.name, slow.name) else "a connection", every_ns=10_000)
    ends = list(network.between(first.name, slow.name))
    for end in ends:
        network.clog(end)
    stage.until(lambda: first in stage.hosts, "the other seed admits the worker")
    stage.take_down(first, *_add_workers(stage, 1))
    for end in ends:
        network.unclog(end)
    stage.wait(5)
    stage.expect(_removed(stage) == {worker.id for worker in old}, "only the old workers are removed")


def _new_worker(stage: Stage) -> Host:
    worker = stage.sim.make_host()
    worker.label = MACHINE
    return worker


def _join(stage: Stage, *, replace_host: str | None = None) -> str:
    """Let a new worker ask to join. Return ``ok``, or the code of the refusal."""
    worker, codes = _new_worker(stage), list[str | None]()
    Joiner(worker, [stage.hosts[0].address], codes.append, replace_host=replace_host)
    stage.until(lambda: codes, "the seed responds")
    worker.counts = codes[0] is None
    if worker.counts:
        stage.sim.welcome(worker)
    return codes[0] or "ok"


def _add_workers(stage: Stage, count: int) -> list[Host]:
    for _ in range(count):
        stage.expect(_join(stage) == "ok", "the worker is admitted")
    stage.rest()
    return stage.hosts[-count:]


def _lose(stage: Stage, workers: list[Host]) -> None:
    for worker in workers:
        stage.bury(worker)
    stage.wait(1)


def _removed(stage: Stage) -> set[bytes]:
    entries = stage.hosts[0].node.cluster.membership.entries
    return {id for id, entry in entries.items() if entry.status is Status.REMOVED}
