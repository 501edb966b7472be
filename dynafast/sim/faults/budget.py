"""The fault budget: decides which data may be lost, so that the cluster must survive every loss that happens.

A disk may lose data (its last writes, a record, or everything) only if each acknowledged version on it, or a version
that has seen that one, has an intact and synced copy on another disk.
"""

from collections.abc import Sequence

from dynafast._ext.data.atomic import ACCEPTED
from dynafast.errors import CorruptRecordError
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.sim.checks import excuses
from dynafast.sim.checks.history import KeyHistory, joined
from dynafast.sim.checks.writes import Write
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import hinted_for, record_of, stored_as
from dynafast.sim.machines.host import Host


class Budget:
    """Says what a machine may lose. Faults must ask it before a disk loses anything.

    If several machines are struck *together*, none of them counts as a copy for another.
    """

    def __init__(self, sim: SimulatedCluster, together: Sequence[Host] = ()) -> None:
        self._sim, self._together = sim, together

    def allows_lost_tail(self, host: Host) -> bool:
        """Whether a machine may lose its unsynced writes. It always may where acknowledgements wait for a flush."""
        return self._sim.options.group or self.allows_loss(host)

    def allows_death(self, host: Host) -> bool:
        """Whether a machine may lose all its records and seats.

        Another machine must serve a seat of each partition too. And more than half of the members must be left, since
        these must permit the removal. Machines that die together may have only one replica of each partition.
        """
        members = [*self._sim.hosts, *(other for other in self._sim.changing if other not in self._sim.hosts)]
        if 2 * len(self._others(host)) <= len(members):
            return False
        others = {other.id for other in self._others(host) if other.up}
        dying = {other.id for other in self._together}
        for other in self._sim.running:
            for owners in other.node.cluster.seats.owners:
                if owners and not any(owner.node in others for owner in owners.values()):
                    return False
                if len(dying.intersection(owner.node for owner in owners.values())) > 1:
                    return False
        return self._allows_all_losses(host)

    def allows_lost_region(self) -> bool:
        """Whether the machines that are struck together may all die, although they have a whole region's replicas."""
        return self._others_have_every_partition() and all(map(self._allows_all_losses, self._together))

    def unsent_writes(self) -> dict[KeyHistory, list[Write]] | None:
        """Return the acknowledged writes that would be lost with the region whose machines are struck together.

        Return None if the guarantees do not allow that, or if more would be lost.
        """
        sim, first = self._sim, self._together[0]
        if not (self._others_have_every_partition() and all(map(self._spares_atomic_keys, self._together))):
            return None
        unsent: dict[KeyHistory, list[Write]] = {}
        for history in sim.histories:
            for write in self.sole_writes(history):
                if excuses.for_unsent_write(sim, write, first.region) is None:
                    return None
                unsent.setdefault(history, []).append(write)
        return unsent

    def sole_writes(self, history: KeyHistory) -> list[Write]:
        """Return the acknowledged writes of a key that only the machines which are struck together have."""
        elsewhere = self._elsewhere(self._together[0], history.key)
        return [write for write in history.writes if write.acked_ns and self._only_they_have(history, write, elsewhere)]

    def _only_they_have(self, history: KeyHistory, write: Write, elsewhere: dict[int, int]) -> bool:
        here = [covered(host, history.key, durable=False) for host in self._together]
        return any(
            elsewhere.get(actor, 0) < counter <= context.get(actor, 0)
            for actor, counter in write.dots
            for context in here
        )

    def _others_have_every_partition(self) -> bool:
        others = [host for host in self._sim.hosts if host not in self._together]
        if not all(host.awake and host.counts for host in self._sim.hosts):
            return False
        ids = {host.id for host in others}
        for seats in (host.node.cluster.seats for host in others):
            is_covered = all(ids.intersection(seats.holders(partition)) for partition in range(seats.partitions))
            if seats.lost or seats.moving or not is_covered:
                return False
        return True

    def _allows_all_losses(self, host: Host) -> bool:
        return self.allows_loss(host) and self._spares_atomic_keys(host)

    def _spares_atomic_keys(self, host: Host) -> bool:
        return all(self.is_agreed_elsewhere(host, ATOMIC_PREFIX + key) for key in self._sim.guarded)

    def is_agreed_elsewhere(self, host: Host, key: bytes) -> bool:
        """Whether another machine has accepted the state of an atomic key that *host* has, or a later one."""
        accepted = covered(host, key, durable=False).get(ACCEPTED, 0)
        return not accepted or any(
            self.serves(other, key) and covered(other, key, durable=True).get(ACCEPTED, 0) >= accepted
            for other in self._others(host)
            if other.up
        )

    def allows_loss(self, host: Host, keys: list[KeyHistory] | None = None) -> bool:
        """Whether a machine may lose its records of *keys* (None: of all)."""
        if keys is None and self._sim.options.has_crowds and not self._spares_crowds(host):
            return False
        return all(self._spared(host, history) for history in self._sim.histories if keys is None or history in keys)

    def _spares_crowds(self, host: Host) -> bool:
        """Whether other disks have all that the disk of *host* has of keys without a history, acknowledged or not."""
        keys = [key for object_key in host.disk.object_keys() if self._sim.history_of(key := object_key[8:]) is None]
        return all(
            self._elsewhere(host, key).get(actor, 0) >= counter
            for key in keys
            for actor, counter in covered(host, key, durable=False).items()
        )

    def has_other_copy(self, host: Host, key: bytes) -> bool:
        """Whether a seat keeps an intact record of a key, acknowledged or not, if that of *host* becomes corrupt.

        Nodes never forget a record of which all copies are corrupt. So its partition would not move any more.
        A node finds corruption only by reading. Until then, a corrupt copy without a seat can displace an intact one,
        because its machine may take over that seat.
        """
        others = self._others(host)
        intact = [other for other in others if self.serves(other, key) and covered(other, key, durable=True)]
        corrupt = [host, *(other for other in others if _is_corrupt(other, key))]
        return len(intact) > sum(not self.serves(one, key) for one in corrupt)

    def _others(self, host: Host) -> list[Host]:
        """Return the other machines whose data counts."""
        return [other for other in self._sim.hosts if other not in (host, *self._together) and other.counts]

    def strike(self, host: Host, keys: list[KeyHistory] | None = None) -> None:
        """Note that a machine loses its records of *keys* (None: of all), which `allows_loss` has permitted.

        If the other seats lack an acknowledged version, it comes back from a hint. Until then even a strict read may
        miss it.
        """
        self._sim.lose_records(host, keys)
        for history in self._sim.histories if keys is None else keys:
            if host.region == history.region and not self._spared(host, history, seated=True):
                history.drift()

    def _spared(self, host: Host, history: KeyHistory, *, seated: bool = False) -> bool:
        """Whether other disks have every acknowledged version of a key that the disk of *host* has.

        With *seated*, only the disks of machines in its region that serve a seat of the key count.
        """
        here = covered(host, history.key, durable=False)
        if not here:
            return True
        elsewhere = self._elsewhere(host, history.key, seated=seated)
        if self._sim.options.w == 1 or self._sim.options.habits.odd_quorum or len(self._together) > 1:
            # The response to a write that only the lost disks have may be on its way to the client.
            alone = any(elsewhere.get(actor, 0) < counter for actor, counter in here.items())
            if alone and any(write.outcome == "under way" for write in history.writes):
                return False
        return all(
            elsewhere.get(actor, 0) >= counter
            for write in history.writes
            if write.acked_ns
            for actor, counter in write.dots
            if here.get(actor, 0) >= counter
        )

    def _elsewhere(self, host: Host, key: bytes, *, seated: bool = False) -> dict[int, int]:
        """Return what the synced records of a key cover on the other disks. See `_spared` for *seated*."""
        elsewhere: dict[int, int] = {}
        for other in self._others(host):
            if seated and other.region != host.region:
                continue
            if self.serves(other, key) or (not seated and self._keeps(other, stored_as(key), host)):
                elsewhere = joined(elsewhere, covered(other, key, durable=True))
        return elsewhere

    def _keeps(self, other: Host, key: bytes, host: Host) -> bool:
        """Whether *other*, which has no seat of an object key, keeps its record as a hint for a machine besides *host*.

        No other copy counts. One that is kept for *host*, or left over from a seat that moved on, is deleted as soon as
        *host* has confirmed that it has the record, and *host* may just have done so. Nor does a hint that has been
        deleted since the last sync: only a power cut would bring it back.
        """
        try:
            copies = other.disk.present(key), other.disk.durable(key)
        except CorruptRecordError:
            return False
        lost = {one.id for one in (host, *self._together)}
        return all(data is not None and any(id not in lost for id in hinted_for(data)) for data in copies)

    def serves(self, host: Host, key: bytes) -> bool:
        """Whether a machine has a seat of a key. It says so itself; if it is down, all running machines must say so."""
        told = [host] if host.up else self._sim.running
        return bool(told) and all(one.node.cluster.seats.serves(host.id, self._sim.partition(key)) for one in told)


def _is_corrupt(host: Host, key: bytes) -> bool:
    try:
        host.disk.present(stored_as(key))
    except CorruptRecordError:
        return True
    return False


def covered(host: Host, key: bytes, *, durable: bool) -> dict[int, int]:
    """Return what a machine's record of a key covers, as ``{actor: counter}``; nothing if it cannot be read.

    With *durable*, the record is the one that a power loss would leave.
    """
    try:
        data = host.disk.present(stored_as(key))  # if this one is corrupt, an older one that was synced is of no use
        if durable:
            data = host.disk.durable(stored_as(key))
        return {} if data is None else {actor: counter for actor, counter, _ in record_of(data).context}
    except CorruptRecordError, ValueError:
        return {}
