"""Seats: which nodes *do* serve a partition, and which seats can change hands.

Each partition has N seats. At most one node at a time serves a seat, its owner. The owner states it as (seat, k), where
k counts the hand-overs. Which nodes *should* serve a partition, its targets, is a function of the members
(`placement`); a seat moves from its owner to a target that has none. Quorums count distinct seats (`Coordinator`). So
if R + W > N, every read quorum has a seat in common with every write quorum, whatever the nodes knew of the members.

May not: write, sync or send anything. This module only computes.
"""

import struct
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from dynafast.core.cluster.entries import Entry
from dynafast.errors import PeerProtocolError
from dynafast.protocol import Status, is_uint

_SEAT = struct.Struct(">IBI")
_GIVEN = 0x80  # bit in the byte of the seat's number: the seat was given away, and not yet seen to be taken

SEAT_SIZE = _SEAT.size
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


def pack(seats: Iterable[Seat], given: Iterable[Seat] = ()) -> bytes:
    """Return seats as bytes, 9 for each: partition (4, big-endian), seat (1), k (4).

    Seats that were *given* away are listed too until they are seen to be taken, with the highest bit of the seat's byte
    set. If the giver is lost meanwhile, all nodes know from its entry that the seat is lost too.
    """
    listed = [*seats, *(Seat(gift.partition, gift.seat | _GIVEN, gift.k) for gift in given)]
    return b"".join(_SEAT.pack(*seat) for seat in sorted(listed))


def _check_size(data: bytes) -> None:
    if len(data) % SEAT_SIZE:
        raise PeerProtocolError(f"packed seats of {len(data)} bytes, not a multiple of {SEAT_SIZE}")


def unpack(data: bytes, *, partitions: int, replicas: int) -> list[Seat]:
    """Return the seats in the bytes of `pack` that the node serves. Raises PeerProtocolError as `unpack_all`."""
    return unpack_all(data, partitions=partitions, replicas=replicas)[0]


def unpack_all(data: bytes, *, partitions: int, replicas: int) -> tuple[list[Seat], list[Seat]]:
    """Return the seats in the bytes of `pack`: those that the node serves, and those that it has given away.

    Raises:
        PeerProtocolError: the length is wrong, or the cluster has no such seat.
    """
    _check_size(data)
    served: list[Seat] = []
    given: list[Seat] = []
    for partition, number, k in _SEAT.iter_unpack(data):
        seat = number & ~_GIVEN
        if partition >= partitions or seat >= replicas:
            raise PeerProtocolError("packed seats name a seat that the cluster does not have")
        (given if number & _GIVEN else served).append(Seat(partition, seat, k))
    return served, given


def _rows(data: bytes) -> frozenset[bytes]:
    """Return the bytes of each seat in the bytes of `pack`. Raises PeerProtocolError: the length is wrong."""
    _check_size(data)
    return frozenset([data[at : at + SEAT_SIZE] for at in range(0, len(data), SEAT_SIZE)])


