"""ListStreams, DescribeStream, GetShardIterator and GetRecords. They get requests whose shapes have been checked.

Each reads the catalog and the shards with the rights of its own token, so an iterator grants nothing.
"""

import re
from collections.abc import Callable, Iterable
from typing import NamedTuple

import orjson

from dynafast._ext.dynamodb.sized import checked_json
from dynafast.dynamodb.errors import ApiError, ResourceNotFound, ValidationError, detected
from dynafast.dynamodb.items import times
from dynafast.dynamodb.requests.shapes import Fault
from dynafast.dynamodb.requests.table_rules import Json
from dynafast.dynamodb.steps import Context, Operation, Pause
from dynafast.dynamodb.streams import batches, reading
from dynafast.dynamodb.streams.reading import Position, TrimmedDataAccess
from dynafast.dynamodb.streams.records import Event, StreamRecord
from dynafast.dynamodb.tables import catalog
from dynafast.dynamodb.tables.catalog import Record
from dynafast.dynamodb.tables.schema import Stream

LISTED_MAX_COUNT = 100  # streams or shards
RECORDS_MAX_COUNT = 1000
ITERATOR_S = 15 * 60
PUBLISHING_S = 0.15  # LATEST waits so long for the records of earlier writes
STARTING_S = 1.5  # or until a stream is so old, since its publisher must start
_RECORD = (
    b'{"eventID":"%b","eventName":"%b","eventVersion":"1.1","eventSource":"aws:dynamodb","awsRegion":%b,'
    b'"dynamodb":%b,"ApproximateCreationDateTime":%b,"SequenceNumber":"%b","SizeBytes":%d,"StreamViewType":%b}%b}'
)
_EVENT_NAMES = {event: min(event, Event.REMOVE).name.encode() for event in Event}
_TTL_IDENTITY = b',"userIdentity":{"PrincipalId":"dynamodb.amazonaws.com","Type":"Service"}'
_ARN = re.compile(r"arn:[^:]+:dynamodb:[^:]*:[^:]*:table/([a-zA-Z0-9_.-]{3,255})/stream/([^/|]+)")
_ITERATOR = re.compile(r"([^|]+)\|([0-9a-f]{12})\|([0-9]{1,3})\|([0-9]{1,15})\|([0-9]{1,4})\|([0-9]{1,12})")
_SEQUENCE = re.compile(r"1([0-9]{15})([0-9]{4})([0-9]{3})")


class ExpiredIterator(ApiError):
    """A shard iterator is older than 15 minutes."""

    code = "ExpiredIteratorException"
    default_message = "Iterator expired. Get a new one with GetShardIterator."


class _Shard(NamedTuple):
    """A shard, and the names that the API has for it and its positions."""

    stream: Stream
    number: int

    @property
    def key(self) -> bytes:
        return self.stream.space.key(self.number)

    @property
    def id(self) -> str:
        return f"shardId-{round(self.stream.created * 1000):020d}-{self.stream.id[:6]}{self.number:02x}"

    def sequence(self, at: Position) -> str:
        return f"1{at.batch:015d}{at.offset:04d}{self.number:03d}"

    def iterator(self, at: Position, now: float) -> str:
        return "|".join(map(str, (self.stream.arn, self.stream.id, self.number, *at, int(now))))

    def describe(self) -> Json:
        bounds = {"StartingSequenceNumber": self.sequence(Position())}
        if self.stream.ends is not None:
            bounds["EndingSequenceNumber"] = self.sequence(Position(self.stream.ends[self.number]))
        return {"ShardId": self.id, "SequenceNumberRange": bounds}


def _limit(request: Json, largest: int) -> int:
    limit: int = request.get("Limit", largest)
    if limit > largest:
        raise detected(str(Fault(limit, f"have value less than or equal to {largest}", path=("Limit",))))
    return limit


def _parts(arn: str) -> tuple[str, str]:
    """Return the table name and the label in the ARN of a stream."""
    if (match := _ARN.fullmatch(arn)) is None:
        raise ValidationError("Invalid StreamArn")
    return match[1], match[2]


def _find(context: Context, arn: str) -> Operation[Stream]:
    return _named(arn, (yield from catalog.current_streams(context, _parts(arn)[0])))


def _named(arn: str, streams: Iterable[Stream]) -> Stream:
    """Return the stream that an ARN names, among those of its table name."""
    label = arn.rpartition("/")[2]
    for stream in streams:
        if stream.label == label:
            return stream
    raise ResourceNotFound(f"Requested resource not found: Stream: {arn} not found")


def list_streams(context: Context, request: Json) -> Operation[Json]:
    """ListStreams, by table name and then by age."""
    limit, start = _limit(request, LISTED_MAX_COUNT), request.get("ExclusiveStartStreamArn")
    after = ("", "") if start is None else _parts(start)
    if (name := request.get("TableName")) is None:
        records = yield from catalog.records(after[0].encode(), with_streams=True)
    else:
        records = {name: (yield from catalog.current(context, name))}
        if records[name].table is None and not records[name].retired:
            raise ResourceNotFound(f"Requested resource not found: Table: {name} not found")
    found = sorted((name, one.label, one.arn) for name, record in records.items() for one in record.streams())
    listed = [
        {"StreamArn": arn, "TableName": name, "StreamLabel": label}
        for name, label, arn in found
        if (name, label) > after
    ]
    more = {"LastEvaluatedStreamArn": listed[limit - 1]["StreamArn"]} if len(listed) > limit else {}
    return {"Streams": listed[:limit], **more}


