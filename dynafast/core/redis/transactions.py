"""MULTI, EXEC and WATCH."""

from dynafast._ext.data.values import CommandError, UnsupportedError
from dynafast._ext.wire.resp import WORD_COST
from dynafast.core.redis.execution import admit_jobs, check_operations, job_of, keys_of, needs_atomic, not_atomic, run
from dynafast.core.redis.replies import NULL_ARRAY, Reply
from dynafast.core.redis.session import Session, Watch
from dynafast.core.redis.steps import Part, Plan, Steps, at_once
from dynafast.core.redis.table import ALL_KEYS, LWW, NO_MULTI, READ, Command, Kind, Words, command

# A queued command takes this much memory besides its words, and as much again for each of its keys.
JOB_COST = 256
QUEUED_MAX = 32 * 1024 * 1024
# If all transactions of a node take more than this, only small ones may grow. So nobody can lock those out.
NODE_QUEUED_MAX = 256 * 1024 * 1024
SMALL_SIZE = 64 * 1024


def enqueue(session: Session, row: Command, words: Words) -> Plan:
    """Add a command to the open transaction. Raises CommandError, after which the connection fails the transaction."""
    try:
        _add(session, row, words)
    except CommandError as error:
        session.refusal = session.refusal or str(error)
        session.drop_queue()
        raise
    return at_once("QUEUED")


def _add(session: Session, row: Command, words: Words) -> None:
    if not session.connection.atomic:
        raise needs_atomic("a transaction", spans_keys=not session.connection.key_by_key)
    if row.flags & NO_MULTI:
        raise UnsupportedError(f"'{row.name.decode().lower()}' cannot be part of a transaction")
    if session.connection.multi_failed:
        session.drop_queue()
        return
    job = job_of(session, row, words)
    keys = keys_of(job)
    _count_keys(session, keys)
    _charge(session, sum(map(len, words)) + WORD_COST * len(words) + JOB_COST * (1 + len(keys)))
    session.queue.append(job)


def _count_keys(session: Session, keys: list[bytes]) -> None:
    counts = session.queued_counts
    for key in keys or (None,):
        counts[key] += 1
        check_operations(counts[key])
    if session.watch and any(key != session.watch.key for key in keys):
        raise UnsupportedError("a transaction that watches a key may use no other key")
    if len(counts) - (None in counts) > 1 and not session.connection.key_by_key:
        raise not_atomic("a transaction")


def _charge(session: Session, size: int) -> None:
    session.queued_size += size
    session.node.queued_size += size
    if session.queued_size > QUEUED_MAX:
        raise UnsupportedError(
            f"a transaction may have at most {QUEUED_MAX} bytes, counting {WORD_COST} more for each word, and"
            f" {JOB_COST} for each command and each key: divide it"
        )
    if session.node.queued_size > NODE_QUEUED_MAX and session.queued_size > SMALL_SIZE:
        raise CommandError(f"the open transactions of this node have {NODE_QUEUED_MAX} bytes: try again", "OVERLOADED")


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
    if session.connection.multi_failed:
        cause = f": {session.refusal}" if session.refusal else " previous errors."
        session.end_transaction()
        raise CommandError(f"Transaction discarded because of{cause}", "EXECABORT")
    session.connection.in_multi = False
    return Plan(_execute(session), apart=True)


def _execute(session: Session) -> Steps:
    try:
        if session.connection.gate is not None:
            admit_jobs(session.connection.gate, session.queue)
        replies = yield from run(session, session.queue, session.watch)
    finally:
        session.end_transaction()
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
