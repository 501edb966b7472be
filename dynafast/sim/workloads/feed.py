"""The workload ``feed``: users of the shipped consumer keep copies of keys, and what they are given is checked."""

from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from functools import partial
from random import Random
from typing import Any
from unittest.mock import patch

from dynafast._ext.data.feed import LOG_PREFIX
from dynafast._ext.request.view import Peer
from dynafast.client.feed import Change, ChangePage
from dynafast.client.feed.consumer import Consumer
from dynafast.client.feed.cursor import Place
from dynafast.client.results import Version
from dynafast.core.cluster.state import ClusterState
from dynafast.core.feed.heirs import keeper_of
from dynafast.core.feed.polls import FeedPolls
from dynafast.core.feed.sources import is_listed
from dynafast.core.requests.rights import listed_prefixes
from dynafast.errors import FeedGapError
from dynafast.protocol import LOG_START, Status
from dynafast.sim.checks import excuses
from dynafast.sim.checks.copies import state_of
from dynafast.sim.checks.history import ViolationError, opened
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.run import Phases, Simulation
from dynafast.sim.workloads.programs import Program, Script, Sleep
from dynafast.storage.interface import Family

TIMEOUT_S = 5
CRASHING, PAUSING = 0.02, 0.02  # share of the pages after which a consumer does so, while there are faults


