"""Checks the margin: at each step, no fault that the guarantees allow could break one of them.

The other checks look at outcomes. A missing copy shows there only if a second fault strikes before repair hides it.
These rules are about the disks instead, and apply to every key, whoever uses it:

1. A write or an atomic state is on enough seats when its response leaves (``quorums-overlap``).
2. A seat has one owner, and takes its records along when it moves (``one-owner``, ``quorums-overlap``).
3. A disk deletes a record only if that is synced where it belongs (``copies-kept``), or has no valid value and no
   older value can return behind it (``collected-safely``).
4. Other nodes hear of a member entry only once its node has synced it (``promise-is-synced``).

The first rule establishes the margin, and the others cover every step that could reduce it. The modules `promises`,
`votes`, `epochs` and `expiry` check the steps of the protocols on which these rules rely.
"""

from collections import defaultdict
from typing import Any, NamedTuple

from dynafast._ext.data.atomic import is_atomic_key, register_of
from dynafast._ext.data.record import Record
from dynafast.protocol import ATOMIC_PREFIX, Op, Status
from dynafast.sim.checks import excuses
from dynafast.sim.checks.expiry import ExpiryWatch
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.holdings import covers, dots_of, lacks, live_dots, states, values_of
from dynafast.sim.checks.losses import context_of
from dynafast.sim.checks.ownership import Ownership, entry_in, own_entry, seats_in, synced_epoch
from dynafast.sim.checks.votes import VoteWatch
from dynafast.sim.checks.writes import Dot
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import ENTRY, hinted_for, record_of, stored_as
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.traffic import Served
from dynafast.storage.interface import Family, partition_range


class Legacy(NamedTuple):
    """The stored objects of a partition that a *witness* had when one of its seats lost its owner."""

    witness: Host
    objects: dict[bytes, bytes]


def _is_touch(put: Served) -> bool:
    """Whether a PUT only changes an expiry. It makes no version, so its dot need not be anywhere."""
    options = put.fields[4] if len(put.fields) > 4 else None
    return bool(options and options.get("touch"))


