"""DynamoDB Streams through the API, on a store in memory."""

from dataclasses import replace
from random import Random

import pytest

from dynafast.dynamodb import layout
from dynafast.dynamodb.background import janitor
from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.data.envelope import Lock
from dynafast.dynamodb.repair import repair_tables
from dynafast.dynamodb.restore import Mode, Restore
from dynafast.dynamodb.saved import SavedTables
from dynafast.dynamodb.steps import Address, Write
from dynafast.dynamodb.streams import batches, outbox
from dynafast.dynamodb.streams.publisher import BURST_COUNT, GATHER_S, QUIET_S, Publisher
from dynafast.dynamodb.streams.redaction import without_records
from dynafast.dynamodb.streams.requests import ITERATOR_S
from dynafast.dynamodb.tables import catalog, integrity
from dynafast.protocol.limits import VALUE_MAX
from tests.dynamodb.service import TABLE, item, placeholders
from tests.dynamodb.streams import BOTH, OFF, A, Streamed, on


def code(body):
    return body.get("__type", "#ok").partition("#")[2]


@pytest.fixture
def service():
    return Streamed()


@pytest.mark.parametrize("view", ["KEYS_ONLY", "NEW_IMAGE", "OLD_IMAGE", BOTH])
def test_records_have_the_images_of_their_view_type(view):
    service, first, second = Streamed(view), A | item(n=1), A | item(n=2)
    service.call("PutItem", Item=first)
    service.call("UpdateItem", Key=A, UpdateExpression="ADD n :one", **placeholders(one=1))
    service.call("DeleteItem", Key=A)
    service.publish()
    records = service.records()
    assert [record["eventName"] for record in records] == ["INSERT", "MODIFY", "REMOVE"]
    assert len({record["eventID"] for record in records}) == 3
    for record, old, new in zip(records, (None, first, second), (first, second, None), strict=True):
        change = record["dynamodb"]
        assert (change["Keys"], change["StreamViewType"], record["eventSource"]) == (A, view, "aws:dynamodb")
        assert change.get("OldImage") == (old if "OLD" in view else None)
        assert change.get("NewImage") == (new if "NEW" in view else None)
        assert change["SizeBytes"] == 7 + 10 * (len(change.keys() & {"OldImage", "NewImage"}))
        assert "userIdentity" not in record


def test_every_kind_of_write_makes_one_record_and_what_changes_nothing_makes_none(service):
    def put(number):
        return {"TableName": "things", "Item": A | item(n=number, tags={"a", "b"})}

    def update(number):
        return {"Statement": f"UPDATE things SET n = {number} WHERE pk = 'p' AND sk = 1"}

    other = {"TableName": "things", "Key": item(pk="p", sk=2)}
    absent = {"ConditionExpression": "attribute_not_exists(pk)"}
    requests = [
        ("PutItem", put(1)),
        ("BatchWriteItem", {"RequestItems": {"things": [{"PutRequest": put(2)}, {"DeleteRequest": other}]}}),
        ("TransactWriteItems", {"TransactItems": [{"Put": put(3)}, {"ConditionCheck": other | absent}]}),
        ("ExecuteStatement", update(4)),
        ("BatchExecuteStatement", {"Statements": [update(5)]}),
        ("ExecuteTransaction", {"TransactStatements": [update(6)]}),
    ]
    for number, request in enumerate(requests):
        for id in (str(number), str(number), None):  # a resend, and the same values again
            assert code(service.send(*request, id)) == "ok"
    assert code(service.send("PutItem", put(7) | absent, "refused")) == "ConditionalCheckFailedException"
    canceled = {"TransactItems": [{"Put": put(8) | absent}, {"Put": {"TableName": "things", "Item": other["Key"]}}]}
    assert code(service.send("TransactWriteItems", canceled, "canceled")) == "TransactionCanceledException"
    service.publish()
    assert service.numbers() == [1, 2, 3, 4, 5, 6]


