"""Seats: which nodes *do* serve a partition, and which seats can change hands.

Each partition has N seats. At most one node at a time serves a seat, its owner. The owner states it as (seat, k), where
k counts the hand-overs. Which nodes *should* serve a partition, its targets, is a function of the members
(`placement`); a seat moves from its owner to a target that has none. Quorums count distinct seats (`Coordinator`). So
if R + W > N, every read quorum has a seat in common with every write quorum, whatever the nodes knew of the members.

May not: write, sync or send anything. This module only computes.
"""

import struct
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from dynafast._ext.data.seat_rows import difference, rows_of, union
from dynafast.core.cluster.entries import Entry
from dynafast.errors import PeerProtocolError
from dynafast.protocol import Status
from dynafast.protocol.limits import SEATS_MAX_COUNT
from dynafast.protocol.messages import SeatRow

_SEAT = struct.Struct(">IBI")
_GIVEN = 0x80  # bit in the byte of the seat's number: the seat was given away, and not yet seen to be taken


SEAT_SIZE = _SEAT.size
SMALL_ENTRY_SEATS = 1024  # an entry with no more seats is cheap enough to be written and sent very often
SEAT_MASKS = range(1, 1 << SEATS_MAX_COUNT)  # the seats that a peer may state, as bits, if it has any
VACANT_K = 1 << 16  # more than the hand-overs that a seat can have had without any remaining node knowing


class Seat(NamedTuple):
    """One seat of one partition. ``k`` grows by one with each hand-over."""

    partition: int
    seat: int
    k: int


class Owner(NamedTuple):
    """The node that serves a seat, according to the member entries."""

    k: int
    node: bytes


class SeatGroup(NamedTuple):
    """The seats that a partition has in one region; without regions, all its seats.

    Attributes:
        seats: their numbers.
        owners: the owner of each that has one, in the order of the seats.
        targets: the nodes that should serve them.
    """

    seats: range
    owners: list[bytes]
    targets: list[bytes]

    def may_give(self, giver: bytes, taker: bytes) -> bool:
        """Whether one of the seats should move. A target keeps its last one.

        With fewer targets than seats, a node that is not a target also gives to targets that have a seat already, once
        all of them have one. No other node would take its seats.
        """
        owners, targets = self.owners, self.targets
        if taker not in targets or giver == taker or owners.count(giver) <= (giver in targets):
            return False
        is_left_over = len(targets) < len(self.seats) and giver not in targets and set(targets) <= set(owners)
        return taker not in owners or is_left_over

    def heirs(self, count: int) -> list[bytes]:
        """Return who should claim each of *count* lost seats: the targets without a seat, one each.

        If there are fewer targets than seats, all targets share out the rest. Otherwise nobody would serve those.
        """
        heirs = [id for id in self.targets if id not in self.owners]
        return heirs + self.targets * count if len(self.targets) < len(self.seats) else heirs


def pack(seats: Iterable[Seat], given: Iterable[Seat] = ()) -> bytes:
    """Return seats as bytes, 9 for each: partition (4, big-endian), seat (1), k (4).

    Seats that were *given* away are listed too until they are seen to be taken, with the highest bit of the seat's byte
    set. If the giver is lost meanwhile, all nodes know from its entry that the seat is lost too.
    """
    listed = [*seats, *(Seat(gift.partition, gift.seat | _GIVEN, gift.k) for gift in given)]
    return b"".join(_SEAT.pack(*seat) for seat in sorted(listed))


def repack(data: bytes, before: bytes, after: bytes) -> bytes:
    """Return *data* with the seats of *after* in the place of those of *before*. All are bytes of `pack`."""
    return union(difference(data, before), after)


def _check_size(data: bytes) -> None:
    if len(data) % SEAT_SIZE:
        raise PeerProtocolError(f"packed seats of {len(data)} bytes, not a multiple of {SEAT_SIZE}")


