"""Tells how stale each region is: for how long it may have been missing the writes of other regions.

A node's *lag* is the age of the latest moment up to which it has all writes that remote nodes have coordinated. Each
remote peer gives two kinds of evidence in its responses to heartbeats:

* The peer's own heartbeats travel behind its writes. So once one has arrived, the writes before it have arrived too.
  That counts only while the peer keeps no hints for this node, and has not *missed* a write since the last repair.
  A peer misses a write if it cannot keep a hint, and may have missed some whenever it starts.
* Anti-entropy has compared or repaired all partitions that the two nodes share.

A peer that is down does not count while others of its region respond, since those have its acknowledged writes too.
A region's lag is the largest among its nodes. It is an upper bound: heartbeats alone keep it near half a second.
"""

from collections.abc import Callable
from typing import Any

from dynafast._ext.request.view import Peer
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.entries import Entry
from dynafast.core.cluster.state import ClusterState
from dynafast.protocol import Status, is_uint

MS = 1_000_000


class RegionLag(BackgroundTask):
    """Adds ``regions`` to STATUS. All times are those of this node, and count from its start at the earliest.

    Attributes:
        repaired_ns: returns up to when this node and a peer have exchanged all records, or None. Anti-entropy sets it.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self.repaired_ns: Callable[[Peer], int | None] = lambda _peer: None
        self._started_ns = 0
        self._received_ns: dict[Peer, int] = {}  # remote peer -> up to when this node has all of its writes
        self._told_ns: dict[Peer, int] = {}  # peer -> up to when it has all remote writes, as it last said

    def tick(self, now_ns: int) -> None:
        """Note when this node has started."""
        self._started_ns = self._started_ns or now_ns

    def report(self, to: Peer) -> dict[str, int | None]:
        """Return what the response to a heartbeat tells the peer *to*. Each value is an age in milliseconds."""
        times: dict[str, int | None] = {"lag": self._complete_ns()}
        if to.remote:
            times["sent"] = None if self._has_hints(to) else self.runner.progress.flows[to.id].echoed_ns or None
            times["missed"] = self._missed_ns(to)
            times["repaired"] = self.repaired_ns(to)
        return {name: None if ns is None else max(0, self.runner.now_ns - ns) // MS for name, ns in times.items()}

    def hear(self, peer: Peer, report: Any, requested_ns: int) -> None:
        """Take the `report` of a peer, which has responded to the heartbeat that was sent at *requested_ns*."""
        if not isinstance(report, dict):
            return
        ages = {name: age * MS for name, age in report.items() if is_uint(age)}
        if "lag" in ages:
            self._told_ns[peer] = requested_ns - ages["lag"]
        if not peer.remote or "missed" not in ages:
            return
        if "repaired" in ages:  # the peer's own times can be compared exactly
            repaired_ns, has_missed = requested_ns - ages["repaired"], ages["missed"] < ages["repaired"]
        elif (compared_ns := self.repaired_ns(peer)) is not None:
            repaired_ns, has_missed = compared_ns, compared_ns < self.runner.now_ns - ages["missed"]
        else:
            return
        sent_ns = requested_ns - ages["sent"] if "sent" in ages and not has_missed else 0
        self._received_ns[peer] = max(self._received_ns.get(peer, 0), repaired_ns, sent_ns)

    def metrics(self) -> dict[str, object]:
        """See `Component`."""
        if not self.cluster.facts.regions:
            return {}
        rows = [self._row(name, members) for name, members in self._members().items()]
        return {"regions": rows}

    def _has_hints(self, peer: Peer) -> bool:
        return peer.id in self.cluster.replica.hints.pending

    def _missed_ns(self, peer: Peer) -> int:
        return max(peer.missed_ns, self._started_ns)

    def _members(self) -> dict[str, list[Entry]]:
        facts = self.cluster.facts
        members: dict[str, list[Entry]] = {name: [] for name in facts.regions}
        for entry in self.cluster.members():
            members[facts.regions[facts.region_of(entry.zone)]].append(entry)
        return members

    def _serving(self, members: list[Entry]) -> list[Peer]:
        return [self.cluster.peers[entry.id] for entry in members if entry.status is not Status.JOINING]

    def _complete_ns(self) -> int:
        """Return up to when this node has the writes of all other regions."""
        regions = [self._serving(members) for members in self._members().values()]
        times = [self._of_region(peers, self._received_ns) for peers in regions if peers and peers[0].remote]
        return min(times, default=self.runner.now_ns)

    def _of_region(self, peers: list[Peer], times: dict[Peer, int]) -> int:
        """Return the earliest of the *times* of a region's reachable nodes, or else the last that any node had."""
        known = {peer: times.get(peer) or self._started_ns for peer in peers}
        return min((ns for peer, ns in known.items() if peer.usable), default=max(known.values()))

    def _row(self, name: str, members: list[Entry]) -> dict[str, object]:
        cluster, serving = self.cluster, self._serving(members)
        hosts, reached = len({entry.host for entry in members}), len({peer.host for peer in serving if peer.usable})
        needed = min(max(cluster.facts.read_quorum, cluster.facts.write_quorum), hosts)
        lag_s = None
        if serving:
            complete_ns = self._of_region(serving, self._told_ns | {cluster.me: self._complete_ns()})
            lag_s = round(max(0, self.runner.now_ns - complete_ns) / 1e9, 1)
        return {"name": name, "hosts": hosts, "reached": reached, "ready": 0 < needed <= reached, "lag_seconds": lag_s}
