"""Checks the agreements on atomic keys by what the disks write, whichever code has led them.

A state that lacks the promises of a majority does harm only if a rival's state crosses it. This check needs no rival.
"""

from collections import defaultdict

from dynafast._ext.data.atomic import ACCEPTED, register_of
from dynafast._ext.data.record import Record
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.losses import context_of
from dynafast.sim.checks.ownership import own_entry, seats_in
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host

# These numbers are those of "Atomic keys" in docs/internals/peer-protocol.md.
PROMISED = 1
STATES_PER_PROMISE = 256
REFUSED = 1 << 63


class VoteWatch:
    """Follows the records of atomic keys on all disks, including those of removed nodes that have not been told."""

    def __init__(self, sim: SimulatedCluster) -> None:
        self._sim = sim
        # For each object key: the highest promise of each seat, and the ballots under which a state was stored.
        self._promises: defaultdict[bytes, dict[int, int]] = defaultdict(dict)
        self._ballots: defaultdict[bytes, set[int]] = defaultdict(set)

    def stored(self, host: Host, key: bytes, record: Record) -> None:
        """Take the record that a machine has just written under the object key of an atomic key."""
        context = context_of(record)
        self._note_promise(host, key, context.get(PROMISED, 0))
        ballot = context.get(ACCEPTED)
        if ballot is not None and ballot not in self._ballots[key]:
            self._ballots[key].add(ballot)
            self._check_promised(host, key, ballot)
            _check_time(host, key, record)

    def _note_promise(self, host: Host, key: bytes, promise: int) -> None:
        promises = self._promises[key]
        partition = self._sim.partition(key[8:])
        # The write that stores a vote may also give its seat away. Then only the synced entry still lists the seat.
        for synced in (False, True):
            for seat in seats_in(own_entry(host, synced=synced)).get(partition, ()):
                promises[seat] = max(promises.get(seat, 0), promise)

    def _check_promised(self, host: Host, key: bytes, ballot: int) -> None:
        """Check that no state under a lower promise can be chosen any more."""
        promise = ballot - ballot % STATES_PER_PROMISE
        count = sum(self._promises[key].get(seat, -1) >= promise for seat in self._sim.voting_seats)
        if 2 * count <= len(self._sim.voting_seats):
            detail = f"{host.name} accepts a state of {key[8:]!r} whose ballot only {count} seats have promised"
            raise ViolationError("quorums-overlap", detail)


def _check_time(host: Host, key: bytes, record: Record) -> None:
    """Check that the GC epoch which takes a record away will make every change late whose outcome it remembers."""
    register = register_of(record)
    newest = max(register.version, register.forgotten, *(time % REFUSED for _, time, _ in register.changes))
    if newest > max(time for _, _, time in record.context):
        detail = f"{host.name} stores a state of {key[8:]!r} that remembers a change from after the record's time"
        raise ViolationError("collected-safely", detail)
