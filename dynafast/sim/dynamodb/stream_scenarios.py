"""Scenarios for DynamoDB Streams; see `dynafast.sim.dynamodb.scenarios`. Only `_published` uses the change feed."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any
from unittest.mock import patch

from dynafast.dynamodb.background import janitor
from dynafast.dynamodb.background.passes import Bookmark
from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.errors import Throttling
from dynafast.dynamodb.items import locks, receipts
from dynafast.dynamodb.requests import tables
from dynafast.dynamodb.steps import Follow, Operation, Step, interpret, perform
from dynafast.dynamodb.streams import appender, batches, outbox, reading
from dynafast.dynamodb.streams.publisher import LOCKED_S, Publisher
from dynafast.dynamodb.tables import catalog
from dynafast.dynamodb.tables.schema import Stream
from dynafast.errors import FeedGapError
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.dynamodb import streams, workload
from dynafast.sim.dynamodb.scenarios import BOTH, Script, _Running
from dynafast.sim.dynamodb.streams import Subscriber
from dynafast.sim.dynamodb.workload import TABLE, Request

APPEND = {0: "append"}
A_DAY_S = batches.KEPT_S + 1


def _enabled(script: Script) -> Subscriber:
    subscriber = Subscriber(script.load)
    script.do(subscriber.enable, janitor.rewrite, subscriber.scan)
    return subscriber


def _stream(script: Script) -> Stream:
    return script.memory.run(catalog.read(TABLE)).streams()[-1]


def _drain(script: Script) -> Request:
    return lambda context: appender.drain(context, _stream(script))


def _publisher(script: Script) -> Publisher:
    publisher = Publisher(script.memory.context(own_cache=True), _stream(script))
    script.memory.run(publisher.follow())
    return publisher


def _published(script: Script, publisher: Publisher) -> None:
    """Let a publisher do all that it does by itself."""
    with streams.strict():
        script.memory.run(publisher.follow())
        script.memory.advance(LOCKED_S)
        script.memory.run(publisher.do_chores())
        script.memory.run(publisher.follow())


def _until(script: Script, running: _Running, has_happened: Callable[[bytes], bool]) -> _Running:
    """Advance a request until it has stored some value."""
    while not running.done and not any(map(has_happened, script.memory.contents().values())):
        running.step()
    return running


def _has_item(value: bytes) -> bool:
    return value.startswith(envelope.STATES) and envelope.item_in(value) is not None


def two_publishers(script: Script) -> None:
    """A publisher stalls or dies. Another one publishes, and a subscriber reads, before it continues."""
    subscriber = _enabled(script)
    script.do(script.write(BOTH))
    with script.stalled(_drain(script)):
        script.do(script.write(APPEND), _drain(script), script.write(APPEND))
    script.do(subscriber.read, _drain(script), subscriber.check)


def idle_shard(script: Script) -> None:
    """Nothing is written for more than a day."""
    subscriber = _enabled(script)
    script.do(streams.write_mortal, streams.delete_mortal, _drain(script), subscriber.read)
    script.memory.advance(A_DAY_S)
    script.do(streams.write_mortal, streams.write_mortal, _drain(script), subscriber.check)


def publisher_sleeps_for_a_day(script: Script) -> None:
    """A publisher wakes up when the successor of the last batch that it knows has expired."""
    subscriber = _enabled(script)
    sleeper = _publisher(script)
    script.do(streams.write_mortal)
    script.memory.run(sleeper.follow())
    script.do(streams.delete_mortal, _drain(script), streams.write_mortal, _drain(script), subscriber.read)
    script.memory.advance(A_DAY_S)
    script.do(streams.delete_mortal)
    _published(script, sleeper)
    script.do(subscriber.check)


def reader_falls_behind(script: Script) -> None:
    """The batch at which a reader stands has expired."""
    _enabled(script)
    script.do(streams.write_mortal, _drain(script), streams.delete_mortal, _drain(script))
    script.memory.advance(A_DAY_S)
    key = _stream(script).space.address(script.table().address(streams.MORTAL).name).key
    with suppress(reading.TrimmedDataAccess):
        script.memory.run(reading.read(key, reading.Position(1), 1))
        raise ViolationError("stream-once", "a reader has passed expired records without an error")


def trim_during_a_transaction(script: Script) -> None:
    """A transaction locks an item between the append of its record and the trim."""
    subscriber = _enabled(script)
    script.do(script.write(APPEND))
    trim = _until(script, _Running(script.memory, _drain(script)), lambda value: value.startswith(batches.FORMAT))
    stalled = script.begin(script.write(BOTH))
    trim.finish()
    stalled.finish()
    script.memory.advance(locks.TOKEN_S + 1)
    script.do(_drain(script), subscriber.check)


def commit_without_unlock(script: Script) -> None:
    """A gateway dies in a transaction. A publisher sees its locks, saves a checkpoint, and dies too."""
    subscriber = _enabled(script)
    first = _publisher(script)
    script.begin(script.write(BOTH))
    script.memory.run(first.follow())
    script.memory.run(first.save())
    _published(script, _publisher(script))
    script.do(subscriber.check)


def deletion_before_publishing(script: Script) -> None:
    """An item is deleted, and another one stays as it is in a transaction, long before a publisher runs."""
    subscriber = _enabled(script)
    script.do(script.write(BOTH), script.write({0: "delete", 1: "require"}))
    script.memory.advance(receipts.KEPT_S)
    script.do(_drain(script), subscriber.check)


def table_deleted_before_publishing(script: Script) -> None:
    """The janitor is about to purge a table whose outboxes are not empty."""
    subscriber = _enabled(script)
    script.do(streams.write_mortal, lambda context: tables.delete_table(context, {"TableName": TABLE}))
    script.do(janitor.purge, janitor.close, subscriber.read, workload.create_table)
    if not subscriber.periods[-1].changes:
        raise ViolationError("stream-once", "the last record of a deleted table is missing")


def item_expires(script: Script) -> None:
    """An item is past its time for long, and refuses a write, before the janitor comes."""
    subscriber = _enabled(script)
    script.do(streams.write_mortal, _drain(script))
    script.memory.advance(10 * envelope.GRACE_S)
    script.do(partial(streams.fail_on_mortal, script.table()), janitor.sweep, _drain(script), subscriber.check)
    if not all(changes[-1].by_ttl for changes in subscriber.periods[-1].changes.values()):
        raise ViolationError("stream-once", "an expired item has no record of its removal by TTL")


def no_publisher(script: Script) -> None:
    """An item is written again and again while no publisher runs."""
    subscriber = _enabled(script)
    with patch.object(outbox, "RECORDS_MAX_COUNT", 3), suppress(Throttling):
        for _ in range(outbox.RECORDS_MAX_COUNT + 1):
            script.memory.run(streams.write_mortal(script.memory.context()))
        raise ViolationError("outbox-bounded", "an outbox has grown beyond its bound")
    script.do(_drain(script), streams.delete_mortal, _drain(script), subscriber.check)


def _with_a_gap(step: Step) -> Operation[Any]:
    if isinstance(step, Follow):
        raise FeedGapError("the logs were trimmed")
    return perform(step)


def gap_in_the_feed(script: Script) -> None:
    """The feed loses a change."""
    subscriber = _enabled(script)
    publisher = _publisher(script)
    script.do(script.write(APPEND))
    script.memory.run(interpret(publisher.follow(), _with_a_gap))
    _published(script, publisher)
    script.do(subscriber.check)


def writes_outlast_enabling(script: Script) -> None:
    """A creation and an update stall while a stream is enabled. The creation's gateway dies when it has written."""
    script.do(script.write({1: "append"}))
    creation = _Running(script.memory, script.write(APPEND), elsewhere=True)
    creation.step()
    with script.stalled(script.write({1: "append"}), elsewhere=True):
        subscriber = _enabled(script)
        publisher = _publisher(script)
        _until(script, creation, lambda value: _has_item(value) and b'"item":{"N":"0"}' in value)
    _published(script, publisher)
    script.do(subscriber.check)


