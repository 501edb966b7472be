"""Follows the states of atomic keys from the voting seats of a primary region to the replicas that have no vote.

``push-is-chosen``: such a replica is only sent a state that a majority of the voting seats has accepted. Any other
state does harm only if repair carries it back at the worst moment, and this check does not wait for that.

The watch also lists the acknowledged states that a region lacks, which `RegionWatch` compares with its lag.
"""

from collections import defaultdict
from typing import Any, NamedTuple

from dynafast._ext.codec import dumps
from dynafast._ext.data.atomic import ACCEPTED, is_atomic_key, register_of
from dynafast._ext.data.record import Record
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.holdings import live_dots, states
from dynafast.sim.checks.losses import context_of
from dynafast.sim.checks.ownership import Ownership, own_seats, seats_in
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import ENTRY, record_of, stored_as
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.traffic import Served
from dynafast.storage.interface import Family


class MissingState(NamedTuple):
    """A version of an atomic key that a client was shown at *acked_ns*, and that no disk of a region has had."""

    key: bytes
    version: int
    region: int
    acked_ns: int


class PushWatch:
    """Sees what the disks store of atomic keys, what nodes push, and what clients are told."""

    ops = (Op.STORE, Op.CHANGE)

    def __init__(self, sim: SimulatedCluster, ownership: Ownership) -> None:
        self._sim = sim
        self._ownership = ownership
        self._have_voted: set[tuple[Host, int]] = set()  # machines and partitions of which they have had a voting seat
        # For each object key and ballot: the machines that have stored its state, and their seats then, as bits.
        self._acceptors: defaultdict[tuple[bytes, int], dict[Host, int]] = defaultdict(dict)
        self._arrived: dict[tuple[bytes, int], int] = {}  # object key and region -> the highest version stored there
        self._missing: list[MissingState] = []

    def changed(self, host: Host, family: Family, key: bytes, before: bytes | None, after: bytes | None) -> None:
        """Take an entry that the store of a machine has just written or deleted."""
        if family is Family.META and key == ENTRY + host.id:
            for partition, seats in (*seats_in(before).items(), *seats_in(after).items()):
                if not seats.isdisjoint(self._sim.voting_seats):
                    self._have_voted.add((host, partition))
        elif family is Family.OBJECTS and is_atomic_key(key):
            if after is not None:
                self._stored(host, key, record_of(after))
            elif own_seats(host, self._sim.partition(key[8:])):
                # A state that was collected need not arrive any more.
                self._missing = [one for one in self._missing if one.key != key[8:]]

    def _stored(self, host: Host, key: bytes, record: Record) -> None:
        acceptors = self._acceptors[key, context_of(record).get(ACCEPTED, 0)]
        acceptors[host] = acceptors.get(host, 0) | self._seats(host, key, synced_too=True)
        place = key, host.region
        self._arrived[place] = max(self._arrived.get(place, 0), register_of(record).version)

    def _seats(self, host: Host, key: bytes, *, synced_too: bool = False) -> int:
        """Return the voting seats that a machine has of an object key. A vote may be written with the gift of one."""
        partition = self._sim.partition(key[8:])
        seats = own_seats(host, partition)
        if synced_too:
            seats |= own_seats(host, partition, synced=True)
        return seats & self._sim.facts.voting.scope

    # ---- pushes

    def requested(self, request: Served) -> None:
        """See `TrafficListener`. Raises ViolationError."""
        host, key = request.host, request.fields[0]
        if request.op is not Op.STORE or not key.startswith(ATOMIC_PREFIX):
            return
        object_key = stored_as(key)

        # A range read repairs the voters that it has heard with whatever it has found.
        if self._seats(host, object_key) or (host, self._sim.partition(key)) in self._have_voted:
            return
        ballot = context_of(Record.decode(dumps(request.fields[4]))).get(ACCEPTED, 0)
        seats = 0
        for acceptor, had in self._acceptors[object_key, ballot].items():
            seats |= had | self._seats(acceptor, object_key)
        if 2 * seats.bit_count() <= len(self._sim.voting_seats):
            detail = (
                f"{host.name} is pushed a state of {key!r} that only {seats.bit_count()} voting seats have accepted"
            )
            raise ViolationError("push-is-chosen", detail)

    # ---- the lag

    def responded(self, request: Served, response: list[Any]) -> None:
        """See `TrafficListener`."""
        if request.op is not Op.CHANGE or response[0] != Op.OK or request.asker is not None:
            return
        key, version, now_ns = ATOMIC_PREFIX + request.fields[0], response[2][1], self._sim.world.now

        # A key without a record has a version too.
        if self._records_since(key, version):
            self._missing += [MissingState(key, version, region, now_ns) for region in range(self._sim.options.regions)]

    def missing(self) -> list[MissingState]:
        """Return the acknowledged states that have not arrived in a region which has a seat of their key."""
        self._missing = [one for one in self._missing if not self._has_arrived(one)]
        return [one for one in self._missing if any(host.region == one.region for host in self._owners(one.key))]

    def is_on_its_way(self, missing: MissingState) -> bool:
        """Whether a state is still to arrive. It is not if it has expired, or if no seat has it any more."""
        later, now = self._records_since(missing.key, missing.version), self._sim.clocks.latest_time()
        return bool(later) and all(live_dots(stored_as(missing.key), record, now) for record in later)

    def _records_since(self, key: bytes, version: int) -> list[Record]:
        """Return those of the seats' records of a key that have a version, or a later one."""
        records = (record for host in self._owners(key) for record in states(host, stored_as(key), synced=False) or ())
        return [record for record in records if register_of(record).version >= version]

    def _has_arrived(self, missing: MissingState) -> bool:
        return self._arrived.get((stored_as(missing.key), missing.region), 0) >= missing.version

    def _owners(self, key: bytes) -> list[Host]:
        return list(self._ownership.owners(self._sim.partition(key)).values())
