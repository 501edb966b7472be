"""Checks two promises of a cluster with regions, for as long as a run lasts.

``lag-is-bound``: a region has every write that another one acknowledged longer ago than the lag that any node shows.
With a primary, that includes the states of atomic keys.
``region-keeps-time``: an unverified node does not lose its downtime while it reaches most of its region's hosts,
if those are at least two.
"""

from collections import Counter
from dataclasses import dataclass
from typing import Any, cast

from dynafast.core.cluster.entries import joined
from dynafast.core.health.region_lag import RegionLag
from dynafast.errors import CorruptRecordError
from dynafast.sim.checks import excuses
from dynafast.sim.checks.history import KeyHistory, ViolationError
from dynafast.sim.checks.pushes import PushWatch
from dynafast.sim.checks.writes import Write
from dynafast.sim.faults.budget import Budget
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import record_of, stored_as
from dynafast.sim.machines.host import Host, Process
from dynafast.sim.machines.world import EPOCH_MS, MS, SECOND

LOOK_NS = 500 * MS
ROUNDING_NS = 100 * MS  # of the lag in STATUS
LOOKS_TO_CATCH_UP = 10  # in so many looks, a node hears the clocks of its region several times
REPORT_DELAY_MS = 5000  # a report that is older does not count, and a younger one understates a clock by its age


@dataclass(slots=True)
class _Missing:
    """An acknowledged write that a region has not been seen to have."""

    history: KeyHistory
    write: Write
    region: int
    expiry: int | None = None  # of its record when it first became due. Later writes of the key do not extend it


