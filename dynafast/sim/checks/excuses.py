"""Everything that the checkers excuse, each with the sentence of the guarantees that allows it.

A checker that finds something wrong asks a function here, which returns an `Excuse` or None. The checker passes that to
`granted` or `waiving`, which count it. Functions that work on sets of writes return `Reasons` instead.

This module records nothing in a history, and raises no violation.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from enum import Enum, unique
from itertools import zip_longest

from dynafast._ext.clock import from_ms
from dynafast._ext.data.record import REPLACED_MAX_COUNT, name_of
from dynafast._ext.sim.wires import End
from dynafast.core.repair.tombstones import REST_NS
from dynafast.protocol import Op
from dynafast.sim.checks.atomic import AtomicHistory
from dynafast.sim.checks.clocks import offset_of
from dynafast.sim.checks.history import KeyHistory, Reading, ViolationError
from dynafast.sim.checks.writes import Deletion, Dot, Write, and_seen, over_before, unreplaced
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host, Process
from dynafast.sim.machines.world import SECOND

GUARANTEES = "guide/guarantees.md"
FEED = "reference/feed-guarantees.md"
GATEWAY = "reference/dynamodb-guarantees.md"

NOTICE_NS = 3 * SECOND  # how long nodes may take to notice a partition
SICK_NS = 10 * SECOND  # how long calls may fail after a machine fell sick
RETRY_LEAD_NS = 60 * SECOND  # a retry does not lose to a timestamp that is further ahead
SOON_MS = 3_600_000  # a node whose clock is ahead may at any time delete values that expire so soon
NOT_BY_REPLICAS = 0b101  # the flags of a receipt that is sloppy, or counts none of the key's own replicas


@unique
class Excuse(Enum):
    """A sentence of the guarantees, or of the *page* under docs/ to which they refer."""

    # Durability
    FEW_HOSTS = "A cluster with fewer hosts than W acknowledges once every host has the write."
    LOST_DISK = "An acknowledged write survives as long as one of the W disks that hold it does."
    LOST_TAIL = "A node loses up to its last second."
    UNTOLD_REMOVAL = (
        "Until such a node reaches a member that knows of its removal, it may serve old values, and acknowledge writes"
        " that are lost."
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
    CROSSED_IN_FORMAT_4 = "crossed writes can be lost or come back", "operations/upgrade.md"
    OVERTAKEN = "A node may refuse a write as late if a later one has overtaken it, and either is an overwrite."
    DISJOINT_QUORUMS = "If the quorums of two writes do not overlap, their timestamps decide which is later."
    CLOCK_ERROR = "Writes that are closer together than the error of those clocks can win in either order."
    FORGOTTEN_WINNER = "Nodes forget a key once all that they know of it has expired."
    DELETE_BEFORE_DOUBT = (
        "A delete before that is kept only until the deleted value's TTL is over, and is not written at all if it finds"
        " nothing."
    )
    RETRIED_OVERWRITE = (
        "A retry keeps its timestamp, so A wins. If A's timestamp is more than a minute ahead, B fails as uncertain"
        " instead."
    )
    # Errors and retries
    STALLED_RESPONSE = "A node responds to every request within its timeout."
    # Deletes and expiry
    COLLECTED = "There is no deadline for repairs, because a deletion is forgotten only when every member agrees."
    STRANDED_RETRY = (
        "A key remembers only its last four replaced writes. So when the node reconnects, A reappears as a sibling."
    )
    RESTORED_DIRECTORY = "A restored data directory that goes undetected can bring back a key."
    EXPIRED = "No node returns a value after it has expired"
    SHIFTED_EXPIRY = "A few clock faults can still shorten or lengthen a TTL."
    # The change feed and the gateway
    LOST_LOGS = "A gap needs two hosts whose logs were trimmed, restarted or removed", FEED
    FEWER_LOGS = "A write with a lower w than the cluster's, or a degraded one, is in fewer logs.", FEED
    DELETED_TABLE = "A write with that error may have been visible for the table's last moments", GATEWAY
    STREAM_SWITCH = "A write that overlaps the switch may have no record.", GATEWAY

    def __init__(self, sentence: str, page: str = GUARANTEES) -> None:
        self.sentence, self.page = sentence, page

    @property
    def label(self) -> str:
        """Its name in reports."""
        return self.name.lower().replace("_", "-")


Reasons = dict[Excuse, int]  # for each excuse, the set of writes to which it applies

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


def for_lower_quorum(sim: SimulatedCluster) -> Excuse | None:
    """Excuse a receipt that needs fewer hosts than usual. While members change, fewer may serve a partition."""
    return Excuse.FEW_HOSTS if sim.members_change else None


def for_degrading(options: dict[str, object]) -> Excuse | None:
    """Excuse a degraded receipt for a request with these *options*."""
    return Excuse.DEGRADED if options.get("degrade") else None


def for_missing_copies(sim: SimulatedCluster, history: KeyHistory, write: Write) -> Excuse | None:
    """Excuse that fewer disks have a write than its receipt says, by the time that the receipt arrives."""
    if sim.lost_data_ns >= write.started_ns:
        return Excuse.LOST_DISK
    is_slow = history.now - write.started_ns > REST_NS
    if is_slow and write.bit & (history.deleted() | union(for_expiry(history, history.now))):
        return Excuse.COLLECTED
    return None


def for_missing_hints(sim: SimulatedCluster) -> Excuse | None:
    """Excuse that only the fallbacks' copies are missing.

    A hint for a node that has gone is delivered to its successors, which the receipt may have counted already.
    """
    return Excuse.MOVED_HINT if sim.members_change else None


def for_lost_state(sim: SimulatedCluster) -> Excuse | None:
    """Excuse what relies on synced data, as Paxos and the feed do, once a snapshot has passed for a power cut."""
    return Excuse.RESTORED_DIRECTORY if sim.votes_lost else None


def for_lost_tail(sim: SimulatedCluster) -> Excuse | None:
    """Excuse stale data once a replica has lost acknowledged writes, and has kept its seats."""
    return for_lost_state(sim) or (Excuse.LOST_TAIL if sim.tails_lost else None)


def for_hiding_response(sim: SimulatedCluster, end: End) -> Excuse | None:
    """Keep a response from the client at *end* if it comes from a removed node that cannot know of its removal.

    That node reaches no member, and had never been told when it accepted the connection.
    """
    process = end.far.owner
    if not isinstance(process, Process) or not _is_removed(sim, process.host) or end.far in process.accepted_when_told:
        return None
    members = {host.id for host in sim.hosts}
    return None if any(peer.id in members for peer in process.node.cluster.linked_peers()) else Excuse.UNTOLD_REMOVAL


def for_withholding_write(sim: SimulatedCluster, process: object) -> Excuse | None:
    """Keep a write with W=1 from a *process* that may leave its only copy on a removed node, and cannot know better.

    It is that node, or is linked to it. Neither the node nor a member that is linked to it has heard of the removal.
    """
    if not isinstance(process, Process):
        return None
    for removed in sim.every_host:
        if not _is_removed(sim, removed) or not removed.up or removed.running.started_when_told:
            continue
        linked = {peer.id for peer in removed.node.cluster.linked_peers()}
        companions = [host for host in sim.running if host.id in linked]
        entries = [host.node.cluster.membership.entries.get(removed.id) for host in companions]
        if process.host in (removed, *companions) and all(entry is None or entry.member for entry in entries):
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
    if network.lag_ns or sim.slowed_ns >= asked_ns or network.troubled_since(end, asked_ns):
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
    return Excuse.SLOPPY_READ if fallbacks or flags & NOT_BY_REPLICAS or not is_enough else for_lost_tail(sim)


def is_strict(sim: SimulatedCluster, op: Op, receipt: list[int]) -> bool:
    """Whether a response rests on so many seats that any read quorum meets any write quorum."""
    return for_weak_quorum(sim, op, receipt) is None


def for_stale_read(history: KeyHistory, began_ns: int, *, strict: bool) -> Excuse | None:
    """Excuse a read that does not reflect an earlier strict write."""
    if not strict:
        return Excuse.LOST_TAIL if history.has_lost_tail else Excuse.SLOPPY_READ
    return Excuse.LOST_DISK if began_ns <= history.drifted_ns else None


# ---- concurrent writes


def for_absence(history: KeyHistory, missing: int, seen: int, now_ns: int, since_ns: int | None) -> Reasons:
    """Say why the writes in the set *missing* may be gone.

    *seen* is the set of writes that are shown or deleted, with those that they have seen. *since_ns* says which touches
    count, as for `Write.was_extended`.
    """
    expired = for_expiry(history, now_ns, since_ns)
    reasons: Reasons = defaultdict(int, {Excuse.EXPIRED: expired[Excuse.EXPIRED]})
    _add_losers(history, missing, seen, reasons)
    if missing & ~union(reasons):  # rarer excuses come later, so that they count only where they are needed
        reasons |= expired
        _add_losers(history, missing, seen, reasons)
    if missing & ~union(reasons):
        crossed = (write for write in history.writes if for_crossing(history, write))
        reasons[Excuse.CROSSED_IN_FORMAT_4] |= and_seen(crossed)
        _add_losers(history, missing, seen, reasons)
    return reasons


def _add_losers(history: KeyHistory, missing: int, seen: int, reasons: Reasons) -> None:
    """Add the writes that may have lost to an overwrite, and those that they have seen, until none is *missing*.

    An overwrite explains a loss only if it is accounted for itself: it is in the set *seen*, or has a reason to be
    gone. So two concurrent overwrites do not excuse each other's absence.
    """
    known, calm = seen | union(reasons), history.clocks.is_calm()
    writes = [write for write in reversed(history.writes) if write.took_effect]
    unused = [write for write in writes if write.overwrite]
    while missing & ~known and (winner := next((write for write in unused if write.bit & known), None)):
        unused.remove(winner)
        for write in writes:
            if not write.bit & known and (excuse := _for_losing(history, write, winner, calm=calm)):
                reasons[excuse] |= (write.bit | write.seen) & ~known
                known |= write.bit | write.seen


def _for_losing(history: KeyHistory, write: Write, overwrite: Write, *, calm: bool) -> Excuse | None:
    """Excuse that *write* has lost to any copy of *overwrite*, which may have been resent or have failed."""
    if calm and write.started_ns > overwrite.stored_ns > 0 and write.sent > overwrite.stored_time:
        return None
    return _for_ranking_below(history, write, overwrite, write.follows | write.met, calm=calm)


def _for_ranking_below(history: KeyHistory, write: Write, other: Write, met: int, *, calm: bool) -> Excuse | None:
    """Excuse that *write* counts as earlier than *other*. Its quorum has overlapped with those of the set *met*."""
    if calm and write.is_stamped_after(other):
        return None
    if not (write.acked_ns and other.acked_ns <= write.started_ns and other.is_over):
        return Excuse.OVERWRITTEN
    return for_beaten_retry(history, write, other) if met & other.bit else Excuse.DISJOINT_QUORUMS


def for_ignored_timestamps(history: KeyHistory) -> Excuse | None:
    """Excuse an order that contradicts the clients' timestamps, once the times of the nodes have been far apart."""
    return None if history.clocks.is_calm() else Excuse.CLOCK_ERROR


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
    return for_beaten_retry(history, loser, winner) or for_crossing(history, winner) or for_crossing(history, loser)