def unpack(data: bytes, *, partitions: int, replicas: int) -> list[Seat]:
    """Return the seats in the bytes of `pack` that the node serves.

    Raises:
        PeerProtocolError: the length is wrong, or the cluster has no such seat.
    """
    _check_rows(data, partitions, replicas)
    return [Seat(*row) for row in _SEAT.iter_unpack(data) if row[1] < _GIVEN]


def _check_rows(data: bytes, partitions: int, replicas: int) -> None:
    _check_size(data)
    if any(partition >= partitions or number & ~_GIVEN >= replicas for partition, number, _ in _SEAT.iter_unpack(data)):
        raise PeerProtocolError("packed seats name a seat that the cluster does not have")


class SeatMap:
    """The owner of every seat, according to the member entries: the highest k wins, then the smaller node id.

    `update` takes in the entries, and `settle` then finds the owners of one partition. Until it does, the map shows
    that partition as it was before.
    """

    def __init__(self, entries: Iterable[Entry] = (), *, partitions: int, replicas: int) -> None:
        self.partitions, self.replicas = partitions, replicas
        self.owners: list[dict[int, Owner]] = [{} for _ in range(partitions)]
        self.lost: dict[int, dict[int, int]] = {}  # partition -> seat -> k: seats whose last owner was removed
        self.moving: dict[int, dict[int, Owner]] = {}  # partition -> seat -> giver: given away, not seen to be taken
        self._packed: dict[bytes, tuple[bytes, bool]] = {}  # node -> (seats of its entry, whether it was removed)
        self._naming: list[set[bytes]] = [set() for _ in range(partitions)]  # the nodes whose entries may name each
        self._last_owners: dict[tuple[int, int], bytes] = {}  # (partition, seat) -> the removed node that had it
        for partition in self.update(entries):
            self.settle(partition)

    def check(self, entry: Entry) -> None:
        """Raise PeerProtocolError if the entry names a seat that the cluster does not have."""
        _check_size(entry.seats)
        known, _ = self._packed.get(entry.id, (b"", False))
        _check_rows(difference(entry.seats, known), self.partitions, self.replicas)

    def update(self, entries: Iterable[Entry]) -> set[int]:
        """Take in *entries*, those of removed nodes too. Return the partitions that must be settled again.

        Raises:
            PeerProtocolError: an entry names a seat that the cluster does not have.
        """
        changed: set[int] = set()
        for entry in entries:
            removed = entry.status is Status.REMOVED
            seats = b"" if entry.status is Status.LEFT else entry.seats
            before = self._packed.get(entry.id, (b"", removed))
            if before == (seats, removed):
                continue
            self.check(entry)
            fresh, gone = difference(seats, before[0]), difference(before[0], seats)
            self._packed[entry.id] = (union(seats, b""), removed)  # in ascending order, whoever has packed them
            for partition, _, _ in _SEAT.iter_unpack(fresh):
                self._naming[partition].add(entry.id)
            rows = gone + (fresh if before[1] == removed else seats)
            changed.update([partition for partition, _, _ in _SEAT.iter_unpack(rows)])
        return changed

    def settle(self, partition: int) -> None:
        """Find the owner of each seat of *partition* from what the entries say."""
        best: dict[int, tuple[int, bool, bytes]] = {}  # seat -> (k, served, node)
        for node in sorted(self._naming[partition]):
            if not (rows := rows_of(self._packed[node][0], partition)):
                self._naming[partition].remove(node)
            for seat, k, away in rows:
                known = best.get(seat)
                if known is None or (k, not away, known[2]) > (known[0], known[1], node):
                    best[seat] = (k, not away, node)
        owners: dict[int, Owner] = {}
        lost: dict[int, int] = {}
        moving: dict[int, Owner] = {}
        for seat, (k, served, node) in sorted(best.items()):
            if self._packed[node][1]:
                lost[seat], self._last_owners[partition, seat] = k, node
            elif served:
                owners[seat] = Owner(k, node)
            else:
                moving[seat] = Owner(k, node)
        self.owners[partition] = owners
        for table, found in ((self.lost, lost), (self.moving, moving)):
            if found:
                table[partition] = found  # type: ignore[assignment]
            else:
                table.pop(partition, None)

    def seats_of(self, node: bytes, partition: int) -> list[Seat]:
        """Return the seats of *partition* that *node* serves, sorted by number."""
        return [
            Seat(partition, seat, owner.k)
            for seat, owner in sorted(self.owners[partition].items())
            if owner.node == node
        ]

    def listed(self, node: bytes, partition: int, *, given: bool = False) -> list[Seat]:
        """Return the seats of *partition* that the entry of *node* lists as served, or else as *given* away."""
        rows = rows_of(self._packed[node][0], partition) if node in self._packed else []
        return [Seat(partition, seat, k) for seat, k, away in rows if away == given]

    def is_outbid(self, node: bytes, seat: Seat) -> bool:
        """Return whether another node has claimed a *seat* that the entry of *node* lists."""
        owner = self.owners[seat.partition].get(seat.seat)
        return owner is not None and owner.node != node and owner.k >= seat.k

    def serves(self, node: bytes, partition: int) -> bool:
        """Return whether *node* serves a seat of *partition*."""
        for owner in self.owners[partition].values():  # noqa: SIM110 - called often, and a generator costs more
            if owner.node == node:
                return True
        return False

    def is_taken(self, seat: Seat) -> bool:
        """Return whether a node has served *seat* with its k, or with a higher one.

        That stays true when the node gives the seat on, or is removed. Otherwise a late reminder of the first giver
        would let a node take the seat a second time, while the next owner has it too.
        """
        partition, number, k = seat
        holder = self.owners[partition].get(number) or self.moving.get(partition, {}).get(number)
        return k <= (self.lost.get(partition, {}).get(number, 0) if holder is None else holder.k)

    def from_wire(self, rows: Iterable[SeatRow]) -> list[Seat]:
        """Return the seats that a message lists. Raises PeerProtocolError if the cluster has no such seat."""
        seats = [Seat(*row) for row in rows]
        if any(seat.partition >= self.partitions or seat.seat >= self.replicas for seat in seats):
            raise PeerProtocolError("a message lists a seat that the cluster does not have")
        return seats

    def vacant(self, partition: int) -> dict[int, int]:
        """Return the seats of *partition* that no entry names, each with a k above all that were seen.

        A seat becomes vacant like this. A node takes it, and only the giver hears of that, so the giver stops listing
        the seat. Then both nodes are lost.
        """
        known = [self.owners[partition], self.moving.get(partition, {})]
        lost = self.lost.get(partition, {})
        if sum(map(len, known)) + len(lost) >= self.replicas:
            return {}
        highest = max([owner.k for seats in known for owner in seats.values()] + list(lost.values()), default=0)
        named = {*known[0], *known[1], *lost}
        return {seat: highest + VACANT_K for seat in range(self.replicas) if seat not in named}

    def last_owner(self, partition: int, seat: int) -> bytes:
        """Return the removed node that had a seat which is `lost`."""
        return self._last_owners[partition, seat]

    def may_have_unknown_owner(self, partition: int, seat: int) -> bool:
        """Whether any member may have taken a seat unnoticed: it is `vacant`, or a removed node had given it away."""
        if seat not in self.lost.get(partition, {}):
            return seat in self.vacant(partition)
        gifts = self.listed(self.last_owner(partition, seat), partition, given=True)
        return any(gift.seat == seat for gift in gifts)

    def holders(self, partition: int) -> list[bytes]:
        """Return the nodes that serve a seat of *partition*, sorted by the lowest number among their seats."""
        return list(dict.fromkeys(owner.node for _, owner in sorted(self.owners[partition].items())))

    def row(self, partition: int, preference: Sequence[bytes]) -> list[tuple[bytes, int]]:
        """Return ``[(node, seats as bits), ...]`` of the nodes that serve *partition*, in preference order."""
        masks: dict[bytes, int] = {}
        for seat, owner in self.owners[partition].items():
            masks[owner.node] = masks.get(owner.node, 0) | 1 << seat
        place = {node: index for index, node in enumerate(preference)}
        return sorted(masks.items(), key=lambda item: (place.get(item[0], len(place)), item[0]))
