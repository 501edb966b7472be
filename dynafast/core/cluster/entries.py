"""The members of the cluster, as far as this node has heard: one entry per node, merged by gossip.

Source: Dynamo (SOSP 2007), section 4.8. Only the node itself writes its entry, except that others may mark it as
removed. So (generation, version) orders the entries of one node, and the merge is commutative, associative and
idempotent. This order cannot tell which of two starts of a node runs on an old copy of its data directory. `Start` can.

May not: read a clock, send anything, or decide anything about data.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field, replace
from typing import Self, TypeGuard

from xxhash import xxh3_64_intdigest

from dynafast._ext.codec import dumps
from dynafast.errors import PeerProtocolError
from dynafast.protocol import GONE, Status
from dynafast.protocol.messages import EARLIER_MAX, NODE_ID_SIZE, Earlier, EntryFields, Heir, StartFields, Term, decode

INCARNATION_SIZE = 8

# The generation of a node that was removed although it may have had the only copy of some records. No start reaches
# it, so such a removal wins over any other.
LOSS_GENERATION = 2**62

# The version of a start's first entry. Release 0.6.0 begins each start at 1, and never gets this far. So an entry
# shows which release has written it, even if a node of 0.6.0 has passed it on, which would drop a field of its own.
FIRST_VERSION = 2**62 + 1

Digest = tuple[int, int]  # generation, version


def is_node_id(value: object) -> TypeGuard[bytes]:
    """Whether *value* can be the id of a node."""
    return isinstance(value, bytes) and len(value) == NODE_ID_SIZE


def _checked_incarnation(start: StartFields) -> bytes:
    """Return the incarnation of a start. It is empty if that was written before nodes had incarnations."""
    incarnation = start.get("incarnation", b"")
    if len(incarnation) not in (0, INCARNATION_SIZE):
        raise PeerProtocolError(f"malformed start of a node: an incarnation has {INCARNATION_SIZE} bytes")
    return incarnation


@dataclass(frozen=True, slots=True, kw_only=True)
class Start:
    """One start of a node, with the earlier starts that its data directory has seen, the oldest first.

    Two copies of one data directory have the same past until both are started. From then on each copy has an
    incarnation that the other has never heard of.
    """

    generation: int
    version: int
    incarnation: bytes
    earlier: tuple[Earlier, ...]

    @classmethod
    def from_wire(cls, fields: object, version: int) -> Self:
        """Return the start that the fields of a HELLO describe. Raises PeerProtocolError."""
        start = decode(fields, StartFields, "start of a node")
        incarnation = _checked_incarnation(start)
        earlier = start.get("earlier", ())
        return cls(generation=start["generation"], version=version, incarnation=incarnation, earlier=earlier)

    def to_wire(self) -> dict[str, object]:
        """Return the fields that describe a start in entries and HELLOs."""
        return {
            "generation": self.generation,
            "incarnation": self.incarnation,
            "earlier": [list(start) for start in self.earlier],
        }

    def began_with(self, known: Start) -> bool:
        """Return whether this start began with a data directory that had all of *known*, so that nothing was lost."""
        for start in self.earlier:
            if start.incarnation == known.incarnation:
                return (known.generation, known.version) <= (start.generation, start.version)
        return len(self.earlier) == EARLIER_MAX and known.generation < self.earlier[0].generation

    def is_after(self, other: Start) -> bool:
        """Return whether this start came after *other*, on the same data directory or on a copy of it."""
        return any(start.incarnation == other.incarnation for start in self.earlier)

    def may_speak(self, known: Start) -> bool:
        """Return whether this start may speak for its node, given that other nodes know the start *known*.

        If it may not, its data directory is an old copy.
        """
        if self.incarnation == known.incarnation or known.is_after(self):
            # If *known* is a later start, it ran on a copy of the data directory while this start kept running. This
            # start has then raised its generation above that of the copy (`Incarnations.hear`).
            return self.generation >= known.generation
        return self.began_with(known)


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry:
    """What one node says of itself.

    Attributes:
        id: 8 bytes.
        address: where the node takes connections, ``HOST:PORT``.
        generation: grows with every start of the node. See also `LOSS_GENERATION`.
        version: counts changes and milestones since that start (`dynafast.core.cluster.versions`).
            It begins at `FIRST_VERSION`.
        seats: the seats that the node serves or has given away, as `dynafast.core.cluster.seats.pack` writes them.
        incarnation: 8 random bytes, drawn at every start.
        earlier: the starts before this one, as the data directory had them.
        follows: the ids of the nodes with the name of this node's host that had gone when this node came to the host.
            None: unknown. A copy that was stored before release 0.5.0 lacks this field, so comparisons ignore it.
        heir: who has taken the feed's log of a node that has left (`dynafast.core.feed.heirs`). A copy that release
            0.5.0 has stored lacks this field, so comparisons ignore it too.
        term: the last in which the node has stood in for the primary region (`dynafast.core.feed.sources`).
        kernel: identifies the kernel on which this start runs (`dynafast.core.membership.shared_addresses`).
            Empty: unknown. Release 0.6.0 drops this field, so comparisons ignore it.
    """

    id: bytes
    name: str
    address: str
    weight: int
    zone: str
    host: str
    status: Status
    generation: int
    version: int
    seats: bytes = b""
    incarnation: bytes = b""
    earlier: tuple[Earlier, ...] = ()
    follows: tuple[bytes, ...] | None = field(default=None, compare=False)
    heir: Heir | None = field(default=None, compare=False)
    term: Term | None = None
    kernel: bytes = field(default=b"", compare=False)

    @property
    def start(self) -> Start:
        """The start of the node that wrote this entry."""
        return Start(
            generation=self.generation, version=self.version, incarnation=self.incarnation, earlier=self.earlier
        )

    @property
    def digest(self) -> Digest:
        """(generation, version), which orders the entries of one node."""
        return (self.generation, self.version)

    @property
    def member(self) -> bool:
        """Whether the node belongs to the cluster: it has neither left nor been removed."""
        return self.status not in GONE

    @property
    def is_of_0_6(self) -> bool:
        """Whether the node's last start ran release 0.6.0, or an earlier one."""
        return self.version < FIRST_VERSION

    @property
    def has_joined(self) -> bool:
        """Whether the node has got a seat, or has become ready without one."""
        return self.status is not Status.JOINING or bool(self.seats)

    def to_wire(self) -> dict[str, object]:
        """Return the map that is sent to other nodes and stored."""
        fields: dict[str, object] = {
            "id": self.id,
            "name": self.name,
            "address": self.address,
            "weight": self.weight,
            "zone": self.zone,
            "host": self.host,
            "status": self.status.value,
            "generation": self.generation,
            "version": self.version,
            "seats": self.seats,
            "incarnation": self.incarnation,
            "earlier": [list(start) for start in self.earlier],
        }
        if self.follows is not None:
            fields["follows"] = list(self.follows)
        if self.heir is not None:
            fields["heir"] = list(self.heir)
        if self.term is not None:
            fields["term"] = list(self.term)
        if self.kernel:
            fields["kernel"] = self.kernel
        return fields

    @classmethod
    def from_wire(cls, fields: object) -> Self:
        """Return the entry in a map of `to_wire`. Raises PeerProtocolError."""
        entry = decode(fields, EntryFields, "member entry")
        _checked_incarnation(entry)
        return cls(**entry)


