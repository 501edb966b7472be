"""Decides whether clients are better off at another node, and which members are slow.

* A node whose store refuses writes keeps its clients, and relays their writes (`relays_writes` in ``relay.pyx``).
* A node that is busy with requests keeps its clients, and slows them down (``_ext/wire/connection_budget.pxi``).
* A node with a lasting `Fault` *steps down*: it sends Redis clients elsewhere (`dynafast.core.redis.failover`).

An isolated node steps down at once, since it can serve nothing. That is *tentative*: if the fault ends before it has
lasted, so does the step.

Only a fault of the node's own counts. With two of four nodes down, the other two stay, and serve the keys that they
can. A node cannot tell that it is slow, so each one reports its `Outliers` in heartbeats, and the majority decides.
That verdict moves homes, and updates wait while nodes disagree on it. So all nodes count a changed vote at once.

A node is judged only within its region. Trouble on the links between regions is no fault of any node.
"""

from collections import Counter
from collections.abc import Iterator
from enum import Enum

from dynafast._ext.request.counting import majority
from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask, Ops
from dynafast.core.cluster.entries import Entry, joined
from dynafast.core.cluster.state import ClusterState
from dynafast.core.health.alarms import Alarms
from dynafast.core.health.outliers import Outliers
from dynafast.errors import DynafastError
from dynafast.protocol import Status, messages
from dynafast.protocol.address import Address, host_of, is_loopback
from dynafast.protocol.limits import SUSPICION_MAX_MS
from dynafast.protocol.messages import HealthReport

CHECK_NS = 500_000_000
LASTING_NS = 2_000_000_000  # a node steps down once a fault has lasted this long
RETURN_NS = 10_000_000_000  # and returns after this long without one, so that a flapping link attracts no clients
RELAY_NS = 5_000_000_000  # writes are relayed for this long after the store has last refused one
BAD_LINKS_MIN = 2  # one broken or slow link is the fault of neither end
# So long after a member has died, every peer has noticed it, and has said so in a heartbeat.
NOTICED_NS = 2 * SUSPICION_MAX_MS * 1_000_000
RECOUNT_MS = 1000
REDIS_SETTINGS = ("redis", "resp")


class Fault(Enum):
    """Why a node steps down. The value is the warning that operators see."""

    CUT_OFF = "this node reaches too few hosts for a quorum: check its network, and whether the others are up"
    PARTLY_CUT_OFF = "this node reaches fewer hosts than its peers do: check its network"
    CLOCK_AHEAD = "the saved time of this node is in the future"
    UNVOUCHED = "this node has restarted, and waits for most hosts to confirm that it is still a member"
    SLOW = "this node responds much more slowly than its peers: check its CPU and its network"