def test_iterators_of_every_type(service):
    began, early = service.memory.now, service.iterator()
    for numbers in ((0, 1, 2), (3,), (4, 5), (6,)):
        service.put(*numbers)
    assert service.numbers(early) == list(range(7))
    sequences = [record["dynamodb"]["SequenceNumber"] for record in service.records()]
    bounds = service.describe()["Shards"][service.shard_of(A)]["SequenceNumberRange"]
    assert sorted([bounds["StartingSequenceNumber"], *sequences], key=int)[1:] == sequences
    assert bounds.keys() == {"StartingSequenceNumber"}
    start = service.iterator("AT_SEQUENCE_NUMBER", SequenceNumber=bounds["StartingSequenceNumber"])
    assert service.numbers(start) == list(range(7))
    for number, sequence in enumerate(sequences):
        assert service.numbers(service.iterator("AT_SEQUENCE_NUMBER", SequenceNumber=sequence)) == [*range(number, 7)]
        after = service.iterator("AFTER_SEQUENCE_NUMBER", SequenceNumber=sequence)
        assert service.numbers(after) == list(range(number + 1, 7))
    for number in range(-1, 8):
        start = service.iterator("AT_TIMESTAMP", Timestamp=began + number - 0.5)
        assert service.numbers(start) == list(range(max(number, 0), 7))
    for limit in (1, 2, 3):
        assert [len(page) for page in service.pages(early, Limit=limit)] == [limit] * (7 // limit) + [1] * (limit > 1)
    latest = service.iterator("LATEST")
    service.put(7)
    assert service.numbers(latest) == [7]


def test_at_timestamp_agrees_with_the_times_that_records_show_and_skips_no_later_write(service):
    written = []
    for number in range(4):
        service.memory.advance(0.2503)
        written.append(service.memory.now)
        service.call("PutItem", Item=A | item(n=number))
    service.publish()
    for number, record in enumerate(service.records()):
        shown = record["dynamodb"]["ApproximateCreationDateTime"]
        for timestamp, first in ((shown, number), (written[number], number), (shown + 0.001, number + 1)):
            assert service.numbers(service.iterator("AT_TIMESTAMP", Timestamp=timestamp)) == list(range(first, 4))


def test_records_are_kept_for_a_day_and_iterators_for_a_quarter_of_an_hour(service):
    service.put(0)
    service.put(1)
    first = {"SequenceNumber": service.records()[0]["dynamodb"]["SequenceNumber"]}
    stale = service.iterator()
    service.memory.advance(ITERATOR_S + 2)
    assert code(service.send("GetRecords", stale)) == "ExpiredIteratorException"
    service.memory.advance(batches.KEPT_S - ITERATOR_S - 60)
    passed, oldest = service.iterator("AT_SEQUENCE_NUMBER", **first), service.iterator()
    assert service.numbers(passed) == [0, 1]
    service.memory.advance(120)
    assert code(service.send("GetRecords", passed)) == "TrimmedDataAccessException"
    assert code(service.iterator("AT_SEQUENCE_NUMBER", **first)) == "TrimmedDataAccessException"
    assert service.numbers(oldest) == service.numbers(service.iterator("AT_TIMESTAMP", Timestamp=0)) == [1]


def test_bad_requests_are_refused(service):
    service.put(0)
    iterator, shards = service.iterator()["ShardIterator"], service.describe()["Shards"]
    sequence = service.records()[0]["dynamodb"]["SequenceNumber"]
    foreign = shards[service.shard_of(A) - 1]["ShardId"]
    invalid = [
        service.send("GetRecords", {"ShardIterator": "nonsense"}),
        service.send("GetRecords", {"ShardIterator": iterator.replace("|", "|0", 1)}),
        service.send("GetRecords", {"ShardIterator": iterator, "Limit": 1001}),
        service.send("GetRecords", {"ShardIterator": iterator, "Limit": 0}),
        service.send("GetRecords", {}),
        service.send("DescribeStream", {"StreamArn": "x" * 40}),
        service.send("DescribeStream", {"StreamArn": service.arn, "ShardFilter": {"Type": "CHILD_SHARDS"}}),
        service.send("ListStreams", {"Limit": 101}),
        service.iterator("SOMEWHERE"),
        service.iterator("AT_SEQUENCE_NUMBER"),
        service.iterator("LATEST", SequenceNumber=sequence),
        service.iterator("AT_SEQUENCE_NUMBER", foreign, SequenceNumber=sequence),
        service.iterator("AT_SEQUENCE_NUMBER", SequenceNumber="19" + sequence[2:]),
        service.iterator("AT_SEQUENCE_NUMBER", SequenceNumber="x" * 23),
        service.iterator("AT_TIMESTAMP", Timestamp=service.memory.now + 60),
        service.send("UpdateTable", {"TableName": "things", **on()}),
        service.send("CreateTable", TABLE | {"TableName": "other", "StreamSpecification": {"StreamEnabled": True}}),
    ]
    assert [code(body) for body in invalid] == ["ValidationException"] * len(invalid)
    missing = [
        service.send("DescribeStream", {"StreamArn": service.arn + "0"}),
        service.send("DescribeStream", {"StreamArn": service.arn.replace("things", "other")}),
        service.send("ListStreams", {"TableName": "other"}),
        service.iterator(shard="shardId-" + "0" * 29),
    ]
    assert [code(body) for body in missing] == ["ResourceNotFoundException"] * len(missing)


def test_a_stream_is_switched_off_and_another_one_on(service):
    first = service.arn
    service.call("PutItem", Item=A | item(n=0))
    assert "StreamSpecification" not in service.call("UpdateTable", **OFF)["TableDescription"]
    assert service.refusal("UpdateTable", **OFF) == "Table has no stream to disable: TableName: things"
    service.call("PutItem", Item=A | item(n=1))
    assert service.describe()["StreamStatus"] == "DISABLING"
    described = service.call("UpdateTable", **on("NEW_IMAGE"))["TableDescription"]
    assert described["StreamSpecification"] == on("NEW_IMAGE")["StreamSpecification"]
    service.arn = second = described["LatestStreamArn"]
    service.put(2)
    assert (service.describe()["StreamStatus"], service.numbers()) == ("ENABLING", [2])
    service.clean_up()
    assert (service.describe()["StreamStatus"], service.numbers()) == ("ENABLED", [2])
    service.arn = first
    assert (service.describe()["StreamStatus"], service.numbers()) == ("DISABLED", [0])
    assert "NextShardIterator" not in service.send("GetRecords", service.iterator())
    assert service.send("GetRecords", service.iterator("LATEST")) == {"Records": []}
    assert all("EndingSequenceNumber" in shard["SequenceNumberRange"] for shard in service.describe()["Shards"])
    page = service.send("ListStreams", {"Limit": 1})
    assert [page["Streams"][0]["StreamArn"], page["LastEvaluatedStreamArn"]] == [first, first]
    rest = service.send("ListStreams", {"TableName": "things", "ExclusiveStartStreamArn": first})
    assert rest == {"Streams": [{"StreamArn": second, "TableName": "things", "StreamLabel": second[-23:]}]}


@pytest.mark.parametrize(("operation", "members"), [("DeleteTable", {}), ("UpdateTable", OFF)])
def test_the_publisher_of_an_ended_stream_does_not_collect_the_items_that_predate_it(service, operation, members):
    service.call("UpdateTable", **OFF)
    service.call("PutItem", Item=A)
    service.call("UpdateTable", **on())
    service.call(operation, **members)
    publisher = Publisher(service.memory.context(), service.streams()[-1])
    service.memory.run(publisher.follow())
    assert publisher.unfinished() == []


def test_shards_are_listed_in_pages(service):
    ids, page = [shard["ShardId"] for shard in service.describe()["Shards"]], service.describe(Limit=3)
    assert (len(ids), len(page["Shards"]), page["LastEvaluatedShardId"]) == (4, 3, ids[2])
    assert [shard["ShardId"] for shard in service.describe(ExclusiveStartShardId=ids[2])["Shards"]] == ids[3:]
    assert service.describe(ShardFilter={"Type": "CHILD_SHARDS", "ShardId": ids[0]})["Shards"] == []


@pytest.mark.parametrize(("operation", "members"), [("DeleteTable", {}), ("UpdateTable", OFF)])
def test_an_ended_stream_is_complete_for_a_day_and_then_leaves_nothing(service, operation, members):
    service.call("PutItem", Item=A | item(n=0))
    service.call(operation, **members)
    service.run(janitor.purge)
    service.clean_up()
    service.memory.advance(batches.KEPT_S - 60)
    service.clean_up()
    assert service.numbers() == [0]
    for _ in range(3):
        service.memory.advance(120)
        service.clean_up()
    assert service.send("ListStreams", {}) == {"Streams": []}
    assert service.formats() == (set() if operation == "DeleteTable" else {b"DT1", b"DS1"})


def test_the_oldest_closed_stream_makes_room(service):
    for _ in range(integrity.STREAMS_MAX_COUNT - 1):
        service.call("UpdateTable", **OFF)
        service.call("UpdateTable", **on())
    service.call("UpdateTable", **OFF)
    assert code(service.send("UpdateTable", {"TableName": "things", **on()})) == "LimitExceededException"
    service.run(janitor.close)
    service.call("UpdateTable", **on())
    assert service.arn not in {stream.arn for stream in service.streams()}


@pytest.mark.parametrize("by_sweep", [False, True])
def test_an_expired_item_is_removed_with_amazons_mark(service, by_sweep):
    service.call("UpdateTimeToLive", TimeToLiveSpecification={"Enabled": True, "AttributeName": "until"})
    mortal = A | item(until=int(service.memory.now) + 100, gk="indexed")
    service.call("PutItem", Item=mortal)
    publisher = Publisher(service.memory.context(), service.streams()[-1])
    service.memory.run(publisher.follow())
    for seconds, left in ((100, 1), (envelope.GRACE_S, 0)):
        service.memory.advance(seconds)
        service.memory.run(janitor.sweep(service.memory.context()) if by_sweep else publisher.do_chores())
        assert service.call("Scan")["Count"] == left
    service.memory.run(publisher.follow())
    _, removal = service.records()
    assert (removal["eventName"], removal["dynamodb"]["OldImage"]) == ("REMOVE", mortal)
    assert removal["userIdentity"] == {"PrincipalId": "dynamodb.amazonaws.com", "Type": "Service"}
    service.memory.advance(envelope.PLACEHOLDER_S)
    assert service.formats() == {b"DT3", b"DQ1"}


def test_a_full_outbox_throttles_writes_until_it_is_published(service, monkeypatch):
    monkeypatch.setattr(outbox, "RECORDS_MAX_COUNT", 2)
    for number in range(2):
        service.call("PutItem", Item=A | item(n=number))
    put = {"TableName": "things", "Item": A | item(n=2)}
    requests = [("PutItem", put, "put"), ("TransactWriteItems", {"TransactItems": [{"Put": put}]}, "transaction")]
    assert [code(service.send(*request)) for request in requests] == ["ThrottlingException"] * 2
    service.publish()
    assert [code(service.send(*request)) for request in requests] == ["ok"] * 2
    service.publish()
    assert service.numbers() == [0, 1, 2]


def test_the_largest_items_fit_into_locks_and_pages(service):
    random = Random(1)
    items = [
        A | item(n=number) | {"v": {"S": "".join(map(chr, random.choices(range(8), k=409_000)))}} for number in range(3)
    ]
    sizes, perform = [], service.memory.perform
    service.memory.perform = lambda step: sizes.append(len(getattr(step, "value", b"") or b"")) or perform(step)
    for one in items:
        service.call("TransactWriteItems", TransactItems=[{"Put": {"TableName": "things", "Item": one}}])
    service.publish()
    assert max(sizes) < VALUE_MAX
    assert [[record["dynamodb"]["NewImage"]] for (record,) in service.pages(service.iterator())] == [
        [one] for one in items
    ]


def restore(service, rows, name, mode):
    saved = SavedTables(lambda: rows)
    task = Restore(service.memory.context(), name, mode, saved.tables["things"].prefix)
    service.memory.run(task.begin(saved.tables["things"].blueprint))
    service.memory.run(task.add(filter(None, (saved.item(one, task.table) for one in saved.items(["things"])))))
    service.memory.run(task.finish())


def test_an_import_makes_records_and_a_restored_table_gets_a_new_empty_stream(service):
    service.put(0)
    service.call("PutItem", Item=A | item(n=1))
    rows = list(service.memory.contents().items())
    assert all(layout.is_stored_by_gateways(address.key, value) for address, value in rows)
    service.call("DeleteItem", Key=A)
    restore(service, rows, "things", Mode.FILL)
    service.publish()
    assert [record["eventName"] for record in service.records()] == ["INSERT", "MODIFY", "REMOVE", "INSERT"]
    service.call("DeleteTable")
    restore(service, rows, "things", Mode.FILL)
    service.arn = service.call("DescribeTable")["Table"]["LatestStreamArn"]
    service.put(2)
    assert (service.describe()["StreamStatus"], service.numbers()) == ("ENABLED", [2])


def test_redaction_leaves_the_items_and_no_record(service):
    for note in ("secret", "public"):
        service.call("PutItem", Item=A | item(n=0, note=note))
    (state,) = (envelope.decode(value) for value in service.memory.contents().values() if value.startswith(b"DS2"))
    bare, key = replace(state, outbox=()), service.streams()[-1].items.key(0)
    register = Address(b"register", b"name")
    for held, wanted in ((state, bare), (Lock(register, "id", state, state), Lock(register, "id", bare, bare))):
        assert b"secret" in envelope.encode(held)
        assert without_records(key, envelope.encode(held)) == envelope.encode(wanted)
    assert without_records(b"other", envelope.encode(state)) == envelope.encode(state)


def test_a_repaired_copy_gets_a_new_stream_and_loses_its_outboxes(service):
    service.put(0)
    service.call("PutItem", Item=item(pk="p", sk=2))
    service.call("DeleteItem", Key=A)
    assert service.run(repair_tables) == {}
    held = [envelope.decode(value) for value in service.memory.contents().values() if value.startswith(b"DS")]
    assert [state.outbox for state in held] == [(), ()]
    service.clean_up()
    assert code(service.send("DescribeStream", {"StreamArn": service.arn})) == "ResourceNotFoundException"
    service.arn = service.call("DescribeTable")["Table"]["LatestStreamArn"]
    service.put(1)
    assert (service.describe()["StreamStatus"], service.numbers()) == ("ENABLED", [1])


def test_malformed_data_stops_no_other_item_and_leads_to_no_other_table(service):
    stream = service.streams()[-1]
    for name, value in ((b"\0" * 16, b"DS2 broken"), (b"\xff" * 16, b"DL1 broken")):
        service.memory.perform(Write(stream.items.address(name), value, None))
    service.put(0)
    assert service.numbers() == [0]
    address = Address(catalog.KEY, b"things")
    forged = service.memory.contents()[address].replace(b'"prefix":"things/', b'"prefix":"others/')
    service.memory.perform(Write(address, forged.replace(b"others/", b"things/", 1), None))
    assert "outside its table" in service.send("DescribeStream", {"StreamArn": service.arn})["message"]


@pytest.mark.parametrize("items", [1, 10], ids=["one hot item", "many items"])
def test_the_publisher_gathers_records_only_while_the_table_is_busy(service, items):
    publisher, numbers = Publisher(service.memory.context(), service.streams()[-1]), iter(range(1000))

    def pause_after(writes, seconds):
        service.memory.advance(seconds)
        for index in range(writes):
            service.call("PutItem", Item=item(pk="p", sk=index % items, n=next(numbers)))
        return service.memory.run(publisher.follow())

    assert {pause_after(10, 0.5) for _ in range(30)} == {QUIET_S}
    assert pause_after(BURST_COUNT // 2, 0) == QUIET_S
    assert [pause_after(30, 0.1) for _ in range(10)][-5:] == [GATHER_S] * 5
    assert pause_after(1, 1.1) == QUIET_S
    assert sorted(service.numbers()) == list(range(next(numbers)))
