"""A simulated subscriber, who switches the stream of a table on and off, reads it, and checks it against the table."""

from collections import defaultdict
from collections.abc import Iterator
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, field, replace
from itertools import pairwise
from typing import NamedTuple, NoReturn
from unittest.mock import patch

import orjson

from dynafast.dynamodb import operations
from dynafast.dynamodb.background import duties, janitor
from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.data.values import Item
from dynafast.dynamodb.errors import ApiError, ConditionalCheckFailed, InternalServerError
from dynafast.dynamodb.items import queries, storage
from dynafast.dynamodb.requests.table_rules import Json
from dynafast.dynamodb.steps import Context, Operation, Pause, Start
from dynafast.dynamodb.streams import outbox, publisher
from dynafast.dynamodb.tables import catalog
from dynafast.dynamodb.tables.schema import Sized, Table
from dynafast.errors import DynafastError
from dynafast.sim.checks import excuses
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.orders import FOREVER
from dynafast.sim.dynamodb import workload
from dynafast.sim.dynamodb.gateways import Gateway, complete
from dynafast.sim.dynamodb.workload import TABLE, Made, Request, Workload, loaded
from dynafast.sim.machines.world import EPOCH_MS, MS
from dynafast.sim.run import Simulation

MORTAL: Item = {"group": {"S": "mortal"}, "item": {"N": "0"}}  # the key of an item that is written already expired
PUBLISHERS_COUNT = 2  # that run at once, without a lease
DRAINS_S = 30  # within which one publisher empties all outboxes of a healthy cluster

Key = tuple[str, int]  # a group, and an item of it


class Change(NamedTuple):
    """A stream record, with values as the history has them."""

    id: str
    event: str
    old: str
    new: str
    by_ttl: bool


@dataclass(slots=True)
class StreamPeriod:
    """One stream of the table, and what has been read from it.

    Attributes:
        began: the history's time once it was enabled; *ended* is that before it was disabled.
        scanned: the table by a Scan, after the stream was reported as enabled.
        read_to: the last sequence number of each shard.
    """

    arn: str
    began: int
    ended: int = FOREVER
    scanned: dict[Key, str] | None = None
    read_to: dict[str, str] = field(default_factory=dict)
    changes: dict[Key, list[Change]] = field(default_factory=lambda: defaultdict(list))


def _key(attributes: Item) -> Key:
    return attributes["group"]["S"], int(attributes["item"]["N"])


def _call(context: Context, operation: str, **request: object) -> Operation[Json]:
    response: Json = orjson.loads(orjson.dumps((yield from operations.perform(context, operation, request))))
    return response


def _scan(context: Context) -> Operation[dict[Key, str]]:
    page = yield from queries.scan(context, (yield from loaded(context)), None)
    return {_key(item.attributes): workload.value_of(item) for item in page.items}


def strict() -> AbstractContextManager[object]:
    """For a ``with`` block, let background work raise what it would only log, unless the cluster has failed it."""

    def report(error: Exception) -> None:
        if isinstance(error, InternalServerError) or not isinstance(error, DynafastError | ApiError):
            raise ViolationError("core-raises-nothing", f"background work has raised {error!r}") from error

    return patch.object(duties, "report", report)


