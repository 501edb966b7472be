"""Compares the replicas of every partition of a running cluster, for ``dynafast check``.

A partition is clean when each of its targets responds, serves a seat of it, and has the same root as the others. The
cluster is clean when all partitions are, and no member has a hint waiting. A node that does not respond is named, and
the other replicas are compared without it. Writes in flight make roots differ for a moment, and a tree may not be built
yet. So a partition that is not clean is checked again, until it has been clean once or the time is up.

A seat counts only once the checking node has heard of it too. Otherwise its STATUS and RING could still show a handover
that its CHECK has reported as finished.
"""

from collections.abc import Callable
from functools import partial

from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask, Ops
from dynafast.core.cluster.state import ClusterState
from dynafast.errors import OverloadedError
from dynafast.protocol import messages
from dynafast.protocol.messages import ROOTS_MAX, Root

TIME_NS = 8_000_000_000  # how long a check may take, of the 10 s that its response may take
ABSENT_NS = 2_000_000_000  # how long a check waits for nodes that do not respond, when everything else is clean
RESPONSE_MS = 2_000
AGAIN_NS = 250_000_000
CHECKS_MAX = 16  # at once


class Check:
    """One CHECK request in flight."""

    def __init__(
        self, cluster: ClusterState, runner: BackgroundRunner, until_ns: int, reply: Callable[[object], None]
    ) -> None:
        self.cluster, self.runner = cluster, runner
        self.until_ns = until_ns
        self.reply = reply
        self.next_ns = 0  # when to ask again; 0: responses are awaited
        self.unclean = set(range(cluster.facts.partitions))  # partitions that have not been clean yet
        # The results of the last pass in which every node responded or timed out:
        self.divergent = set(self.unclean)  # partitions in which the replicas that responded differ
        self.unreachable: set[str] = set()  # names of the nodes that did not respond
        self.hints = 0  # how many hints wait, on all members together
        self._awaited = 0  # groups of requests in this pass
        self._knew_targets = False  # whether the view was current when the pass began
        self._failed: set[str] = set()
        self._counted = 0
        self._seen: dict[int, list[tuple[int | None, int]]] = {}  # partition -> the root and seats of each target
        self.ask()

    def done(self, now_ns: int) -> bool:
        """Whether the check can end: everything is clean, apart from nodes that have had enough time to respond."""
        if self.unreachable:
            return not self.divergent and now_ns >= self.until_ns - TIME_NS + ABSENT_NS
        return not (self.unclean or self.hints)

    def result(self) -> dict[str, object]:
        """Return the response to CHECK."""
        return {
            "partitions": self.cluster.facts.partitions,
            "divergent": sorted(self.divergent),
            "unreachable": sorted(self.unreachable),
            "hints": self.hints,
        }

    def ask(self) -> None:
        """Ask every member for its hints, and every target for the roots of the partitions that are not clean yet."""
        cluster = self.cluster
        self.next_ns, self._knew_targets = 0, cluster.is_current
        self._seen = {}
        self._failed = set()
        by_target: dict[bytes, list[int]] = {}
        for partition in sorted(self.unclean):
            for target in cluster.targets(partition):
                by_target.setdefault(target, []).append(partition)
        own = by_target.get(cluster.own.id, [])
        self._saw(cluster.own.id, own, [(cluster.replica.trees.root(p), cluster.view.own[p]) for p in own])
        self._counted = sum(count for count, _ in cluster.replica.hints.pending.values())
        others = [cluster.peers[entry.id] for entry in cluster.membership.members() if entry.id != cluster.own.id]
        firsts = range(0, len(self.unclean), ROOTS_MAX)
        self._awaited = len(firsts) + 1
        for first in firsts:
            shares = {peer: by_target.get(peer.id, [])[first : first + ROOTS_MAX] for peer in others}
            requests = {peer: messages.Roots(partitions) for peer, partitions in shares.items() if partitions}
            heard = partial(self._take_roots, shares)
            # The timeouts are fixed, since an operator waits.
            self.runner.ask_all(requests, RESPONSE_MS, self._came, heard=heard, fixed=True)
        statuses = dict.fromkeys(others, messages.StatusRequest(None))
        self.runner.ask_all(statuses, RESPONSE_MS, self._came, heard=self._take_hints, fixed=True)

    def _take_roots(self, shares: dict[Peer, list[int]], peer: Peer, roots: list[Root] | None, _error: object) -> None:
        if roots is None:
            self._failed.add(peer.name)
        else:
            self._saw(peer.id, shares[peer], roots)

    def _take_hints(self, peer: Peer, status: messages.StatusReport | None, _error: object) -> None:
        if status is None or "hints" not in status:
            self._failed.add(peer.name)
        else:
            self._counted += sum(row["count"] for row in status["hints"])

    def _saw(self, node: bytes, partitions: list[int], responses: list[tuple[int | None, int]]) -> None:
        for partition, (root, seats) in zip(partitions, responses, strict=True):
            is_known = self.cluster.seats.serves(node, partition)
            self._seen.setdefault(partition, []).append((root, seats if is_known else 0))

    def _came(self, _responses: object) -> None:
        """Count a group of requests that has ended. After the last one, find out what is clean."""
        self._awaited -= 1
        if self._awaited:
            return
        self.unreachable, self.hints = self._failed, self._counted
        self.divergent = set()
        for partition in sorted(self.unclean):
            responses = self._seen.get(partition, [])
            roots = {root for root, _ in responses}
            if not (self._knew_targets and all(seats for _, seats in responses)) or len(roots) > 1 or None in roots:
                self.divergent.add(partition)
            elif len(responses) == len(self.cluster.targets(partition)):
                self.unclean.discard(partition)
            elif not self.unreachable:  # the targets have changed meanwhile
                self.divergent.add(partition)
        self.next_ns = self.runner.now_ns + AGAIN_NS


class Checks(BackgroundTask):
    """Handles CHECK requests."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._checks: list[Check] = []

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.Check.served_by(self._check)

    def tick(self, now_ns: int) -> None:
        """Respond to the checks that are done or out of time, and let the others ask again."""
        if not self._checks:
            return
        going: list[Check] = []
        for check in self._checks:
            if (check.next_ns and check.done(now_ns)) or now_ns >= check.until_ns:
                check.reply(check.result())
                continue
            if check.next_ns and now_ns >= check.next_ns:
                check.ask()
            going.append(check)
        self._checks = going
        self.tick_by(now_ns)

    def _check(self, connection: Connection, id: int, _request: messages.Check) -> None:
        if len(self._checks) >= CHECKS_MAX:
            raise OverloadedError("too many checks are in progress", {"retry_after_ms": 1000})
        until_ns = self.runner.now_ns + TIME_NS
        self._checks.append(Check(self.cluster, self.runner, until_ns, lambda result: connection.reply(id, result)))
