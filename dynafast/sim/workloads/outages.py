"""Outages of several steps that put the data of a copy at risk. Single faults rarely line up like this by chance."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from random import Random
from typing import NamedTuple
from unittest.mock import patch

from dynafast.client.calls import Call
from dynafast.core.feed.polls import FeedPolls
from dynafast.core.repair.anti_entropy import AntiEntropy, Pair
from dynafast.core.repair.hinted_handoff import HintedHandoff
from dynafast.protocol import Op
from dynafast.sim.bugs.patches import nothing
from dynafast.sim.faults.operators import ask, told
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import SECOND
from dynafast.sim.run import Simulation
from dynafast.sim.workloads.programs import Program

NOTICED_NS = 7 * SECOND  # by then, nodes have given up a peer that does not respond
STUCK = 0.2  # share of the outages after which no hint is delivered
KEYS = [b"in an outage %d" % number for number in range(24)]


class Outage(NamedTuple):
    """The keys whose writes were acknowledged, and whether too few hosts have failed now to hide a write."""

    keys: list[bytes]
    is_mild: bool


def write_keys(site: Simulation, value: bytes) -> list[bytes]:
    """Overwrite the `KEYS`, and return those whose writes are acknowledged."""
    writer = Program(site, f"writer.{site.world.events}", timeout_ms=2000, region=site.running[0].region)
    tasks = [writer.spawn(writer.calling(partial(Call.put, key=key, value=value, overwrite=True))) for key in KEYS]
    site.wait(lambda: None if all(task.done for task in tasks) else "the writes are in flight")
    writer.stop()
    return [key for key, task in zip(KEYS, tasks, strict=True) if task.error is None]


def has_fallbacks(site: Simulation) -> bool:
    """Whether a cluster has more hosts than replicas, and more than one of those."""
    return len({host.label for host in site.hosts}) > site.options.replicas > 1


@contextmanager
def stranded_hints(site: Simulation, rng: Random, value: bytes) -> Iterator[Outage]:
    """Write while some hosts are down. They return as up to W others go down, which may have hints for them.

    Within the block, anti-entropy does not get to these keys, as in a large cluster. The handoff may be stuck too.
    With a primary, it still runs between the regions, since a copy waits for the lag, which nothing else can end.
    Afterwards all nodes are up, and their replicas equal.
    """
    options = site.options
    names = sorted({host.label for host in site.hosts})
    rng.shuffle(names)
    away_count = max(1, min(options.replicas - rng.choice([0, 1, 1, 1]), len(names) - options.w))
    away = names[:away_count]
    is_stuck = rng.random() < STUCK
    down = [] if is_stuck else names[away_count:][: max(1, options.w - rng.choice([0, 1, 1, 1]))]
    _kill(site, away)
    site.world.run(site.world.now + NOTICED_NS)
    keys = write_keys(site, value)
    _drop_spare_hints(site)
    with ExitStack() as delays:
        delays.enter_context(patch.object(AntiEntropy, "_compare", _comparing_regions(site)))
        if is_stuck:
            delays.enter_context(patch.object(HintedHandoff, "_advance", nothing))
        _kill(site, down)
        for host in site.hosts:
            if host.label in away:
                site.restart(host)
        yield Outage(keys, is_mild=not is_stuck and len(down) < options.w and not _is_a_region_down(site))
    for host in site.hosts:
        if host not in site.running:
            site.restart(host)
    site.converge()


def _comparing_regions(site: Simulation) -> Callable[[AntiEntropy, Pair], None]:
    """Return a comparison of anti-entropy that does nothing, except between the regions of a cluster with a primary."""
    compare = AntiEntropy._compare

    def only_regions(component: AntiEntropy, pair: Pair) -> None:
        if site.facts.primary is not None and pair.peer.remote:
            compare(component, pair)

    return only_regions


def _is_a_region_down(site: Simulation) -> bool:
    """Whether a cluster with a primary lacks a whole region. One with fewer than W hosts acknowledges writes alone."""
    running = {host.region for host in site.running}
    return site.facts.primary is not None and any(host.region not in running for host in site.hosts)


def _drop_spare_hints(site: Simulation) -> None:
    """End the hints that replicas keep for each other. No quorum has counted them, and a node may refuse them."""
    for host in site.running:
        cluster = host.node.cluster
        for key in map(stored_as, KEYS):
            record = cluster.replica.read(key)
            if record is not None and cluster.local_view.own[cluster.partition_of(key)]:
                for target in cluster.replica.hints.targets(key):
                    cluster.replica.hints.end(target, key, record.digest())


def remove(site: Simulation, hosts: list[Host]) -> None:
    """Give up nodes that are down, as ``dynafast remove --accept-loss`` does."""
    for host in hosts:
        host.counts = False
        site.forget(host)
    for host in hosts:
        site.wait(partial(_refusal, site, host), every_ns=SECOND)


def _refusal(site: Simulation, host: Host) -> str | None:
    outcome = told(ask(site, site.running[0], Op.REMOVE, host.name, True))
    return None if outcome == "ok" else f"the removal of {host.name} has ended with {outcome}"


def trim_logs(site: Simulation) -> None:
    """Let all entries in the logs of the running nodes pass their retention."""
    for host in site.running:
        if (log := host.node.runner.component(FeedPolls).log) is not None:
            log.trim(2**63)


def _kill(site: Simulation, names: list[str]) -> None:
    for host in site.hosts:
        if host.label in names:
            host.kill()
