"""Watches the clocks of a run: checks the time of every node, and tells the histories when a value may expire.

The times here are *offsets* from the true time of the simulation, in nanoseconds. Histories allow only for the offsets
that nodes really had while a value lived. Each process checks at every tick that its own is not `is_too_far_ahead`. So
a wrong clock on a minority of the hosts excuses no early expiry at all, unless those are most of a region's
several hosts, and one of its nodes starts.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from statistics import median_low
from typing import Protocol

from dynafast._ext.clock import MAX_OFFSET_MS, from_ms, to_ms
from dynafast.core.cluster.entries import Entry, joined
from dynafast.core.cluster.state import ClusterState
from dynafast.sim.machines.world import EPOCH_MS, MS, SECOND, World

SLACK_NS = 100 * MS  # smaller changes of an offset are not recorded
LEAD_SLACK_NS = 5 * SECOND  # a restarted node issues timestamps up to a second ahead, and those can be passed on
CALM_NS = 30 * SECOND  # nodes follow each other's timestamps while their times differ by less
NEVER = 1 << 62


def offset_of(time: int, now_ns: int) -> int:
    """Return how far the timestamp *time* is ahead of the true time *now_ns*."""
    return (to_ms(time) - EPOCH_MS) * MS - now_ns


class Timed(Protocol):
    """A running node."""

    def offset_ns(self) -> int:
        """Return how far the node's time was ahead when it last read its clocks."""


@dataclass(slots=True)
class _Span:
    """A node had at least this offset from one time until another."""

    offset_ns: int
    since_ns: int
    until_ns: int = NEVER