class SeatMap:
    """The owner of every seat, according to the member entries: the highest k wins, then the smaller node id.

    The map is updated entry by entry, since most news concerns only a few partitions.
    """

    def __init__(self, entries: Iterable[Entry] = (), *, partitions: int, replicas: int) -> None:
        self.partitions, self.replicas = partitions, replicas
        self.owners: list[dict[int, Owner]] = [{} for _ in range(partitions)]
        self.lost: dict[int, dict[int, int]] = {}  # partition -> seat -> k: seats whose last owner was removed
        self.moving: dict[int, dict[int, Owner]] = {}  # partition -> seat -> giver: given away, not seen to be taken
        self._packed: dict[bytes, tuple[bytes, bool]] = {}  # node -> (seats of its entry, whether it was removed)
        self._rows: dict[bytes, frozenset[bytes]] = {}  # node -> the same seats, one by one
        # For each partition: node -> (seat, k, whether it was given away).
        self._of: list[dict[bytes, set[tuple[int, int, bool]]]] = [{} for _ in range(partitions)]
        self.update(entries)

    def check(self, entry: Entry) -> None:
        """Raise PeerProtocolError if the entry names a seat that the cluster does not have."""
        if self._packed.get(entry.id, (b"", False))[0] != entry.seats:
            self._unpacked(_rows(entry.seats) - self._rows.get(entry.id, frozenset()))

    def _unpacked(self, rows: Iterable[bytes]) -> list[tuple[int, int, int, bool]]:
        """Return (partition, seat, k, whether the seat was given away) of each row. Raises PeerProtocolError."""
        served, given = unpack_all(b"".join(rows), partitions=self.partitions, replicas=self.replicas)
        return [*((*seat, False) for seat in served), *((*seat, True) for seat in given)]

    def update(self, entries: Iterable[Entry]) -> set[int]:
        """Take in *entries*, those of removed nodes too. Return the partitions in which anything changed.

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
            old, new = self._rows.get(entry.id, frozenset()), _rows(seats)
            gone = self._unpacked(old - new)
            fresh = self._unpacked(new - old)
            self._packed[entry.id], self._rows[entry.id] = (seats, removed), new
            for partition, seat, k, given in gone:
                of = self._of[partition]
                of[entry.id].discard((seat, k, given))
                if not of[entry.id]:
                    del of[entry.id]
            for partition, seat, k, given in fresh:
                self._of[partition].setdefault(entry.id, set()).add((seat, k, given))
            changed.update(row[0] for row in (*gone, *fresh))
            if before[1] != removed:
                changed.update(row[0] for row in self._unpacked(new))
        for partition in sorted(changed):
            self._settle(partition)
        return changed

    def _settle(self, partition: int) -> None:
        """Find the owner of each seat of *partition* from what the entries say."""
        best: dict[int, tuple[int, bool, bytes]] = {}  # seat -> (k, served, node)
        for node, seats in self._of[partition].items():
            for seat, k, away in seats:
                known = best.get(seat)
                if known is None or (k, not away, known[2]) > (known[0], known[1], node):
                    best[seat] = (k, not away, node)
        owners: dict[int, Owner] = {}
        lost: dict[int, int] = {}
        moving: dict[int, Owner] = {}
        for seat, (k, served, node) in sorted(best.items()):
            if self._packed[node][1]:
                lost[seat] = k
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

    def serves(self, node: bytes, partition: int) -> bool:
        """Return whether *node* serves a seat of *partition*."""
        for owner in self.owners[partition].values():  # noqa: SIM110 - called often, and a generator costs more
            if owner.node == node:
                return True
        return False

    def is_taken(self, seat: Seat) -> bool:
        """Return whether a node serves *seat* with its k, or with a higher one."""
        owner = self.owners[seat.partition].get(seat.seat)
        return owner is not None and owner.k >= seat.k

    def from_wire(self, message: object) -> list[Seat]:
        """Return the seats that a message lists. Raises PeerProtocolError, also if the cluster has no such seat."""
        seats = []
        for fields in message if isinstance(message, list) else [None]:
            match fields:
                case [partition, seat, k] if (
                    all(map(is_uint, fields)) and partition < self.partitions and seat < self.replicas and 0 < k < 2**32
                ):
                    seats.append(Seat(partition, seat, k))
                case _:
                    raise PeerProtocolError("seats must be a list of [partition, seat, k] that the cluster has")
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
        k = self.lost[partition][seat]
        named = [node for node, seats in self._of[partition].items() if {(seat, k, False), (seat, k, True)} & seats]
        return min(node for node in named if self._packed[node][1])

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

    def can_give(self, partition: int, node: bytes, targets: Collection[bytes]) -> bool:
        """Return whether *node* can give a seat of *partition* away. A target keeps its last one."""
        count = sum([owner.node == node for owner in self.owners[partition].values()])
        return count > (1 if node in targets else 0)

    def giver(self, partition: int, node: bytes, targets: Collection[bytes]) -> bytes | None:
        """Return the owner that *node*, a target without a seat of *partition*, may ask for one, or None."""
        for _, owner in sorted(self.owners[partition].items()):
            if owner.node != node and self.can_give(partition, owner.node, targets):
                return owner.node
        return None
