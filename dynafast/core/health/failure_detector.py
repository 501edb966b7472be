"""Failure detector: suspects peers whose responses to heartbeats are overdue. The suspicion is local to this node.

Source: Dynamo (SOSP 2007), section 4.8.3, with accrual detection (Hayashibara et al., 2004): a peer is suspected when
it has been silent for much longer than it usually takes to respond. Its next response ends the suspicion. A slow peer
is suspected once at most, since its first late response lengthens the silence that is allowed to it. Any response to a
request of this node counts as a sign of life. Requests of the peer do not: they do not prove that it hears this node.

A link is *congested* while a long message moves on it and holds up all responses (see `LinkProgress`). It stays open.
The peer is suspected only if the other nodes can serve without it, since a slow quorum is better than none.

A peer whose disk does not finish a sync says so in its responses. It is suspected while that lasts, since it could not
acknowledge a write.

A peer is *cut off* from when its silence has lasted too long until it responds again. It may be on the other side of a
split, or frozen. A peer whose process has ended is not cut off, since its host closes and refuses connections at once.

This node is *isolated* while a peer is cut off, and nothing at all arrives from any other machine, of at least two.
That tells a cut from a slow network or a slow node, where the heartbeats of the peers still come in.

In a small cluster, a node sends its heartbeats in *rounds*, to all peers at once, and sleeps in between. Waking up
costs more than a heartbeat. So idle nodes that are close to each other also fall into step, and wake up together. In a
large cluster heartbeats are rarer, and do not come in such bursts.

A suspected peer gets no requests of clients. Suspicion moves no seats, and other nodes are not told of it.
"""

from collections import deque
from typing import cast

from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask, Ops
from dynafast.core.cluster.heartbeats import LOOK_NS, PING_EACH_NS, PING_NS, look_period_ns, ping_period_ns
from dynafast.core.cluster.state import ClusterState, Report
from dynafast.core.health.alarms import Alarms, told_sentences
from dynafast.core.health.disk_space import space_from_wire, space_to_wire
from dynafast.core.health.doubt import LEASE_NS, Doubt
from dynafast.core.health.hint_reports import HintReports
from dynafast.core.health.monitor import HealthMonitor
from dynafast.core.health.peer_watch import PATIENCE_MIN_NS, PeerWatch
from dynafast.core.health.region_lag import RegionLag
from dynafast.core.health.timekeeper import Timekeeper
from dynafast.core.settings.sharing import ClusterSettings
from dynafast.errors import DynafastError, NotReachedError
from dynafast.protocol import messages

STALL_NS = 1_000_000_000  # a peer whose sync takes longer is suspected
HOPELESS_NS = 5_000_000_000  # a connection that is silent for this long is closed and opened again
HELLO_NS = 3_000_000_000  # so is a connection on which the hello gets no response for this long
PAUSE_NS = 350_000_000  # if this node had no tick for so long, it was paused itself
RESPONSE_MS = 10_000  # for a heartbeat
UNHEARD_NS = 500_000_000  # an isolated node has received no heartbeat for this long
FAR_NS = 25_000_000  # requests are told the distance of a peer that is farther

assert LEASE_NS < PATIENCE_MIN_NS, "A frozen node must lose its leases before its peers write without it."
assert 2 * PING_NS <= PATIENCE_MIN_NS, "A sleeping node must notice a late peer before it has to suspect it."
assert PAUSE_NS < PATIENCE_MIN_NS, "A node must not blame its peers for a pause of its own."
assert RESPONSE_MS * 1_000_000 > HOPELESS_NS, "A heartbeat must keep waiting until its silent connection is closed."

MUTE = "it accepts connections, but does not respond"