def for_late_arrival(history: KeyHistory, shown: Write, later: Write, now_ns: int) -> Excuse | None:
    """Excuse that a sloppy write is *shown*, if a *later* overwrite may have expired before the two met."""
    if not shown.bit & history.strict and later.bit & union(for_absence(history, later.bit, 0, now_ns, 0)):
        return Excuse.FORGOTTEN_WINNER
    return None


def for_crossing(history: KeyHistory, write: Write) -> Excuse | None:
    """Excuse the loss or return of a write that was in flight together with another, before the switch to format 5.

    An overwrite of the key must have begun by then, since format 4 moves a write to another rank only because of one.
    """
    first = next((one for one in history.writes if one.overwrite and one.took_effect), None)
    if first is None or not write.took_effect:
        return None
    for other in history.writes:
        if (write.before_format_5 or other.before_format_5) and other is not write and other.took_effect:
            are_concurrent = not (write.precedes(other) or other.precedes(write))
            if are_concurrent and not (write.precedes(first) and other.precedes(first)):
                return Excuse.CROSSED_IN_FORMAT_4
    return None


def for_late_refusals(sim: SimulatedCluster, host: Host, count: int) -> Excuse | None:
    """Excuse that a healthy node has responded with ``late`` so often.

    Only writes that it can have refused count: it is their replica or was sent them, and their first attempt has not
    succeeded. Each may be refused once for each write of its key that has overtaken it.
    """
    allowed, own = 0, bytes(host.node.cluster.view.own)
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
    calm = history.clocks.is_calm()
    for write in history.writes:
        if excuse := _for_ranking_below(history, delete, write, delete.follows, calm=calm):
            reasons[excuse] |= write.bit
    return reasons