class HealthMonitor(BackgroundTask):
    """The health of this node, and the cluster's verdict on slow members, which it sets as `Peer.slow`.

    Attributes:
        fault: the lasting fault that this node has now, if any.
        stepped_down: whether it has such a fault, or had one lately.
        is_tentative: whether it has stepped down for an isolation that has not lasted yet.
        redis_is_closed: whether it takes no more Redis clients, because it stops or leaves.
        reached_hosts: how many hosts it reaches, including its own.
        reached_local_hosts: how many of those are in its region.
        outliers: its own opinion of its peers.
        redis_hosts: setting -> host, for the Redis ports that do not listen at the host of this node's address. It is
            empty for a port on all interfaces of another IP version.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self.fault: Fault | None = None
        self.stepped_down = self.redis_is_closed = False
        self.is_tentative = False
        self.reached_hosts = self.reached_local_hosts = 1
        self.outliers = Outliers()
        self.redis_hosts: dict[str, str] = {}
        self._reports: dict[bytes, HealthReport] = {}
        self._check_ns = self._return_ns = 0
        self._has_heard_late = False  # since the last verdicts
        self._faulty_since_ns: int | None = None
        self._relay_until_ns: int | None = None

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.Recount.served_by(self._fetch_vote)

    # ---- what peers exchange in responses to heartbeats

    def report(self) -> HealthReport:
        """Return this node's reached hosts, slow peers, ports for Redis clients, time as busy, and `redis_hosts`."""
        requests = self.runner.requests
        serves = self.cluster.own.status is Status.UP and not (requests.starting or requests.draining)
        ports = {}
        if serves and not (self.stepped_down or self.redis_is_closed):
            ports = {name: port for name, port in self.redis_ports().items() if self._can_peers_name(name)}
        busy_ns = self.runner.admission.busy_ns
        return HealthReport(self.reached_hosts, list(self.outliers.slow), ports, busy_ns, self.redis_hosts)

    def _can_peers_name(self, setting: str) -> bool:
        """Whether the clients of other nodes could reach a port. On loopback they can only if the nodes are too."""
        host = self.redis_hosts.get(setting)
        if host is None:
            return True
        return bool(host) and (not is_loopback(host) or is_loopback(host_of(self.cluster.own.address)))

    def hear(self, peer: Peer, report: HealthReport | None, took_ns: int) -> None:
        """Take in the `report` of a peer, and the round-trip time of its heartbeat. None: it was malformed."""
        if not peer.remote:
            self.outliers.record(peer.id, took_ns, 0 if report is None else report.busy_ns)
        self._keep(peer, report)

    def _keep(self, peer: Peer, report: HealthReport | None) -> None:
        if report is None:
            self._reports.pop(peer.id, None)
            return
        before = self._reports.get(peer.id)
        self._reports[peer.id] = report
        if report.slow != ([] if before is None else before.slow):
            self._name_slow(self.cluster.members())
            self.runner.agenda.note_event()

    def _fetch_vote(self, connection: Connection, id: int, request: messages.Recount) -> None:
        """Ask a peer for its changed vote. If RECOUNT carried it, an older heartbeat could arrive afterwards."""
        request.reply(connection, id, None)
        peer = self.cluster.peers.get(connection.peer)
        if peer is None or peer.link is None:
            return

        def done(heartbeat: messages.Heartbeat | None, _error: DynafastError | None) -> None:
            if heartbeat is not None and peer.id in self.cluster.peers:
                self._keep(peer, heartbeat.get("health"))

        self.runner.call(peer, messages.Ping(), RECOUNT_MS, done)

    def hosts_reached_by(self, peer: Peer) -> int:
        """Return how many hosts a peer has said that it reaches. One that has not said so counts only its own."""
        report = self._reports.get(peer.id)
        return 1 if report is None else report.hosts

    def witness(self, silent: Peer) -> Peer | None:
        """Return a peer that may still reach the host of a member that this node does not reach, or None.

        Reports only count hosts. So this is a peer that has reached more of them than this node, well after this node
        last heard the member.
        """
        peers = self.cluster.peers
        members = self.cluster.members()
        reached = {entry.host for entry in members if self._is_usable(entry.id)}
        if self.cluster.membership.entries[silent.id].host in reached:
            return None
        for entry in members:
            peer = peers[entry.id]
            is_recent = peer.usable and peer.heard_ns - silent.heard_ns > NOTICED_NS
            if is_recent and self.hosts_reached_by(peer) > len(reached):
                return peer
        return None

    def redis_ports(self) -> dict[str, int]:
        """Return the ports on which this node listens for Redis clients, by the names of their settings."""
        ports = {}
        for name in REDIS_SETTINGS:
            setting = self.runner.settings.get(name)
            if address := setting["value"] if isinstance(setting, dict) else setting:
                ports[name] = int(str(address).rpartition(":")[2])
        return ports

    def redis_address(self, setting: str) -> Address:
        """Return where a Redis port of this node listens. The host may be empty: see `redis_hosts`."""
        return Address(
            self.redis_hosts.get(setting, host_of(self.cluster.own.address)), self.redis_ports().get(setting, 0)
        )

    def successors(self, setting: str) -> Iterator[tuple[Entry, Address]]:
        """Yield the healthy local members on other hosts that have the Redis port of *setting*, with its address."""
        for id, report in self._local_reports().items():
            entry = self.cluster.membership.entries[id]
            if setting in report.ports and entry.host != self.cluster.own.host and self._is_usable(id):
                yield entry, Address(report.redis_hosts.get(setting, host_of(entry.address)), report.ports[setting])

    def _is_usable(self, id: bytes) -> bool:
        return id in self.cluster.peers and self.cluster.peers[id].usable

    def _local_reports(self) -> dict[bytes, HealthReport]:
        peers = self.cluster.peers
        return {id: report for id, report in self._reports.items() if not peers[id].remote}

    # ---- verdicts

    def tick(self, now_ns: int) -> None:
        """Renew the verdicts. While anything is amiss, a failover may depend on them, so they must be on time."""
        if now_ns >= self._check_ns:
            self._check_ns = now_ns + CHECK_NS
            self._has_heard_late = False
            self._renew(now_ns)
        if self._is_amiss():
            self.tick_by(self._check_ns)

    def _is_amiss(self) -> bool:
        if self.stepped_down or self._faulty_since_ns is not None or self._has_heard_late or self.cluster.me.full:
            return True
        for peer in self.cluster.view.peers:  # noqa: SIM110 - called often, and a generator costs more
            if peer.slow or not peer.usable:
                return True
        return False

    def note_lateness(self) -> None:
        """A peer has lately responded late to a heartbeat, which may change the next verdicts."""
        self._has_heard_late = True
        self.tick_by(self._check_ns)

    def note_isolation(self) -> None:
        """This node hears no other machine, so its Redis clients should not wait for the next regular verdict."""
        if self.fault is not Fault.CUT_OFF:
            self._check_ns = self.runner.now_ns
            self.tick_by(self._check_ns)

    def _renew(self, now_ns: int) -> None:
        cluster, members = self.cluster, self.cluster.members()
        connected = [entry for entry in members if cluster.peers[entry.id].link is not None]
        self._reports = {entry.id: self._reports[entry.id] for entry in connected if entry.id in self._reports}
        local = cluster.local_members()
        others = [entry for entry in local if cluster.peers[entry.id].link is not None]
        self._vote([entry for entry in others if entry.host != cluster.own.host], now_ns)
        reached = {entry.host for entry in local if self._is_usable(entry.id)}
        self.reached_local_hosts = len(reached)
        self.reached_hosts = len({entry.host for entry in members if self._is_usable(entry.id)})
        self._name_slow(members)
        missing = {entry.host for entry in joined(local)} - reached
        self._follow(self._diagnose(missing_hosts=len(missing)), now_ns)
        self._check_store(now_ns)

    def _vote(self, connected: list[Entry], now_ns: int) -> None:
        before = set(self.outliers.slow)
        self.outliers.judge(connected, now_ns)
        if self.outliers.slow.keys() != before:
            for peer in self.cluster.linked_peers():
                if peer.is_current:
                    self.runner.call(peer, messages.Recount(), RECOUNT_MS, fixed=True)

    def _name_slow(self, members: list[Entry]) -> None:
        slow = self._count_votes(members)
        for id, peer in self.cluster.peers.items():
            peer.slow = id in slow

    def _count_votes(self, members: list[Entry]) -> set[bytes]:
        votes = Counter(self.outliers.slow.keys())
        for report in self._reports.values():
            votes.update(set(report.slow))
        voters = [entry for entry in members if entry.id in self._reports or entry.id == self.cluster.own.id]
        return {
            entry.id
            for entry in members
            if votes[entry.id] >= BAD_LINKS_MIN
            and votes[entry.id] >= majority(sum(self._can_judge(voter, entry) for voter in voters))
        }

    def _can_judge(self, voter: Entry, entry: Entry) -> bool:
        region_of = self.cluster.facts.region_of
        return voter.host != entry.host and region_of(voter.zone) == region_of(entry.zone)

    def _diagnose(self, *, missing_hosts: int) -> Fault | None:
        if self.cluster.clock.ahead:
            return Fault.CLOCK_AHEAD
        requests = self.runner.requests
        if not (requests.starting or requests.may_coordinate(self.cluster.facts.quorums.usual)):
            return Fault.UNVOUCHED
        # The hosts that this node cannot reach may all be dead. But it has no majority for any key then either.
        if self.reached_local_hosts < majority(self.cluster.local_view.most) <= missing_hosts:
            return Fault.CUT_OFF
        reports = self._local_reports()
        most_hosts = max((report.hosts for id, report in reports.items() if self._is_usable(id)), default=0)
        if most_hosts >= self.reached_hosts + BAD_LINKS_MIN:
            return Fault.PARTLY_CUT_OFF
        return Fault.SLOW if self.cluster.me.slow else None

    def _follow(self, fault: Fault | None, now_ns: int) -> None:
        """Step down if *fault* has lasted, and return once there has been none for a while."""
        if fault is None:
            self.fault = self._faulty_since_ns = None
            if self.stepped_down and (self.is_tentative or now_ns >= self._return_ns):
                self.stepped_down = self.is_tentative = False
                self.runner.trace("node.recovered")
            return
        if self._faulty_since_ns is None:
            self._faulty_since_ns = now_ns
        lasting = fault is Fault.SLOW or now_ns - self._faulty_since_ns >= LASTING_NS  # a vote takes seconds itself
        if lasting:
            self.is_tentative = False
        if not self.stepped_down and (lasting or (fault is Fault.CUT_OFF and self.cluster.is_isolated)):
            self.stepped_down = True
            self.is_tentative = not lasting
            self.runner.agenda.note_event()
            self.runner.trace("node.stepped-down", problem=fault.value)
        if self.stepped_down:
            self.fault, self._return_ns = fault, now_ns + RETURN_NS

    def _check_store(self, now_ns: int) -> None:
        """Keep `Peer.full` of this node set while its store fails. The request path sets it too, at the first error."""
        me = self.cluster.me
        if self.runner.component(Alarms).unwritable or (me.full and self._relay_until_ns is None):
            me.full, self._relay_until_ns = True, now_ns + RELAY_NS
        elif self._relay_until_ns is not None and now_ns >= self._relay_until_ns:
            me.full, self._relay_until_ns = False, None

    def warnings(self, id: bytes) -> list[str]:
        """Return what ``status`` says about a member, beyond that member's `Alarms`."""
        if id == self.cluster.own.id and self.fault in (Fault.CUT_OFF, Fault.PARTLY_CUT_OFF):
            return [self.fault.value]
        return [Fault.SLOW.value] if self.cluster.peers[id].slow else []
