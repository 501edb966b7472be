"""A write in the history of a key, and last write wins: which writes an overwrite must hide, and which it may hide.

A delete without a context is an overwrite. Writes are compared by the timestamps that their clients have sent and been
told, and by the true order of their acknowledgements. The simulator also sees when each copy of a write reaches a disk,
and what that node's clock shows then. Nothing here looks at the ranks that nodes have given the writes.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import permutations

from dynafast._ext.data.record import name_of
from dynafast.sim.machines.world import SECOND

Dot = tuple[int, int]

NOTICE_NS = 3 * SECOND  # how long nodes may take to notice a partition


@dataclass(slots=True, eq=False)
class Write:
    """One put or delete."""

    index: int
    id: bytes
    value: bytes | None  # None: a delete
    covers: dict[int, int]  # what the context that was sent with it covers: actor -> counter
    seen: int  # the set of writes that it has seen, directly or through others
    started_ns: int
    overwrite: bool
    acked_ns: int = 0
    dots: list[Dot] = field(default_factory=list)
    time: int = 0
    outcome: str = "under way"
    unsure: bool = False  # its outcome is unknown: it may have dots that no client was told of
    refused: bool = False  # its client was told that nothing was done
    ttl_ns: int = 0  # the time to live that its client gave it; 0: none
    offset_ns: int = 0  # how far the clock from which that counts was ahead, at least
    end: int = 0  # the hybrid time at which its value ends, once a version has shown it
    sent: int = 0  # the timestamp with which it was first sent; 0: unknown
    first_stamp: int = 0  # the same, but a refusal as ``late`` does not change it
    told: int = 0  # the latest time that its client or a system clock had at the acknowledgement
    resent: bool = False
    quorum: int = 0  # the W that its client asked for
    copies: set[tuple[Dot, str]] = field(default_factory=set)  # see `KeyHistory.stored`
    stored_ns: int = 0  # when the last of these took effect; 0: none has
    stored_time: int = 0  # the latest timestamp by which they can be ordered
    named: bool = False  # whether a node has listed it in a context
    follows: int = 0  # the set of writes that were acknowledged before it began, by a quorum that meets its own
    touched: bool = False  # whether a client has begun to change its expiry
    earliest_ns: int = 0  # the earliest expiry that any touch has asked for
    ends: set[int] = field(default_factory=set)  # the expiries with which it has been stored
    extended: dict[int, tuple[int, bool]] = field(default_factory=dict)  # expiry -> when a touch ended it, if strictly
    bit: int = field(init=False)  # the set that holds this write alone

    def __post_init__(self) -> None:
        self.bit = 1 << self.index

    @property
    def took_effect(self) -> bool:
        """Whether a node has stored, acknowledged or named it. Any other write excuses nothing."""
        return bool(self.stored_ns or self.dots or self.named)

    def replaces(self, other: "Write") -> bool:
        """Whether this write has seen another one, or its context covers it: contexts cover expired values unshown."""
        return bool(self.seen & other.bit) or any(self.covers.get(actor, 0) >= count for actor, count in other.dots)


@dataclass(slots=True)
class Deletion:
    """A delete without a context that has succeeded, whether or not it wrote a tombstone.

    Attributes:
        ended_ns: when it returned.
        removed: the set of writes that must be gone once the replicas have converged.
        at_once: those of them that no later strict read may show.
        borrowed: those for which it relied on the tombstone of another delete, which may not be synced.
    """

    ended_ns: int
    removed: int
    at_once: int
    borrowed: int = 0


def _is_over(write: Write) -> bool:
    """Whether a write was acknowledged, and no copy of it can take effect later."""
    return bool(write.acked_ns) and not write.resent and all(actor != name_of(write.id) for actor, _ in write.dots)


def _is_later(one: Write, other: Write) -> bool:
    """Whether *one* was sent with a later timestamp than any that *other* can have."""
    return _is_over(other) and one.sent > other.told > 0


def over_before(writes: Iterable[Write], time_ns: int) -> int:
    """Return the set of writes that were acknowledged before a time, and of which no copy can take effect later."""
    return sum(write.bit for write in writes if write.acked_ns < time_ns and _is_over(write))


def may_lose_by_timestamp(write: Write, writes: Iterable[Write]) -> bool:
    """Whether *write* was retried, and so kept a timestamp that may be below that of an earlier write."""
    return write.resent and any(0 < other.acked_ns < write.started_ns and other.told >= write.sent for other in writes)


def may_win_against(started_ns: int, writes: Sequence[Write], strict: int) -> int:
    """Return the set of writes that may be left once the strict overwrite that began at *started_ns* is acknowledged.

    These are that overwrite, and concurrent or later writes. An earlier write that is not in the set *strict* may have
    missed its quorum, so it also counts if its timestamp can be later.
    """
    stamp = max(write.sent for write in writes if write.started_ns == started_ns)
    return sum(
        write.bit
        for write in writes
        if not 0 < write.acked_ns < started_ns or (not write.bit & strict and write.told >= stamp > 0)
    )


def crossings(writes: Sequence[Write]) -> int:
    """Count how often a node may have refused one of a key's writes as ``late``, since another had a later stamp."""
    return sum(
        (write.overwrite or other.overwrite)
        and other.started_ns < write.acked_ns
        and other.sent > write.first_stamp > 0
        for write, other in permutations(writes, 2)
    )