def for_surviving_empty_delete(history: KeyHistory, reading: Reading, *, unasked: int, strict: bool) -> Reasons:
    """Say which writes may survive a delete that has just written nothing, since its *reading* found nothing.

    It can miss a value that came just before a partition was noticed, or whose W was no more than the *unasked*
    replicas. A value that it missed because of an expiry may return, as after any expiry.
    """
    began_ns = reading.started_ns
    earlier = over_before(history.writes, began_ns)
    missable = earlier & ~reading.must if strict else earlier
    reasons = {
        Excuse.SLOPPY_READ: sum(write.bit for write in history.writes if write.quorum <= unasked),
        Excuse.DELETE_BEFORE_DOUBT: missable & ~over_before(history.writes, began_ns - NOTICE_NS),
        Excuse.LOST_DISK: missable if history.has_lost else 0,
    }
    expired = for_expiry(history, history.now, began_ns)
    _add_losers(history, earlier & ~union(reasons), 0, expired)
    return reasons | {Excuse.FORGOTTEN_WINNER: union(expired)}


def for_undone_delete(history: KeyHistory, deletion: Deletion) -> Reasons:
    """Say which earlier writes may be shown after a delete, given the faults that have followed it."""
    reasons: Reasons = defaultdict(int, deletion.spared)
    if history.has_lost or history.tail_lost_ns >= deletion.ended_ns:
        reasons[Excuse.LOST_DISK] |= deletion.borrowed
    if not deletion.strict and not history.clocks.is_calm():  # a leap of the clocks ends the TTL of its tombstone
        reasons[Excuse.DELETE_BEFORE_DOUBT] |= deletion.earlier
    return reasons


