"""Everything that the checkers excuse, each with the sentence of the guarantees that allows it.

A checker that finds something wrong asks a function here, which returns an `Excuse` or None. The checker passes that to
`granted` or `waiving`, which count it. Functions that work on sets of writes return `Reasons` instead.

An excuse names the writes and the period that its fault has touched. None may rest on the fact that a fault has struck
at some time in the run.

This module records nothing in a history, and raises no violation.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager
from enum import Enum, unique
from functools import cached_property
from itertools import zip_longest

from dynafast._ext.client.messages import Request
from dynafast._ext.data.record import REPLACED_MAX_COUNT, name_of
from dynafast._ext.sim.wires import End
from dynafast.core.gc.by_key import REST_NS
from dynafast.protocol import Op
from dynafast.sessions.rules import MARKER_MARGIN_MS
from dynafast.sim.checks.atomic import AtomicHistory
from dynafast.sim.checks.clocks import NEVER, offset_of
from dynafast.sim.checks.history import KeyHistory, ViolationError
from dynafast.sim.checks.holdings import covers
from dynafast.sim.checks.losses import ACKNOWLEDGED, SILENT, Cause, Loss
from dynafast.sim.checks.writes import Deletion, Dot, Write, unreplaced
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.host import Host, Process
from dynafast.sim.machines.world import MS, SECOND

GUARANTEES = "guide/guarantees.md"
RARE_CASES = "reference/consistency.md"
FEED = "reference/feed-guarantees.md"
GATEWAY = "reference/dynamodb-guarantees.md"

SICK_NS = 10 * SECOND  # how long calls may fail after a machine fell sick
RETRY_LEAD_NS = 60 * SECOND  # a retry does not lose to a timestamp that is further ahead
NOT_BY_REPLICAS = 0b101  # the flags of a receipt that is sloppy, or counts none of the key's own replicas


@unique
class Excuse(Enum):
    """A sentence of the guarantees, or of the *page* under docs/ to which they refer."""

    # Durability
    FEW_HOSTS = "A cluster with fewer hosts than W acknowledges once every host has the write."
    LOST_DISK = "An acknowledged write survives as long as one of the W disks that hold it does."
    LOST_TAIL = "A node loses up to its last second."
    UNTOLD_REMOVAL = (
        "Until a removed node is told, it may serve old values and acknowledge writes, but only with a quorum of"
        " one, or if others have vouched for it."
    )
    RECENT_COPY = (
        "A copy of a data directory that lacks only its node's last five seconds counts as a disk that has lost those"
        " writes.",
        RARE_CASES,
    )
    LOST_REGION = (
        "The loss of a region loses the writes of ordinary keys that had not left it, including deletes, but none with"
        " w=4.",
        "operations/regions.md",
    )
    UNHEARD_OPENING = (
        "An empty region has been opened, and neither the node nor the peers that it reaches have heard of that.",
        "reference/regions.md",
    )
    # Availability
    MOVED_HINT = "The fallback keeps each write as a hint, up to a limit, and delivers it when the replica returns."
    DEGRADED = "With degrade=True, one host is enough."
    NEWLY_SICK = (
        "While one host of three or more is sick and the others are healthy, requests succeed again within ten seconds."
    )
    # Reads
    SLOPPY_READ = (
        "A get sees every write that was acknowledged before it began, provided that R + W > N and that neither receipt"
        " counts a fallback."
    )
    # Concurrent writes
    OVERWRITTEN = "The other write survives as a sibling if it is later, and is replaced if it is earlier"
    WRITE_BEATS_TOUCH = "The write or delete wins, whichever came first"
    OVERTAKEN = (
        "A node may refuse a write as late if a later one has overtaken it, and either is an overwrite.",
        RARE_CASES,
    )
    DISJOINT_QUORUMS = (
        "If the quorums of two writes do not overlap, their timestamps decide which is later.",
        RARE_CASES,
    )
    CLOCK_ERROR = "Writes that are closer together than the error of those clocks can win in either order.", RARE_CASES
    RETRIED_OVERWRITE = (
        "A retry keeps its timestamp, so A wins. If A's timestamp is more than a minute ahead, B fails as uncertain"
        " instead.",
        RARE_CASES,
    )
    # Errors and retries
    STALLED_RESPONSE = "A node responds to every request within its timeout, unless the node or its link is stalled."
    # Deletes and expiry
    COLLECTED = "There is no deadline for repairs, because a deletion is forgotten only when every member agrees."
    STRANDED_RETRY = (
        "A key remembers only its last four replaced writes. So when the node reconnects, A reappears as a sibling.",
        RARE_CASES,
    )
    EXPIRED = "No node returns a value after it has expired"
    SHIFTED_EXPIRY = "A few clock faults can still shorten or lengthen a TTL."
    # The change feed and the gateway
    LOST_LOGS = "A gap needs two hosts whose logs were trimmed, restarted or removed", FEED
    FEWER_LOGS = "A write with a lower w than the cluster's, or a degraded one, is in fewer logs.", FEED
    DELETED_TABLE = "a late copy counts as a new request in the next table of that name", GATEWAY
    STREAM_SWITCH = "A write that overlaps the switch may have no record.", GATEWAY

    __hash__ = object.__hash__  # that of `Enum` is written in Python, and checks hash an excuse for each write

    def __init__(self, sentence: str, page: str = GUARANTEES) -> None:
        self.sentence, self.page = sentence, page

    @cached_property
    def label(self) -> str:
        """Its name in reports."""
        return self.name.lower().replace("_", "-")


Reasons = dict[Excuse, int]  # for each excuse, the set of writes to which it applies
Sent = tuple[Request, int]  # a client's request that is in flight, and when it was sent

_FOR_LOSS = {
    Cause.DISK: Excuse.LOST_DISK,
    Cause.UNSYNCED: Excuse.LOST_DISK,
    Cause.TAIL: Excuse.LOST_TAIL,
    Cause.RESTORE: Excuse.RECENT_COPY,
}

# ---- counting

_counters: list[Counter[str]] = []


@contextmanager
def counting(used: Counter[str]) -> Iterator[None]:
    """Count in *used*, by label, the excuses that are granted during a ``with`` block."""
    _counters.append(used)
    try:
        yield
    finally:
        _counters.pop()


def granted(excuse: Excuse | None, times: int = 1) -> bool:
    """Return whether there is an excuse, and count its use."""
    if excuse is not None and _counters:
        _counters[-1][excuse.label] += times
    return excuse is not None


@contextmanager
def waiving(excuse: Excuse | None) -> Iterator[None]:
    """Suppress a violation in a ``with`` block, if there is an excuse."""
    try:
        yield
    except ViolationError:
        if not granted(excuse):
            raise


def unexcused(writes: int, reasons: Reasons) -> int:
    """Return those of a set of writes to which no reason applies, and count the excuses of the others."""
    for excuse, covered in reasons.items():
        if writes & covered:
            granted(excuse)
            writes &= ~covered
    return writes


def union(reasons: Reasons) -> int:
    """Return the set of writes to which any reason applies."""
    result = 0
    for covered in reasons.values():
        result |= covered
    return result


# ---- durability and availability


def for_lower_quorum(sim: SimulatedCluster, key: bytes, hosts: int, since_ns: int) -> Excuse | None:
    """Excuse a receipt that fits a partition on fewer *hosts* than N, if a node saw no more during the request."""
    return Excuse.FEW_HOSTS if sim.seats.has_had_at_most(hosts, sim.partition(key), since_ns) else None


def for_degrading(options: dict[str, object]) -> Excuse | None:
    """Excuse a degraded receipt for a request with these *options*."""
    return Excuse.DEGRADED if options.get("degrade") else None


def for_lost_copies(history: KeyHistory, write: Write, *, synced: bool) -> dict[str, Excuse]:
    """Say which machines have lost their copy of a write, or with *synced* one that they can have synced."""
    causes = (Cause.DISK, Cause.RESTORE) if synced else ACKNOWLEDGED
    losses = history.losses.of(write, causes) + [loss for loss in history.losses.given_up if loss.took(write)]
    return {loss.host: _FOR_LOSS[loss.cause] for loss in losses}


def for_collected_copies(history: KeyHistory, write: Write) -> Excuse | None:
    """Excuse that disks have dropped a deleted or expired write, by the time that its receipt arrives."""
    is_slow = history.now - write.started_ns > REST_NS
    if is_slow and write.bit & (history.deleted() | union(for_expiry(history, history.now))):
        return Excuse.COLLECTED
    return None


def reached_by(history: KeyHistory, write: Write) -> set[str]:
    """Return the names of the machines that have ever had a write."""
    return {name for name, had in history.reached.items() if any(had.get(actor, 0) >= n for actor, n in write.dots)}


def for_missing_hints(sim: SimulatedCluster, history: KeyHistory, write: Write, replicas: int) -> Excuse | None:
    """Excuse that the fallbacks' copies are missing, if as many disks have had the write as its receipt has *replicas*.

    A hint for a node that has gone is delivered to its successors, which the receipt may have counted already. So the
    key's partition must have changed hands while the write was in flight.
    """
    had = len(reached_by(history, write))
    has_moved = sim.seats.has_moved(sim.partition(history.key), write.started_ns)
    return Excuse.MOVED_HINT if has_moved and had >= replicas else None


def for_missed_write(
    history: KeyHistory, write: Write, since_ns: int, until_ns: int = NEVER, causes: Collection[Cause] = SILENT
) -> Excuse | None:
    """Excuse that a quorum has missed a write in a period, if a disk had lost it and not all seats had it again."""
    for loss in history.losses.of(write, causes):
        if loss.at_ns <= until_ns and not history.losses.is_repaired(loss, write, since_ns):
            return _FOR_LOSS[loss.cause]
    return None


def for_missed_writes(history: KeyHistory, since_ns: int, causes: Collection[Cause] = SILENT) -> Reasons:
    """Say which writes a quorum may have missed since a time. See `for_missed_write`."""
    reasons: Reasons = defaultdict(int)
    for write in history.writes if history.losses.events else ():
        if excuse := for_missed_write(history, write, since_ns, causes=causes):
            reasons[excuse] |= write.bit
    return reasons


def _for_any(losses: Iterable[Loss]) -> Excuse | None:
    return next((_FOR_LOSS[loss.cause] for loss in losses), None)


def for_restored_key(sim: SimulatedCluster, key: bytes, by_ns: int = NEVER) -> Excuse | None:
    """Excuse what relies on synced data, as Paxos and the feed do, if a restore had changed *key* by a time."""
    is_restored = any(restore.at_ns <= by_ns and stored_as(key) in restore.keys for restore in sim.restores)
    return Excuse.RECENT_COPY if is_restored else None


def for_unsent_write(sim: SimulatedCluster, write: Write, region: int) -> Excuse | None:
    """Excuse the loss of a write with its *region*, if it was made there and asked for no copy elsewhere."""
    return Excuse.LOST_REGION if write.region == region and write.quorum <= sim.options.replicas else None


def for_low_lag(sim: SimulatedCluster, acked_ns: int) -> Excuse | None:
    """Excuse a lag that does not cover a write, if nodes have taken an open region for empty since that write."""
    return Excuse.UNHEARD_OPENING if acked_ns <= sim.unheard_opening_ns else None


def for_lost_seat(sim: SimulatedCluster, key: bytes, since_ns: int) -> Excuse | None:
    """Excuse that a quorum has counted a copy of a key which a fault has taken while the request was in flight."""
    losses = sim.losses.get(stored_as(key), ())
    return _for_any(loss for loss in losses if loss.cause in ACKNOWLEDGED and loss.at_ns >= since_ns)


def for_lost_record(sim: SimulatedCluster, host: Host, key: bytes, dots: list[Dot]) -> Excuse | None:
    """Excuse that a machine lacks some versions of a key, if a fault has taken those from its disk."""
    losses = [loss for loss in sim.losses.get(stored_as(key), ()) if loss.host == host.name]
    had = [loss for loss in losses if covers(loss.had, dots)]
    return _for_any(loss for loss in had if loss.cause in (Cause.DISK, Cause.RESTORE))


def for_forgotten_key(forgotten_ns: int, since_ns: int) -> Excuse | None:
    """Excuse that seats lack a record, if a disk has dropped it as expired or collected during the request."""
    return Excuse.COLLECTED if forgotten_ns >= since_ns else None


def for_removed_voter(sim: SimulatedCluster, since_ns: int) -> Excuse | None:
    """Excuse a quorum that may count a removed node, which has run during the request without knowing better."""
    for host in sim.every_host:
        if _is_removed(sim, host) and host.up and host.running.told_ns >= since_ns:
            return Excuse.UNTOLD_REMOVAL
    return None


def for_hiding_response(sim: SimulatedCluster, end: End, in_flight: Iterable[Sent]) -> Excuse | None:
    """Keep responses from the client at *end* if a removed node, which cannot know better, may serve one by itself.

    That node reaches no member, and had never been told when the request was sent. And either the request needs only
    one host, or the node was vouched for and can count a quorum without members. The check ``serves-only-if-vouched``
    makes sure that it had witnesses.
    """
    process = end.far.owner
    if not isinstance(process, Process) or not _is_removed(sim, process.host):
        return None
    cluster, members = process.node.cluster, {host.id for host in sim.hosts}
    if any(peer.id in members for peer in cluster.linked_peers()):
        return None
    is_vouched = process.node.coordinator.unvouched is None
    is_sole_host = any(len({peer.host for peer in holders}) == 1 for holders in cluster.view.holders)
    others = [host for host in sim.every_host if host is not process.host and host.id not in members]
    for request, sent_ns in in_flight:
        has_company = any(host.up or host.stopped_ns >= sent_ns for host in others)
        has_quorum = is_vouched and (is_sole_host or has_company)
        if sent_ns <= process.told_ns and (has_quorum or _needs_one_host(sim, request)):
            return Excuse.UNTOLD_REMOVAL
    return None


def _needs_one_host(sim: SimulatedCluster, request: Request) -> bool:
    """Whether one host may serve a request. That counts for all but gets, puts and changes, as for a poll of a log."""
    options = request.options or {}
    if request.op == Op.CHANGE:
        return sim.options.replicas == 1
    if request.op == Op.PUT:
        return bool(options.get("w", sim.options.w) == 1)
    return bool(request.op != Op.GET or options.get("r", sim.options.r) == 1)


def for_withholding_write(sim: SimulatedCluster, process: object, in_flight: Iterable[Sent]) -> Excuse | None:
    """Keep writes with W=1 from a *process* that may leave their only copy on a removed node, and cannot know better.

    It is that node, or is linked to it. Neither the node nor a member that is linked to it has heard of the removal.
    """
    if not isinstance(process, Process):
        return None
    untold = [host for host in sim.every_host if _is_removed(sim, host) and host.up and host.running.told_ns >= 0]
    if not untold:
        return None
    times = [ns for request, ns in in_flight if request.op == Op.PUT and _needs_one_host(sim, request)]
    for removed in untold if times else ():
        linked = {peer.id for peer in removed.node.cluster.linked_peers()}
        companions = [host for host in sim.running if host.id in linked]
        entries = [host.node.cluster.membership.entries.get(removed.id) for host in companions]
        is_at_risk = process.host in companions or (process.host is removed and min(times) <= process.told_ns)
        if is_at_risk and all(entry is None or entry.member for entry in entries):
            return Excuse.UNTOLD_REMOVAL
    return None


def _is_removed(sim: SimulatedCluster, host: Host) -> bool:
    return not host.counts and host not in sim.hosts


def for_failed_call(sick_for_ns: int) -> Excuse | None:
    """Excuse the failure of a call that began when one machine had been sick for so long."""
    return Excuse.NEWLY_SICK if sick_for_ns < SICK_NS else None


def for_overdue_response(sim: SimulatedCluster, end: End, asked_ns: int) -> Excuse | None:
    """Excuse a response that a fault has held up. The promise is that of a running node, and not of the network."""
    process, network = end.far.owner, sim.network
    if not isinstance(process, Process) or not process.alive or process.paused or process.disturbed_ns >= asked_ns:
        return Excuse.STALLED_RESPONSE
    if process.lacks_memory or network.lag_ns or sim.slowed_ns >= asked_ns or network.troubled_since(end, asked_ns):
        return Excuse.STALLED_RESPONSE
    return None


# ---- reads


def for_weak_quorum(sim: SimulatedCluster, op: Op, receipt: list[int]) -> Excuse | None:
    """Say why the quorum of a response need not meet others. Without an excuse, the response is *strict*."""
    needed, _, _, fallbacks, _, flags = receipt
    options = sim.options
    if op is Op.PUT:
        is_enough = needed >= options.w
    else:
        is_enough = needed >= options.r and options.r + options.w > options.replicas
    return Excuse.SLOPPY_READ if fallbacks or flags & NOT_BY_REPLICAS or not is_enough else None


def is_strict(sim: SimulatedCluster, op: Op, receipt: list[int]) -> bool:
    """Whether a response rests on so many seats that any read quorum meets any write quorum."""
    return for_weak_quorum(sim, op, receipt) is None


def for_stale_read(history: KeyHistory, began_ns: int, *, strict: bool) -> Excuse | None:
    """Excuse a read that does not reflect an earlier strict write."""
    if not strict:
        return Excuse.SLOPPY_READ
    return Excuse.LOST_DISK if began_ns <= history.drifted_ns else None


# ---- concurrent writes


def for_absence(history: KeyHistory, missing: int, seen: int, now_ns: int, since_ns: int | None) -> Reasons:
    """Say why the writes in the set *missing* may be gone.

    *seen* is the set of writes that are shown or deleted, with those that they have seen. *since_ns* says which touches
    count, as for `Write.was_extended`.
    """
    expired = for_expiry(history, now_ns, since_ns, besides=seen)[Excuse.EXPIRED]
    reasons: Reasons = defaultdict(int, {Excuse.EXPIRED: expired})
    _add_losers(history, missing, seen, reasons)
    if missing & ~union(reasons):  # rarer excuses come later, so that they count only where they are needed
        reasons |= for_expiry(history, now_ns, since_ns)
        _add_losers(history, missing, seen, reasons)
    return reasons


def _add_losers(history: KeyHistory, missing: int, seen: int, reasons: Reasons) -> None:
    """Add the writes that may have lost to an overwrite, and those that they have seen, until none is *missing*.

    An overwrite explains a loss only if it is accounted for itself: it is in the set *seen*, or has a reason to be
    gone. So two concurrent overwrites do not excuse each other's absence.
    """
    known = seen | union(reasons)
    if not missing & ~known:
        return
    unused = [write for write in reversed(history.writes) if write.overwrite]
    unexplained = [write for write in reversed(history.writes) if not write.bit & known and write.took_effect]
    while missing & ~known and (winner := next((one for one in unused if one.bit & known and one.took_effect), None)):
        unused.remove(winner)
        for write in unexplained:
            if not write.bit & known and (excuse := _for_losing(history, write, winner)):
                reasons[excuse] |= (write.bit | write.seen) & ~known
                known |= write.bit | write.seen


def _for_losing(history: KeyHistory, write: Write, overwrite: Write) -> Excuse | None:
    """Excuse that *write* has lost to any copy of *overwrite*, which may have been resent or have failed."""
    is_later = write.started_ns > overwrite.stored_ns > 0 and write.sent > overwrite.stored_time
    return _for_ranking_below(history, write, overwrite, write.follows | write.met, is_later=is_later)


def _for_ranking_below(
    history: KeyHistory, write: Write, other: Write, met: int, *, is_later: bool = False
) -> Excuse | None:
    """Excuse that *write* counts as earlier than *other*. Its quorum has overlapped with those of the set *met*.

    With *is_later*, its timestamp is known to be the later one.
    """
    if is_later or write.is_stamped_after(other):
        error = for_ignored_timestamps(history, write, other)
        return error if error and _for_unordered(history, write, other, met) else None
    return _for_unordered(history, write, other, met)


def _for_unordered(history: KeyHistory, write: Write, other: Write, met: int) -> Excuse | None:
    """Say why the quorums of two writes need not have put *write* after *other*."""
    if not (write.acked_ns and other.acked_ns <= write.started_ns and other.is_over):
        return Excuse.OVERWRITTEN
    if not met & other.bit:
        return Excuse.DISJOINT_QUORUMS
    return for_beaten_retry(history, write, other) or for_missed_write(history, other, write.started_ns, write.acked_ns)


def for_ignored_timestamps(history: KeyHistory, later: Write, earlier: Write) -> Excuse | None:
    """Excuse an order that contradicts the timestamps of two writes.

    The times of the nodes must have been far apart while one of them was in flight, or far behind its timestamp.
    """
    clocks = history.clocks
    for write in (later, earlier):
        since_ns, until_ns = write.started_ns, write.acked_ns if write.is_over else NEVER
        if not (clocks.is_calm(since_ns, until_ns) and clocks.is_followed(write.sent, since_ns, until_ns)):
            return Excuse.CLOCK_ERROR
    return None


def for_beaten_retry(history: KeyHistory, write: Write, earlier: Write) -> Excuse | None:
    """Excuse an acknowledged retry of an overwrite that has lost to an *earlier* write with a later timestamp."""
    if not (write.overwrite and write.resent and earlier.told >= write.sent):
        return None
    history.clocks.refresh()
    lead_ns = offset_of(earlier.stamp, write.acked_ns) - history.clocks.highest(write.acked_ns)
    return Excuse.RETRIED_OVERWRITE if lead_ns <= RETRY_LEAD_NS else None


def for_earlier_winner(history: KeyHistory, winner: Write, loser: Write) -> Excuse | None:
    """Excuse that *winner* has beaten a strict overwrite, which began after *winner* was acknowledged.

    A winner with ``w=1`` has no excuse if it had reached a replica that then took the loser. That replica must remember
    the winner's rank, even if its value has expired.
    """
    if not winner.bit & (history.strict | loser.met) and winner.told >= loser.sent > 0:
        return Excuse.DISJOINT_QUORUMS
    if winner.told >= loser.sent and (excuse := for_missed_write(history, winner, loser.started_ns, loser.acked_ns)):
        return excuse
    return for_beaten_retry(history, loser, winner)


def for_late_refusals(sim: SimulatedCluster, host: Host, count: int) -> Excuse | None:
    """Excuse that a healthy node has responded with ``late`` so often.

    Only writes that it can have refused count: it is their replica or was sent them, and their first attempt has not
    succeeded. Each may be refused once for each write of its key that has overtaken it.
    """
    allowed, own = 0, host.node.cluster.view.own
    for history in sim.histories:
        is_replica = own[sim.partition(history.key)]
        for write in history.writes:
            if (is_replica or host.address in write.sent_to) and (len(write.sent_to) > 1 or not write.acked_ns):
                allowed += sum(_has_overtaken(other, write) for other in history.writes)
    return Excuse.OVERTAKEN if count <= allowed else None


def _has_overtaken(other: Write, write: Write) -> bool:
    if other is write or not (write.overwrite or other.overwrite) or write.precedes(other):
        return False
    return other.stamp >= write.first_stamp > 0  # of two equal stamps, either can be the later one


# ---- deletes and expiry


def for_surviving_delete(history: KeyHistory, delete: Write) -> Reasons:
    """Say which writes may survive a delete without a context that has just been acknowledged."""
    reasons: Reasons = defaultdict(int)
    history.clocks.refresh()
    for write in history.writes:
        if excuse := _for_ranking_below(history, delete, write, delete.follows):
            reasons[excuse] |= write.bit
    return reasons


def for_undone_delete(history: KeyHistory, deletion: Deletion, since_ns: int | None) -> Reasons:
    """Say which earlier writes may be shown after a delete, by a read that began at *since_ns*; None: at the end."""
    reasons: Reasons = defaultdict(int, deletion.spared)
    if since_ns is not None and (excuse := for_missed_write(history, deletion.tombstone, since_ns)):
        reasons[excuse] |= deletion.earlier
    return reasons


def for_expiry(history: KeyHistory, now_ns: int, since_ns: int | None = 0, *, besides: int = 0) -> Reasons:
    """Say which writes may have expired for some node. The writes that these have seen are gone with them.

    *since_ns* says which touches count, as for `Write.was_extended`. The caller needs no reason for the set *besides*,
    so a write is skipped if it could add only to that set.
    """
    clocks = history.clocks
    clocks.refresh()
    highest_ns = clocks.highest()
    has_fallen = clocks.highest_since(history.now) < highest_ns  # an earlier lead excuses only the writes of its time
    reasons: Reasons = defaultdict(int)
    for write in history.writes:
        if not ((write.ttl_ns or write.touched) and (write.bit | write.seen) & ~besides):
            continue
        latest_ns = now_ns + (clocks.highest_since(write.started_ns) if has_fallen else highest_ns)
        if excuse := _for_expiry_of(history, write, latest_ns, since_ns):
            reasons[excuse] |= write.bit | write.seen
    return reasons


def _for_expiry_of(history: KeyHistory, write: Write, latest_ns: int, since_ns: int | None) -> Excuse | None:
    """Say why a write may have expired for a clock that shows *latest_ns*."""
    is_due = bool(write.ttl_ns) and write.started_ns + write.offset_ns + write.ttl_ns < latest_ns
    if not write.touched:
        if not (is_due and write.took_effect):
            return None
        return Excuse.EXPIRED if write.started_ns + write.ttl_ns <= history.now else Excuse.SHIFTED_EXPIRY
    passed = [end for end in write.ends if end and offset_of(end, 0) < latest_ns]
    if not passed or not (is_due or write.earliest_ns < latest_ns):
        return None
    if not all(write.was_extended(end, since_ns) for end in passed):
        return Excuse.EXPIRED
    # A read can find the value expired before the touch arrives. A write with its context replaces the value unseen.
    if any(not other.seen & write.bit and other.replaces(write) and other.took_effect for other in history.writes):
        return Excuse.WRITE_BEATS_TOUCH
    return next(filter(None, (for_lost_touch(history, write, end) for end in passed)), None)


def for_expired_session(sim: SimulatedCluster, saved_ns: int, ttl_ms: int) -> Excuse | None:
    """Excuse the absence of a session, or of its marker, if some node's time has passed the TTL of its first save."""
    return Excuse.EXPIRED if offset_of(sim.clocks.latest_time(), saved_ns) >= ttl_ms * MS else None


