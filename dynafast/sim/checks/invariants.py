"""Checks invariants that the history of a key cannot: of receipts, of the nodes' views, and of what the disks hold.

Each check raises `ViolationError` with the name of the invariant. docs/internals/simulation.md lists all invariants.
"""

from collections import Counter
from dataclasses import replace
from functools import reduce
from typing import Any

from dynafast._ext.clock import from_ms
from dynafast._ext.data.atomic import Register, holds_value, is_atomic_key, is_decided, register_of
from dynafast._ext.data.record import Record
from dynafast._ext.data.replica import MODE_NONE, MODE_SEATED
from dynafast.errors import CorruptRecordError
from dynafast.protocol import ATOMIC_PREFIX, Op, partition_at
from dynafast.sim.checks import excuses, judge
from dynafast.sim.checks.atomic import AtomicHistory, Operation, known_at
from dynafast.sim.checks.history import KeyHistory, ViolationError
from dynafast.sim.checks.ownership import own_seats
from dynafast.sim.checks.writes import Dot, Write
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import Disk, bare, record_of, stored_as
from dynafast.sim.workloads.collections import members_of

SLOPPY = 1  # a flag of receipts
ENDED_MS = 20_000  # so long after its expiry and the waiting time of GC, a record must be deleted
DAMAGED = b"damaged"  # stands for a record that cannot be read


def check_options(
    sim: SimulatedCluster, history: KeyHistory, op: Op, options: dict[str, Any], receipt: list[int], *, since_ns: int
) -> None:
    """Check that an ok answer met what its request asked for: R or W, primaries, synced replicas, no fallback.

    If fewer hosts than N have served the partition since the request began, all of them are enough.
    """
    needed, replicas, primaries, fallbacks, synced, _ = receipt
    reads = op is Op.GET
    asked = options.get("r", sim.options.r) if reads else options.get("w", sim.options.w)

    def is_met(hosts: int) -> bool:
        return bool(
            needed == min(asked, hosts)
            and replicas >= needed
            and primaries >= min(hosts, options.get("pr" if reads else "pw", 0))
            and (reads or synced >= min(hosts, options.get("dw", 0)))
            and (options.get("sloppy", True) or not fallbacks)
        )

    if is_met(sim.facts.replicas):
        return
    fitting = filter(is_met, range(1, sim.facts.replicas))
    if not any(excuses.granted(excuses.for_lower_quorum(sim, history.key, hosts, since_ns)) for hosts in fitting):
        raise ViolationError("quorum-met", f"{op.name} with {options} was answered with {receipt}", history)


def check_receipt(sim: SimulatedCluster, history: KeyHistory, write: Write, receipt: list[int]) -> None:
    """Check the receipt of an acknowledged write.

    W must be met. As many disks must have the write as the receipt counts, and as many must have it synced as it says.
    """
    needed, replicas, primaries, fallbacks, synced, flags = receipt
    if replicas < needed or primaries + fallbacks != replicas or synced > replicas:
        raise ViolationError("quorum-met", f"a write was answered ok with the receipt {receipt}", history)
    if bool(flags & SLOPPY) != bool(fallbacks):
        raise ViolationError("receipts-true", f"the receipt {receipt} does not say whether it is sloppy", history)
    if sim.options.group and synced < replicas:
        raise ViolationError("receipts-true", f"durability is group, and unsynced votes count: {receipt}", history)
    key = stored_as(history.key)
    # A copy whose deletion is not synced counts: another machine has the record.
    copies = [(host.name, *copy) for host in sim.every_host for copy in host.disk.copies(key)]
    disks = [(name, sure) for name, data, sure in copies if _covers(data, write.dots)]
    present, durable = {name for name, _ in disks}, {name for name, sure in disks if sure}
    if needed > sim.options.replicas:
        _check_second_region(sim, history, write, present)
    if len(present) >= replicas and len(durable) >= synced:
        return
    lost, lost_synced = (excuses.for_lost_copies(history, write, synced=is_synced) for is_synced in (False, True))
    missing = max(replicas - len(present | lost.keys()), synced - len(durable | lost_synced.keys()))
    if missing <= 0:
        excuses.granted(next(why for name, why in lost.items() if name not in durable))
        return
    may_miss = max(fallbacks, _merged_copies(sim, history, write, present))
    moved = excuses.for_missing_hints(sim, history, write, replicas) if missing <= may_miss else None
    if not excuses.granted(moved or excuses.for_collected_copies(history, write)):
        found = f"{len(present)} disks have it, {len(durable)} synced"
        raise ViolationError("receipts-true", f"w{write.index} was acknowledged with {receipt}; {found}", history)


