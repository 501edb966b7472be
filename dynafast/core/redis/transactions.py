"""MULTI, EXEC and WATCH."""

from dynafast._ext.data.values import CommandError, UnsupportedError
from dynafast.core.redis.execution import job_of, needs_atomic, run
from dynafast.core.redis.replies import NULL_ARRAY, Reply
from dynafast.core.redis.session import Job, Session, Watch
from dynafast.core.redis.steps import Part, Plan, Steps, at_once
from dynafast.core.redis.table import ALL_KEYS, LWW, NO_MULTI, READ, Command, Kind, Words, command

QUEUED_MAX = 9_999  # commands; a change may have one more operation, which checks the watched key
QUEUED_SIZE = 16 * 1024 * 1024  # bytes of their arguments


def enqueue(session: Session, row: Command, words: Words) -> Plan:
    """Add a command to the open transaction. Raises CommandError, after which the connection fails the transaction."""
    if not session.connection.atomic:
        raise needs_atomic("a transaction")
    if row.flags & NO_MULTI:
        raise UnsupportedError(f"'{row.name.decode().lower()}' cannot be part of a transaction")
    job = job_of(session, row, words)
    session.queued_size += sum(map(len, words))
    if len(session.queue) >= QUEUED_MAX or session.queued_size > QUEUED_SIZE:
        raise UnsupportedError(f"a transaction may have {QUEUED_MAX} commands, and {QUEUED_SIZE} bytes")
    session.queue.append(job)
    return at_once("QUEUED")


@command("MULTI", 1, LWW, kind=Kind.CONTROL)
def multi(session: Session, _args: Words) -> Plan:
    """Begin a transaction."""
    if session.connection.in_multi:
        return at_once("-ERR MULTI calls can not be nested")
    # Clients send a whole transaction without waiting for this reply. So it begins even where it cannot succeed.
    # Otherwise its commands would run one by one.
    session.connection.in_multi = True
    return at_once("OK")


@command("EXEC", 1, LWW, kind=Kind.CONTROL)
def execute(session: Session, _args: Words) -> Plan:
    """Run the queued commands; those on one key are one change of it."""
    if not session.connection.in_multi:
        raise CommandError("EXEC without MULTI")
    failed = session.connection.multi_failed
    jobs, watched = session.end_transaction()
    if failed:
        raise CommandError("Transaction discarded because of previous errors.", "EXECABORT")
    return Plan(_execute(session, jobs, watched), apart=True)


def _execute(session: Session, jobs: list[Job], watched: Watch | None) -> Steps:
    replies = yield from run(session, jobs, watched)
    return NULL_ARRAY if replies is None else replies


@command("DISCARD", 1, LWW, kind=Kind.CONTROL)
def discard(session: Session, _args: Words) -> Plan:
    """Drop the queued commands."""
    if not session.connection.in_multi:
        raise CommandError("DISCARD without MULTI")
    session.end_transaction()
    return at_once("OK")


@command("WATCH key", -2, READ, kind=Kind.CONTROL, keys=ALL_KEYS)
def watch(session: Session, args: Words) -> Plan:
    """Let the next transaction run only if nobody writes the key until then; one key only."""
    if session.connection.in_multi:
        return at_once("-ERR WATCH inside MULTI is not allowed")
    keys = {*map(session.stored, args), *([session.watch.key] if session.watch else [])}
    if len(keys) > 1:
        raise UnsupportedError("WATCH takes one key: several keys cannot be changed atomically")
    return at_once("OK") if session.watch else Plan(_watch(session, keys.pop()), apart=True)


def _watch(session: Session, key: bytes) -> Steps:
    epoch = session.node.cluster.replica.epoch
    [([existed], version)] = yield [Part(key, [[b"EXISTS"]], reads=True)]
    session.watch = Watch(key, bool(existed), version, epoch)
    return "OK"


@command("UNWATCH", 1, LWW, kind=Kind.NODE)
def unwatch(session: Session, _args: Words) -> Reply:
    """Forget the watched key."""
    session.watch = None
    return "OK"
