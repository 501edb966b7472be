"""Runs the commands on keys that are not direct: groups their operations by key, and joins the replies.

All operations on one atomic key are one change of it. Several keys are not atomic together.
"""

from collections.abc import Generator, Iterator
from typing import Any

from dynafast._ext.data.values import CommandError, UnsupportedError, Value
from dynafast._ext.wire.resp import ALTERNATIVE
from dynafast.core.redis.operations import joined, operation_of, spread, still_missing
from dynafast.core.redis.replies import Reply, is_error
from dynafast.core.redis.scripting import Call, announce, run_script, run_with_scripts
from dynafast.core.redis.session import Job, Session, Watch
from dynafast.core.redis.steps import PARTS_MAX, Part, Steps
from dynafast.core.redis.table import OPERATIONS, READ, Command, Kind, Spread, Words
from dynafast.errors import RequestError

PARTS_FIRST = 32  # keys that are requested before the size of their values is known
PARTS_SIZE = 16 * 1024 * 1024  # bytes of values to request at the same time
REPLY_MAX = 64 * 1024 * 1024  # bytes of the values in one reply
TOO_LARGE = f"-ERR the values must have at most {REPLY_MAX} bytes together"


def needs_atomic(what: str) -> UnsupportedError:
    """Return the refusal of something that cannot be done where the last write wins."""
    return UnsupportedError(f"{what} needs atomic keys: {ALTERNATIVE}")


def arguments(row: Command, words: Words) -> Words:
    """Return the words after the name of a command or subcommand."""
    return words[1 + row.name.count(b" ") :]


def shaped(session: Session, row: Command, words: Words, reply: Reply) -> Reply:
    """Return a reply with the types of the connection's protocol."""
    return reply if row.shape is None or is_error(reply) else row.shape(reply, words, session.connection.protocol)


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
    return Job(row, words, work)


def keys_of(job: Job) -> list[bytes]:
    """Return the stored keys that a job uses."""
    return [key for key, _ in job.work.operations] if isinstance(job.work, Spread) else []


def run_single(session: Session, row: Command, words: Words, key: bytes) -> Steps:
    """Run a command of `Kind.KEY`. This is `run` for the most frequent case."""
    operation = operation_of(row, words, session.node.runner.random64)
    [([reply], _)] = yield [Part(key, [operation], bool(row.flags & READ))]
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
    if watch and len(by_key) > 1:
        raise CommandError("a transaction that watches a key may use no other key", "EXECABORT")
    replies = yield from (_run_watched(session, watch, by_key[watch.key]) if watch else _run_keys(session, by_key))
    if replies is None:
        return None
    if not replies and by_key:
        return [TOO_LARGE] * len(jobs)
    told, total = [], 0
    for row, words, work in jobs:
        if isinstance(work, Spread):
            given = [next(replies[key]) for key, _ in work.operations]
            size = _size(given)
            fits = not size or total + size <= REPLY_MAX
            total += size if fits else 0
            reply = joined(work, given) if fits else TOO_LARGE
        else:
            reply = work if isinstance(work, str) else (yield from _run_keyless(session, row, words, work))
        told.append(shaped(session, row, words, reply))
    return told


def _call_of(job: Job) -> Call | None:
    if job.row.kind is not Kind.SCRIPT:
        return None
    work: object = job.work.operations[0][1] if isinstance(job.work, Spread) else job.work
    return work if isinstance(work, Call) else None  # or an error reply


def _has_script(work: list[Any]) -> bool:
    return any(isinstance(item, Call) for item in work)


def _run_watched(
    session: Session, watch: Watch, work: list[Any]
) -> Generator[Any, Any, dict[bytes, Iterator[Reply]] | None]:
    check = [b"EXISTS"] if watch.existed else still_missing(watch.version, watch.epoch)
    part = Part(watch.key, [check], reads=False, version=watch.version if watch.existed else 0)
    if _has_script(work):
        replies = yield from run_with_scripts(session, part, work)
    else:
        part.commands += work
        [response] = yield [part]
        replies = response[0][1:] if response and response[0] else None
    return None if replies is None else {watch.key: iter(replies)}


def _run_keys(session: Session, by_key: dict[bytes, list[Any]]) -> Generator[Any, Any, dict[bytes, Iterator[Reply]]]:
    """Return the replies of each key; none at all if the commands only read, and read too much."""
    scripted = {key: work for key, work in by_key.items() if _has_script(work)}
    parts = [
        Part(key, work, all(OPERATIONS[operation[0]].flags & READ for operation in work))
        for key, work in by_key.items()
        if key not in scripted
    ]
    replies: dict[bytes, Iterator[Reply]] = {}
    total, count = 0, PARTS_FIRST
    while some := parts[len(replies) : len(replies) + count]:
        size = 1
        for part, (given, _) in zip(some, (yield some), strict=True):
            replies[part.key] = iter(given)
            size += _size(given)
        total += size
        if total > REPLY_MAX and not scripted and all(part.reads for part in parts):
            return {}
        count = max(1, min(PARTS_MAX, len(some) * PARTS_SIZE // size))
    for key, work in scripted.items():
        replies[key] = iter((yield from run_with_scripts(session, Part(key, [], reads=False), work)))
    return replies


def _run_keyless(session: Session, row: Command, words: Words, call: Call | None) -> Steps:
    if call is not None:
        return (yield from run_script(session, call, Value(None, 0, session.now_ms)))
    try:
        return row.handler(session, arguments(row, words))
    except CommandError as error:
        return error.reply
    except RequestError as error:
        return f"-ERR {error}"


def _size(replies: list[Reply]) -> int:
    return sum(len(it) if isinstance(it, bytes) else _size(it) for it in replies if isinstance(it, bytes | list))