class RegionWatch:
    """Looks at all nodes twice a second."""

    def __init__(self, sim: SimulatedCluster, pushes: PushWatch | None = None) -> None:
        self._sim = sim
        self._pushes = pushes
        self._noted: Counter[bytes] = Counter()  # key -> how many of its writes have been noted
        self._missing: list[_Missing] = []
        self._lives: Counter[str] = Counter()  # machine -> how often it had started at the last look
        self._excused_ns = 0  # the lag need not cover the writes up to this time
        self._behind: Counter[Process] = Counter()  # for how many looks in a row
        self._verified: set[Process] = set()  # at some look; these have made up for their downtime

    def watch(self) -> None:
        """Check now and from now on, if the cluster has regions."""
        if self._sim.options.regions:
            awake = [host for host in self._sim.hosts if host.awake]
            self._check_lags(awake)
            if self._pushes is not None:
                self._check_atomic_lags(self._pushes, awake)
            self._check_clocks(awake)
            self._sim.world.after(LOOK_NS, self.watch)

    # ---- the lag

    def _check_lags(self, hosts: list[Host]) -> None:
        self._note_writes()
        self._note_restarts()
        self._missing = [one for one in self._missing if not (one.write.refused or self._has_arrived(one))]
        due = [one for one in self._missing if self._is_promised(one) and self._has_replica(one)]
        for one in due:
            if one.expiry is None:
                one.expiry = self._record_expiry(one)
                if one.expiry is None and self._has_reached_a_member(one):
                    one.expiry = 0  # it is forgotten. A later write with an old context may cover it again
        for host in hosts if due else ():
            rows = _rows(host)
            for one in due:
                detail = _exceeds_lag(host, rows, one.region, one.write.acked_ns)
                if detail is not None and self._is_on_its_way(one) and not self._is_excused(one.write.acked_ns):
                    raise ViolationError("lag-is-bound", detail, one.history)

    def _check_atomic_lags(self, pushes: PushWatch, hosts: list[Host]) -> None:
        due = [one for one in pushes.missing() if one.acked_ns > self._excused_ns]
        for host in hosts if due else ():
            rows = _rows(host)
            for one in due:
                detail = _exceeds_lag(host, rows, one.region, one.acked_ns)
                if detail is not None and pushes.is_on_its_way(one) and not self._is_excused(one.acked_ns):
                    raise ViolationError("lag-is-bound", f"{detail}: version {one.version} of {one.key!r}")

    def _is_excused(self, acked_ns: int) -> bool:
        return excuses.granted(excuses.for_low_lag(self._sim, acked_ns))

    def _note_writes(self) -> None:
        regions = range(self._sim.options.regions)
        for history in self._sim.histories:
            for write in history.writes[self._noted[history.key] :]:
                self._missing += [_Missing(history, write, region) for region in regions if region != write.region]
            self._noted[history.key] = len(history.writes)

    def _note_restarts(self) -> None:
        """A node whose system clock has stepped back may be unable to tell for how long it was down."""
        for host in self._sim.every_host:
            if host.lives > max(1, self._lives[host.name]) and host.name in self._sim.clocks.stepped_back:
                self._excused_ns = self._sim.world.now
            self._lives[host.name] = host.lives

    def _has_arrived(self, one: _Missing) -> bool:
        hosts = [host for host in self._sim.every_host if host.region == one.region]
        return any(_covers(one.history.reached.get(host.name, {}), one.write) for host in hosts)

    def _has_reached_a_member(self, one: _Missing) -> bool:
        return any(_covers(one.history.reached.get(host.name, {}), one.write) for host in self._sim.hosts)

    def _is_promised(self, one: _Missing) -> bool:
        """Whether a write was acknowledged with the cluster's W. With less, only a dead node may know of it."""
        return one.write.acked_ns > self._excused_ns and one.write.responded >= self._sim.options.w

    def _has_replica(self, one: _Missing) -> bool:
        """Whether a region has a seat of the key. It has none while another region keeps them."""
        budget = Budget(self._sim)
        return any(budget.serves(host, one.history.key) for host in self._sim.hosts if host.region == one.region)

    def _is_on_its_way(self, one: _Missing) -> bool:
        """Whether a write is still to arrive. It is not if it has expired, or if a member has lost its copy."""
        members = {host.name for host in self._sim.hosts}
        losses = one.history.losses.events + one.history.losses.given_up
        if any(loss.host in members and loss.took(one.write) for loss in losses):
            return False
        now = self._sim.clocks.latest_time()
        return all(expiry is not None and expiry > now for expiry in (one.expiry, self._record_expiry(one)))

    def _record_expiry(self, one: _Missing) -> int | None:
        """Return the expiry of a member's record that covers a write, or None if no member has one."""
        for host in self._sim.hosts:
            try:
                data = host.disk.present(stored_as(one.history.key))
            except CorruptRecordError:
                continue
            if data is not None and _covers(host.disk.context(stored_as(one.history.key)) or {}, one.write):
                return record_of(data).expiry()
        return None

    # ---- the time

    def _check_clocks(self, hosts: list[Host]) -> None:
        self._verified.update(host.running for host in hosts if host.node.cluster.clock.verified)
        self._behind = Counter({host.running: self._behind[host.running] + 1 for host in hosts if self._lags(host)})
        for process, looks in self._behind.items():
            if looks > LOOKS_TO_CATCH_UP:
                detail = f"{process.place} reaches most hosts of its region, but its time is behind their clocks"
                raise ViolationError("region-keeps-time", detail)

    def _lags(self, host: Host) -> bool:
        """Whether an unverified node is behind the true time, although its clock and most of its region's are not."""
        cluster = host.node.cluster
        true_ms = EPOCH_MS + host.running.read_ns // MS
        if host.running in self._verified or host.skew_ms < 0 or cluster.clock.steady_ms >= true_ms - REPORT_DELAY_MS:
            return False
        if not cluster.facts.regions:
            return False
        if host.node.coordinator.starting:  # it serves nothing yet. At a new address, that lasts for several seconds
            return False
        on_time = {other.id for other in self._sim.running if other.skew_ms >= 0}
        members = joined(cluster.local_members())
        reached = {entry.host for entry in members if entry.id in on_time and cluster.peers[entry.id].usable}
        return len(reached) > 1 and 2 * len(reached) > len({entry.host for entry in members})


def _rows(host: Host) -> list[dict[str, Any]]:
    """Return what a node shows of the regions that it knows."""
    return cast(list[dict[str, Any]], host.node.runner.component(RegionLag).metrics().get("regions", []))


def _exceeds_lag(host: Host, rows: list[dict[str, Any]], region: int, acked_ns: int) -> str | None:
    """Describe it if a write that a region lacks is older than the lag which a node shows for that region."""
    lag_s = rows[region]["lag_seconds"] if region < len(rows) else None
    age_ns = host.running.read_ns - acked_ns
    if lag_s is None or age_ns <= lag_s * SECOND + ROUNDING_NS:
        return None
    return f"{host.name} gives {rows[region]['name']} a lag of {lag_s} s, but it lacks a write of {age_ns // MS} ms ago"


def _covers(context: dict[int, int], write: Write) -> bool:
    return any(context.get(actor, 0) >= counter for actor, counter in write.dots)