def for_expired_marker(sim: SimulatedCluster, saved_ns: int) -> Excuse | None:
    """Excuse the return of an ended session, if the nodes' times have leapt by an hour since its first save."""
    is_far_ahead = sim.clocks.highest() >= MARKER_MARGIN_MS * MS
    return Excuse.SHIFTED_EXPIRY if is_far_ahead and not sim.clocks.is_calm(saved_ns) else None


def for_lost_touch(history: KeyHistory, write: Write, end: int) -> Excuse | None:
    """Excuse the expiry *end* of a write, if a disk has lost the key's record since a touch began to replace it.

    Faults spare the last copy of a version, but not that of a touch.
    """
    began_ns = write.touched_ns.get(end, NEVER)
    return _for_any(loss for loss in history.losses.events if loss.cause in ACKNOWLEDGED and loss.at_ns >= began_ns)


def for_stranded_retry(history: KeyHistory, write: Write, dot: Dot, known: int) -> Excuse | None:
    """Excuse that the retry of a replaced write is back, if so many writes have followed that none names it any more.

    *known* is the set of the later writes that must be there by now.
    """
    if dot[0] != name_of(write.id):
        return None
    writes = history.writes
    done = [other for other in writes if other.dots and other.bit & known]
    # An unacknowledged delete or expired value may be among the remembered writes, although no get has shown it.
    hidden = sum(not other.dots and other.unsure and (other.value is None or other.ttl_ns > 0) for other in writes)
    heirs = (one for one in unreplaced(done) if one.seen & write.bit)
    is_remembered = any(write in _named_by(one, writes, write, REPLACED_MAX_COUNT - hidden) for one in heirs)
    return None if is_remembered else Excuse.STRANDED_RETRY