class Follower:
    """What outlasts the consumer's process: its copy, its cursor, and what it has ever been given.

    Attributes:
        copy: stored key -> its last change.
        follows: whether its consumers wait for more; see `Client.changes`.
        gaps: how often it was told of a gap, after which it starts again from nothing.
        caught_up: how many pages have said so.
        check_at: at which of those pages to compare the copy with the store. A gap may empty it right afterwards.
        quorum: the fewest logs that a write has needed: W or a majority, or fewer while fewer hosts own a partition.
        lost: the hosts that are known to have lost a log, or did not respond when a cursor was made.
    """

    def __init__(self, sim: Simulation, name: str, prefix: bytes = b"") -> None:
        self.sim, self.name, self.prefix = sim, name, prefix
        self.copy: dict[bytes, Change] = {}
        self.cursor: bytes | None = None
        self.process: FollowerProcess | None = None
        self.follows = True
        self.gaps = self.caught_up = self.check_at = self.deliveries = self._incarnations = 0
        self._last: dict[bytes, Change] = {}
        self._replaced: dict[bytes, set[Version]] = {}  # key -> the values that have come and gone
        self._versions: dict[bytes, int] = {}  # atomic key -> the lowest version that it may still have
        self.lost: set[str] = set()
        self.quorum = min(sim.options.w, sim.options.replicas // 2 + 1)

    def start(self, pause_after: Callable[[ChangePage], int | None] = lambda _page: 0) -> None:
        """Start a process. After each page it sleeps for ``may_continue(page)`` nanoseconds; None ends it."""
        self.stop()
        self._incarnations += 1
        self.process = FollowerProcess(self, f"{self.name}.{self._incarnations}", pause_after)

    def stop(self) -> None:
        """Kill the process."""
        if self.process is not None:
            self.process.stop()
        self.process = None

    def apply(self, page: ChangePage, count: int) -> None:
        """Apply the first *count* changes of a page, and save the cursor that goes with them."""
        if self.cursor is None:
            self.lost |= {log.host for log in Place.decode(page.cursor).logs.values() if log.position is None}
        for change in page.changes[:count]:
            self._check_order(change)
            self.copy[change.stored_key] = self._last[change.stored_key] = change
            self.cursor = change.cursor
            self.deliveries += 1
        if count == len(page.changes):
            self.cursor = page.cursor
            self.caught_up += page.caught_up
            if page.caught_up and self.caught_up == self.check_at:
                self.check_copy()

    def catch_up(self) -> None:
        """Run until the process has been given every write so far, and compare the copy with the store."""
        # The first such page may be on its way, and vouches only for the one before.
        self.check_at = enough = self.caught_up + 3
        why = f"{self.name} has not caught up"
        self.sim.wait(lambda: None if self.caught_up >= enough else why, invariant="feed-catches-up")
        self.check_at = 0

    def values(self, key: bytes) -> list[bytes]:
        """Return the values that the copy has under a stored key."""
        return self.copy[key].values if key in self.copy else []

    # ---- checks

    def _check_order(self, change: Change) -> None:
        key, last = change.stored_key, self._last.get(change.stored_key)
        if not key.startswith(listed_prefixes(self.prefix)):
            raise ViolationError("feed-complete", f"{self.name} was given {key!r}, which has another prefix")
        if change.atomic:
            least = self._versions.get(key, 0)
            older = 0 < change.version < least
            deleted = change.version == 0 and last is not None and bool(self._lasting(last))
            self._versions[key] = max(least, change.version) + deleted
        else:
            older = last is not None and self._is_older(change, last)
        if older and not excuses.granted(excuses.for_restored_key(self.sim, key)):
            raise ViolationError("feed-in-order", f"{self.name} was given {change[:-1]} after {last and last[:-1]}")

    def _is_older(self, change: Change, last: Change) -> bool:
        """Whether a state has a value that an earlier delivery had replaced, and does not descend from the last one.

        A stranded retry brings a replaced write back under another dot. That is a new state of the store.
        """
        replaced, present = self._replaced.setdefault(change.stored_key, set()), self._lasting(change)
        replaced |= {one for one in self._lasting(last) if one.write_id not in {new.write_id for new in present}}
        before, after = self._seen(last), self._seen(change)
        if before and all(after.get(actor, 0) >= counter for actor, counter in before.items()):
            return False
        new = {one for one in present if one.write_id not in {old.write_id for old in last.versions}}
        return any(one in replaced or before.get(one.actor, 0) >= one.counter for one in new)

    def _seen(self, change: Change) -> dict[int, int]:
        """Return the context of a state, as actor -> counter."""
        return opened(change.context, change.stored_key, self.sim.facts.cluster) if change.context else {}

    def _lasting(self, change: Change) -> set[Version]:
        """Return the values of a state that cannot have expired by now. The feed does not deliver an expiry."""
        horizon = excuses.expiry_horizon(self.sim)
        return {one for one in change.versions if not excuses.granted(excuses.for_differing_copy([one.end], horizon))}

    def check_copy(self) -> None:
        """Check that the copy equals the store, but for values that may have expired."""
        sim = self.sim
        stored = {key[8:] for host in sim.hosts for key in host.disk.object_keys()}
        horizon = excuses.expiry_horizon(sim)
        for key in sorted({key for key in stored if key.startswith(listed_prefixes(self.prefix))} | self.copy.keys()):
            (want, marks), change = state_of(sim, key, 0), self.copy.get(key)
            have = [] if change is None else [(version.value, version.end) for version in change.versions]
            if want and marks and change and (change.version, change.collection) != (marks[0], marks[2]):
                have.append((b"another version", want[0][1]))
            expiries = [one[1] for one in want + have if want.count(one) != have.count(one)]
            if not expiries:
                continue
            if not excuses.granted(excuses.for_differing_copy(expiries, horizon) or excuses.for_restored_key(sim, key)):
                raise ViolationError("feed-complete", f"the store has {want} under {key!r}, and {self.name} has {have}")

    def told_of_gap(self, error: FeedGapError) -> None:
        """Check that as many hosts as the smallest W have really lost a log, and start again from nothing."""
        sim, lost = self.sim, set(self.lost)
        for host in sim.every_host:
            header = host.disk.last_written(Family.MERKLE, LOG_PREFIX)
            has_gone = host not in sim.hosts or host in sim.changing
            if (has_gone and not host.may_leave) or header is None or not header.startswith(LOG_START):
                lost.add(host.label)
            if host.up:
                lost |= _lost_logs(host.node.runner.component(FeedPolls))
        named: Any = error.details["hosts"]
        if not excuses.granted(excuses.for_gap(sim, named, lost, self.quorum)):
            facts = f"W was at least {self.quorum}, and the hosts that lost a log are {sorted(lost)}"
            raise ViolationError("feed-no-needless-gap", f"{self.name}: {error}; but {facts}")
        sim.world.trace(f"gap {self.name} {' '.join(named)}")
        self.gaps += 1
        self.copy, self.cursor = {}, None


class FollowerProcess(Program):
    """One process of a `Follower`. After an error it ends, and the next one resumes from the saved cursor."""

    def __init__(self, follower: Follower, name: str, pause_after: Callable[[ChangePage], int | None]) -> None:
        super().__init__(follower.sim, name, timeout_ms=2000)
        self._follower, self._pause_after, self._rng = follower, pause_after, self._world.random(f"client/{name}")
        self.consumer = Consumer(
            follower.prefix, follower.cursor, existing=True, follow=follower.follows, timeout=TIMEOUT_S
        )
        self._task = self.spawn(self._follow(), self._ended)

    def _follow(self) -> Script[Any]:
        while True:
            page = yield from self.calling(self.consumer.page)
            pause_ns, count = self._pause_after(page), len(page.changes)
            self._follower.apply(page, count if pause_ns is not None else self._rng.randint(0, count))
            if pause_ns is None:
                return
            yield Sleep(pause_ns)

    def _ended(self) -> None:
        self._world.trace(f"follower {self._follower.name} ended: {self._task.error}")
        if isinstance(self._task.error, FeedGapError):
            self._follower.told_of_gap(self._task.error)
        self.stop()
        self._world.after(100 * MS, self._restart)

    def _restart(self) -> None:
        if self._follower.process is self:
            self._follower.start(self._pause_after)


def _fewest_hosts(cluster: ClusterState, holders: Iterable[Peer]) -> int:
    """Return how many hosts a partition has in the region with the fewest. They acknowledge writes by themselves."""
    hosts: defaultdict[int, set[str]] = defaultdict(set)
    for entry in (cluster.membership.entries[peer.id] for peer in holders):
        hosts[cluster.facts.region_of(entry.zone)].add(entry.host)
    return min(map(len, hosts.values()), default=0)


def _lost_logs(polls: FeedPolls) -> set[str]:
    """Return the hosts that one node knows to have lost a log. To leave is no loss, unless the heir loses the copy."""
    own, log = polls.cluster.own, polls.log
    entries = polls.cluster.membership.entries
    lost = {entry.host for entry in entries.values() if entry.status is Status.REMOVED}
    if log is not None and log.floor != LOG_START:
        lost.add(own.host)
    for entry in entries.values():
        if entry.heir is None:
            continue
        keeper = keeper_of(entry, entries)
        if keeper is None:
            lost.add(entry.host)
        elif keeper == own.id and log is not None:
            kept = log.kept(entry.id)
            # A node that has lost its own log may have lost the copies with it.
            if kept.floor != LOG_START or (kept.head != entry.heir.head and log.floor != LOG_START):
                lost.add(entry.host)
    return lost


def _check_heirs(cluster: ClusterState) -> None:
    """Check that no node has taken its log with it. A gap would show that only if a second log were lost soon after."""
    for entry in cluster.membership.entries.values():
        if entry.status is Status.LEFT and entry.heir is None and is_listed(entry, cluster.facts):
            raise ViolationError("feed-no-needless-gap", f"{entry.name} has left, and no member has its log")


def _tracking(followers: list[Follower]) -> AbstractContextManager[object]:
    """At each response to a poll, tell the followers' checks what may justify a gap: a power cut can erase it later.

    Also check the W of the response. If that is too high, a consumer does without a log that has a write's only entry.
    """
    report = FeedPolls._write_quorum

    def tracked(polls: FeedPolls) -> int:
        cluster = polls.cluster
        hosts = min(_fewest_hosts(cluster, holders) for holders in set(cluster.voters.holders))
        _check_heirs(cluster)
        lost = _lost_logs(polls)
        for follower in followers:
            follower.quorum = min(follower.quorum, hosts)
            follower.lost |= lost
        quorum = report(polls)
        if quorum > max(1, hosts):
            detail = f"{cluster.own.name} says that {quorum} hosts log each write, but {hosts} can acknowledge one"
            raise ViolationError("quorums-overlap", detail)
        return quorum

    return patch.object(FeedPolls, "_write_quorum", tracked)


def _pause_after(sim: Simulation, rng: Random, _page: ChangePage) -> int | None:
    if sim.faulty and rng.random() < CRASHING:
        return None
    return rng.randrange(3 * SECOND if sim.faulty and rng.random() < PAUSING else 20 * MS)


def run(sim: Simulation) -> Phases:
    """Let two consumers follow the feed under the faults. They crash, pause and resume."""
    rng = sim.world.random("followers")
    followers = [Follower(sim, "all"), Follower(sim, "some", rng.choice([b"key", b"atomic", b"key-1"]))]
    with _tracking(followers):
        yield
        for follower, delay_ns in zip(followers, (0, rng.randrange(5 * SECOND)), strict=True):
            sim.world.after(delay_ns, follower.start, partial(_pause_after, sim, rng))
        yield
        yield
        for follower in followers:
            follower.catch_up()
            follower.stop()
    sim.outcomes["feed change"] = sum(follower.deliveries for follower in followers)
    sim.outcomes["feed gap"] = sum(follower.gaps for follower in followers)