class MarginWatch:
    """Follows the writes of all disks of a cluster, and the responses of its nodes."""

    ops = (Op.PUT, Op.CHANGE, Op.GET_FOR_UPDATE, Op.GC_VERIFY)

    def __init__(self, sim: SimulatedCluster, ownership: Ownership) -> None:
        self._sim = sim
        self._ownership = ownership
        self._votes = VoteWatch(sim)
        self._expiry = ExpiryWatch(sim, self._ownership)
        self._legacies: dict[tuple[int, int], list[Legacy]] = {}  # by partition and seat
        self._forgotten_ns: dict[bytes, int] = {}  # object key -> when a disk last collected it
        # For each object key and replaced value: the highest GC epoch in which a node had it, and its expiry.
        self._replaced: defaultdict[bytes, dict[Dot, tuple[int, int]]] = defaultdict(dict)

    # ---- rule 1: responses

    def requested(self, request: Served) -> None:
        """See `TrafficListener`. Raises ViolationError."""
        self._expiry.requested(request)

    def responded(self, request: Served, response: list[Any]) -> None:
        """See `TrafficListener`. Raises ViolationError."""
        if request.op is Op.PUT and response[0] == Op.WRITTEN:
            if not _is_touch(request):
                self._check_write(request, dot=response[2], receipt=response[5])
        elif request.op in (Op.CHANGE, Op.GET_FOR_UPDATE) and response[0] == Op.OK:
            self._check_decision(request, version=response[2][1])

    def _check_write(self, request: Served, dot: list[int], receipt: list[int]) -> None:
        """Check that a write is on as many seats as its receipt counts primaries."""
        key, (_, replicas, primaries, _, synced, _) = request.fields[0], receipt
        owners = self._ownership.owners(self._sim.partition(key))
        dots, object_key = [(dot[0], dot[1])], stored_as(key)
        behind = [host for host in owners.values() if lacks(host, object_key, dots, synced=synced == replicas)]
        if self._sim.facts.replicas - len(behind) < primaries:
            self._fail_quorum(request, key, behind, f"a write with the receipt {receipt}", primaries)

    def _check_decision(self, request: Served, version: int) -> None:
        """Check that every majority of the voting seats has synced the state of an atomic key that a response shows."""
        key = ATOMIC_PREFIX + request.fields[0]
        owners, object_key = self._ownership.owners(self._sim.partition(key)), stored_as(key)
        voting = self._sim.voting_seats
        behind = [
            host
            for seat, host in owners.items()
            if seat in voting
            and any(register_of(record).version < version for record in states(host, object_key) or ())
        ]
        if 2 * len(behind) > len(voting):
            self._fail_quorum(request, key, behind, f"version {version}", len(voting) // 2 + 1)

    def _fail_quorum(self, request: Served, key: bytes, behind: list[Host], what: str, needed: int) -> None:
        sim, since_ns = self._sim, request.arrived_ns
        excuse = (
            (excuses.for_removed_voter(sim, since_ns) if needed == 1 else None)
            or excuses.for_lost_seat(sim, key, since_ns)
            or excuses.for_restored_key(sim, key)
            or excuses.for_forgotten_key(self._forgotten_ns.get(stored_as(key), -1), since_ns)
        )
        if not excuses.granted(excuse):
            names = " ".join(host.name for host in behind)
            detail = f"{request.host.name} confirms {what} of {key!r}, which the seats at {names} have not synced"
            raise ViolationError("quorums-overlap", detail, sim.history_of(key))

    # ---- what disks write

    def changed(self, host: Host, family: Family, key: bytes, before: bytes | None, after: bytes | None) -> None:
        """Take an entry that the store of a machine has just written or deleted. Raises ViolationError."""
        if family is Family.META:
            self._expiry.changed(host, key, before, after)
            if key.startswith(ENTRY) and after is not None:
                self._entry_changed(host, before, after)
        elif after is not None:
            record = record_of(after)
            if is_atomic_key(key):
                self._votes.stored(host, key, record)
            if before is not None and self._ownership.is_member(host):
                self._note_replaced(host, key, record_of(before), record)
        # Healing deletes whole partitions, and may lose what only this disk had.
        elif before is not None and self._ownership.is_member(host) and not host.disk.corrupt_files:
            self._check_deletion(host, key, before)

    def _entry_changed(self, host: Host, before: bytes | None, after: bytes) -> None:
        entry = entry_in(after)
        if entry.status is Status.REMOVED:
            self._note_removal(entry.id)
        elif entry.id != host.id:
            self._check_told(after)
        elif self._ownership.is_member(host):
            self._follow_seats(host, before, after)
            if entry.status is Status.LEFT:
                self._check_departure(host)

    # ---- rule 2: seats

    def _follow_seats(self, host: Host, before: bytes | None, after: bytes) -> None:
        had, has = seats_in(before), seats_in(after)
        for partition in sorted(had.keys() | has.keys()):
            old, new = had.get(partition, frozenset()), has.get(partition, frozenset())
            for seat in old - new:
                self._legacies[partition, seat] = [self._legacy(host, partition)]
            for seat in sorted(new - old):
                self._check_sole_owner(host, partition, seat)
                for legacy in self._legacies.pop((partition, seat), ()):
                    self._check_inherited(host, partition, legacy)

    def _note_removal(self, id: bytes) -> None:
        """Expect whoever claims a removed node's seats to get all that the other seats have now.

        With a primary, the seats of the same region are enough, unless none of them is left.
        """
        ownership = self._ownership
        if id in ownership.gone:
            return
        ownership.gone.add(id)
        for partition in range(self._sim.options.partitions):
            owners = ownership.owners(partition)
            for seat in range(self._sim.facts.replicas):
                if seat not in owners and not self._is_given(partition, seat):
                    witnesses = self._beside(seat, owners) if self._sim.options.primary else []
                    self._legacies[partition, seat] = [
                        self._legacy(host, partition) for host in witnesses or owners.values()
                    ]

    def _beside(self, seat: int, owners: dict[int, Host]) -> list[Host]:
        """Return the owners of the other seats of the same region."""
        size = self._sim.options.replicas
        return [host for other, host in owners.items() if other // size == seat // size]

    def _is_given(self, partition: int, seat: int) -> bool:
        """Whether a seat without an owner has a legacy already. A gift, for one, needs no more than its giver had."""
        return (partition, seat) in self._legacies

    def _legacy(self, host: Host, partition: int) -> Legacy:
        return Legacy(host, host.disk.objects(*partition_range(partition, self._sim.options.partitions)))

    def _check_sole_owner(self, host: Host, partition: int, seat: int) -> None:
        for other in self._ownership.members():
            entries = (own_entry(other), own_entry(other, synced=True))
            if other is not host and any(seat in seats_in(entry).get(partition, ()) for entry in entries):
                detail = f"{host.name} takes seat {seat} of partition {partition}, which {other.name} has or may regain"
                raise ViolationError("one-owner", detail)

    def _check_inherited(self, heir: Host, partition: int, legacy: Legacy) -> None:
        """Check that a new owner has synced what the witness had, as far as the witness still has that."""
        if not self._ownership.is_member(legacy.witness):
            return
        now = self._sim.clocks.latest_time()
        for key, data in legacy.objects.items():
            record = record_of(data)
            dots = dots_of(key, record)
            if not lacks(heir, key, dots) or self._is_garbage(key, record, now):
                continue
            # The witness may have replaced the record by a tombstone since, which GC has taken from the heir first.
            kept = states(legacy.witness, key, synced=False) or ()
            if any(covers(context_of(one), dots) and not self._is_garbage(key, one, now) for one in kept):
                detail = f"{heir.name} takes a seat of partition {partition} without the record of {key[8:]!r}"
                history = self._sim.history_of(key[8:])
                raise ViolationError("quorums-overlap", f"{detail} that {legacy.witness.name} had", history)

    def _is_garbage(self, key: bytes, record: Record, now: int) -> bool:
        """Whether some node has begun to collect a record."""
        return key in self._forgotten_ns and not live_dots(key, record, now)

    # ---- rule 3: deletions

    def _note_replaced(self, host: Host, key: bytes, before: Record, after: Record) -> None:
        """Remember the last GC epoch under which a message can carry each value that a write has replaced."""
        kept, replaced = values_of(key, after), self._replaced[key]
        for dot, end in values_of(key, before).items():
            if dot not in kept:
                # ``reset-clock`` drops values while the node is down.
                epoch = host.node.cluster.replica.epoch if host.up else synced_epoch(host)
                replaced[dot] = max(replaced.get(dot, (0, 0)), (epoch, end))

    def _check_departure(self, host: Host) -> None:
        """A node that leaves takes its disk along. Its seats have moved already, but its hints may not be lost."""
        for key, data in host.disk.objects().items():
            if hinted_for(data):
                self._check_deletion(host, key, data)
        self._ownership.gone.add(host.id)

    def _check_deletion(self, host: Host, key: bytes, data: bytes) -> None:
        sim, record = self._sim, record_of(data)
        now = sim.clocks.latest_time()
        waiting = self._waiting_for(host, key, data)
        if not waiting:
            return
        if live_dots(key, record, now):
            detail = f"{host.name} gives up its record of {key[8:]!r}, which {waiting[0].name} has not synced"
            if host in waiting:
                detail = f"{host.name} deletes a value of {key[8:]!r}, although it has a seat of that key"
            raise ViolationError("copies-kept", detail, sim.history_of(key[8:]))
        if not excuses.granted(excuses.for_restored_key(sim, key[8:])):
            self._check_collection(host, key, record, now)
        self._forgotten_ns[key] = sim.world.now

    def _waiting_for(self, host: Host, key: bytes, data: bytes) -> list[Host]:
        """Return the machines that still need a record which *host* deletes: a hint's targets, or else all owners."""
        sim, dots = self._sim, dots_of(key, record_of(data))
        owners = list(self._ownership.owners(sim.partition(key[8:])).values())
        if host in owners:
            return [host]
        waiting = [owner for owner in owners if lacks(owner, key, dots)]
        if targets := hinted_for(data):
            members = [other for other in self._ownership.members() if other.id in targets]
            if len(members) == len(targets) or len(waiting) < len(owners):
                waiting = [one for one in members if waiting and lacks(one, key, dots)]
            waiting = [one for one in waiting if not self._is_hinted(key, dots, targets, besides=host)]
        return [one for one in waiting if not excuses.granted(excuses.for_lost_record(sim, one, key[8:], dots))]

    def _is_hinted(self, key: bytes, dots: list[Dot], targets: list[bytes], *, besides: Host) -> bool:
        """Whether another machine has taken a hint over, and has synced it."""
        for other in self._ownership.members():
            copies = other.disk.copies(key)
            if other is not besides and copies and not lacks(other, key, dots):
                hinted = set.intersection(*(set(hinted_for(data)) for data, _ in copies))
                if not hinted.isdisjoint(targets):
                    return True
        return False

    def _check_collection(self, host: Host, key: bytes, record: Record, now: int) -> None:
        """Check that no value which a tombstone has replaced is on a disk, or in a message that a seat would accept."""
        context, history = context_of(record), self._sim.history_of(key[8:])
        what = f"{host.name} collects {key[8:]!r}"
        own = values_of(key, record)
        for other in self._ownership.members():
            for state in states(other, key) or ():
                if any(dot not in own and covers(context, [dot]) for dot in live_dots(key, state, now)):
                    raise ViolationError("collected-safely", f"{what}, but {other.name} has an older value", history)
        replaced = self._replaced[key].items()
        epochs = [epoch for dot, (epoch, end) in replaced if (not end or end > now) and covers(context, [dot])]
        owners = self._ownership.owners(self._sim.partition(key[8:])).values()
        # The dot of a retry has the counter 1, and its time may differ between replicas.
        newest = max((time for _, counter, time in record.context if counter > 1), default=0)
        if host in owners and host.node.cluster.replica.epoch < newest:
            raise ViolationError("collected-safely", f"{what}, but would not refuse its writes as late", history)
        for owner in owners:
            if epochs and synced_epoch(owner) <= max(epochs):
                detail = f"{what}, but {owner.name} would accept an older value that was sent in GC epoch {max(epochs)}"
                raise ViolationError("collected-safely", detail, history)

    # ---- rule 4: member entries

    def _check_told(self, data: bytes) -> None:
        told = entry_in(data)
        for host in self._sim.running:
            if host.id == told.id and (synced := own_entry(host, synced=True)) is not None:
                kept = entry_in(synced)
                if told.incarnation == kept.incarnation and told.version > kept.version:
                    detail = f"version {told.version} of the entry of {host.name} is known, but is not synced there"
                    raise ViolationError("promise-is-synced", detail)
