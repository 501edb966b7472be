"""Checks that fallbacks and hints alone make up for a replica that fails while requests are in flight.

Among the faults of a run, clients retry what fails, and repair brings what a hint should have brought. So this check
sends single requests to a cluster that has converged, and turns repair off.
"""

from functools import partial
from random import Random
from typing import Any

from dynafast.protocol import Op
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.waiting import machine_of, trip_ns
from dynafast.sim.faults.operators import OperatorRequest, ask, told
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import SECOND, US
from dynafast.sim.nets import without_repair

INVARIANT = "fallbacks-serve"
KEYS = 12
TIMEOUT_MS = 8000  # long enough for the failure detector
HANDOFF_NS = 30 * SECOND
FAILURES = ("crashes", "hangs", "has a full disk")


def check_fallbacks(sim: SimulatedCluster, rng: Random) -> None:
    """Let one node fail, and return later. In half of the runs, a node that keeps its hints leaves instead."""
    failed = rng.choice(sim.hosts)
    others = [host for host in sim.hosts if host.region == failed.region and machine_of(host) != machine_of(failed)]

    # A home that counts as slow would relay its writes, perhaps to the node that fails.
    if not others or any(peer.slow for host in others for peer in host.node.cluster.view.peers):
        return
    failure = rng.choice(FAILURES)
    with without_repair():
        keys = _serve_beside(sim, rng, failed, failure, others)
        keepers = [host for host in others if failed.id in host.node.cluster.replica.hints.pending]
        if keepers and not failed.up and rng.random() < 0.5:
            check_leaving(sim, rng.choice(keepers), failed)
            return
        failed.disk.full = False
        failed.start()
        sim.wait(partial(_lacking, failed, keys), HANDOFF_NS, INVARIANT)


def _serve_beside(sim: SimulatedCluster, rng: Random, failed: Host, failure: str, others: list[Host]) -> list[bytes]:
    """Send requests that need as many of the *others* as they can, while a replica fails. Return the written keys."""
    quorum = min(sim.options.replicas, len({machine_of(host) for host in others}))
    homes = _homes_of_keys(sim, failed, others)
    outcomes: dict[str, str | None] = {}

    def send(host: Host, op: Op, *fields: Any) -> None:
        what = f"a {op.name} of {fields[0]!r} at {host.name} with a quorum of {quorum}"
        outcomes[what] = None
        OperatorRequest(sim, host, op, list(fields), lambda response: outcomes.update({what: told(response)}))

    if failure == "has a full disk":
        failed.disk.full = True
    else:
        failed.running.pause()
    for key, home in homes.items():
        send(home, Op.PUT, key, b"value", None, rng.randbytes(16), {"w": quorum, "timeout": TIMEOUT_MS})
        send(rng.choice(others), Op.GET, key, {"r": quorum, "timeout": TIMEOUT_MS})
    if failure == "crashes":
        sim.world.run(sim.world.now + 2 * trip_ns(sim) + 4 * sim.options.jitter_us * US)
        failed.kill()
    sim.wait(lambda: "a request waits" if None in outcomes.values() else None, invariant=INVARIANT)
    for what, outcome in outcomes.items():
        if outcome != "ok":
            raise ViolationError(INVARIANT, f"{what} ends as {outcome} while {failed.name} {failure}")
    if failure == "hangs":
        failed.kill()
    return list(homes)


def _homes_of_keys(sim: SimulatedCluster, failed: Host, others: list[Host]) -> dict[bytes, Host]:
    """Return new keys of which *failed* is a replica, each with its home among the *others*."""
    by_id = {host.id: host for host in others}
    holders = failed.node.cluster.local_view.holders
    homes: dict[bytes, Host] = {}
    for number in range(8 * KEYS):
        key = b"fallback-%d" % number
        ids = [peer.id for peer in holders[sim.partition(key)]]
        if failed.id in ids and ids[0] in by_id and len(homes) < KEYS:
            homes[key] = by_id[ids[0]]
    return homes


def _lacking(host: Host, keys: list[bytes]) -> str | None:
    missing = [key for key in keys if host.disk.present(stored_as(key)) is None]
    return f"no hint has brought {missing[0]!r} to {host.name}" if missing else None


def check_leaving(sim: SimulatedCluster, keeper: Host, target: Host) -> None:
    """Check that a node that leaves hands its hints on, although their target stays down."""
    keeper.may_leave = True
    if told(ask(sim, keeper, Op.LEAVE, keeper.name)) != "ok":
        return

    def unrest() -> str | None:
        is_kept = keeper.up and target.id in keeper.node.cluster.replica.hints.pending
        return f"{keeper.name} is leaving, but keeps its hints for {target.name}" if is_kept else None

    sim.wait(unrest, HANDOFF_NS, INVARIANT)
