"""Runs operations on the value of one key. An operation is a command without its key.

The replicas agree on the result as a whole (docs/internals/architecture.md, "Atomic keys"), so the operations of a
transaction on one key take effect together. May not: know nodes, or read a clock.
"""

from collections.abc import Callable, Sequence

import dynafast.core.redis.hashes
import dynafast.core.redis.keys
import dynafast.core.redis.lists
import dynafast.core.redis.sets
import dynafast.core.redis.strings
import dynafast.core.redis.zsets  # noqa: F401 - importing the families fills the table
from dynafast._ext.data.atomic import Register
from dynafast.core.redis.replies import CommandError, Reply, UnsupportedError, needs_upgrade, shown
from dynafast.core.redis.table import NEW_FORMAT, OPERATIONS, RANDOM, Command, Kind, Spread, Words
from dynafast.core.redis.value import Value

WORK_MAX = 64 * 1024 * 1024  # bytes that the operations of one change may read and write
TOO_MUCH = f"-ERR the commands on one key may read and write {WORK_MAX} bytes at most: nothing was done"
WORDS_MAX = 100_000  # of a command
WORD_COST = 64  # work for each word of a command on a collection
COLLECTIONS = "hashes, sets, sorted sets and lists"
STILL_MISSING = b"STILL-MISSING"

Changed = tuple[bytes | None, bool, int]  # data, whether it is a collection, expiry in Unix milliseconds


def check(row: Command, words: Words, *, upgraded: bool) -> None:
    """Refuse a command on collections before the format switch, or with too many words. Raises CommandError."""
    if row.flags & NEW_FORMAT:
        if not upgraded:
            raise needs_upgrade(COLLECTIONS)
        if len(words) > WORDS_MAX:
            raise UnsupportedError(f"a command may have at most {WORDS_MAX} words")


def operation_of(row: Command, words: Words, random64: Callable[[], int]) -> Words:
    """Return the operation for a command of `Kind.KEY`."""
    return [row.name, *words[2:], b"%d" % random64()] if row.flags & RANDOM else [row.name, *words[2:]]


def spread(row: Command, words: Words, random64: Callable[[], int]) -> Spread:
    """Return the operations for a command of `Kind.KEY` or `Kind.KEYS`. Raises CommandError."""
    if row.kind is Kind.KEYS:
        found: Spread = row.handler(words[1:])
        return found
    return Spread([(words[1], operation_of(row, words, random64))], _only)


def _only(replies: list[Reply]) -> Reply:
    return replies[0]


def joined(plan: Spread, replies: list[Reply]) -> Reply:
    """Return the reply to a command, given those to its operations."""
    try:
        return plan.join(replies)
    except CommandError as error:
        return error.reply


def run_one(value: Value, operation: Words, *, upgraded: bool) -> Reply:
    """Run one operation, which may come from any client of the native protocol, and return its reply."""
    row = OPERATIONS.get(operation[0].upper())
    if row is None or not row.takes(len(operation) + (not row.flags & RANDOM)):
        return f"-ERR wrong arguments for '{shown(operation[0]).lower()}' command"
    try:
        if row.flags & NEW_FORMAT:
            check(row, operation, upgraded=upgraded)
            value.work += WORD_COST * len(operation)
        reply = row.handler(value, operation[1:])
    except CommandError as error:
        return error.reply
    if isinstance(reply, bytes):
        value.work += len(reply)
    elif isinstance(reply, list):
        value.work += _size(reply)
    return reply


def _size(reply: list[Reply]) -> int:
    """Estimate the work of a reply from a collection: its bytes, and as many again as it takes to make each item."""
    items = reply[-1] if reply and isinstance(reply[-1], list) else reply
    return 64 * len(items) + sum(len(item) for item in items if isinstance(item, bytes))


def still_missing(version: int, epoch: int) -> Words:
    """Return the operation that lets those after it run only if a missing key was not written since WATCH.

    *version* is that of the key's tombstone, or 0; *epoch* is the GC epoch when WATCH began. A node of an earlier
    release replies with an error and goes on, so that only the version 0 of the change protects the transaction.
    """
    return [STILL_MISSING, b"%d" % version, b"%d" % epoch]


def _is_untouched(register: Register, epoch: int, condition: Words) -> bool:
    if register.version:
        return condition[1:2] == [b"%d" % register.version]
    # Without a tombstone nothing shows whether the key came and went, unless no collection has run since.
    return len(condition) == 3 and condition[2].isdigit() and epoch <= int(condition[2][:20])


def run(
    register: Register, now: int, epoch: int, operations: Sequence[Words], *, upgraded: bool
) -> tuple[Changed | None, list[Reply]]:
    """Run the operations of a CHANGE. Return the new state of the key, or None if it was not written, and the replies.

    *now* is in Unix milliseconds, and *epoch* is the GC epoch. There are no replies if `still_missing` fails.
    """
    value = Value(register.value, register.end_ms, now, register.collection)
    replies = []
    for operation in operations:
        if operation[0] != STILL_MISSING:
            replies.append(run_one(value, operation, upgraded=upgraded))
        elif _is_untouched(register, epoch, operation):
            replies.append("OK")
        else:
            return None, []
        if value.work > WORK_MAX:
            return None, [TOO_MUCH] * len(operations)
    return (value.data, value.collection, value.end) if value.written else None, replies