def _merged_copies(sim: SimulatedCluster, history: KeyHistory, write: Write, present: set[str]) -> int:
    """Count the replicas that have dropped a write after they gave their seats to the machines in *present*."""
    seats = {host.name: own_seats(host, sim.partition(history.key)).bit_count() for host in sim.every_host}
    givers = [name for name in excuses.reached_by(history, write) - present if not seats.get(name)]
    return min(len(givers), sum(seats[name] - 1 for name in present if seats[name]))


def _check_second_region(sim: SimulatedCluster, history: KeyHistory, write: Write, present: set[str]) -> None:
    """Check that a write with a quorum above N has reached two regions."""
    had = excuses.reached_by(history, write)
    is_over = excuses.for_collected_copies(history, write) is not None
    if len({host.region for host in sim.every_host if host.name in present | had}) < 2 and not is_over:
        raise ViolationError("quorum-met", f"w{write.index} has w={write.quorum}, but is in one region", history)


def check_views(sim: SimulatedCluster) -> None:
    """Check that all nodes see the same members and seats, and that N hosts of each region serve every partition.

    A primary that waits for further hosts does not count as converged, since the operator is still to add those.
    """
    views = {}
    for host in sim.running:
        node = host.node
        hosts = {(sim.facts.region_of(entry.zone), entry.host) for entry in node.cluster.membership.members()}
        want = sum(min(sim.options.replicas, count) for count in Counter(region for region, _ in hosts).values())
        for partition, holders in enumerate(node.cluster.seats.owners):
            ids = [owner.node for _, owner in sorted(holders.items())]
            at = {node.cluster.membership.entries[id].host for id in ids}
            if len(at) < want:
                raise ViolationError(
                    "distinct-hosts", f"{host.name} sees partition {partition} on {len(at)} hosts, not {want}"
                )
        views[host.name] = (
            sorted((id, entry.status.value) for id, entry in node.cluster.membership.entries.items()),
            [sorted(holders.items()) for holders in node.cluster.seats.owners],
        )
    if any(view != views[sim.running[0].name] for view in views.values()):
        raise ViolationError("views-converge", f"nodes see different members or seats: {' '.join(views)}")


def unrest_of_data(sim: SimulatedCluster) -> str | None:
    """Say what has not come to rest on the disks, or return None.

    At rest, all machines with a seat of a partition have the same records of it, and the other machines have none.

    Raises:
        ViolationError: ``merkle-tells``: equal roots stand for different records, or the reverse.
    """
    running = sim.running
    by_id = {host.node.cluster.own.id: host for host in running}
    held = {host.name: _by_partition(host.disk, sim.options.partitions) for host in running}
    for host in running:
        if host.node.cluster.replica.hints.pending:
            return f"{host.name} keeps hints for {len(host.node.cluster.replica.hints.pending)} nodes"
    for partition, owners in enumerate(running[0].node.cluster.seats.owners):
        holders = [by_id[id] for id in sorted({owner.node for owner in owners.values()})]
        for host in running:
            seated = host in holders
            if host.node.cluster.replica.mode(partition) != (MODE_SEATED if seated else MODE_NONE):
                return f"{host.name} has partition {partition} in mode {host.node.cluster.replica.mode(partition)}"
            if not seated and held[host.name].get(partition):
                return f"{host.name} holds records of partition {partition} that it does not own"
            if DAMAGED in held[host.name].get(partition, {}).values():
                return f"{host.name} has a corrupt record in partition {partition}"
        contents = [held[host.name].get(partition, {}) for host in holders]
        roots = [host.node.cluster.replica.trees.root(partition) for host in holders]
        if None in roots:
            return f"{holders[roots.index(None)].name} has no tree of partition {partition}"
        for host, content in zip(holders, contents, strict=True):
            now = host.node.coordinator.time - from_ms(ENDED_MS + sim.options.gc_wait_ms)
            if any(data != DAMAGED and _has_ended(key, Record.decode(data), now) for key, data in content.items()):
                return f"{host.name} holds a record of partition {partition} that has expired"
        now = sim.clocks.latest_time()
        if any(content != contents[0] and _plain(content, now) != _plain(contents[0], now) for content in contents):
            who = " ".join(host.name for host in holders)
            if len(set(roots)) == 1 and not _is_expiry_half_done(contents):
                raise ViolationError("merkle-tells", f"equal roots of partition {partition}, unequal records: {who}")
            return f"replicas of partition {partition} differ: {who}"
        if len(set(roots)) != 1:
            raise ViolationError("merkle-tells", f"equal records of partition {partition}, unequal roots")
    return None


def _has_ended(key: bytes, record: Record, time: int) -> bool:
    """Whether an ordinary record has had a value with a TTL, and all its timestamps and expiries are before *time*."""
    if is_atomic_key(key) or not any(record.expiries):
        return False
    times = [entry[2] for entry in record.context]
    return max(record.expiry(), record.top_stamp(), *record.expiries, *times) < time


