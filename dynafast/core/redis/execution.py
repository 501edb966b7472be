"""Runs the commands on keys that are not direct: groups their operations by key, and joins the replies.

All operations on one atomic key are one change of it. Several keys are not atomic together, so commands and
transactions across keys are refused, unless the operator has accepted that they run key by key.
"""

from collections import Counter
from collections.abc import Generator, Iterator
from itertools import repeat
from typing import Any

from dynafast._ext.data.values import CommandError, UnsupportedError, Value
from dynafast._ext.wire.gate import Gate
from dynafast._ext.wire.resp import ALTERNATIVE, reply_size
from dynafast.core.redis.limiting import admit_operations, script_operation
from dynafast.core.redis.operations import joined, operation_of, spread, still_missing
from dynafast.core.redis.replies import Reply, in_shape
from dynafast.core.redis.reply_budget import FREE_SIZE, ReplyBudget
from dynafast.core.redis.scripting import Call, announce, run_script, run_with_scripts
from dynafast.core.redis.session import Job, Session, Watch
from dynafast.core.redis.steps import PARTS_MAX, Part, Steps
from dynafast.core.redis.table import INDEPENDENT, OPERATIONS, READ, WRITE, Command, Kind, Spread, Words
from dynafast.errors import RequestError

PARTS_FIRST = 32  # keys that are requested before the size of their values is known
PARTS_SIZE = 16 * 1024 * 1024  # bytes of values to request at the same time
OPERATIONS_MAX = 9_999  # on one key; a change may have one more, which checks the watched key

KEY_BY_KEY = "For several keys, send separate commands, in redis-py with pipeline(transaction=False)"


def needs_atomic(what: str, *, spans_keys: bool = False) -> UnsupportedError:
    """Return the refusal of something that cannot be done where the last write wins.

    *spans_keys*: it may name several keys, for which the other port would refuse it too.
    """
    message = f"{what} needs atomic keys: {ALTERNATIVE}"
    return UnsupportedError(f"{message}. There it must use one key. {KEY_BY_KEY}" if spans_keys else message)


def not_atomic(what: str) -> UnsupportedError:
    """Return the refusal of something that Redis runs atomically across keys."""
    return UnsupportedError(
        f"{what} must use one key, because several keys are not atomic together. Send a command for each key,"
        " in redis-py with pipeline(transaction=False), or start the nodes with --redis-key-by-key to accept that"
    )


def check_operations(count: int) -> None:
    """Raise UnsupportedError if a command or a transaction has too many operations on one key."""
    if count > OPERATIONS_MAX:
        raise UnsupportedError(f"a request may have at most {OPERATIONS_MAX} commands on one key, or without a key")


def arguments(row: Command, words: Words) -> Words:
    """Return the words after the name of a command or subcommand."""
    return words[1 + row.name.count(b" ") :]


def shaped(session: Session, row: Command, words: Words, reply: Reply) -> Reply:
    """Return a reply with the types of the connection's protocol."""
    return reply if row.shape is None else in_shape(row.shape, reply, words, session.connection.protocol)


def job_of(session: Session, row: Command, words: Words) -> Job:
    """Work out what a command does to which keys. Raises UnsupportedError; other errors become the job's reply."""
    work: Any = None
    try:
        if row.kind is Kind.SCRIPT:
            work = row.handler(words[1:])
            if work.keys:
                work = Spread([(work.keys[0], work)], lambda replies: replies[0])
        elif row.kind in (Kind.KEY, Kind.KEYS):
            work = spread(row, words, session.node.runner.random64)
    except UnsupportedError:
        raise
    except CommandError as error:
        work = error.reply
    if isinstance(work, Spread):
        work = Spread([(session.stored(key), operation) for key, operation in work.operations], work.join)
        if len(work.operations) > 1:
            _check_keys(session, row, work)
    return Job(row, words, work)


def _check_keys(session: Session, row: Command, work: Spread) -> None:
    counts = Counter(key for key, _ in work.operations)
    if len(counts) > 1 and not (row.flags & INDEPENDENT or session.connection.key_by_key):
        raise not_atomic(f"'{row.name.decode().lower()}'")
    check_operations(max(counts.values()))


def keys_of(job: Job) -> list[bytes]:
    """Return the stored keys that a job uses."""
    return [key for key, _ in job.work.operations] if isinstance(job.work, Spread) else []


def admit_jobs(gate: Gate, jobs: list[Job]) -> None:
    """Admit commands together, before any of them runs. Raises LimitError."""
    operations = []
    for job in jobs:
        if (call := _call_of(job)) is not None:
            call.is_admitted = True
            operation = script_operation(call.arguments, writes=call.mode == "write")
            operations += [(key, operation) for key in keys_of(job)]
        elif isinstance(job.work, Spread):
            operations += job.work.operations
    admit_operations(gate, operations)