def beaten_by(overwrite: Write, writes: Iterable[Write], *, calm: bool) -> int:
    """Return the set of writes that are certain to lose to an acknowledged *overwrite*."""
    return sum(write.bit for write in writes if _must_win(overwrite, write, calm=calm))


def unexplained(writes: Sequence[Write], missing: int, known: int, *, calm: bool) -> int:
    """Return those of the set *missing* that cannot have lost to an overwrite, directly or with a write that saw them.

    An overwrite explains a loss only if it is accounted for itself: it is in the set *known*, or has lost to one that
    is. So two concurrent overwrites do not excuse each other's absence.

    *calm*: no node's time has been so far ahead that others would not follow it.
    """
    missing &= ~known
    if not missing:
        return 0
    unused = [write for write in writes if write.overwrite and write.took_effect]
    while missing and (winner := next((write for write in reversed(unused) if write.bit & known), None)):
        unused.remove(winner)
        for write in reversed(writes):
            if not write.bit & known and write.took_effect and not _survives(write, winner, calm=calm):
                known |= write.bit | write.seen
        missing &= ~known
    return missing


def _survives(write: Write, overwrite: Write, *, calm: bool) -> bool:
    """Whether *write* is later than every copy of *overwrite* so far, which may have been resent or have failed."""
    if calm and write.started_ns > overwrite.stored_ns > 0 and write.sent > overwrite.stored_time:
        return True
    return _must_win(write, overwrite, calm=calm)


def _must_win(one: Write, other: Write, *, calm: bool) -> bool:
    return (calm and _is_later(one, other)) or _follows(one, other)


def _follows(one: Write, other: Write) -> bool:
    """Whether *one* began after *other* was acknowledged, and their quorums have met."""
    if one.overwrite and one.resent:
        return False  # its node may have had only timestamps to go by
    return bool(one.follows & other.bit) and bool(one.acked_ns) and _is_over(other)


def outdated(writes: Sequence[Write], shown: Iterable[Write], covers: dict[int, int], *, calm: bool) -> str | None:
    """Say why a record with the context *covers* must not show all of *shown*, or return None."""
    values = [write for write in shown if write.value is not None]
    if len(both := {write.index for write in values if write.overwrite}) > 1:
        return f"the overwrites {sorted(both)} are siblings"
    for write in values if calm else ():
        for other in writes[write.index + 1 :]:
            wins = other.overwrite and other.acked_ns and _is_later(other, write)
            if wins and all(covers.get(actor, 0) >= counter for actor, counter in other.dots):
                return f"w{write.index} is shown, although the later overwrite w{other.index} has arrived"
    return None
