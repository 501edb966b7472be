"""Finds a peer that has stopped responding, long before the failure detector may suspect it.

This is the node's one rule for when a client's request goes around a peer. Compiled requests follow it through
``_ext/request/awaiting.pyx``, and conversations through `dynafast.core.requests.detours`.

The rule is that of the Python client (``_ext/client/core_silence.pxi``). A peer that owes a response and sends nothing
gets a PING. If still nothing arrives, another peer gets one too. If that *witness* responds promptly, neither this node
nor the whole cluster has stalled, and the first peer is *silent* until its next response. A worker of this machine
is no witness against another machine, since it would also respond if this machine were cut off.

Both steps wait longer for a distant peer. They wait only a little longer for one whose responses were slow for another
reason, such as its disk, since that does not delay a PING.

A call of several steps may visit one node after the other, and must not wait for the same peer at each. So the node
that finds a peer silent tells the others. They still check for themselves, but count the wait that is already over.

A mistake costs little, since silence only changes which replica a request goes to first, and how long a read searches
beyond its quorum for a missing item. The peer still gets its copies of all writes, no fallback stands in for it, and it
remains the home of its updates.
"""

from dataclasses import dataclass
from functools import partial
from typing import Any

from dynafast._ext.request.awaiting import leave_silent, note_awaited
from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.responses import Respond
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask, Ops
from dynafast.core.cluster.state import ClusterState
from dynafast.errors import DynafastError, NotReachedError
from dynafast.protocol import messages

ASK_MIN_NS = 10_000_000  # before the PING, or twice the peer's usual latency
GRACE_MIN_NS = 50_000_000  # likewise, before the witness is asked
DELAY_MAX_NS = 30_000_000  # of that latency, so much counts beyond the peer's distance
WITNESS_FACTOR = 4  # the silence must have lasted so many times as long as the witness takes
PING_MS = 1000


class SilentPeerError(NotReachedError):
    """A peer is silent, so its request should go to another one."""

    def __init__(self, peer: Peer) -> None:
        super().__init__(f"{peer.name} has stopped responding")


def is_silent(peer: Peer) -> bool:
    """Whether requests avoid *peer* where they have a choice."""
    return peer.silent_ns > peer.heard_ns


@dataclass(slots=True)
class _Check:
    """The check of one peer. It ends when `Peer.owed_ns` changes."""

    owed_ns: int
    pinged_ns: int
    witness_ns: int  # when to ask the next witness
    witness: Peer | None = None  # the one that was asked last
    is_told: bool = False  # whether another node has found the peer silent, and has told all others


@dataclass(slots=True, eq=False)
class _Call:
    """A request in flight that ends if its peer falls silent."""

    peer: Peer
    done: Respond[Any]


