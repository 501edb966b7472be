"""The role of a cluster: primary, or standby of another one. Nodes store it, and mirrors and operators change it.

Roles are ordered, so nodes converge on the highest one, whatever the order in which they hear of them. The role also
holds the mirror's checkpoint. Any earlier checkpoint is safe to resume from, since the feed repeats what it delivered.
"""

from enum import IntEnum
from typing import Any, NamedTuple, Self

from dynafast.errors import PeerProtocolError
from dynafast.protocol import is_uint

CURSOR_MAX = 1024 * 1024


class Phase(IntEnum):
    """The phases of a term, in order. So a promotion wins over a mirror that starts at the same time."""

    STANDBY = 0  # only the mirror with the current generation may write
    PROMOTING = 1  # only the connections of ``dynafast promote`` may write
    PRIMARY = 2


class ClusterRole(NamedTuple):
    """What all nodes of a cluster store of its role.

    Attributes:
        term: how often the cluster has become a standby.
        phase: a `Phase`.
        generation: how often a mirror has started in this term; 0 unless the phase is `Phase.STANDBY`.
        nonce: tells apart two mirrors that ask for the same generation. A node keeps the first one that it hears of.
            A demotion has generation 0, and the id of the `owner` as its nonce.
        sequence: numbers the checkpoints of a generation.
        source: the id of the cluster that is copied; empty: no mirror has started in this term.
        cursor: where the source's feed continues; empty: everything must be copied.
        complete: false from the start of a full copy until its end.
        swept: whether all replicas have been searched for stale keys since the last full copy.
        synced: a timestamp of this cluster. It has every write that the source had acknowledged by then.
        horizon: a timestamp of the source, not below any that has been copied.
        losses: how often the source had accepted a loss of data when the first mirror of this term started.
        own_losses: how often this cluster had accepted one when the last full copy began.
    """

    term: int = 0
    phase: int = Phase.PRIMARY.value
    generation: int = 0
    nonce: bytes = b""
    sequence: int = 0
    source: bytes = b""
    cursor: bytes = b""
    complete: bool = True
    swept: bool = True
    synced: int = 0
    horizon: int = 0
    losses: int = 0
    own_losses: int = 0

    @property
    def rank(self) -> tuple[int, int, int]:
        """What orders roles. Checkpoints do not change it."""
        return self.term, self.phase, self.generation

    @property
    def owner(self) -> bytes:
        """The id of the only cluster whose mirror may replace this one's data; empty: there is none."""
        return (self.source or self.nonce) if self.phase == Phase.STANDBY else b""

    def holds(self, other: ClusterRole) -> bool:
        """Whether this is *other*, or another checkpoint of it."""
        return self.rank == other.rank and self.nonce == other.nonce

    def merge(self, other: ClusterRole) -> ClusterRole:
        """Return the higher of two roles, with the higher horizon and losses of its term."""
        is_newer = other.sequence > self.sequence if self.holds(other) else other.rank > self.rank
        winner = other if is_newer else self
        if self.term != other.term:
            return winner
        return winner._replace(horizon=max(self.horizon, other.horizon), losses=max(self.losses, other.losses))

    def for_full_copy(self) -> ClusterRole:
        """Return the role with a checkpoint that vouches for no key."""
        return self._replace(cursor=b"", complete=False, swept=False)

    def after_losses(self, own_losses: int) -> ClusterRole:
        """Return what holds once this cluster has accepted so many losses: a checkpoint from before one is void."""
        if own_losses <= self.own_losses:
            return self
        return (self.for_full_copy() if self.source else self)._replace(own_losses=own_losses)

    @classmethod
    def from_wire(cls, fields: object) -> Self:
        """Return the role in a map of ``_asdict``. Unknown fields are ignored. Raises PeerProtocolError."""
        # A role that release 0.5.0 has stored has no losses.
        given: dict[str, Any] = {"losses": 0, "own_losses": 0} | fields if isinstance(fields, dict) else {}
        if all(_is_like(given.get(name), one) for name, one in cls()._asdict().items()):
            role = cls(*(given[name] for name in cls._fields))
            if role.phase <= Phase.PRIMARY:
                return role
        raise PeerProtocolError("the role of a cluster is malformed")


def _is_like(value: object, default: object) -> bool:
    if isinstance(value, bytes):
        return isinstance(default, bytes) and len(value) <= CURSOR_MAX
    return isinstance(value, bool) if isinstance(default, bool) else default.__class__ is int and _is_time(value)


def _is_time(value: object) -> bool:
    return is_uint(value) and value < 2**62
