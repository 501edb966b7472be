"""Checks that garbage collection (GC) takes an expired atomic value only when nothing can renew or show it any more.

A renewal shows in an outcome only if it is delayed by many seconds, and then arrives between two steps of GC. So this
check asks, whenever a replica is to verify such a value, whether any renewal could still arrive.
"""

from collections import defaultdict

from dynafast._ext.clock import from_ms
from dynafast._ext.data.atomic import is_atomic_key
from dynafast.protocol import Op
from dynafast.sim.checks import excuses
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.holdings import states, values_of
from dynafast.sim.checks.ownership import EPOCH, Ownership
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.traffic import Served
from dynafast.storage.interface import Family

STEADY = b"clock.steady"  # where a data directory keeps the time with which its node starts


def _number(data: bytes | None) -> int:
    return int.from_bytes(data or b"", "big")


class ExpiryWatch:
    """Follows the GC epochs and the saved times of all nodes."""

    def __init__(self, sim: SimulatedCluster, ownership: Ownership) -> None:
        self._sim = sim
        self._ownership = ownership
        # For each machine: the GC epochs that its node has entered, each with its time then.
        self._entered: defaultdict[Host, dict[int, int]] = defaultdict(lambda: {0: 0})
        self._set_back: set[Host] = set()  # such a node drops the values that its time no longer rules out

    def changed(self, host: Host, key: bytes, before: bytes | None, after: bytes | None) -> None:
        """Take an entry of `Family.META` that the store of a machine has just written."""
        if key == STEADY and _number(after) < _number(before):
            self._set_back.add(host)
        elif key == EPOCH and host.up:
            # A higher epoch than this one was lost in a power cut.
            kept = {epoch: time for epoch, time in self._entered[host].items() if epoch < _number(after)}
            self._entered[host] = kept | {_number(after): host.node.cluster.clock.now()}

    def requested(self, request: Served) -> None:
        """Check the values that a GC_VERIFY is about. Raises ViolationError."""
        if request.op is not Op.GC_VERIFY:
            return
        keys, digests, _ = request.fields
        for index, key in enumerate(keys):
            records = states(request.host, key, synced=False) if is_atomic_key(key) else None
            for record in records or ():
                if record.digest() == _number(digests[8 * index : 8 * index + 8]):
                    for expiry in values_of(key, record).values():
                        self._check(request, key, expiry)

    def _check(self, request: Served, key: bytes, expiry: int) -> None:
        verifier = request.host
        for owner in self._ownership.owners(self._sim.partition(key[8:])).values():
            if owner in self._set_back:
                continue
            if any(time < expiry for entered, time in self._entered[owner].items() if entered >= request.epoch):
                self._fail(verifier, key, f"it would accept a renewal that {owner.name} can have sent")
            if from_ms(_number(owner.disk.last_synced(Family.META, STEADY))) < expiry:
                self._fail(verifier, key, f"{owner.name} could take it for valid after a restart")

    def _fail(self, verifier: Host, key: bytes, danger: str) -> None:
        if not excuses.granted(excuses.for_restored_key(self._sim, key[8:])):
            detail = f"{verifier.name} verifies the expired value of {key[8:]!r}, but {danger}"
            raise ViolationError("collected-safely", detail)