def run_single(session: Session, row: Command, words: Words, key: bytes) -> Steps:
    """Run a command of `Kind.KEY`. This is `run` for the most frequent case."""
    operation = operation_of(row, words, session.node.runner.random64)
    reads = bool(row.flags & READ)
    [([reply], _)] = yield [Part(key, [operation], reads)]
    if reply_size(reply) > FREE_SIZE:
        with ReplyBudget(session.connection) as budget:
            [reply] = budget.keep_read([reply]) if reads else budget.keep_written([reply])
    return reply if row.shape is None else shaped(session, row, words, reply)


def run_job(session: Session, job: Job) -> Steps:
    """Run one command."""
    [reply] = yield from run(session, [job], None)
    return reply


def run(session: Session, jobs: list[Job], watch: Watch | None) -> Steps:
    """Run commands, and return their replies; None if the watched key has changed.

    Commands without keys run after all keys were changed, so that a message never comes before the data it announces.
    """
    by_key: dict[bytes, list[Any]] = {watch.key: []} if watch else {}
    for job in jobs:
        if (call := _call_of(job)) is not None:
            announce(session, call)
        for key, operation in job.work.operations if isinstance(job.work, Spread) else ():
            by_key.setdefault(key, []).append(operation)
    with ReplyBudget(session.connection) as budget:
        if watch:
            replies = yield from _run_watched(session, watch, by_key[watch.key], budget)
        else:
            replies = yield from _run_keys(session, by_key, budget)
        if replies is None:
            return None
        told = []
        for row, words, work in jobs:
            if isinstance(work, Spread):
                reply = _join(row, work, [next(replies[key]) for key, _ in work.operations], budget)
            elif isinstance(work, Call):
                reply = yield from run_script(session, work, Value(None, 0, session.now_ms), budget)
            else:
                reply = work or _run_keyless(session, row, words, budget)
            told.append(shaped(session, row, words, reply))
        return told


def _join(row: Command, work: Spread, replies: list[Reply], budget: ReplyBudget) -> Reply:
    """Return the reply to a command. One that combines what it has read, such as SUNION, may need further memory."""
    if row.kind is not Kind.KEYS or not row.flags & READ:
        return joined(work, replies)
    if budget.refusal:
        return budget.refusal
    reply = joined(work, replies)
    growth = reply_size(reply) - reply_size(replies)
    return reply if growth <= 0 or budget.add(growth) else budget.refusal


def _call_of(job: Job) -> Call | None:
    if job.row.kind is not Kind.SCRIPT:
        return None
    work: object = job.work.operations[0][1] if isinstance(job.work, Spread) else job.work
    return work if isinstance(work, Call) else None  # or an error reply


def _has_script(work: list[Any]) -> bool:
    return any(isinstance(item, Call) for item in work)


def _run_watched(
    session: Session, watch: Watch, work: list[Any], budget: ReplyBudget
) -> Generator[Any, Any, dict[bytes, Iterator[Reply]] | None]:
    check = [b"EXISTS"] if watch.existed else still_missing(watch.version, watch.epoch)
    part = Part(watch.key, [check], reads=False, version=watch.version if watch.existed else 0)
    if _has_script(work):
        replies = yield from run_with_scripts(session, part, work, budget)
    else:
        part.commands += work
        [response] = yield [part]
        replies = budget.keep_written(response[0][1:]) if response and response[0] else None
    return None if replies is None else {watch.key: iter(replies)}


def _run_keys(
    session: Session, by_key: dict[bytes, list[Any]], budget: ReplyBudget
) -> Generator[Any, Any, dict[bytes, Iterator[Reply]]]:
    """Return the replies of each key. Once the budget is spent, keys that would only be read get its error."""
    scripted = {key: work for key, work in by_key.items() if _has_script(work)}
    parts = [_part(key, work, budget) for key, work in by_key.items() if key not in scripted]
    replies: dict[bytes, Iterator[Reply]] = {}
    count = PARTS_FIRST
    while some := parts[len(replies) : len(replies) + count]:
        if budget.refusal:
            replies |= {part.key: repeat(budget.refusal) for part in some if part.reads}
            some = [part for part in some if not part.reads]
        size_before = budget.size
        for part, (given, _) in zip(some, (yield some), strict=True):
            replies[part.key] = iter(given)
        count = max(1, min(PARTS_MAX, count * PARTS_SIZE // (1 + budget.size - size_before)))
    for key, work in scripted.items():
        replies[key] = iter((yield from run_with_scripts(session, Part(key, [], reads=False), work, budget)))
    return replies


def _part(key: bytes, operations: list[Words], budget: ReplyBudget) -> Part:
    reads = all(OPERATIONS[operation[0]].flags & READ for operation in operations)
    return Part(key, operations, reads, keep=budget.keep_read if reads else budget.keep_written)


def _run_keyless(session: Session, row: Command, words: Words, budget: ReplyBudget) -> Reply:
    if budget.refusal and not row.flags & WRITE:
        return budget.refusal
    try:
        reply = row.handler(session, arguments(row, words))
    except CommandError as error:
        return error.reply
    except RequestError as error:
        return f"-ERR {error}"
    return reply if budget.add(reply_size(reply)) else budget.refusal