class ClockWatch:
    """The offsets that the nodes of a run have had."""

    def __init__(self, world: World) -> None:
        self.world = world
        self._running: dict[Timed, tuple[_Span, int]] = {}  # node -> its current span, and when it was last seen
        self._spans: list[_Span] = []
        self._lowest_ns = NEVER  # of all spans
        self._leads: list[tuple[int, int]] = [(0, 0)]  # (since when at the earliest, highest offset of any node)
        self._fastest: dict[str, int] = {}  # host -> the highest offset that its system clock has had
        self._system_ns: dict[str, int] = {}  # host -> the present offset of its system clock
        self.stepped_back: set[str] = set()  # the hosts whose system clock has ever stepped back
        self._allowed_ns = 0
        self._in_a_region_ns = 0  # the highest offset that most clocks of a region had when it started
        self._apart: list[tuple[int, int]] = []  # the periods in which offsets differed by CALM_NS or more
        self._apart_since_ns = NEVER  # the beginning of such a period that has not ended

    # ---- what happens

    def see(self, node: Timed) -> None:
        """Record the offset of a node."""
        now_ns, offset_ns = self.world.now, node.offset_ns()
        span, seen_ns = self._running.get(node, (None, now_ns))
        if offset_ns > self._leads[-1][1] + SLACK_NS:
            self._leads.append((seen_ns, offset_ns))
        if span is None or abs(offset_ns - span.offset_ns) > SLACK_NS:
            if span is not None:
                span.until_ns = now_ns
            offsets = [offset_ns, *(other.offset_ns for other, _ in self._running.values())]
            if max(offsets) - min(offsets) >= CALM_NS:  # its own last offset is among them, so a leap counts too
                self._apart.append((seen_ns, now_ns))
            span = _Span(offset_ns, seen_ns)
            self._spans.append(span)
            self._lowest_ns = min(self._lowest_ns, offset_ns)
            self._running[node] = span, now_ns
            self._close_period()
        self._running[node] = span, now_ns

    def ended(self, node: Timed) -> None:
        """Record the last offset of a node whose process ends."""
        self.see(node)
        self._running.pop(node)[0].until_ns = self.world.now
        self._close_period()

    def _close_period(self) -> None:
        """End the period in which the running nodes were apart, and begin the next one if they still are."""
        now_ns, offsets = self.world.now, [span.offset_ns for span, _ in self._running.values()]
        if self._apart_since_ns != NEVER:
            self._apart.append((self._apart_since_ns, now_ns))
        self._apart_since_ns = now_ns if offsets and max(offsets) - min(offsets) >= CALM_NS else NEVER

    def system_clock_set(self, host: str, offset_ns: int) -> None:
        """Record a step of a system clock."""
        self._fastest[host] = max(self._fastest.get(host, 0), offset_ns)
        if offset_ns < self._system_ns.get(host, 0):
            self.stepped_back.add(host)
        self._system_ns[host] = offset_ns

    def allow(self, offset_ns: int) -> None:
        """Allow nodes a steady time this far ahead, also for scenarios that put one there on purpose."""
        self._allowed_ns = max(self._allowed_ns, offset_ns)

    def inherit(self, source: ClockWatch) -> None:
        """Allow the nodes of a promoted standby what the clocks of its *source* allowed there."""
        self.allow(source._allowed_ns)

    def is_too_far_ahead(self, steady_ns: int, cluster: ClusterState) -> bool:
        """Whether a steady time is further ahead than the clocks of most hosts have ever been.

        With a primary, only its machines count. Without one, so do those that are no longer members.
        """
        voters = joined(cluster.voting_members())
        if hosts := self._fastest_of_hosts(voters):
            self.allow(median_low(hosts))
        if not cluster.facts.primary and len(self._fastest) > len(voters) // 2:
            self.allow(sorted(self._fastest.values(), reverse=True)[len(voters) // 2])
        return steady_ns > self._allowed_ns + LEAD_SLACK_NS

    def _fastest_of_hosts(self, members: Iterable[Entry]) -> list[int]:
        """Return the highest offset that each host has had. Each of its workers reads its clock."""
        hosts: Counter[str] = Counter()
        for entry in members:
            hosts[entry.host] = max(hosts[entry.host], self._fastest.get(entry.name, 0))
        return list(hosts.values())

    def see_unverified(self, cluster: ClusterState) -> None:
        """Record what most clocks of its region may tell a node that has not been verified since its start.

        A single host is not most of anything, even if it is all of its region.
        """
        if len(hosts := self._fastest_of_hosts(joined(cluster.local_members()))) > 1:
            self._in_a_region_ns = max(self._in_a_region_ns, median_low(hosts))

    def allows_for_region(self, steady_ns: int, cluster: ClusterState) -> bool:
        """Whether a node may have a steady time because most clocks of a region have shown it to a starting node.

        An unverified node may if its own clock has too. Such a time is verified only if it is at most a minute ahead of
        the cluster's, and then becomes the cluster's.
        """
        is_verified = cluster.clock.verified
        limit_ns = self._allowed_ns + MAX_OFFSET_MS * MS if is_verified else self._fastest.get(cluster.own.name, 0)
        if steady_ns > min(limit_ns, self._in_a_region_ns) + LEAD_SLACK_NS:
            return False
        if is_verified:
            self.allow(steady_ns)
        return True

    # ---- what histories ask

    def refresh(self) -> None:
        """Record the offsets of all nodes. Call this before asking about the present."""
        for node in list(self._running):
            self.see(node)

    def is_calm(self, since_ns: int, until_ns: int = NEVER) -> bool:
        """Whether in a period no node's time has leapt, or has been so far ahead that others would not follow it."""
        if self._apart_since_ns <= min(until_ns, self.world.now):
            return False
        return not any(began_ns <= until_ns and ended_ns >= since_ns for began_ns, ended_ns in self._apart)

    def is_followed(self, time: int, since_ns: int, until_ns: int) -> bool:
        """Whether all nodes of a period would follow a timestamp that was issued at its beginning."""
        least_ns = offset_of(time, since_ns) - CALM_NS
        return least_ns < self.lowest(0) or least_ns < self.lowest(since_ns, until_ns)

    def latest_time(self) -> int:
        """Return the latest timestamp that any node can have reached."""
        self.refresh()
        return from_ms(EPOCH_MS + (self.world.now + self.highest()) // MS)

    def allowed_time_ms(self) -> int:
        """Return the latest time that the cluster may rightly have: the true one, unless most clocks were ahead."""
        return EPOCH_MS + (self.world.now + self._allowed_ns) // MS

    def fastest_system_time(self) -> int:
        """Return the latest timestamp that any system clock can have shown."""
        return from_ms(EPOCH_MS + (self.world.now + max([0, *self._fastest.values()])) // MS + 1)

    def lowest(self, since_ns: int, until_ns: int = NEVER) -> int:
        """Return the lowest offset that any node had in a period."""
        if self._spans and (since_ns, until_ns) == (0, NEVER):  # every get asks for this
            return self._lowest_ns - 2 * SLACK_NS
        spans = (span for span in self._spans if span.until_ns >= since_ns and span.since_ns <= until_ns)
        return min((span.offset_ns for span in spans), default=0) - 2 * SLACK_NS

    def had_passed(self, time: int, since_ns: int) -> bool:
        """Whether the timestamp *time* has been in the past for every node since a true time."""
        left_ns = offset_of(time, since_ns)
        return left_ns < self._leads[-1][1] and left_ns < self.lowest(since_ns)

    def highest(self, until_ns: int = NEVER) -> int:
        """Return the highest offset that any node had up to a time."""
        return max(offset_ns for since_ns, offset_ns in self._leads if since_ns <= until_ns) + 2 * SLACK_NS

    def highest_since(self, since_ns: int) -> int:
        """Return the highest offset that any node has had since a time, with a margin for timestamps in transit."""
        highest_ns = self.highest()
        if highest_ns <= LEAD_SLACK_NS:
            return highest_ns
        offsets = (span.offset_ns for span in self._spans if span.until_ns >= since_ns)
        return min(highest_ns, max(offsets, default=highest_ns) + LEAD_SLACK_NS)

    def first_reached(self, time_ns: int) -> int:
        """Return the earliest true time at which the clock of any node can have shown *time_ns*."""
        return min(max(since_ns, time_ns - offset_ns - 2 * SLACK_NS) for since_ns, offset_ns in self._leads)
