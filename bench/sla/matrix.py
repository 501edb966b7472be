"""Measures the SLA matrix: the longest call of each kind, beside each fault of one machine.

A thread for each kind calls in a loop, with random pauses. A cell counts all calls from before the fault's first
moment until the node has recovered from its last repetition. The limits are those that the simulator checks.

Each fault gets a new cluster. Clients and peers avoid a node for a while after its fault, which would hide the next.
"""

import random
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from typing import Any, NamedTuple

from bench.sla.calls import Kind, MovingClient, all_kinds
from dynafast.sim.sla import faults, limits
from dynafast.testing import Cluster, Node

NO_FAULT = "none"
FAULTS = (NO_FAULT, *faults.MACHINE_FAULTS)
PARTITIONS = 16
SYNC_S = 0.4
PAUSE_S, COSTLY_PAUSE_S = 0.4, 1.0  # the longest between two calls of a kind
NS_PER_MS = 1_000_000

Action = Callable[[], object]


class Plan(NamedTuple):
    """How often each fault strikes, for how long, and how long the cluster is healthy before and after each time."""

    repetitions: int = 3
    fault_s: float = 4.0
    calm_s: float = 2.0


QUICK = Plan(repetitions=1, fault_s=1.0, calm_s=0.5)


def measure(nodes: int, chosen: Sequence[str], plan: Plan) -> dict[str, Any]:
    """Return a cell for each kind of call and each of the *chosen* faults."""
    cells = [one for fault in chosen for one in _column(nodes, fault, plan)]
    return {"nodes": nodes, **plan._asdict(), "sync_s": SYNC_S, "cells": cells}


def _column(nodes: int, fault: str, plan: Plan) -> list[dict[str, Any]]:
    """Start a cluster, and return the cells of one fault."""
    print(f"fault: {fault}", file=sys.stderr, flush=True)
    options = ["--redis", "127.0.0.1:0", "--resp", "127.0.0.1:0"]
    cluster = Cluster(
        nodes, partitions=PARTITIONS, options=options, client_faults=True, disk_faults=True, start_timeout_s=90
    )
    is_over = threading.Event()
    with cluster, ExitStack() as stack:
        faulty = cluster.nodes[-1]
        kinds = [one for one in all_kinds(cluster, faulty, stack) if not (one.is_local and fault in limits.SILENCING)]

        # A first call opens connections and loads modules.
        for kind in kinds:
            kind.call()
        threads = stack.enter_context(ThreadPoolExecutor(len(kinds)))
        stack.callback(is_over.set)
        running = [threads.submit(_keep_calling, kind, is_over) for kind in kinds]
        periods = _repeat(cluster, faulty, fault, plan, kinds)
    return [cell(kind.interface, calls.result(), fault, periods) for kind, calls in zip(kinds, running, strict=True)]


def _actions(cluster: Cluster, node: Node) -> Mapping[str, tuple[Action, Action]]:
    """Return what begins and ends each fault."""
    cut_off = partial(cluster.cut_off, node, wait=False)
    return {
        NO_FAULT: (tuple, tuple),
        faults.KILLED: (node.kill, node.start),
        faults.FROZEN: (node.pause, node.resume),
        faults.CUT_FROM_PEERS: (partial(cut_off, clients=False), cluster.heal),
        faults.CUT_FROM_CLIENTS: (partial(cut_off, peers=False), cluster.heal),
        faults.CUT_FROM_BOTH: (cut_off, cluster.heal),
        faults.SLOW_DISK: (partial(node.slow_disk, SYNC_S), node.heal_disk),
    }


def _repeat(cluster: Cluster, faulty: Node, fault: str, plan: Plan, kinds: Sequence[Kind]) -> list[limits.FaultPeriod]:
    """Let a fault strike several times, and return when."""
    begin, end = _actions(cluster, faulty)[fault]
    periods = []
    for _ in range(1 if fault == NO_FAULT else plan.repetitions):
        for kind in kinds:
            if isinstance(kind.call, MovingClient):
                kind.call.move_back()
        time.sleep(plan.calm_s)
        begin_ns = time.monotonic_ns()
        begin()
        time.sleep(plan.fault_s)
        periods.append(limits.FaultPeriod(begin_ns, time.monotonic_ns()))
        end()
        cluster.wait_until_up()
    time.sleep(plan.calm_s)
    return periods


def _keep_calling(kind: Kind, is_over: threading.Event) -> list[limits.TimedCall]:
    rng = random.Random()
    calls: list[limits.TimedCall] = []
    while not is_over.wait(rng.uniform(0, COSTLY_PAUSE_S if kind.is_costly else PAUSE_S)) or not calls:
        began_ns = time.monotonic_ns()
        failure = None
        try:
            kind.call()
        except Exception as error:  # noqa: BLE001 - each interface has errors of its own, and all of them count
            failure = f"{type(error).__name__}: {str(error)[:200]}"
        ended_ns = time.monotonic_ns()
        calls.append(limits.TimedCall(kind.name, began_ns, ended_ns, failure, is_homed=True, is_local=kind.is_local))
    return calls


def cell(
    interface: str, calls: list[limits.TimedCall], fault: str, periods: list[limits.FaultPeriod]
) -> dict[str, Any]:
    """Return what is saved of the calls of one kind. It shows the worst that has missed, or else the longest."""
    missed = limits.worst_misses(calls, fault, periods)
    longest = max(calls, key=lambda call: call.took_ns)
    shown = missed[0] if missed and missed[0].error is None else longest
    errors = [call.error for call in calls if call.error is not None]
    return {
        "interface": interface,
        "call": shown.kind,
        "fault": fault,
        "calls": len(calls),
        "failed": len(errors),
        "error": next(iter(errors), None),
        "ms": round(shown.took_ns / NS_PER_MS, 1),
        "target_ms": limits.limit_ns(shown, fault, periods) // NS_PER_MS,
        "missed": bool(missed),
    }
