"""Makes a full copy meet the writes that fallbacks have acknowledged.

A full copy reads the replicas of each key. A write that a fallback has taken is not there until its hint is delivered,
so the copy would have the older value, even of a key that has been deleted. The copy therefore waits for hints first.

Some cannot be waited for, since their holder or their target is down. But each write is on W hosts. So if fewer hosts
are `Absent`, at least one replica has it by now, and the copy asks so many replicas that it meets this one.

With a primary region, only the region that has the voting seats counts here. Module `lag` covers the others.

May not: touch a socket, a clock or a random source; wait.
"""

from collections import Counter
from collections.abc import Callable, Generator
from functools import partial
from typing import Any, NamedTuple

from dynafast._ext.request.counting import Quorums
from dynafast.client.calls import Call, Step
from dynafast.client.feed.scan import Absent
from dynafast.copies.jobs import Job, first_of, now, of_source, sleep, spawn
from dynafast.copies.pipeline import TRANSIENT
from dynafast.errors import RefusedError
from dynafast.protocol import all_nodes
from dynafast.protocol.backoff import Backoff
from dynafast.text.wording import count_text

TIMEOUT_S = 30.0  # without progress, by default
POLL = Backoff(0.1, 1.0)
UP_TIMEOUT_S = 10.0  # for the status of a member
DOWN_TIMEOUT_S = 1.0  # if the cluster takes it for down. It is asked anyway, since it may have just come back


class Backlog(NamedTuple):
    """The hints that have not been delivered.

    Attributes:
        hints: how many wait for each node that is not down, by its name.
        absent: the hosts that a copy cannot count on; None: there are none.
        is_hopeless: whether a write may be on the silent ones alone.
    """

    hints: Counter[str]
    absent: Absent | None
    is_hopeless: bool

    def __str__(self) -> str:
        """Return a clause about what a copy may lack."""
        causes = [f"{name} still waits for {count_text(count, 'hint')}" for name, count in sorted(self.hints.items())]
        if self.absent is not None and self.absent.silent:
            causes.append(f"{', '.join(self.absent.silent)} cannot be asked for hints")
        return f"it may lack writes and deletes that were made during an outage, since {' and '.join(causes)}"


class Coverage:
    """Decides which replicas a copy reads, if that copy is to be kept even when it may lack writes.

    Args:
        timeout_s, local: see `await_handoff`.
        lacks: is given a clause about what the copy may lack, once a page has been read that could not be complete.
    """

    def __init__(self, timeout_s: float, lacks: Callable[[str], object], *, local: bool = False) -> None:
        self._timeout_s = timeout_s
        self._lacks = lacks
        self._is_local = local
        self._tried: set[Absent | None] = set()  # since the last page
        self._doubt: str | None = None

    def survey(self) -> Job[Absent | None]:
        """Return the hosts that the next pages must do without. Call this before the first, and after each failure.

        If a page has failed without the same hosts before, the copy settles for the usual quorum.
        """
        backlog = yield from await_handoff(self._timeout_s, local=self._is_local)
        is_stuck = backlog.absent is not None and backlog.absent in self._tried
        self._tried.add(backlog.absent)
        self._doubt = str(backlog) if backlog.is_hopeless or is_stuck else None
        return None if self._doubt else backlog.absent

    def note_page(self) -> None:
        """Note that a page has been read."""
        self._tried.clear()
        if self._doubt is not None:
            self._lacks(self._doubt)
            self._doubt = None


def await_handoff(timeout_s: float = TIMEOUT_S, *, local: bool = False) -> Job[Backlog]:
    """Wait until the source has delivered the hints that it can, or has made no progress for *timeout_s*.

    With *local*, only the client's region counts.
    """
    owed: dict[str, Counter[str]] = {}
    backlog = yield from _backlog(owed, local=local)
    fewest = backlog.hints.total()
    progress_at = yield from now()
    pauses = iter(POLL)
    while backlog.hints and (yield from now()) < progress_at + timeout_s:
        yield from sleep(next(pauses))
        backlog = yield from _backlog(owed, local=local)
        if backlog.hints.total() < fewest:
            fewest = backlog.hints.total()
            progress_at = yield from now()
    return backlog


def _backlog(owed: dict[str, Counter[str]], *, local: bool) -> Job[Backlog]:
    """Ask all members for their hints, and update *owed*, which has the hints of each node by their targets.

    A node that has once owed nothing to a live target is done. Its later hints are for writes that the copy need not
    have.
    """
    ring = yield from of_source(partial(Call.ring, key=None, at=None))
    members = {node["name"]: node for node in all_nodes(ring)}
    asked = ring["nodes"] if local else [node for node in all_nodes(ring) if node.get("region_votes", True)]
    responses = yield from _hints_of_all(asked)
    down = {node["name"] for node in asked if not node["alive"] and responses[node["name"]] is None}
    hints: Counter[str] = Counter()
    for name, found in responses.items():
        if found is None:
            continue
        if name not in owed or owed[name].keys() - down:
            # A write is acknowledged within one region, so the hints for other regions are further copies.
            region = members[name].get("region")
            remote = {target for target, node in members.items() if node.get("region") != region}
            owed[name] = Counter({target: count for target, count in found.items() if target not in remote})
        hints.update({target: count for target, count in owed[name].items() if target not in down})

    # In a region without spare nodes, only replicas acknowledge a write.
    sizes = Counter(node.get("region") for node in asked)
    hosts = {node["name"]: node["host"] for node in asked if sizes[node.get("region")] > ring["replicas"]}
    silent = {host for name, host in hosts.items() if responses[name] is None}
    behind = {host for name, host in hosts.items() if name in hints} - silent

    # The hints for a former member have yet to be passed on, so they are as good as unknown.
    silent |= hints.keys() - members.keys()
    absent = Absent(tuple(sorted(silent)), tuple(sorted(behind))) if silent or behind else None
    quorums = Quorums(n=ring["replicas"], r=ring["r"], w=ring["w"])
    return Backlog(hints, absent, quorums.may_hide_write(len(silent)))


def _hints_of_all(nodes: list[dict[str, Any]]) -> Job[dict[str, dict[str, int] | None]]:
    tasks = {}
    for node in nodes:
        tasks[node["name"]] = yield from spawn(of_source(partial(_hints_of, node=node)))
    for task in tasks.values():
        yield from first_of([task])
    return {name: task.result() for name, task in tasks.items()}


def _hints_of(call: Call, node: dict[str, Any]) -> Generator[Step, Any, dict[str, int] | None]:
    """Return how many hints a member has for each target; None if it does not respond."""
    call._renew_limit(UP_TIMEOUT_S if node["alive"] else DOWN_TIMEOUT_S)
    try:
        status = yield from call.status(at=node["address"])
    except (*TRANSIENT, RefusedError):  # a node of another cluster may have its address now
        return None

    # Another member may have it too.
    if status["node"] != node["name"]:
        return None
    return {row["target"]: row["count"] for row in status["hints"]}
