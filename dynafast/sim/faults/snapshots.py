"""Copies of a machine's disk, which an operator puts back. Also checks ``copy-is-known``."""

from collections import Counter
from contextlib import suppress
from random import Random

from dynafast.core.cluster import identity
from dynafast.core.cluster.entries import Entry
from dynafast.core.membership.milestones import PERIOD_NS
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.faults.failures import a_host
from dynafast.sim.faults.operators import destroy
from dynafast.sim.faults.registry import CannotStrike, assume, fault
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import Disk
from dynafast.sim.machines.host import Host, Process
from dynafast.sim.machines.world import MS, SECOND

LOOK_NS = 250 * MS
KNOWN_NS = PERIOD_NS + SECOND  # a healthy peer knows by then that a copy lacks a write


@fault("nodes")
def backup(sim: SimulatedCluster, rng: Random) -> str:
    """Make a copy of a disk, or put one back.

    A node that starts from an old copy must notice that, if the other machines have heard a later entry of it. If the
    node has told nothing new since the copy was made, the copy counts as a disk that has lost its last writes.
    """
    host = a_host(sim, rng)
    if host.copy is None or host.copy[0] != host.id or rng.random() < 0.3:
        host.copy = host.id, host.disk.copy()
        SnapshotWatch(sim, host.running, host.copy[1]).watch()
        return f"of {host.name}"
    _put_back(sim, host, host.copy[1])
    return f"put back on {host.name}"


def _put_back(sim: SimulatedCluster, host: Host, copy: Disk) -> None:
    last = _entry_on(copy, host.id)
    is_unnoticed = host.disk.boot == copy.boot and host.node.cluster.own.digest == last.digest
    assume(is_unnoticed or _is_noticed(sim, host, last))
    destroy(sim, host)
    if is_unnoticed:
        sim.restore_directory(host, copy)
        sim.end_change(host)
    else:
        # The node notices that its directory is old, and must start over.
        host.counts = False
    host.disk, host.copy = copy, None
    host.start()


def _is_noticed(sim: SimulatedCluster, host: Host, last: Entry) -> bool:
    """Whether another machine has heard of a later start of a node than *last*, or all of a later entry."""
    others = [other for other in sim.hosts if other is not host]
    entries = [other.node.cluster.membership.entries.get(host.id) for other in others if other.up]
    if any(entry is not None and entry.generation > last.generation for entry in entries):
        return True
    return bool(others) and all(other.up and _knows_more(other, last) for other in others)


def _entry_on(disk: Disk, id: bytes) -> Entry:
    return next(entry for entry in identity.load_entries(disk) if entry.id == id)


def _knows_more(other: Host, last: Entry) -> bool:
    """Whether a running machine has heard a later entry of a node than *last*."""
    entry = other.node.cluster.membership.entries.get(last.id)
    return entry is not None and entry.digest > last.digest


class SnapshotWatch:
    """Follows a running node after its disk was copied, until every other member would refuse that copy.

    A healthy peer must know of the copy's age soon after the node has stored something. The worst moment for the copy
    to return is when garbage collection has just taken one of its keys, so this watch then puts it back.
    """

    def __init__(self, sim: SimulatedCluster, process: Process, copy: Disk) -> None:
        self._sim = sim
        self._process = process
        self._copy = copy
        self._last = _entry_on(copy, process.id)
        self._looks: Counter[Process] = Counter()  # for how many in a row a peer should have heard of a write

    def watch(self) -> None:
        """Check now and from now on."""
        sim, host = self._sim, self._process.host
        if not (sim.faulty and self._process.alive and host.copy and host.copy[1] is self._copy):
            return
        unaware = [other for other in sim.running if other is not host and not _knows_more(other, self._last)]
        if not unaware:
            return
        self._check_known(unaware if self._lacks_write() else [])
        sim.world.after(LOOK_NS, self.watch)
        if host.awake and self._has_collected_key():
            with suppress(CannotStrike):
                _put_back(sim, host, self._copy)
                sim.world.trace(f"fault backup put back on {host.name}")

    def _lacks_write(self) -> bool:
        disk = self._process.disk
        return any(self._copy.context(key) == {} and disk.context(key) for key in disk.object_keys())

    def _has_collected_key(self) -> bool:
        stored = {key for host in self._sim.hosts for key in host.disk.object_keys()}
        return not stored.issuperset(self._copy.object_keys())

    def _check_known(self, unaware: list[Host]) -> None:
        """Fail if no fault explains that one of the machines is *unaware* of the writes which the copy lacks."""
        host = self._process.host
        informable = [other for other in unaware if self._can_inform(other)]
        self._looks = Counter({other.running: self._looks[other.running] + 1 for other in informable})
        for process, looks in self._looks.items():
            if looks * LOOK_NS > KNOWN_NS:
                detail = f"{process.place} would accept a copy of {host.name} that has long been lacking a write"
                raise ViolationError("copy-is-known", detail)

    def _can_inform(self, other: Host) -> bool:
        """Whether nothing has kept the node from sending its entry to another machine since the last look."""
        sim, host = self._sim, self._process.host
        since_ns = sim.world.now - LOOK_NS
        for one in (host, other):
            if not one.awake or one.disk.full or max(one.running.disturbed_ns, one.slow_until_ns) >= since_ns:
                return False
        peer = host.node.cluster.peers.get(other.id)
        ends = sim.network.between(host.name, other.name)
        return peer is not None and peer.usable and not any(sim.network.troubled_since(end, since_ns) for end in ends)
