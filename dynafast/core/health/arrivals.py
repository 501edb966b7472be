"""Works out up to when this node has all writes that one other region has acknowledged. There are two kinds of proof.

* **Each coordinator vouches for its own writes.** That is quick, but needs every member of the region. The hints of a
  dead one are the only record of what it has not sent.
* **Repair vouches for all writes.** Each is on W hosts of the region. So while fewer than W are unreachable, a
  reachable one has it, and anti-entropy with all of those brings it. That holds only once the fallbacks have handed
  their writes to the replicas, since anti-entropy sees no hints. While hosts join or leave, fewer than W may serve it.
  A seat that moves counts as one more unreachable host: repair may meet its taker too early, and its giver too late.

Nobody vouches for a former member, or for what this node may have lost in a crash. So after either, the first proof
counts only once repair has closed that *gap*. A former member may have taken a copy with it, so that repair needs all
who remain.
"""

from collections import deque
from dataclasses import dataclass
from typing import NamedTuple

from dynafast._ext.request.view import Peer

LONG_AGO_NS = -(1 << 62)
CHECKPOINT_NS = 500_000_000  # between two checkpoints
CHECKPOINTS_MAX_COUNT = 64


@dataclass(slots=True)
class Evidence:
    """What the heartbeats of one remote peer have shown.

    Attributes:
        sent_ns: this node has all writes that the peer had coordinated by then.
        repaired_ns: the two have exchanged all records that they had by then.
        drained_ns: when the peer last held no hints for the reachable replicas of its region.
    """

    sent_ns: int = LONG_AGO_NS
    repaired_ns: int = LONG_AGO_NS
    drained_ns: int = LONG_AGO_NS


class _Checkpoint(NamedTuple):
    """At *taken_ns*, each write that was acknowledged by *acknowledged_ns* was on a reachable replica."""

    taken_ns: int
    acknowledged_ns: int


class Arrivals:
    """The writes of one other region. All times are those of this node.

    Attributes:
        members: the evidence of each member of that region.
        complete_ns: this node has all writes that the region had acknowledged by then.
        vouched_ns: up to when repair has proved that.
    """

    def __init__(self) -> None:
        self.members: dict[Peer, Evidence] = {}
        self.complete_ns = LONG_AGO_NS
        self.vouched_ns = LONG_AGO_NS
        self._started_ns: int | None = None  # of this node
        self._departed_ns = LONG_AGO_NS  # when a member has last gone
        self._has_moved = False  # whether a seat has been in transit since the last update
        self._reachable: list[Peer] = []  # at the checkpoints
        self._checkpoints: deque[_Checkpoint] = deque()

    def set_members(self, peers: list[Peer], empty_until_ns: int, now_ns: int) -> None:
        """Take the present members of the region. If it had none, that is certain only up to *empty_until_ns*."""
        if not self.members and self._started_ns is not None:
            self.complete_ns = empty_until_ns
        if self._started_ns is None:
            self._started_ns = now_ns
        if self._lacks_a_member(peers):
            self._departed_ns = now_ns
        self.members = {peer: self.members.get(peer) or Evidence() for peer in peers}

    def take_over(self, emptied: Arrivals, now_ns: int) -> None:
        """Vouch for a region that has lost its last member, since this one may have received some of its writes."""
        self.complete_ns = min(self.complete_ns, emptied.complete_ns)
        self.vouched_ns = min(self.vouched_ns, emptied.complete_ns)
        self._departed_ns = now_ns

    def note_move(self) -> None:
        """Note that a member has given a seat away, or that nobody has taken that seat yet."""
        self._has_moved = True

    def update(self, least_copies: int, now_ns: int) -> None:
        """Advance `complete_ns` as far as the evidence goes, if at least so many hosts serve each write."""
        self._follow_repair(least_copies, now_ns)
        self.complete_ns = max(self.complete_ns, self.vouched_ns)
        if self._started_ns is not None and self.vouched_ns >= max(self._started_ns, self._departed_ns):
            self.complete_ns = max(self.complete_ns, self._sent_ns())

    def _lacks_a_member(self, peers: list[Peer]) -> bool:
        return bool(self.members.keys() - peers)

    def _sent_ns(self) -> int:
        return min(evidence.sent_ns for evidence in self.members.values())

    def _follow_repair(self, least_copies: int, now_ns: int) -> None:
        reachable = [peer for peer in self.members if peer.usable]
        if reachable != self._reachable:
            self._reachable = reachable
            self._checkpoints.clear()
        unreachable = {peer.host for peer in self.members if not peer.usable}
        copies = 1 if self.vouched_ns < self._departed_ns else least_copies
        has_moved, self._has_moved = self._has_moved, False
        if len(unreachable) + has_moved >= copies:
            if has_moved:
                self._checkpoints.clear()
            return

        checkpoints = self._checkpoints
        evidence = [self.members[peer] for peer in reachable]
        repaired_ns = min(one.repaired_ns for one in evidence)
        while checkpoints and checkpoints[0].taken_ns <= repaired_ns:
            self.vouched_ns = max(self.vouched_ns, checkpoints.popleft().acknowledged_ns)

        is_due = not checkpoints or now_ns >= checkpoints[-1].taken_ns + CHECKPOINT_NS
        drained_ns = min(one.drained_ns for one in evidence)
        if is_due and drained_ns > self.vouched_ns and len(checkpoints) < CHECKPOINTS_MAX_COUNT:
            checkpoints.append(_Checkpoint(now_ns, drained_ns))