def deletion_during_enabling(script: Script) -> None:
    """While a stream is being enabled, an item comes and goes, and then a stalled writer creates it."""
    subscriber = Subscriber(script.load)
    with script.stalled(streams.write_mortal, elsewhere=True):
        script.do(subscriber.enable, streams.write_mortal, streams.delete_mortal, _drain(script))
        script.memory.advance(envelope.PLACEHOLDER_S + 1)
    script.do(_drain(script), subscriber.check)


def write_just_after_enabling(script: Script) -> None:
    """A gateway finds a latecomer while its cached definition says that the stream is still being enabled."""
    subscriber = Subscriber(script.load)
    creation = _Running(script.memory, script.write(APPEND), elsewhere=True)
    creation.step()
    script.do(subscriber.enable)
    rewrite = _Running(
        script.memory, lambda context: janitor.rewrite_table(context, script.table(), Bookmark()), elsewhere=True
    )
    rewrite.step()  # its pause
    script.do(script.get(1))
    rewrite.finish()
    script.do(subscriber.scan, elsewhere=True)
    _until(script, creation, _has_item)
    script.do(script.write(APPEND), _drain(script), subscriber.check)


def two_writers_outlast_enabling(script: Script) -> None:
    """Neither knows of the stream. One creates an item, a subscriber scans it, and the other deletes it."""
    subscriber = Subscriber(script.load)
    creation, deletion = (_Running(script.memory, script.write(one), elsewhere=True) for one in (APPEND, {0: "delete"}))
    creation.step()
    deletion.step()
    script.do(subscriber.enable, janitor.rewrite)
    _until(script, creation, _has_item)
    script.do(subscriber.scan)
    deletion.finish()
    script.do(_drain(script), subscriber.check)


def sweep_outlasts_enabling(script: Script) -> None:
    """A sweep that does not know of the stream meets a deleted item, whose only record is not published yet."""
    _stall_until_a_deletion(script, janitor.sweep)


def writer_meets_an_unpublished_deletion(script: Script) -> None:
    """A writer that does not know of the stream creates an item again, before its removal is published."""
    _stall_until_a_deletion(script, script.write(APPEND))


def _stall_until_a_deletion(script: Script, request: Request) -> None:
    script.do(script.write(APPEND))
    with script.stalled(request, elsewhere=True):
        subscriber = _enabled(script)
        script.do(script.write({0: "delete"}))
    script.do(_drain(script), subscriber.check)
