"""The wrong behaviour of bugs that take more than a few lines. A patch calls these functions as ``wrong.NAME``."""

from contextlib import suppress
from operator import itemgetter

from dynafast._ext.client.messages import Request
from dynafast._ext.data.record import Record
from dynafast._ext.data.replica import Replica
from dynafast._ext.request.view import Peer
from dynafast.errors import StoreError

TRIMMED_COUNT = 3  # context entries that `trimmed` keeps in any case

_time = itemgetter(2)  # of a version, or of a context entry


def newest_only(record: Record) -> Record:
    """Merge so that the last writer wins."""
    return Record(record.context, sorted(record.versions, key=_time, reverse=True)[:1])


def by_dots(one: Record, two: Record) -> Record:
    """Merge without recognising a write under another dot."""
    rows = zip(one.versions + two.versions, one.expiries + two.expiries, one.marks + two.marks, strict=True)
    versions = {version[:2]: (*version, (), expiry, marks) for version, expiry, marks in rows}
    for record, other in ((one, two), (two, one)):
        there = {version[:2] for version in other.versions}
        for version in record.versions:
            if _counter(other, version[0]) >= version[1] and version[:2] not in there:
                versions.pop(version[:2], None)
    return Record(one.merge(two).context, versions.values())


def version_alone(record: Record, actor: int, counter: int) -> Record:
    """Return one version, with a context of its own."""
    versions = [version for version in record.versions if version[:2] == (actor, counter)]
    return Record([(actor, counter, _time(versions[0]) if versions else 0)], versions)


def trimmed(record: Record) -> Record:
    """Truncate a context without the agreement of the other replicas."""
    if len(record.context) <= TRIMMED_COUNT:
        return record
    live = {version[0] for version in record.versions}
    entries = sorted(record.context, key=_time, reverse=True)
    return Record([entry for i, entry in enumerate(entries) if i < TRIMMED_COUNT or entry[0] in live], record.versions)


def next_dot(me: Peer, held: Record, seen: Record) -> tuple[int, int]:
    """Issue a dot under the node's id, counting on from whatever the record and the client have seen."""
    node = int.from_bytes(me.id, "big")
    return node, max(_counter(held, node), _counter(seen, node)) + 1


def current(replica: Replica, object_key: bytes, found: Record) -> Record:
    """Return the record that is stored now, rather than the one whose digest was sent."""
    with suppress(StoreError):
        return replica.read(object_key) or Record()
    return found


def live_rows(rows: list[object], records: list[Record], now: int) -> list[object]:
    """Leave the tombstones out of a slice of a range."""
    return [row for row, record in zip(rows, records, strict=True) if record.expiry() > now]


def forget_corrupt(readable: dict[bytes, bool]) -> None:
    """Treat the keys of corrupt records as absent."""
    for key in [key for key in readable if not readable[key]]:
        del readable[key]


def _counter(record: Record, actor: int) -> int:
    return next((counter for who, counter, _ in record.context if who == actor), 0)


def as_new_write(request: Request) -> tuple[object, ...]:
    """Let a request forget that it was sent. Return its fields, with another write id if it is a PUT."""
    request.repeat = False
    request.first_sent = request.rank = 0
    match request.fields:
        case key, value, context, bytes(write_id):
            return key, value, context, write_id[::-1]
    return request.fields