def joined(members: Collection[Entry]) -> list[Entry]:
    """Return those of some *members* that have joined, among which witnesses and hosts are counted.

    A node that has not joined may never do so, and must not outvote those that have the data. Leaving it out is safe,
    since it looks like a node that is admitted a moment later. If none of the members has joined, all of them count.
    """
    return [entry for entry in members if entry.has_joined] or list(members)


def started_again(last: Entry, incarnation: bytes, **changes: object) -> Entry:
    """Return the first entry of a new start of a node.

    Args:
        last: the entry of the previous start, from the data directory.
        incarnation: 8 random bytes.
        changes: fields that differ from *last*, in the form of `Entry.to_wire`.

    Raises:
        PeerProtocolError: a change is of the wrong type.
    """
    earlier = [*last.earlier, Earlier(last.generation, last.version, last.incarnation)][-EARLIER_MAX:]
    generation = last.generation + 1
    start = Start(generation=generation, version=FIRST_VERSION, incarnation=incarnation, earlier=tuple(earlier))
    return Entry.from_wire({**last.to_wire(), **changes, "version": start.version, **start.to_wire()})


def arrived_at_host(entry: Entry, others: Iterable[Entry]) -> Entry:
    """Return the entry of a node that is new on its host, with the former nodes that it `Entry.follows`.

    A node with the name of its host needs no such list, since that name means the node itself.
    """
    if entry.name == entry.host:
        return replace(entry, follows=None)
    gone = sorted(other.id for other in others if other.name == entry.host and not other.member)
    return replace(entry, follows=tuple(gone))


