"""boto3's client for DynamoDB Streams, unmodified, against three nodes with TLS and two gateways."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import boto3
import pytest
from botocore.config import Config

from dynafast.cli.main import main
from dynafast.copies.archive import ArchiveReader
from dynafast.copies.backups.directory import Directory
from dynafast.copies.backups.series import Backups
from dynafast.protocol.access import Level
from dynafast.testing import Cluster
from tests.cluster.load import eventually
from tests.dynamodb.gateway import KEY, STREAM, create, refused

PATIENT = Config(retries={"mode": "standard", "total_max_attempts": 10})
WRITERS, ROUNDS = 3, 15


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, keys=True, options=["--feed", "1h"]) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def first(cluster):
    """The gateway that has the leases."""
    return cluster.dynamodb()


@pytest.fixture
def connect():
    with ExitStack() as stack:
        yield lambda service, gateway, **options: stack.enter_context(
            closing(boto3.client(service, **gateway.boto3_options | options, config=PATIENT))
        )


def iterators(client, arn):
    shards = client.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"]
    start = {"StreamArn": arn, "ShardIteratorType": "TRIM_HORIZON"}
    return [client.get_shard_iterator(**start, ShardId=shard["ShardId"])["ShardIterator"] for shard in shards]


def command_options(cluster, gateway):
    access = gateway.boto3_options
    return [f"--at=tls://{cluster.addresses[0]}", f"--ca={access['verify']}", f"--token={access['aws_access_key_id']}"]


class Reader:
    def __init__(self, client, table):
        self.records = []
        self.arn = client.list_streams(TableName=table)["Streams"][-1]["StreamArn"]
        self._client, self._iterators = client, iterators(client, self.arn)

    def poll(self):
        """Read every open shard once, and return how many are still open."""
        pages = [self._client.get_records(ShardIterator=iterator) for iterator in self._iterators]
        self.records += [record for page in pages for record in page["Records"]]
        self._iterators = [page["NextShardIterator"] for page in pages if "NextShardIterator" in page]
        return len(self._iterators)

    def wait_for(self, count):
        eventually(lambda: self.poll() >= 0 and len(self.records) >= count, f"{count} records have arrived")


def test_a_token_reads_only_the_streams_of_its_tables_and_needs_write_rights_to_switch_one(cluster, first, connect):
    shop = {"aws_access_key_id": cluster.authority.token("shop", Level.WRITE, prefix="shop-")}
    report = {"aws_access_key_id": cluster.authority.token("report", Level.READ, prefix="shop-")}
    for name, token in (("payroll", {}), ("shop-carts", shop)):
        create(writer := connect("dynamodb", first, **token), name, StreamSpecification=STREAM)
        writer.put_item(TableName=name, Item=KEY)
    admin, limited = connect("dynamodbstreams", first), connect("dynamodbstreams", first, **report)
    assert [stream["TableName"] for stream in limited.list_streams()["Streams"]] == ["shop-carts"]
    Reader(limited, "shop-carts").wait_for(1)
    secret = Reader(admin, "payroll").arn
    with refused("AccessDeniedException"):
        limited.describe_stream(StreamArn=secret)
    with refused("AccessDeniedException"):
        limited.get_records(ShardIterator=iterators(admin, secret)[0])
    with refused("AccessDeniedException"):
        connect("dynamodb", first, **report).update_table(
            TableName="shop-carts", StreamSpecification={"StreamEnabled": False}
        )


def test_exports_and_backups_leave_out_what_only_the_stream_has(cluster, first, connect, tmp_path):
    create(client := connect("dynamodb", first), "notes", StreamSpecification=STREAM)
    for note in ("overwritten", "current"):
        client.put_item(TableName="notes", Item=KEY | {"note": {"S": note}})
    Reader(connect("dynamodbstreams", first), "notes").wait_for(2)
    options = command_options(cluster, first)
    assert main(["export", str(tmp_path / "all.dyn"), *options]) == main(["backup", str(tmp_path / "b"), *options]) == 0
    with (tmp_path / "all.dyn").open("rb") as file:
        exported = repr([page.rows() for page in ArchiveReader(file).pages()])
    for saved in (exported, repr([page.rows() for page in Backups(Directory(tmp_path / "b")).pages(1)])):
        assert ("current" in saved, "overwritten" in saved) == (True, False)


def test_a_table_keeps_its_stream_through_amazons_files(cluster, first, connect, tmp_path):
    create(client := connect("dynamodb", first), "original", StreamSpecification=STREAM)
    client.put_item(TableName="original", Item=KEY)
    files, options = str(tmp_path / "files"), command_options(cluster, first)
    assert main(["export", files, "--table=original", *options]) == 0
    assert main(["import", files, "--table=copy", *options]) == 0
    assert client.describe_table(TableName="copy")["Table"]["StreamSpecification"] == STREAM
    client.delete_item(TableName="copy", Key=KEY)
    (reader := Reader(connect("dynamodbstreams", first), "copy")).wait_for(1)
    assert [record["eventName"] for record in reader.records] == ["REMOVE"]


def test_each_change_arrives_once_and_in_order_while_a_node_and_the_publisher_are_killed(cluster, first, connect):
    second = cluster.dynamodb()
    client = connect("dynamodb", second)
    create(client, "counters", StreamSpecification=STREAM)
    reader = Reader(connect("dynamodbstreams", second), "counters")

    def count(writer):
        add = {"TableName": "counters", "UpdateExpression": "ADD n :n", "ExpressionAttributeValues": {":n": {"N": "1"}}}
        own, shared = add | {"Key": {"id": {"S": str(writer)}}}, add | {"Key": KEY}
        for _ in range(ROUNDS):
            client.update_item(**own)
            client.transact_write_items(TransactItems=[{"Update": own}, {"Update": shared}])

    each = 3 * WRITERS * ROUNDS
    with ThreadPoolExecutor(WRITERS) as pool:
        for done, victim in enumerate((cluster.nodes[0], first)):
            writing = pool.map(count, range(WRITERS))
            reader.wait_for(done * each + 1)
            victim.kill()
            list(writing)
            reader.wait_for((done + 1) * each)
    table = {item["id"]["S"]: int(item["n"]["N"]) for item in client.scan(TableName="counters")["Items"]}
    client.delete_table(TableName="counters")
    eventually(lambda: not reader.poll(), "the shards are closed")
    assert len(reader.records) == sum(table.values()) == 2 * each
    for id, total in table.items():
        changes = [record["dynamodb"] for record in reader.records if record["dynamodb"]["Keys"]["id"]["S"] == id]
        assert [int(change["NewImage"]["n"]["N"]) for change in changes] == list(range(1, total + 1))
        assert [change.get("OldImage") for change in changes] == [None, *(one["NewImage"] for one in changes[:-1])]
    assert "level=error" not in first.log + second.log
