"""A write in the history of a key, and what is known of its order among the others.

A delete without a context is an overwrite. Writes are compared by the timestamps that their clients have sent and been
told, and by the true order of their acknowledgements. The simulator also sees when each copy of a write reaches a disk,
and what that node's clock shows then. Nothing here looks at the ranks that nodes have given the writes.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from dynafast._ext.data.record import name_of

Dot = tuple[int, int]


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
    rank: int = 0  # the option ``rank`` with which it was sent after such a refusal
    sent_to: list[str] = field(default_factory=list)  # the address of each attempt
    told: int = 0  # the latest time that its client or a system clock had at the acknowledgement
    resent: bool = False
    quorum: int = 0  # the W that its client asked for
    region: int = 0  # that of its client
    responded: int = 0  # how many replicas its receipt has counted
    copies: set[tuple[Dot, str]] = field(default_factory=set)  # see `KeyHistory.stored`
    stored_ns: int = 0  # when the last of these took effect; 0: none has
    stored_time: int = 0  # the latest timestamp by which they can be ordered
    named: bool = False  # whether a node has listed it in a context
    follows: int = 0  # the set of writes that were acknowledged before it began, by a quorum that meets its own
    met: int = 0  # the set of overwrites that a replica had stored before it took this write, while that was in flight
    touched: bool = False  # whether a client has begun to change its expiry
    earliest_ns: int = 0  # the earliest expiry that any touch has asked for
    touched_ns: dict[int, int] = field(default_factory=dict)  # expiry -> when a client first began to replace it
    ends: set[int] = field(default_factory=set)  # the expiries with which it has been stored
    extended: dict[int, tuple[int, bool]] = field(default_factory=dict)  # expiry -> when a touch ended it, if strictly
    bit: int = field(init=False)  # the set that holds this write alone

    def __post_init__(self) -> None:
        self.bit = 1 << self.index

    @property
    def took_effect(self) -> bool:
        """Whether a node has stored, acknowledged or named it. Any other write excuses nothing."""
        return bool(self.stored_ns or self.dots or self.named)

    @property
    def stamp(self) -> int:
        """The earliest timestamp by which nodes can have ordered it."""
        return max(self.sent, self.rank)

    @property
    def is_over(self) -> bool:
        """Whether it was acknowledged, and no copy of it can take effect later."""
        return bool(self.acked_ns) and not self.resent and all(actor != name_of(self.id) for actor, _ in self.dots)

    def precedes(self, other: Write) -> bool:
        """Whether it was over when another write began."""
        return self.acked_ns <= other.started_ns and self.is_over

    def is_stamped_after(self, other: Write) -> bool:
        """Whether it was sent with a later timestamp than any that another write can have."""
        return self.sent > other.told > 0 and other.is_over

    def was_extended(self, end: int, since_ns: int | None) -> bool:
        """Whether a touch has replaced the expiry *end*, strictly and before *since_ns*; None: in any way."""
        acked_ns, strict = self.extended.get(end, (0, False))
        return bool(acked_ns) and (since_ns is None or (strict and acked_ns < since_ns))

    def replaces(self, other: Write) -> bool:
        """Whether this write has seen another one, or its context covers it: contexts cover expired values unshown."""
        return bool(self.seen & other.bit) or any(self.covers.get(actor, 0) >= count for actor, count in other.dots)


@dataclass(slots=True)
class Deletion:
    """A delete without a context that has succeeded.

    Attributes:
        ended_ns: when it returned.
        earlier: the set of writes that were over when it began.
        spared: the excuses that some of them had by then for surviving it.
        strict: whether later strict reads must reflect it. Otherwise only the converged replicas must.
        tombstone: its write.
    """

    ended_ns: int
    earlier: int
    spared: dict[Any, int]
    strict: bool
    tombstone: Write


def over_before(writes: Iterable[Write], time_ns: int) -> int:
    """Return the set of writes that were acknowledged before a time, and of which no copy can take effect later."""
    return sum(write.bit for write in writes if write.acked_ns < time_ns and write.is_over)


def and_seen(writes: Iterable[Write]) -> int:
    """Return the set of these writes, and of all that they have seen."""
    result = 0
    for write in writes:
        result |= write.bit | write.seen
    return result


def unreplaced(writes: list[Write]) -> list[Write]:
    """Return those of the writes that no other one replaces."""
    seen = 0
    for write in writes:
        seen |= write.seen
    rest = [write for write in writes if not write.bit & seen]
    return [write for write in rest if not any(other.replaces(write) for other in writes if other is not write)]
