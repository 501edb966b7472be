"""A table with a stream."""

from dynafast.dynamodb.background import janitor
from dynafast.dynamodb.data import keys
from dynafast.dynamodb.streams import appender
from dynafast.dynamodb.tables import catalog
from dynafast.sim.dynamodb.workload import few_shards
from tests.dynamodb.service import TABLE, Service, item

BOTH = "NEW_AND_OLD_IMAGES"
A = item(pk="p", sk=1)
OFF = {"StreamSpecification": {"StreamEnabled": False}}


def on(view=BOTH):
    return {"StreamSpecification": {"StreamEnabled": True, "StreamViewType": view}}


class Streamed(Service):
    """The table `things` with a stream."""

    def __init__(self, view=BOTH):
        with few_shards():
            super().__init__()
            self.call("DeleteTable")
            self.arn = self.call("CreateTable", **TABLE, **on(view))["TableDescription"]["LatestStreamArn"]

    def run(self, operation, *arguments):
        return self.memory.run(operation(self.memory.context(), *arguments))

    def streams(self, table="things"):
        return self.memory.run(catalog.read(table)).streams()

    def publish(self, table="things"):
        self.run(appender.drain, self.streams(table)[-1])

    def clean_up(self):
        for duty in (janitor.rewrite, janitor.close, janitor.purge, janitor.sweep):
            self.run(duty)

    def describe(self, **request):
        return self.send("DescribeStream", {"StreamArn": self.arn, **request})["StreamDescription"]

    def iterator(self, kind="TRIM_HORIZON", shard=None, **request):
        """By default for the shard of the partition key "p"."""
        shard = shard or self.describe()["Shards"][self.shard_of(A)]["ShardId"]
        return self.send("GetShardIterator", dict(StreamArn=self.arn, ShardId=shard, ShardIteratorType=kind, **request))

    def shard_of(self, key):
        return keys.part_of(keys.name_of(key["pk"], None), len(self.describe()["Shards"]))

    def pages(self, start, **request):
        iterator = start["ShardIterator"]
        while iterator and (page := self.send("GetRecords", {"ShardIterator": iterator, **request}))["Records"]:
            yield page["Records"]
            iterator = page.get("NextShardIterator")

    def records(self, start=None):
        starts = [start] if start else [self.iterator(shard=one["ShardId"]) for one in self.describe()["Shards"]]
        return [record for one in starts for page in self.pages(one) for record in page]

    def numbers(self, start=None):
        return [int(record["dynamodb"]["NewImage"]["n"]["N"]) for record in self.records(start)]

    def put(self, *numbers):
        """Write one item several times, and publish that as one batch."""
        for number in numbers:
            self.call("PutItem", Item=A | item(n=number))
            self.memory.advance(1)
        self.publish()

    def formats(self):
        return {value[:3] for value in self.memory.contents().values()}
