"""What a disk has of a record for certain, and which parts of a record other disks must not lose."""

from dynafast._ext.data.atomic import holds_value, is_atomic_key, register_of
from dynafast._ext.data.record import Record
from dynafast.errors import CorruptRecordError
from dynafast.sim.checks.losses import Context, context_of
from dynafast.sim.checks.writes import Dot
from dynafast.sim.machines.disk import record_of
from dynafast.sim.machines.host import Host


def states(host: Host, key: bytes, *, synced: bool = True) -> list[Record] | None:
    """Return the records of an object key that a machine may have after a power cut, or else only its present one.

    Return None if one is corrupt. Such a record counts as no response, and so it misleads no quorum.
    """
    try:
        stored = {host.disk.present(key), host.disk.durable(key)} if synced else {host.disk.present(key)}
    except CorruptRecordError:
        return None
    return [Record() if data is None else record_of(data) for data in stored]


def rests(host: Host, key: bytes, since_ns: int) -> bool:
    """Whether an object or an entry of the metadata has stayed the same on a machine's disk since a time."""
    return host.disk.changed_ns.get(key, -1) < since_ns


def resting(host: Host, key: bytes, since_ns: int) -> Record | None:
    """Return the record that a machine has had all the time since *since_ns*, which is empty if it has none.

    Return None if it has changed, or is corrupt. Then nobody can tell which record a request has met.
    """
    if not rests(host, key, since_ns):
        return None
    try:
        data = host.disk.present(key)
    except CorruptRecordError:
        return None
    return Record() if data is None else record_of(data)


def lacks(host: Host, key: bytes, dots: list[Dot], *, synced: bool = True) -> bool:
    """Whether a machine's record of an object key misses one of *dots*, or with *synced* might after a power cut."""
    return any(not covers(context_of(record), dots) for record in states(host, key, synced=synced) or ())


def covers(context: Context, dots: list[Dot]) -> bool:
    """Whether a context has seen all of these dots."""
    return all(context.get(actor, 0) >= counter for actor, counter in dots)


def dots_of(key: bytes, record: Record) -> list[Dot]:
    """Return what another record must cover to make this one needless.

    Those are its versions, since GC may trim the rest of its context. An atomic key has its promise too.
    """
    rows = record.context if is_atomic_key(key) else record.versions
    return [(row[0], row[1]) for row in rows]


def values_of(key: bytes, record: Record) -> dict[Dot, int]:
    """Return the versions of a record that have a value, each with its expiry; 0: it has none.

    A retried write can have several versions. Those that have missed its latest touch do not count.
    """
    if is_atomic_key(key):
        return {record.versions[0][:2]: register_of(record).end} if holds_value(record) else {}
    rows = list(zip(record.versions, record.expiries, (marks[2] for marks in record.marks), strict=True))
    return {
        row[:2]: end
        for row, end, touched in rows
        if row[4] is not None and not any(other[3] == row[3] and later > touched for other, _, later in rows)
    }


def live_dots(key: bytes, record: Record, now: int) -> list[Dot]:
    """Return the versions of a record whose values outlast the timestamp *now*."""
    return [dot for dot, end in values_of(key, record).items() if not end or end > now]