def write_mortal(context: Context) -> Operation[str]:
    """Write the item `MORTAL`. Return the id that its value lists."""
    until, id = {"N": str(EPOCH_MS // 1000 - 100)}, str(context.random.random())
    item = Sized({**MORTAL, "color": {"S": "none"}, "until": until, "value": {"S": f"{id},"}}, 1)
    yield from storage.change(context, (yield from loaded(context)), MORTAL, lambda _: (item, {}))
    return id


def fail_on_mortal(table: Table, context: Context) -> Operation[None]:
    """Send a write of `MORTAL` whose condition fails."""

    def refuse(_old: Sized | None) -> NoReturn:
        raise ConditionalCheckFailed

    with suppress(ConditionalCheckFailed):
        yield from storage.change(replace(context, request_id=str(context.random.random())), table, MORTAL, refuse)


def delete_mortal(context: Context) -> Operation[None]:
    """Delete it, so that it does not expire during the audit."""
    yield from storage.change(context, (yield from loaded(context)), MORTAL, lambda _: (None, {}))


class Subscriber:
    """Its methods are requests, which are sent one at a time, and may be repeated until they succeed."""

    def __init__(self, load: Workload) -> None:
        self.periods: list[StreamPeriod] = []
        self._load = load

    @property
    def count(self) -> int:
        """How many records have been read."""
        return sum(len(changes) for period in self.periods for changes in period.changes.values())

    def enable(self, context: Context) -> Operation[None]:
        """Switch a stream on."""
        if (yield from loaded(context)).stream is None:
            wanted = {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"}
            yield from _call(context, "UpdateTable", TableName=TABLE, StreamSpecification=wanted)
        else:
            yield from catalog.outlast_leases()
        stream = (yield from loaded(context)).stream
        assert stream is not None
        self.periods.append(StreamPeriod(stream.arn, self._load.now()))

    def disable(self, context: Context) -> Operation[None]:
        """Switch it off."""
        self.periods[-1].ended = min(self.periods[-1].ended, self._load.now())
        if (yield from loaded(context)).stream is not None:
            yield from _call(context, "UpdateTable", TableName=TABLE, StreamSpecification={"StreamEnabled": False})

    def scan(self, context: Context) -> Operation[None]:
        """Scan the table once its stream is enabled, as a new consumer does."""
        period = self.periods[-1]
        described = yield from _call(context, "DescribeStream", StreamArn=period.arn)
        if described["StreamDescription"]["StreamStatus"] == "ENABLED" and period.scanned is None:
            period.scanned = yield from _scan(context)

    def write_expired(self, context: Context) -> Operation[None]:
        """Write an item that has expired, and let it refuse a write before a publisher removes it."""
        table, began = (yield from loaded(context)), self._load.now()
        id = yield from write_mortal(context)
        self._load.made.append(Made(*_key(MORTAL), id, None, began, self._load.now()))
        yield from fail_on_mortal(table, context)

    def read(self, context: Context, period: StreamPeriod | None = None) -> Operation[None]:
        """Read the latest stream to its present end."""
        period = period or self.periods[-1]
        described = yield from _call(context, "DescribeStream", StreamArn=period.arn)
        for shard in (one["ShardId"] for one in described["StreamDescription"]["Shards"]):
            start = {"ShardIteratorType": "TRIM_HORIZON"}
            if shard in period.read_to:
                start = {"ShardIteratorType": "AFTER_SEQUENCE_NUMBER", "SequenceNumber": period.read_to[shard]}
            page = yield from _call(context, "GetShardIterator", StreamArn=period.arn, ShardId=shard, **start)
            iterator = page["ShardIterator"]
            while iterator and (page := (yield from _call(context, "GetRecords", ShardIterator=iterator)))["Records"]:
                iterator = page.get("NextShardIterator")
                for record in page["Records"]:
                    body = record["dynamodb"]
                    old, new = (body[name]["value"]["S"] if name in body else "" for name in ("OldImage", "NewImage"))
                    change = Change(record["eventID"], record["eventName"], old, new, "userIdentity" in record)
                    period.changes[_key(body["Keys"])].append(change)
                    period.read_to[shard] = body["SequenceNumber"]

    def check(self, context: Context) -> Operation[None]:
        """Once nobody writes, and everything should be published: read all streams, and check them."""
        for period in self.periods:
            yield from self.read(context, period)
            _check_order(period)
            self._check_writes(period)
            _check_replay(period, (yield from _scan(context)) if period.ended == FOREVER else None)

    def _check_writes(self, period: StreamPeriod) -> None:
        for made in self._load.made:
            if period.began <= made.ended and made.began <= period.ended:
                changes = period.changes.get((made.group, made.item), [])
                excuse = excuses.for_missing_record((made.began, made.ended), (period.began, period.ended))
                if sum(made.matches(change.old, change.new) for change in changes) != 1 and not excuses.granted(excuse):
                    raise ViolationError("stream-once", f"{made} does not have one record among {changes}")

    def finish(self, context: Context) -> Operation[None]:
        """Once users have stopped: let a new publisher empty the outboxes, without a sweep, and check the streams."""
        yield from janitor.rewrite(context)
        yield from janitor.close(context)
        yield from delete_mortal(context)
        table = yield from loaded(context)
        if table.stream is not None:
            yield Start(publisher.Publisher(context, table.stream).run())
            yield from _drained(table)
        yield from self.check(context)


def _drained(table: Table) -> Operation[None]:
    """Wait for the publisher. It may leave an item of an earlier epoch to the sweep, if a consumer's scan has it."""
    for _ in range(DRAINS_S):
        yield Pause(1.0)
        held = [envelope.decode(value) for value in (yield from workload.stored(table.space))]
        left = [one for one in held if _is_unpublished(table, one)]
        if not left and not any(isinstance(one, envelope.State) and outbox.predates(table, one) for one in held):
            return
    if left:
        raise ViolationError("stream-drains", f"the publisher leaves {left}")


def _is_unpublished(table: Table, held: envelope.State | envelope.Lock) -> bool:
    return isinstance(held, envelope.Lock) or any(record.stream in table.open_streams for record in held.outbox)


def _check_order(period: StreamPeriod) -> None:
    ids = [change.id for changes in period.changes.values() for change in changes]
    if len(set(ids)) < len(ids):
        raise ViolationError("stream-once", f"a record is doubled: {dict(period.changes)}")
    for key, changes in period.changes.items():
        for change in changes:
            event = "INSERT" if not change.old else "REMOVE" if not change.new else "MODIFY"
            if change.old == change.new or change.event != event or (change.by_ttl and key != _key(MORTAL)):
                raise ViolationError("stream-once", f"{key} has a record of what did not happen: {change}")
        if any(earlier.new != later.old for earlier, later in pairwise(changes)):
            raise ViolationError("stream-chained", f"an old image of {key} is not the previous new one: {changes}")


def _check_replay(period: StreamPeriod, table: dict[Key, str] | None) -> None:
    """Check that the records lead from the subscriber's scan to the *table*; None: the stream has ended."""
    for key in sorted({*period.changes, *(period.scanned or ()), *(table or ())}):
        changes = period.changes.get(key, [])
        scanned = None if period.scanned is None else period.scanned.get(key, "")
        if changes and scanned not in (None, changes[0].old, *(change.new for change in changes)):
            raise ViolationError("stream-replays", f"{key} was scanned as {scanned!r}, but has the records {changes}")
        replayed = changes[-1].new if changes else scanned
        if table is not None and replayed not in (None, table.get(key, "")):
            raise ViolationError("stream-replays", f"{key} is {table.get(key)!r}, but replays {replayed!r}: {changes}")


def check_promoted(source: Simulation, standby: Simulation, warnings: list[str]) -> None:
    """Check that the promotion of a *standby* without the change feed has ended the table's stream, with a warning."""
    had, has = (complete(site, "look at the table", loaded).stream is not None for site in (source, standby))
    if has or had != any(f"table {TABLE} loses its stream" in text for text in warnings):
        message = f"the table has a stream at the source: {had}, and at the standby: {has}. The warnings are {warnings}"
        raise ViolationError("promotion-works", message)


def rounds(sim: Simulation, subscriber: Subscriber) -> Iterator[Request]:
    """Yield the subscriber's requests, for as long as the users work."""
    random = sim.world.random("streams")
    while sim.may_continue():
        if not subscriber.periods or subscriber.periods[-1].ended != FOREVER:
            yield subscriber.enable
        chores: list[Request] = [janitor.rewrite, janitor.close]
        chores += [subscriber.scan, subscriber.read, subscriber.write_expired]
        yield from random.sample(chores, len(chores))
        if random.random() < 0.3 and sim.may_continue():
            yield subscriber.disable


def publish(sim: Simulation, gateways: list[Gateway]) -> None:
    """Start a publisher, and add its gateway to *gateways*. While the users work, it is replaced when it dies."""
    name = f"publisher.{len(gateways)}"
    if sim.may_continue():
        pause_ns = sim.world.random(name).randrange(3000 * MS)
        gateways.append(gateway := Gateway(sim, name, lambda: sim.world.after(pause_ns, publish, sim, gateways)))
        gateway.start(publisher.supervise(gateway.context(), lambda: True))
