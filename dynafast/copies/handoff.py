"""Waits for hinted handoff before a full copy.

A full copy reads the replicas of each key. A write that fallbacks have acknowledged is not there until its hints are
delivered, so the copy would have the older value, even of a key that has been deleted.

May not: touch a socket, a clock or a random source; wait.
"""

from collections import Counter
from collections.abc import Generator
from functools import partial
from typing import Any, NamedTuple

from dynafast.backoff import Backoff
from dynafast.client.calls import Call, Step
from dynafast.copies.jobs import Job, first_of, now, of_source, sleep, spawn
from dynafast.copies.pipeline import TRANSIENT
from dynafast.errors import RefusedError
from dynafast.protocol import all_nodes
from dynafast.wording import count_text

TIMEOUT_S = 30.0  # without progress, by default
POLL = Backoff(0.1, 1.0)
UP_TIMEOUT_S = 10.0  # for the status of a member
DOWN_TIMEOUT_S = 1.0  # if the cluster takes it for down. It is asked anyway, since it may have just come back


class Backlog(NamedTuple):
    """The hints that a copy cannot count on.

    Attributes:
        hints: how many wait for each node that is up, by its name.
        unreached: the members that are up, but do not respond to this client, so that their hints are unknown.
        down: the members that are down, if the cluster has enough nodes for them to have been fallbacks.
    """

    hints: Counter[str]
    unreached: list[str]
    down: list[str]

    def warning(self, copy: str) -> str | None:
        """Return what a *copy*, such as "the export", may lack, and why; None: nothing."""
        causes = [f"{name} still waits for {count_text(count, 'hint')}" for name, count in sorted(self.hints.items())]
        causes += [f"{name} cannot be asked for its hints" for name in (*self.unreached, *self.down)]
        if not causes:
            return None
        return f"{copy} may lack writes and deletes that were made during an outage, since {' and '.join(causes)}"


def await_handoff(timeout_s: float = TIMEOUT_S, *, local: bool = False) -> Job[Backlog]:
    """Wait until the source has delivered the hints that it can, or has made no progress for *timeout_s*.

    A node that has once had none is done. Its later hints are for writes that the copy need not have. With *local*,
    only the hints within the client's region count.
    """
    done: set[str] = set()
    backlog = yield from _backlog(done, local=local)
    fewest, progress_at, pauses = backlog.hints.total(), (yield from now()), iter(POLL)
    while backlog.hints and (yield from now()) < progress_at + timeout_s:
        yield from sleep(next(pauses))
        backlog = yield from _backlog(done, local=local)
        if backlog.hints.total() < fewest:
            fewest, progress_at = backlog.hints.total(), (yield from now())
    return backlog


def _backlog(done: set[str], *, local: bool) -> Job[Backlog]:
    """Ask all members for their hints. Skip the hints of those in *done*, and add those that have none to deliver."""
    ring = yield from of_source(partial(Call.ring, key=None, at=None))
    nodes, tasks = ring["nodes"] if local else all_nodes(ring), []
    for node in nodes:
        task = yield from spawn(of_source(partial(_hints_of, node=node)))
        tasks.append(task)
    for task in tasks:
        yield from first_of([task])
    held, unreached, down = {}, [], []
    for node, task in zip(nodes, tasks, strict=True):
        if (rows := task.result()) is not None:
            held[node["name"]] = rows
        elif node["alive"]:
            unreached.append(node["name"])
        else:
            down.append(node["name"])
    hints: Counter[str] = Counter()
    ignored = {*down, *(node["name"] for node in all_nodes(ring) if node not in nodes)}
    for name, rows in held.items():
        deliverable = {row["target"]: row["count"] for row in rows if row["target"] not in ignored}
        if not deliverable:
            done.add(name)
        elif name not in done:
            hints.update(deliverable)
    has_fallbacks = max(Counter(node.get("region") for node in nodes).values(), default=0) > ring["replicas"]
    return Backlog(hints, unreached, down if has_fallbacks else [])


def _hints_of(call: Call, node: dict[str, Any]) -> Generator[Step, Any, list[dict[str, Any]] | None]:
    """Return the hints in the status of a member; None if it does not respond."""
    call._renew_limit(UP_TIMEOUT_S if node["alive"] else DOWN_TIMEOUT_S)
    try:
        status = yield from call.status(at=node["address"])
    except (*TRANSIENT, RefusedError):  # a node of another cluster may have its address now
        return None
    return list(status.get("hints", ()))