def _status(record: Record, stream: Stream) -> str:
    if stream.ended is not None:
        return "DISABLING" if stream.ends is None else "DISABLED"
    return "ENABLING" if record.table is not None and record.table["applied"] < stream.epoch else "ENABLED"


def describe_stream(context: Context, request: Json) -> Operation[Json]:
    """DescribeStream. Shards never split, so none has children."""
    limit = _limit(request, LISTED_MAX_COUNT)
    record = yield from catalog.current(context, _parts(request["StreamArn"])[0])
    stream = _named(request["StreamArn"], record.streams())
    shards = [_Shard(stream, number) for number in range(stream.shards)]
    shards = [shard for shard in shards if shard.id > request.get("ExclusiveStartShardId", "")]
    if request.get("ShardFilter", {}).get("Type") == "CHILD_SHARDS":
        _shard(stream, request["ShardFilter"].get("ShardId"))
        shards = []
    description = {
        "StreamArn": stream.arn,
        "StreamLabel": stream.label,
        "StreamStatus": _status(record, stream),
        "StreamViewType": stream.view,
        "CreationRequestDateTime": stream.created,
        "TableName": _parts(stream.arn)[0],
        "KeySchema": stream.key,
        "Shards": [shard.describe() for shard in shards[:limit]],
    }
    more = {"LastEvaluatedShardId": shards[limit - 1].id} if len(shards) > limit else {}
    return {"StreamDescription": description | more}


def _shard(stream: Stream, id: str | None) -> _Shard:
    if id is None:
        raise ValidationError("A ShardFilter of the type CHILD_SHARDS needs a ShardId")
    for number in range(stream.shards):
        if (shard := _Shard(stream, number)).id == id:
            return shard
    raise ResourceNotFound(f"Requested resource not found: Shard does not exist: {id}")


def get_shard_iterator(context: Context, request: Json) -> Operation[Json]:
    """GetShardIterator."""
    kind = request["ShardIteratorType"]
    for member, word in (("SequenceNumber", "SEQUENCE"), ("Timestamp", "TIMESTAMP")):
        if (member in request) != (word in kind):
            must = "must not" if member in request else "must"
            raise ValidationError(f"A {member} {must} be given with the ShardIteratorType {kind}")
    stream = yield from _find(context, request["StreamArn"])
    shard, at = _shard(stream, request["ShardId"]), Position()
    if kind == "LATEST":
        yield Pause(min(max(stream.created + STARTING_S - context.time(), PUBLISHING_S), STARTING_S))
        at = yield from reading.latest(shard.key)
    elif kind == "AT_TIMESTAMP":
        if request["Timestamp"] > context.time() + times.FUTURE_S:
            raise ValidationError("The Timestamp must not be in the future")
        at = yield from reading.at_time(shard.key, max(request["Timestamp"], 1))
    elif kind != "TRIM_HORIZON":
        at = yield from _at_sequence(shard, request["SequenceNumber"], after=kind == "AFTER_SEQUENCE_NUMBER")
    return {"ShardIterator": shard.iterator(at, context.time())}


def _at_sequence(shard: _Shard, sequence: str, *, after: bool) -> Operation[Position]:
    match = _SEQUENCE.fullmatch(sequence)
    if match is not None and int(match[3]) == shard.number:
        at = Position(int(match[1]), int(match[2]))
        if at == Position():
            return at
        batch = yield from batches.get(shard.key, at.batch)
        if batch is None and 0 < at.batch < (yield from batches.last(shard.key)).number:
            raise TrimmedDataAccess
        if batch is not None and batch.final and not at.offset:
            return at
        if batch is not None and at.offset < len(batch.records):
            return Position(at.batch, at.offset + after)
    raise ValidationError(f"Invalid SequenceNumber {sequence} for the shard {shard.id}")


def get_records(context: Context, request: Json) -> Operation[Json]:
    """GetRecords."""
    limit = _limit(request, RECORDS_MAX_COUNT)
    match = _ITERATOR.fullmatch(request["ShardIterator"])
    if match is None or not _ARN.fullmatch(match[1]):
        raise ValidationError("Invalid ShardIterator")
    stream = yield from _find(context, match[1])
    number, batch, offset, issued = map(int, match.groups()[2:])
    if stream.id != match[2] or number >= stream.shards:
        raise ValidationError("Invalid ShardIterator")
    if context.time() > issued + ITERATOR_S:
        raise ExpiredIterator
    shard = _Shard(stream, number)
    page = yield from reading.read(shard.key, Position(batch, offset), limit)
    response: Json = {"Records": _shown(context, shard, page.records)}
    return (
        response if page.next is None else response | {"NextShardIterator": shard.iterator(page.next, context.time())}
    )


def _shown(context: Context, shard: _Shard, records: list[tuple[Position, StreamRecord]]) -> orjson.Fragment:
    """Return the ``Records`` of a response. Their stored JSON is checked, but not parsed."""
    region = orjson.dumps(context.region)
    view = orjson.dumps(shard.stream.view)
    shown = [
        _RECORD
        % (
            record.id.hex().encode(),
            _EVENT_NAMES[record.event],
            region,
            checked_json(record.json())[:-1],
            orjson.dumps(reading.shown_time(record.time)),
            shard.sequence(at).encode(),
            record.size,
            view,
            _TTL_IDENTITY if record.event is Event.EXPIRE else b"",
        )
        for at, record in records
    ]
    return orjson.Fragment(b"[%b]" % b",".join(shown))


OPERATIONS: dict[str, Callable[[Context, Json], Operation[Json]]] = {
    "DescribeStream": describe_stream,
    "GetRecords": get_records,
    "GetShardIterator": get_shard_iterator,
    "ListStreams": list_streams,
}