def _named_by(one: Write, writes: list[Write], last: Write, limit: int) -> list[Write]:
    """Return up to *limit* writes that the version of *one* names: those that it replaced, then what these name.

    Siblings are named in the order of their times, which depend on the clocks of nodes. Here *last* comes after its
    siblings: if it is named then, it is named in any order.
    """
    if limit <= 0:
        return []
    replaced = unreplaced([other for other in writes if other is not one and one.replaces(other)])
    earlier = [_named_by(other, writes, last, limit - 1) for other in replaced]
    named: dict[Write, None] = {}
    for row in (replaced, *zip_longest(*earlier)):
        named.update(dict.fromkeys(sorted((name for name in row if name), key=lambda name: name is last)))
    return list(named)[:limit]


# ---- the change feed, copies of a cluster, and the gateway


def expiry_horizon(*sites: SimulatedCluster) -> int:
    """Return the timestamp up to which values may have expired for some node of these clusters."""
    return max(site.clocks.latest_time() for site in sites)


def for_differing_copy(expiries: list[int], horizon: int) -> Excuse | None:
    """Excuse that values with these *expiries* are in only one of a cluster and its copy. 0 means no expiry.

    Each must have expired by the *horizon*, since neither the feed nor a backup records an expiry.
    """
    return Excuse.SHIFTED_EXPIRY if all(0 < expiry <= horizon for expiry in expiries) else None