def uncollected(sim: SimulatedCluster, before: int) -> str | None:
    """Name a tombstone from *before* a timestamp that GC has yet to collect, or return None."""
    for host in sim.running:
        for key in host.disk.object_keys():
            record = record_of(host.disk.present(key) or b"")
            if record.expiry() == 0 and max(record.top_stamp(), *(entry[2] for entry in record.context)) < before:
                return f"{host.name} keeps the tombstone of {key[8:]!r}"
    return None


def _is_expiry_half_done(contents: list[dict[bytes, bytes]]) -> bool:
    """Whether some replicas have dropped an atomic value with a lean promise, and others with that promise have not.

    Their digests are equal. The sweep must finish that agreement, so the cluster is not at rest yet.
    """
    for key in filter(is_atomic_key, set(contents[0]).intersection(*contents)):
        records = [Record.decode(content[key]) for content in contents]
        if not any(map(is_decided, records)) and len(set(map(holds_value, records))) == 2:
            return True
    return False


def _by_partition(disk: Disk, partitions: int) -> dict[int, dict[bytes, bytes]]:
    """Return the encoded records on a disk, as ``{partition: {object key: record}}``; DAMAGED for a damaged one."""
    result: dict[int, dict[bytes, bytes]] = {}
    for key in disk.object_keys():
        try:
            data = bare(disk.present(key) or b"")
        except CorruptRecordError:
            data = DAMAGED
        result.setdefault(partition_at(int.from_bytes(key[:8], "big"), partitions), {})[key] = data
    return result


def _plain(content: dict[bytes, bytes], now: int) -> dict[bytes, bytes]:
    """Return the records without the names of the writes that their versions replaced.

    These names may differ between replicas if a write was retried. Values that have expired by *now* are left out too,
    since each replica turns those into markers by itself.
    """
    result = dict(content)
    for key, record in ((key, Record.decode(data)) for key, data in content.items() if data != DAMAGED):
        rows = zip(record.versions, record.expiries, record.marks, strict=True)
        due = 0 if is_atomic_key(key) else now
        versions: list[Any] = [
            (*dot, None if 0 < end < due else value, (), end, marks) for (*dot, value), end, marks in rows
        ]
        result[key] = Record(record.context, versions).encode()
    return result


def merged_record(sim: SimulatedCluster, name: bytes) -> Record | None:
    """Return the merge of all running nodes' records of a key, or None if there is none."""
    records = [record_of(data) for host in sim.running if (data := host.disk.present(stored_as(name))) is not None]
    return reduce(Record.merge, records) if records else None


def check_histories(sim: SimulatedCluster) -> None:
    """Check for every key that no acknowledged write is lost, and that nothing that was replaced is back."""
    for history in sim.histories:
        judge.check_final(history, merged_record(sim, history.key))


def check_atomic(sim: SimulatedCluster) -> None:
    """Check that the answers about each atomic key are linearizable, and what the replicas have at the end too."""
    for history in sim.atomics:
        if excuses.granted(excuses.for_restored_key(sim, ATOMIC_PREFIX + history.key)):
            _search(sim, until_restored(sim, history), sim.world.now)
        else:
            check_with_last_read(sim, history)


def check_with_last_read(sim: SimulatedCluster, history: AtomicHistory) -> None:
    """Add what the replicas have of an atomic key to its history as a read, and check that this is linearizable.

    A value that a user has given a TTL is not read, since it may have expired.
    """
    now_ns, record = sim.world.now, merged_record(sim, ATOMIC_PREFIX + history.key)
    register = Register() if record is None else register_of(record)
    if not (register.end and any(operation.ttl_ns for operation in history.operations)):
        value = members_of(register.value) if register.collection else register.value
        history.begin(Operation("get", now_ns, value, ended_ns=now_ns, outcome="ok"))
    _search(sim, history, now_ns)


def until_restored(sim: SimulatedCluster, history: AtomicHistory) -> AtomicHistory:
    """Return the history of an atomic key as it was before a restored directory took back a node's votes, if any."""
    for restore in sim.restores:
        if excuses.for_restored_key(sim, ATOMIC_PREFIX + history.key, restore.at_ns):
            return replace(history, operations=known_at(history.operations, restore.at_ns - 1))
    return history


def _search(sim: SimulatedCluster, history: AtomicHistory, until_ns: int) -> None:
    """Check that a history is linearizable, and note it as unchecked if the search gives up."""
    if not history.check(until_ns):
        sim.unchecked.append(f"atomic key {history.key!r}, {len(history.operations)} operations")


def _covers(data: bytes, dots: list[Dot]) -> bool:
    """Whether the context of a stored record covers one of *dots*."""
    context = {actor: counter for actor, counter, _ in record_of(data).context}
    return any(context.get(actor, 0) >= counter for actor, counter in dots)