class FailureDetector(BackgroundTask):
    """Sends and handles heartbeats, and sets `Peer.suspected`. Peers also report on themselves in their responses."""

    urgent = True

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._watches: dict[bytes, PeerWatch] = {}
        self._queue: deque[PeerWatch] = deque()  # sorted by the time of the next look
        self._dialled: dict[Connection, int] = {}  # connection whose hello has no response yet -> when it was opened
        self._mute: set[bytes] = set()  # peers whose failure to respond to a hello was logged
        self._cut_off: set[bytes] = set()
        self._ticked_ns = 0
        self._alert_until_ns = 0  # until when looks must be on time, because a peer is late
        self._round_ns = 0  # when the next round is due
        self._stalled_since_ns = 0  # when this node first saw its unfinished sync; 0: no sync is unfinished

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.Ping.served_by(self._ping)

    def dialled(self, connection: Connection) -> None:
        """A connection to a peer was opened. The peer should respond to the hello soon."""
        self._dialled[connection] = self.runner.now_ns

    def dial_is_overdue(self, node: bytes) -> None:
        """The host of a peer has neither accepted nor refused a connection in time."""
        self._note_cut_off(node)

    def _note_cut_off(self, node: bytes) -> None:
        if node not in self._cut_off:
            self._cut_off.add(node)
            self.runner.requests.cut_off_ns = self.runner.now_ns

    def count_cut_off(self) -> int:
        """Return how many members are cut off."""
        return sum(map(self.cluster.membership.is_member, self._cut_off))

    def linked(self, peer: Peer) -> None:
        """A peer has responded to this node's hello. It is alive, and gets its first heartbeat with the next tick."""
        self._forget(peer)
        self._mute.discard(peer.id)
        watch = self._watches[peer.id] = PeerWatch(peer)
        self._queue.appendleft(watch)
        report = self.cluster.reports.get(peer.id)
        if report is not None:  # the peer may have restarted, which resets its count
            self.cluster.reports[peer.id] = report._replace(sequence=None)
        self._judge(watch, self.runner.now_ns)

    def tick(self, now_ns: int) -> None:
        """Look at the peers whose turn it is."""
        pause = now_ns - self._ticked_ns
        if pause > PAUSE_NS:
            for watch in self._watches.values():
                watch.sent_ns += pause if watch.owes else 0  # while this node was away, no response could reach it
        self._ticked_ns = now_ns
        if self._dialled:
            self._hang_up(now_ns)
        if now_ns >= self._round_ns:
            self._begin_round(now_ns)
        self.runner.agenda.tick_all_by(self._round_ns)
        if self._queue and self._queue[0].look_ns <= now_ns:
            self._look(now_ns)
        if self._cut_off or self.cluster.is_isolated:
            self._judge_isolation(now_ns, is_news=not self.cluster.is_isolated)
        if self._queue and now_ns < self._alert_until_ns:
            self.tick_by(self._queue[0].look_ns)
        elif not self._has_rounds():
            self.tick_by(now_ns + look_period_ns(len(self._queue)))

    def _has_rounds(self) -> bool:
        return PING_EACH_NS * len(self._queue) <= PING_NS

    def _begin_round(self, now_ns: int) -> None:
        self._round_ns = now_ns + PING_NS
        for watch in self._watches.values() if self._has_rounds() else ():
            if not watch.waits and watch.peer.link is not None:
                self._send(watch, now_ns)

    def _fall_into_step(self, node: bytes) -> None:
        """Begin the next round now if half of its wait is over, since a heartbeat of *node* has woken this node."""
        now_ns = self.runner.now_ns
        watch = self._watches.get(node)
        is_close = watch is not None and watch.distance_ns() < LOOK_NS
        is_nearly_due = self._round_ns - now_ns <= PING_NS // 2
        if is_close and is_nearly_due and self.runner.admission.is_idle and self._has_rounds():
            self._round_ns = now_ns
            self.runner.agenda.tick_all_by(now_ns)

    def _look(self, now_ns: int) -> None:
        look_ns = look_period_ns(len(self._queue))
        ping_ns = ping_period_ns(len(self._queue))
        outliers = self.runner.component(HealthMonitor).outliers
        while self._queue and self._queue[0].look_ns <= now_ns:
            watch = self._queue.popleft()
            if self._watches.get(watch.peer.id) is not watch or watch.peer.link is None:
                continue  # the peer has a new connection, and a new watch; or it has none, and cannot be asked
            watch.look_ns = now_ns + look_ns
            self._queue.append(watch)
            self._judge(watch, now_ns)
            if watch.silence_ns(now_ns) >= PING_NS:
                self._be_alert(watch)
            if watch.waits:
                continue
            if watch.owes or now_ns - watch.sent_ns >= ping_ns or outliers.was_late(watch.peer.id):
                self._send(watch, now_ns)

    def _be_alert(self, watch: PeerWatch) -> None:
        """Have the next look at a late peer come on time. Other looks can wait for the next round."""
        self._alert_until_ns = max(self._alert_until_ns, watch.look_ns)
        self.tick_by(watch.look_ns)

    def round_trip_ns(self, peer: Peer) -> int:
        """Return the distance of *peer*, as its heartbeats show it; 0 if none has returned yet."""
        return self.cluster.distances_ns.get(peer.id, 0)

    def _hang_up(self, now_ns: int) -> None:
        """Close connections whose hello gets no response: a new one may get through where an old one is stuck."""
        for connection, since_ns in list(self._dialled.items()):
            if connection.lost or connection.closing or connection.peer.link is connection:
                del self._dialled[connection]
            elif now_ns - since_ns > HELLO_NS:
                del self._dialled[connection]
                self._note_cut_off(connection.peer.id)
                if connection.peer.id not in self._mute:
                    self._mute.add(connection.peer.id)
                    self.runner.trace("peer.unreachable", peer=connection.peer.name, reason=MUTE)
                connection.close()

    def _forget(self, peer: Peer) -> None:
        earlier = self._watches.pop(peer.id, None)
        if earlier is not None and earlier in self._queue:
            self._queue.remove(earlier)

    def _judge(self, watch: PeerWatch, now_ns: int) -> None:
        peer, silence_ns = watch.peer, watch.silence_ns(now_ns)
        progress, patience_ns = self.runner.progress, watch.patience_ns()
        if silence_ns > patience_ns:
            silence_ns = min(silence_ns, now_ns - progress.alive_ns(peer))
            watch.congested = watch.congested or silence_ns <= patience_ns
        if silence_ns > patience_ns:
            self._note_cut_off(peer.id)
        else:
            self._cut_off.discard(peer.id)
        suspected = watch.stalled or silence_ns > patience_ns or (watch.congested and progress.can_spare(peer))
        if suspected != peer.suspected:
            # Requests must know of an isolation before they turn from this peer to the next.
            self._judge_isolation(now_ns, is_news=True)
            if suspected:
                self.runner.requests.suspect(peer)
            else:
                peer.suspected = False
            self.runner.trace(
                "peer.suspected" if suspected else "peer.recovered",
                peer=peer.name,
                silent_ms=silence_ns // 1_000_000,
                stalled=watch.stalled,
                congested=watch.congested,
            )
        if silence_ns > HOPELESS_NS and peer.link is not None and not peer.link.closing:
            self.runner.trace("peer.silent", peer=peer.name)
            self.runner.component(HealthMonitor).outliers.record_silence(peer.id, silence_ns, now_ns)
            peer.link.close()

    def _judge_isolation(self, now_ns: int, *, is_news: bool) -> None:
        self.cluster.is_isolated = bool(self._cut_off) and self._hears_nobody(now_ns)
        if self.cluster.is_isolated and is_news:
            self.runner.component(HealthMonitor).note_isolation()

    def _hears_nobody(self, now_ns: int) -> bool:
        hosts = set()
        for peer in self.cluster.view.peers:
            if peer.host == self.cluster.me.host:
                continue
            if not self._is_unheard(peer, now_ns):
                return False
            hosts.add(peer.host)
        return len(hosts) > 1 and self.count_cut_off() > 0

    def _is_unheard(self, peer: Peer, now_ns: int) -> bool:
        watch = self._watches.get(peer.id)
        if watch is None or peer.link is None:
            return peer.id in self._cut_off
        heard_ns = max(watch.pinged_ns, self.runner.progress.alive_ns(peer))
        return watch.silence_ns(now_ns) >= PING_NS and now_ns - heard_ns >= UNHEARD_NS

    def _note_distance(self, watch: PeerWatch) -> None:
        distance_ns = self.cluster.distances_ns[watch.peer.id] = watch.distance_ns()
        # Requests would take the responses of a distant peer for stalls, and so never learn its latency.
        if distance_ns > max(FAR_NS, 2 * watch.peer.latency_ns):
            watch.peer.latency_ns = distance_ns

    def _send(self, watch: PeerWatch, now_ns: int) -> None:
        if not watch.owes:
            watch.sent_ns = now_ns
        watch.waits = watch.owes = True
        requested_ns = now_ns  # `sent_ns` moves if this node is paused

        def done(result: messages.Heartbeat | None, error: DynafastError | None) -> None:
            watch.waits = False
            watch.owes = isinstance(error, NotReachedError)
            was_congested, watch.congested = watch.congested, False
            if self._watches.get(watch.peer.id) is not watch or result is None:
                return
            now_ns = self.runner.now_ns
            if not was_congested:
                watch.record_response(now_ns - watch.sent_ns)
                self._note_distance(watch)
            flow = self.runner.progress.flows[watch.peer.id]
            flow.echoed_ns = requested_ns
            flow.pauses_gc = result.get("pause_gc", False)
            watch.stalled = result.get("stalled_ms", 0) * 1_000_000 > STALL_NS
            usage = result.get("keys"), result.get("bytes"), result.get("sequence")
            warnings = told_sentences(result.get("warnings", []))
            space = space_from_wire(result.get("disk"))
            monitor = self.runner.component(HealthMonitor)
            monitor.hear(watch.peer, result.get("health"), max(0, now_ns - watch.sent_ns))
            reached_hosts = monitor.hosts_reached_by(watch.peer)
            self.cluster.hear(watch.peer.id, Report(*usage, warnings, space, reached_hosts))
            if watch.peer.full != result.get("full", False):
                watch.peer.full = not watch.peer.full
                self.runner.agenda.note_event()
            if monitor.outliers.was_late(watch.peer.id):
                monitor.note_lateness()
                self._be_alert(watch)
            self.runner.component(Timekeeper).hear(watch.peer, result, requested_ns)
            self.runner.component(Doubt).hear(watch.peer, result, requested_ns)
            self.runner.component(HintReports).hear(watch.peer, result, requested_ns)
            self.runner.component(ClusterSettings).hear(watch.peer, result.get("settings", 0))
            if "ages" in result:
                self.runner.component(RegionLag).hear(watch.peer, result, requested_ns)
            self._judge(watch, now_ns)

        self.runner.call(watch.peer, messages.Ping(), RESPONSE_MS, done, routine=True)

    def _ping(self, connection: Connection, id: int, request: messages.Ping) -> None:
        """Respond to a heartbeat with the size of this node's store. Peers also get what their components need."""
        keys, size = self.cluster.store.usage()
        response: messages.Heartbeat = {"keys": keys, "bytes": size}
        if connection.role == "peer":
            self._fall_into_step(connection.peer)
            if (watch := self._watches.get(connection.peer)) is not None:
                watch.pinged_ns = self.runner.now_ns
            if self._stalled_since_ns == 0 and self.runner.requests.sync_wanted:
                self._stalled_since_ns = self.runner.now_ns
                self.runner.after_sync(self._synced)
            stalled_ns = self.runner.now_ns - self._stalled_since_ns if self._stalled_since_ns else 0
            response |= {
                "sequence": self.cluster.replica.journal.last,
                "stalled_ms": stalled_ns // 1_000_000,
                "warnings": self.runner.component(Alarms).sentences(),
                "disk": space_to_wire(self.cluster.store.space()),
                "full": self.runner.component(Alarms).unwritable,
                "health": self.runner.component(HealthMonitor).report(),
                "settled": self.runner.component(Doubt).is_settled(),
            }
            response |= cast(messages.Heartbeat, self.runner.component(Timekeeper).report(to_peer=True))
            if not response["settled"]:
                response["hinted"] = sorted(self.cluster.replica.hints.pending)
            if self.runner.now_ns < self.runner.progress.pauses_gc_until_ns:
                response["pause_gc"] = True
            if digest := self.runner.component(ClusterSettings).digest:
                response["settings"] = digest
            if self.cluster.facts.regions and (peer := self.cluster.peers.get(connection.peer)) is not None:
                response["ages"] = self.runner.component(RegionLag).report(peer)
        else:
            trips_ns = [self.round_trip_ns(peer) for peer in self.cluster.view.peers if peer.usable]
            response["trip_ms"] = max(trips_ns, default=0) // 1_000_000
        request.reply(connection, id, response)

    def _synced(self) -> None:
        self._stalled_since_ns = 0
