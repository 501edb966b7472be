"""Keeps the steady time of this node (`dynafast._ext.clock`) in step with the cluster, whatever one clock says.

The same reports tell a node that it still belongs: a peer sends them only over a connection that it has accepted, and
it refuses a node that was removed, or that runs on an old copy of its data directory.

Nodes report their steady time and their system clock in HELLO and in heartbeats. The *vote* of a host is the later of
the two. These are the rules:

1. The steady time steps forward to the latest time that most hosts vote for. A large step must be voted for twice.
2. A node starts unverified. It is verified when the votes of most hosts agree, or when it hears a verified peer.
   Until then it deletes nothing as expired and leads no garbage collection.
3. Every node follows the verified peer that is furthest ahead. So what has expired for one has soon expired for all.
4. An unverified node whose saved time is far ahead of the cluster's is *ahead*: nobody follows it, and it coordinates
   no requests until ``dynafast reset-clock`` has been run on its data directory.
5. Each such reset begins a new *era*, and every node adopts the highest era that it hears of. Counters need that to
   tell the times before a reset from the same times after it.
6. A region serves alone, so its hosts may make up for their downtime among themselves, until they are first verified.
   That verifies nothing. If they were wrong by over a minute, rule 4 stops them. A smaller error spreads with the
   timestamps of their writes, which later writes must exceed.
7. A node starts *unvouched*: it may have been removed while it was down, and its time lacks its downtime. So it
   coordinates no quorum above one. That ends once it is verified, or once it has the time of most hosts of its region,
   or that of a vouched peer there. It may vote before that, since a vouched coordinator asks only members.

`dynafast.core.cluster.witnesses` says which hosts count.

A report takes time to arrive, so it can only understate a clock. Following reports therefore does not speed time up.
"""

from contextlib import suppress
from dataclasses import dataclass

from dynafast._ext.clock import MAX_OFFSET_MS, from_ms
from dynafast._ext.request.counting import majority
from dynafast._ext.request.view import Peer, count_hosts
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster import identity
from dynafast.core.cluster.state import ClusterState
from dynafast.core.cluster.witnesses import Witnesses, witnesses_of
from dynafast.errors import StoreError
from dynafast.protocol.messages import ClockReport, TimeReport

MS = 1_000_000
VOTE_NS = 250 * MS  # between two counts of the votes
FRESH_NS = 5_000 * MS  # how long a report counts
LARGE_MS = 1_000  # a step beyond this must be confirmed by new reports,
CONFIRM_NS = 500 * MS  # which were requested at least this much later
SAVE_NS = 60_000 * MS  # an idle node saves its time this often
WARN_MS = 2_000  # a system clock that is further off is reported
PATIENCE_NS = 10_000 * MS  # so is a time that stays unverified for longer
GAP_NS = MAX_OFFSET_MS * MS  # without a vote, which only a suspend explains
TIME_MAX_MS = 1 << 47  # timestamps stay below 2**63

_UNITS = (("days", 86_400_000), ("hours", 3_600_000), ("minutes", 60_000), ("seconds", 1_000))
_WARNINGS = {
    "ahead": "the saved time is {gap} ahead of the cluster's, so this node refuses requests: "
    "stop it and run dynafast reset-clock on its data directory",
    "unverified": "the clock is not verified, since most hosts are down or their clocks disagree: "
    "this node deletes no expired values",
    "fast": "the system clock is {gap} ahead of the cluster's time: correct it",
    "slow": "the system clock is {gap} behind the cluster's time: correct it, "
    "or if it is right, stop all nodes and run dynafast reset-clock on each",
}
_UNVOUCHED = (
    "{name} has restarted, and waits for {witnesses} with agreeing clocks, or for a node that has met them, to confirm "
    "that it is still a member. Until then it serves only quorums of one, as with degrade=True"
)


@dataclass(slots=True)
class _ClockReport:
    """The clocks of a peer, as offsets from this node's monotonic clock."""

    requested_ns: int
    steady_ns: int
    vote_ns: int
    verified: bool
    vouched: bool


@dataclass(slots=True)
class _Majority:
    """The result of a vote."""

    low_ms: int  # most hosts vote for this time, or a later one
    is_decisive: bool  # whether the votes that are missing could not raise it by much