class Silence(BackgroundTask):
    """Sets `Peer.silent_ns`."""

    urgent = True

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._checks: dict[Peer, _Check] = {}
        self._calls: list[_Call] = []

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.Silent.served_by(self._take_news)

    def call[R](self, peer: Peer, request: messages.Request[R], timeout_ms: int, done: Respond[R]) -> None:
        """Do as `BackgroundRunner.call`, but end with SilentPeerError as soon as *peer* is silent."""
        if is_silent(peer):
            done(None, SilentPeerError(peer))
            return
        call = _Call(peer, done)
        self._calls.append(call)
        self.runner.call(peer, request, timeout_ms, partial(self._end, call))

    def _end(self, call: _Call, response: object, error: DynafastError | None) -> None:
        if call in self._calls:
            self._calls.remove(call)
            call.done(response, error)

    def tick(self, now_ns: int) -> None:
        """Take the next step for each peer that owes a response."""
        self._note_awaited(now_ns)
        earlier, self._checks = self._checks, {}
        for peer in self.cluster.view.peers:
            if peer.owed_ns > peer.heard_ns >= peer.silent_ns and peer.usable and not peer.me:
                self._check(peer, earlier.get(peer), now_ns)
                self.tick_by(now_ns)

    def _note_awaited(self, now_ns: int) -> None:
        """Keep `Peer.owed_ns` set while a request waits. A peer may freeze right after its response to another one."""
        for call in self._calls:
            if call.peer.owed_ns <= call.peer.heard_ns:
                call.peer.owed_ns = now_ns + 1
        for peer in self.cluster.view.peers:
            if peer.owed_ns <= peer.heard_ns <= now_ns - ASK_MIN_NS and not peer.me:
                note_awaited(self.runner.requests)
                return

    def _check(self, peer: Peer, check: _Check | None, now_ns: int) -> None:
        if check is None or check.owed_ns != peer.owed_ns:
            if now_ns - peer.owed_ns < self._late_ns(peer) or not self._may_skip(peer):
                return
            check = self._ping(peer, now_ns)
        self._checks[peer] = check
        if now_ns >= check.witness_ns:
            self._ask_witness(peer, check, now_ns)

    def _ping(self, peer: Peer, now_ns: int) -> _Check:
        self.runner.call(peer, messages.Ping(), PING_MS, fixed=True)
        return _Check(peer.owed_ns, now_ns, now_ns + max(GRACE_MIN_NS, self._late_ns(peer)))

    def _late_ns(self, peer: Peer) -> int:
        """Return after how long a response of *peer* is late."""
        distance_ns = self.cluster.distances_ns.get(peer.id, 0)
        latency_ns = max(distance_ns, min(int(peer.latency_ns), distance_ns + DELAY_MAX_NS))
        return max(ASK_MIN_NS, 2 * latency_ns)

    def _may_skip(self, peer: Peer) -> bool:
        """Whether the others can serve without *peer*, and no long message on a narrow link explains its silence."""
        progress = self.runner.progress
        return progress.can_spare(peer) and not progress.holds_up_responses(peer, self.runner.now_ns)

    def _may_witness(self, other: Peer, peer: Peer) -> bool:
        is_apart = other.host != self.cluster.me.host or other.host == peer.host
        return other.usable and is_apart and not other.me and other is not peer

    def _ask_witness(self, peer: Peer, check: _Check, now_ns: int) -> None:
        others = [other for other in self.cluster.view.peers if self._may_witness(other, peer)]
        check.witness_ns = now_ns + (now_ns - check.pinged_ns) // WITNESS_FACTOR
        if others:
            check.witness = max(others, key=lambda other: (other is not check.witness, other.heard_ns))
            done = partial(self._hear, peer, check, now_ns)
            self.runner.call(check.witness, messages.Ping(), PING_MS, done, fixed=True)

    def _hear(self, peer: Peer, check: _Check, asked_ns: int, _result: object, error: DynafastError | None) -> None:
        now_ns = self.runner.now_ns
        is_prompt = error is None and WITNESS_FACTOR * (now_ns - asked_ns) <= now_ns - check.pinged_ns
        if is_prompt and check.owed_ns > peer.heard_ns >= peer.silent_ns and self._may_skip(peer):
            leave_silent(self.runner.requests, peer)
            for call in [call for call in self._calls if call.peer is peer]:
                self._end(call, None, SilentPeerError(peer))
            if not check.is_told:
                self._tell_others(peer)

    def _tell_others(self, silent: Peer) -> None:
        for other in self.cluster.local_view.peers:
            if other.usable and other.is_current and not other.me and other is not silent:
                self.runner.call(other, messages.Silent(silent.id), PING_MS, fixed=True)

    def _take_news(self, connection: Connection, id: int, request: messages.Silent) -> None:
        """Check a peer that another node has found silent. It has had its grace, so it gets time for one PING only."""
        request.reply(connection, id, None)
        peer = self.cluster.peers.get(request.node)
        if peer is None or peer.me or not peer.usable or is_silent(peer) or not self._may_skip(peer):
            return
        now_ns = self.runner.now_ns
        if peer.owed_ns <= peer.heard_ns:
            peer.owed_ns = now_ns + 1
        check = self._checks.get(peer)
        if check is None or check.owed_ns != peer.owed_ns:
            check = self._checks[peer] = self._ping(peer, now_ns)
        if not check.is_told:
            check.is_told = True
            check.witness_ns = min(check.witness_ns, check.pinged_ns + self._late_ns(peer))
            check.pinged_ns -= GRACE_MIN_NS
        self.tick_by(check.witness_ns)