def for_other_atomic_values(
    history: AtomicHistory, value: bytes | None, expiry: int, horizon: int
) -> dict[bytes | None, Excuse]:
    """Say what else the source of a copy with *value* may have had, if a TTL has ended by the *horizon*."""
    if value is not None:
        return {None: Excuse.SHIFTED_EXPIRY} if for_differing_copy([expiry], horizon) else {}
    due = (one for one in history.operations if one.started_ns + one.offset_ns + one.ttl_ns <= offset_of(horizon, 0))
    return {one.value: Excuse.SHIFTED_EXPIRY for one in due if one.ttl_ns}


def for_uncopied_writes(sim: SimulatedCluster, history: KeyHistory) -> Reasons:
    """Say which writes a copy may lack, since they are in fewer logs than W. A repair does not make up for that."""
    reasons = for_missed_writes(history, 0)
    reasons[Excuse.FEWER_LOGS] = sum(write.bit for write in history.writes if 0 < write.quorum < sim.options.w)
    return reasons


def for_gap(sim: SimulatedCluster, named: list[str], lost: set[str], quorum: int) -> Excuse | None:
    """Excuse a gap in the feed if it has *named* a *quorum* of hosts, which have all *lost* a log or been restored."""
    others = set(named) - lost
    if len(named) < quorum or not others <= {restore.label for restore in sim.restores}:
        return None
    return Excuse.RECENT_COPY if others else Excuse.LOST_LOGS


def for_extra_copy(*, table_is_deleted: bool) -> Excuse | None:
    """Let a retry of a gateway's request apply twice if its table was deleted, since the retry records go with it."""
    return Excuse.DELETED_TABLE if table_is_deleted else None


def for_missing_record(write: tuple[int, int], stream: tuple[int, int]) -> Excuse | None:
    """Excuse that a stream lacks the record of a write. Each is given by when it began and ended."""
    return None if stream[0] < write[0] and write[1] < stream[1] else Excuse.STREAM_SWITCH