class Timekeeper(BackgroundTask):
    """Steps the clock of this node, verifies it, notices when the node is vouched for, and warns of wrong clocks.

    Attributes:
        unverified: the ids of the peers whose clock was not verified at their last report.
        era: the highest one that this node has stored.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self.unverified: set[bytes] = set()
        self.era = identity.load_era(cluster.store)
        self._clock = cluster.clock
        self._reports: dict[bytes, _ClockReport] = {}
        self._witnesses: Witnesses
        self._is_vouched = False
        self._was_verified = False  # before a suspend
        self._started_ns = self._counted_ns = self._saved_ns = 0
        self._proposed_ns: int | None = None  # when most hosts first voted for a large step
        self._settled_ms: int | None = None  # steady time minus monotonic time, without the latest steps
        self._lead_ms = 0  # how far this node is ahead, under rule 4
        self._problem: str | None = None  # the key in `_WARNINGS` that was logged last
        self._clock.known_epoch = cluster.replica.epoch
        self.changed(set())

    def changed(self, partitions: set[int]) -> None:  # noqa: ARG002 - it is empty if only the members have changed
        """See `Component`."""
        self._witnesses = witnesses_of(self.cluster)
        self._clock.alone = count_hosts(self.cluster.view.peers) == 1
        if self._clock.alone:
            self._clock.verified, self._clock.ahead = True, False
            self._vouch()
        elif not self._is_vouched:
            self.runner.requests.unvouched = _UNVOUCHED.format(name=self.cluster.own.name, witnesses=self._awaited())

    def _awaited(self) -> str:
        """Return in words which hosts could vouch for this node."""
        hosts = self._witnesses.region or self._witnesses.cluster
        where = " of its region" if self._witnesses.region else ""
        return f"{majority(len(hosts))} of the {len(hosts)} hosts{where}"

    def _vouch(self) -> None:
        """Rule 7: let this node coordinate all quorums, for as long as it runs."""
        self._is_vouched = True
        self.runner.requests.unvouched = None

    # ---- what peers exchange

    def report(self, *, to_peer: bool) -> TimeReport:
        """Return the fields about time in this node's HELLO, and in its responses to heartbeats."""
        self._check_gap()
        clock = self._clock
        own = ClockReport(clock.steady_ms, clock.system_ms, clock.verified, self.cluster.replica.epoch)
        fields = TimeReport(time=0 if clock.ahead else clock.now())
        if to_peer:
            fields["clock"] = own
        if to_peer and self._is_vouched and not clock.verified:
            fields["vouched"] = True
        if self.era:
            fields["era"] = self.era
        return fields

    def hear(self, peer: Peer, fields: TimeReport, requested_ns: int) -> None:
        """Take in the `report` of a peer, which it has made at *requested_ns* or later."""
        if (era := fields.get("era", 0)) > self.era:
            with suppress(StoreError):  # the next heartbeat brings it again
                identity.save_era(self.cluster.store, era)
                self.era = era
        time = fields.get("time")
        theirs = fields.get("clock")
        if time is None or theirs is None or max(theirs.steady_ms, theirs.system_ms) >= TIME_MAX_MS:
            return
        clock, now_ns = self._clock, self.runner.now_ns
        vote_ns = max(theirs.steady_ms, theirs.system_ms) * MS - now_ns
        steady_ns = theirs.steady_ms * MS - now_ns
        vouched = fields.get("vouched", False)
        self._reports[peer.id] = _ClockReport(requested_ns, steady_ns, vote_ns, theirs.verified, vouched)
        if theirs.verified:
            self.unverified.discard(peer.id)
        else:
            self.unverified.add(peer.id)
        self._check_gap()
        if not clock.verified:
            self._count()
        elif theirs.verified:
            clock.step(theirs.steady_ms)
        if theirs.verified and theirs.epoch < 2**63:
            clock.known_epoch = max(clock.known_epoch, theirs.epoch)
        clock.observe(time)

    # ---- the vote

    def tick(self, now_ns: int) -> None:
        """Count the votes, log what has changed, and save the time."""
        # This is due as soon as the node begins to serve.
        self._follow_region()
        if not self._counted_ns or now_ns >= self._counted_ns + VOTE_NS:
            self._vote(now_ns)
        if not self._clock.verified or self._proposed_ns is not None:
            self.tick_by(self._counted_ns + VOTE_NS)

    def _vote(self, now_ns: int) -> None:
        self._check_gap()
        self._started_ns, self._counted_ns = self._started_ns or now_ns, now_ns
        self._count()
        self._log()
        clock = self._clock
        if clock.verified and (now_ns >= self._saved_ns + SAVE_NS or self._saved_ns <= clock.stepped_ns):
            clock.save()
            self._saved_ns = now_ns

    def _check_gap(self) -> None:
        """After a long suspend the time must be verified again: hypervisors can make the monotonic clock jump."""
        now_ns = self.runner.requests.now_ns
        if self._counted_ns and now_ns - self._counted_ns > GAP_NS:
            self._counted_ns = self._started_ns = now_ns
            self._was_verified |= self._clock.verified
            self._clock.verified = self._clock.alone

    def _count(self) -> None:
        clock, now_ns = self._clock, self.runner.now_ns
        self._reports = {id: one for id, one in self._reports.items() if one.requested_ns >= now_ns - FRESH_NS}
        agreed = self._majority(self._witnesses.cluster, 0)
        if not clock.verified:
            self._verify(agreed)
            self._follow_region()
        elif agreed is None or agreed.low_ms <= clock.steady_ms + LARGE_MS:
            self._proposed_ns = None
            clock.step(0 if agreed is None else agreed.low_ms)
        elif self._proposed_ns is None:
            self._proposed_ns = now_ns
        elif (confirmed := self._majority(self._witnesses.cluster, self._proposed_ns + CONFIRM_NS)) is not None:
            self._proposed_ns = None
            self._step(confirmed.low_ms)

    def _majority(self, hosts: frozenset[str], since_ns: int) -> _Majority | None:
        """Count the votes of *hosts* that were requested since *since_ns*; None if most of them have not voted."""
        most = majority(len(hosts))
        ordered = sorted(vote_ms for host, vote_ms in self._votes(since_ns).items() if host in hosts)
        if len(ordered) < most:
            return None
        low_ms, high_ms = ordered[-most], ordered[most - 1]
        return _Majority(low_ms, is_decisive=len(ordered) == len(hosts) or high_ms - low_ms <= MAX_OFFSET_MS)

    def _votes(self, since_ns: int) -> dict[str, int]:
        """Return the vote of this host, and of each that has reported since *since_ns*."""
        clock, entries, now_ns = self._clock, self.cluster.membership.entries, self.runner.now_ns
        votes = {self.cluster.own.host: max(clock.steady_ms, clock.system_ms)}
        for id, report in self._reports.items():
            entry = entries.get(id)
            if entry is not None and entry.member and report.requested_ns >= since_ns:
                votes[entry.host] = max(votes.get(entry.host, 0), (report.vote_ns + now_ns) // MS)
        return votes

    def _follow_region(self) -> None:
        """Rules 6 and 7: advance an unverified clock to the time of most hosts of its region, or of a vouched peer.

        Without regions, such a peer is one that has been suspended since it was verified.
        """
        if not self._may_lack_downtime() or self._clock.ahead or self._awaits_peers():
            return
        since_ns = self.runner.now_ns - FRESH_NS
        agreed = self._majority(self._witnesses.region, since_ns)
        if agreed is not None:
            self._follow(agreed.low_ms, vouches=agreed.is_decisive)
        for id, report in self._reports.items():
            is_witness = report.vouched and report.requested_ns >= since_ns and not self.cluster.peers[id].remote
            if is_witness and not self._is_vouched:
                self._follow((report.steady_ns + self.runner.now_ns) // MS, vouches=True)

    def _follow(self, steady_ms: int, *, vouches: bool) -> None:
        """Step towards an unverified time. It *vouches* for this node only if that can adopt its timestamps then."""
        self._step(self._within_own_vote(steady_ms))
        if vouches and abs(self._clock.steady_ms - steady_ms) <= MAX_OFFSET_MS:
            self._vouch()

    def _may_lack_downtime(self) -> bool:
        """Whether the time is unverified since the start. A suspend loses none, as the monotonic clock counts it."""
        return not (self._clock.verified or self._was_verified)

    def _awaits_peers(self) -> bool:
        """Whether other regions may be about to respond. They come first, in case this region's clocks are wrong."""
        return self.runner.requests.starting

    def _within_own_vote(self, steady_ms: int) -> int:
        """Limit a step to the system clock. Otherwise two wrong clocks of three would give the cluster three votes."""
        return min(steady_ms, self._clock.system_ms)

    def _verify(self, agreed: _Majority | None) -> None:
        clock, now_ns = self._clock, self.runner.now_ns
        trusted = [(report.steady_ns + now_ns) // MS for report in self._reports.values() if report.verified]
        if not trusted and agreed is not None and agreed.is_decisive:
            trusted = [agreed.low_ms]
        if trusted:
            self._lead_ms = clock.steady_ms - max(trusted)
            clock.ahead = self._lead_ms > MAX_OFFSET_MS
            clock.verified = not clock.ahead
            clock.step(max(trusted))
            if clock.verified:
                self._vouch()
        elif agreed is not None:
            clock.step(agreed.low_ms)

    def _step(self, steady_ms: int) -> None:
        if steady_ms > self._clock.steady_ms + LARGE_MS:
            self.runner.trace("clock.stepped", by_ms=steady_ms - self._clock.steady_ms)
        self._clock.step(steady_ms)

    def is_settled(self, for_ns: int) -> bool:
        """Whether the clock is verified, and has not stepped for so long. A single host need not wait."""
        self._check_gap()
        clock = self._clock
        return clock.verified and (clock.alone or self.runner.now_ns - clock.stepped_ns >= for_ns)

    def expired_by(self, margin_ms: int) -> int | None:
        """Return the time by which values have expired at every peer that is connected; None if that is not known.

        *margin_ms* is how long it may take until a peer has heard the time of this node. A step of the clock does not
        count until that much time has passed.
        """
        self._check_gap()
        clock, now_ns = self._clock, self.runner.now_ns
        offset_ms = clock.steady_ms - now_ns // MS
        if self._settled_ms is None or clock.alone or now_ns - clock.stepped_ns >= margin_ms * MS:
            self._settled_ms = offset_ms
        if not clock.verified:
            return None
        return max(0, clock.now() - from_ms(margin_ms + offset_ms - self._settled_ms))

    # ---- for operators

    def _diagnose(self) -> tuple[str, int] | None:
        """Return what is wrong, as a key of `_WARNINGS`, and by how many milliseconds; None if all is well."""
        clock = self._clock
        if clock.ahead:
            return "ahead", self._lead_ms
        if not clock.verified:
            return ("unverified", 0) if self._counted_ns - self._started_ns > PATIENCE_NS else None
        offset_ms = clock.system_ms - clock.steady_ms
        return None if abs(offset_ms) <= WARN_MS else ("fast" if offset_ms > 0 else "slow", abs(offset_ms))

    def warnings(self) -> list[str]:
        """Return what an operator should be told about the clocks of this node."""
        found = self._diagnose()
        return [] if found is None else [_WARNINGS[found[0]].format(gap=_duration(found[1]))]

    def _log(self) -> None:
        found = self._diagnose()
        problem = None if found is None else found[0]
        if problem != self._problem:
            self._problem = problem
            if problem is None:
                self.runner.trace("clock.ok")
            else:
                self.runner.trace("clock.wrong", problem=self.warnings()[0])

    def metrics(self) -> dict[str, object]:
        """See `Component`."""
        clock = self._clock
        offset_ms = clock.system_ms - clock.steady_ms
        return {"clock": {"offset_ms": offset_ms, "verified": clock.verified, "wrong": bool(self.warnings())}}


def _duration(ms: int) -> str:
    """Return a duration in the largest unit of which it has at least two."""
    unit, size = next((unit for unit in _UNITS if ms >= 2 * unit[1]), _UNITS[-1])
    return f"{round(ms / size)} {unit}"
