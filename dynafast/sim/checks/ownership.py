"""Reads from the disks who the members are, and which seats each of them has. No node's view is involved."""

from collections.abc import Iterator
from functools import lru_cache

from dynafast._ext.codec import loads
from dynafast.core.cluster.entries import Entry
from dynafast.core.cluster.seats import unpack
from dynafast.protocol import PARTITIONS_MAX_COUNT
from dynafast.protocol.limits import SEATS_MAX_COUNT
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import ENTRY
from dynafast.sim.machines.host import Host
from dynafast.storage.interface import Family

EPOCH = b"round"  # where a data directory keeps the GC epoch

SeatRows = dict[int, frozenset[int]]  # partition -> the numbers of some of its seats


@lru_cache(maxsize=1024)
def entry_in(data: bytes) -> Entry:
    """Return the member entry in a stored value."""
    return Entry.from_wire(loads(data))


@lru_cache(maxsize=1024)
def seats_in(data: bytes | None) -> SeatRows:
    """Return the seats that a stored member entry serves."""
    rows: SeatRows = {}
    packed = b"" if data is None else entry_in(data).seats
    for partition, seat, _ in unpack(packed, partitions=PARTITIONS_MAX_COUNT, replicas=SEATS_MAX_COUNT):
        rows[partition] = rows.get(partition, frozenset()) | {seat}
    return rows


def own_entry(host: Host, *, synced: bool = False) -> bytes | None:
    """Return the stored entry of a machine's node: as last written, or with *synced* as a power cut would leave it."""
    read = host.disk.last_synced if synced else host.disk.last_written
    return read(Family.META, ENTRY + host.id)


def own_seats(host: Host, partition: int, *, synced: bool = False) -> int:
    """Return the seats of a partition that the stored entry of a machine's node lists, as bits."""
    return _seat_bits(own_entry(host, synced=synced)).get(partition, 0)


@lru_cache(maxsize=1024)
def _seat_bits(data: bytes | None) -> dict[int, int]:
    return {partition: sum(1 << seat for seat in seats) for partition, seats in seats_in(data).items()}


def synced_epoch(host: Host) -> int:
    """Return the GC epoch that a machine would have after a power cut."""
    return int.from_bytes(host.disk.last_synced(Family.META, EPOCH) or b"", "big")


class Ownership:
    """The members of a cluster, and the owners of its seats.

    Attributes:
        gone: the ids of the nodes that some disk has listed as removed or left.
    """

    def __init__(self, sim: SimulatedCluster) -> None:
        self._sim = sim
        self.gone: set[bytes] = set()

    def is_member(self, host: Host) -> bool:
        """Whether a machine's node belongs to the cluster, and no fault has destroyed its disk. It may be down."""
        return host.counts and host.ended is None and bool(host.id) and host.id not in self.gone

    def members(self) -> Iterator[Host]:
        """Yield the machines of all members."""
        return filter(self.is_member, self._sim.every_host)

    def owners(self, partition: int) -> dict[int, Host]:
        """Return the owner of each seat of a partition that has one."""
        return {seat: host for host in self.members() for seat in seats_in(own_entry(host)).get(partition, ())}
