"""Positions in a shard, and reading records from them."""

from typing import NamedTuple

from dynafast.dynamodb.errors import ApiError
from dynafast.dynamodb.steps import Operation
from dynafast.dynamodb.streams import batches
from dynafast.dynamodb.streams.batches import Batch
from dynafast.dynamodb.streams.records import StreamRecord

PAGE_SIZE = 1024 * 1024  # by Amazon's rules
BATCHES_MAX_COUNT = 500  # of one range read


class TrimmedDataAccess(ApiError):
    """The records at a position are older than a day, and gone."""

    code = "TrimmedDataAccessException"
    default_message = "The operation attempted to read past the oldest stream record in a shard."


class Position(NamedTuple):
    """The place of a record. Batch 0 stands for the oldest record that the shard has when it is read."""

    batch: int = 0
    offset: int = 0


class RecordPage(NamedTuple):
    """Records with their positions, and the position after them; None: the shard is closed there."""

    records: list[tuple[Position, StreamRecord]]
    next: Position | None


def read(key: bytes, start: Position, limit: int) -> Operation[RecordPage]:
    """Return the next records of a shard. Raises `TrimmedDataAccess`."""
    found = yield from batches.following(key, start.batch, min(limit + 1, BATCHES_MAX_COUNT))
    if not found:
        return RecordPage([], start)
    while found[0].number > max(start.batch, 1):  # a range is no snapshot: it may have passed a batch before that came
        if (earlier := (yield from batches.get(key, start.batch or found[0].number - 1))) is None:
            break
        found.insert(0, earlier)
    at = start if start.batch else Position(found[0].number)
    if is_missing(found[0], at):
        raise TrimmedDataAccess
    records: list[tuple[Position, StreamRecord]] = []
    size = 0
    for batch in found:
        if is_missing(batch, at):
            break
        if batch.final:
            return RecordPage(records, None)
        for offset in range(at.offset, len(batch.records)):
            size += batch.records[offset].size
            if len(records) == limit or (records and size > PAGE_SIZE):
                return RecordPage(records, Position(batch.number, offset))
            records.append((Position(batch.number, offset), batch.records[offset]))
        at = Position(batch.number + 1)
    return RecordPage(records, at)


def is_missing(batch: Batch, at: Position) -> bool:
    """Whether the batch of a position is missing before one that was found."""
    return batch.number != at.batch


def latest(key: bytes) -> Operation[Position]:
    """Return the position after the last record."""
    last = yield from batches.last(key)
    return Position(last.number + (not last.final))


def shown_time(time: float) -> float:
    """Round a time down to the millisecond. Amazon shows whole seconds, but then `at_time` would skip later records."""
    return round(time * 1e6) // 1000 / 1000


def at_time(key: bytes, time: float) -> Operation[Position]:
    """Return the position of the first record that was made in the millisecond of a time, or later."""
    time = shown_time(time)
    found = yield from batches.last(key)
    if shown_time(found.newest) < time:
        return Position(found.number + (not found.final))
    low = 1
    while low < found.number:
        batch = yield from batches.get(key, middle := (low + found.number) // 2)
        if batch is None or shown_time(batch.newest) < time:
            low = middle + 1
        else:
            found = batch
    later = (at for at, one in enumerate(found.records) if shown_time(one.time) >= time)
    return Position(found.number, next(later, 0))