def later(ours: Entry, theirs: Entry) -> Entry:
    """Return the entry that wins a merge.

    A removed entry always wins. Otherwise the higher (generation, version) wins, and then the larger encoding.
    """
    if (ours.status is Status.REMOVED) != (theirs.status is Status.REMOVED):
        return ours if ours.status is Status.REMOVED else theirs
    if ours.digest != theirs.digest:
        return ours if ours.digest > theirs.digest else theirs
    return max(ours, theirs, key=lambda entry: dumps(entry.to_wire()))


def _replaces(entry: Entry, known: Entry) -> bool:
    return Status.REMOVED in (entry.status, known.status) or entry.start.may_speak(known.start)


def _hash_of(entry: Entry) -> int:
    """Hash what tells two entries apart.

    The digest is not enough: a removal does not change it, and two copies of a node can reach the same digest.
    """
    return xxh3_64_intdigest(dumps([entry.id, *entry.digest, entry.status.value, entry.incarnation]))


class Membership:
    """The entries that this node knows.

    Attributes:
        entries: by node id.
        hash: the XOR of the hashes of all entries. Nodes with the same one have nothing to tell each other.
        removed_hash: the same for the entries of removed nodes alone.
        losses: how many of those have the `LOSS_GENERATION`.
    """

    def __init__(self, entries: Iterable[Entry] = ()) -> None:
        self.entries: dict[bytes, Entry] = {}
        self.hash = self.removed_hash = 0
        self.losses = 0
        self.merge(entries)

    def merge(self, entries: Iterable[Entry]) -> list[Entry]:
        """Merge *entries* into those known; return the ones that were news.

        An entry from an old copy of a node's data directory never replaces an entry that the copy lacks. Members need
        the latter to tell the copy that it is old (`dynafast.core.membership.incarnations`).
        """
        news: list[Entry] = []
        for entry in entries:
            known = self.entries.get(entry.id)
            if known is None or (later(known, entry) is entry and entry != known and _replaces(entry, known)):
                self.entries[entry.id] = entry
                news.append(entry)
                self._toggle(entry)
                self.losses += entry.generation == LOSS_GENERATION
                if known is not None:
                    self._toggle(known)
                    self.losses -= known.generation == LOSS_GENERATION
        return news

    def _toggle(self, entry: Entry) -> None:
        """Add an entry to the hashes, or take it out again."""
        hashed = _hash_of(entry)
        self.hash ^= hashed
        if entry.status is Status.REMOVED:
            self.removed_hash ^= hashed

    def is_member(self, id: bytes) -> bool:
        """Whether a node is known, and has neither left nor been removed."""
        return id in self.entries and self.entries[id].member

    def members(self) -> list[Entry]:
        """Return the entries of members, sorted by id, so that every node has the same order."""
        return [entry for id in sorted(self.entries) if (entry := self.entries[id]).status not in GONE]

    def removals(self) -> list[bytes]:
        """Return the ids of all removed nodes that this node has heard of. GIVE, REMIND and CLAIM carry them."""
        return [id for id, entry in sorted(self.entries.items()) if entry.status is Status.REMOVED]

    def digests(self) -> list[tuple[bytes, int, int]]:
        """Return the id, the generation and the version of each entry, with which a gossip exchange begins."""
        return [(id, *self.entries[id].digest) for id in sorted(self.entries)]

    def compare(
        self, digests: Iterable[tuple[bytes, int, int]], removed_hash: object = None
    ) -> tuple[list[Entry], list[bytes]]:
        """Return the entries that the sender of *digests* may lack, and the ids of those that this node lacks.

        A removal does not change a digest. So the returned entries include all removed ones, unless the sender has the
        same *removed_hash*.
        """
        theirs = {id: (generation, version) for id, generation, version in digests}
        removals_differ = removed_hash != self.removed_hash
        send = [
            entry
            for id, entry in sorted(self.entries.items())
            if id not in theirs or entry.digest > theirs[id] or (removals_differ and entry.status is Status.REMOVED)
        ]
        want = [
            id for id, digest in sorted(theirs.items()) if id not in self.entries or digest > self.entries[id].digest
        ]
        return send, want