def for_expiry(history: KeyHistory, now_ns: int, since_ns: int | None = 0) -> Reasons:
    """Say which writes may have expired for some node. The writes that these have seen are gone with them.

    *since_ns* says which touches count, as for `Write.was_extended`.
    """
    history.clocks.refresh()
    latest_ns = now_ns + history.clocks.highest()
    reasons: Reasons = defaultdict(int)
    for write in history.writes:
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
    if any(other.took_effect and other.replaces(write) and not other.seen & write.bit for other in history.writes):
        return Excuse.WRITE_BEATS_TOUCH
    return for_lost_touch(history)


def for_lost_touch(history: KeyHistory) -> Excuse | None:
    """Excuse an expiry that a touch has replaced. Faults spare the last copy of a version, but not that of a touch."""
    return Excuse.LOST_DISK if history.has_lost else None


def for_return(history: KeyHistory, write: Write) -> Excuse | None:
    """Excuse that a write is shown after it was replaced or deleted."""
    return _for_outlasting(history, write) or for_crossing(history, write)


def _for_outlasting(history: KeyHistory, write: Write) -> Excuse | None:
    """Excuse a value that a touch may have extended while other nodes replaced it, and then forgot the expired key."""
    replacements = [other for other in history.writes if other.acked_ns and other.replaces(write)]
    if not (write.touched and replacements):
        return None
    calm, latest_ns = history.clocks.is_calm(), history.now + history.clocks.highest()
    have_expired = all(
        not calm if one.value is None else _for_expiry_of(history, one, latest_ns, 0) for one in (write, *replacements)
    )
    return Excuse.FORGOTTEN_WINNER if have_expired else None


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


def expiry_horizon(time: int) -> int:
    """Return the timestamp up to which values may have expired in only one of a cluster and its copy."""
    return time + from_ms(SOON_MS)


def for_differing_copy(expiries: list[int], time: int) -> Excuse | None:
    """Excuse that values with these *expiries* are in only one of a cluster and its copy. 0 means no expiry."""
    return Excuse.SHIFTED_EXPIRY if all(0 < expiry <= expiry_horizon(time) for expiry in expiries) else None


def for_other_atomic_values(history: AtomicHistory, value: bytes | None, expiry: int) -> dict[bytes | None, Excuse]:
    """Say what else the source of a copy with *value* may have had, since a TTL can end sooner in either cluster."""
    if value is None:
        return {one.value: Excuse.SHIFTED_EXPIRY for one in history.operations if one.ttl_ns}
    return {None: Excuse.SHIFTED_EXPIRY} if expiry else {}


def for_uncopied_sloppy_writes(sim: SimulatedCluster) -> Excuse | None:
    """Excuse that a mirror has copied only the strict writes, if clients choose quorums of their own."""
    return Excuse.FEWER_LOGS if sim.options.habits.odd_quorum else None


def for_gap(sim: SimulatedCluster, named: list[str], lost: set[str], quorum: int) -> Excuse | None:
    """Excuse a gap in the feed if it has *named* a *quorum* of hosts, all of which have *lost* a log."""
    return Excuse.LOST_LOGS if set(named) <= lost and len(named) >= quorum else for_lost_state(sim)


def for_extra_copy(*, table_is_deleted: bool) -> Excuse | None:
    """Let an unanswered copy of a gateway's request count by itself, in a table that takes its retry records along."""
    return Excuse.DELETED_TABLE if table_is_deleted else None


def for_missing_record(write: tuple[int, int], stream: tuple[int, int]) -> Excuse | None:
    """Excuse that a stream lacks the record of a write. Each is given by when it began and ended."""
    return None if stream[0] < write[0] and write[1] < stream[1] else Excuse.STREAM_SWITCH
