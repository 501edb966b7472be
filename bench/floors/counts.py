"""Counts what the nodes do for a request, and for background work. The machine's load hardly changes these counts.

Requests go one at a time, so they share no fsync and no packet.
"""

import os
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial

from redis import Redis

from bench.cost import counted, seats
from bench.dynamodb import load as dynamodb
from bench.floors.rocksdb import RecordCosts
from bench.floors.rows import Count, Size, Time
from bench.load import LoadError
from dynafast.protocol.address import parse_address
from dynafast.testing import Cluster, Node

VALUE_SIZE = 2000
SMALL_VALUE_SIZE = 100
TTL_S = 3600
# Keys that are to expire live longer than any write is retried. Their garbage then has this time to disappear.
SHORT_TTL_S = 70
COLLECTION_S = 100
# A home reads a quorum before each write until it has settled.
SETTLE_S = 4
# The last replica may get a write after its response.
LAST_REPLICA_S = 0.1
PIPELINE_COUNT = 500


def _cluster(nodes: int, partitions: int) -> Cluster:
    cluster = Cluster(nodes, partitions=partitions, options=("--redis", "127.0.0.1:0"), start_timeout_s=300)
    cluster.command = counted.command()
    return cluster


def _redis(node: Node) -> Redis:
    host, port = str(node.redis).rsplit(":", 1)
    connection = Redis(host, int(port), socket_timeout=60, single_connection_client=True)
    connection.ping()
    return connection


def _set_all(connection: Redis, count: int, value_size: int, ttl_s: int) -> None:
    for first in range(0, count, PIPELINE_COUNT):
        pipeline = connection.pipeline(transaction=False)
        for number in range(first, min(first + PIPELINE_COUNT, count)):
            pipeline.set(f"key:{number}", os.urandom(value_size), ex=ttl_s)
        pipeline.execute()


def _each(cluster: Cluster, count: int, call: Callable[[str], object]) -> dict[str, float]:
    """Call a function with so many keys, and return what the nodes have done for each."""
    with counted.work_of(cluster) as work:
        for number in range(count):
            call(f"key:{number}")
        time.sleep(LAST_REPLICA_S)
    return {name: total / count for name, total in work.items()}


def redis(size: Size, _: RecordCosts) -> Iterator[Count]:
    """Yield the counts of Redis commands on atomic keys."""
    value = os.urandom(VALUE_SIZE)
    for nodes, where in ((1, "1 node"), (3, "3 nodes")):
        with (
            _cluster(nodes, size.partitions) as cluster,
            _redis(cluster.nodes[0]) as first,
            _redis(cluster.nodes[-1]) as last,
        ):
            # Another node writes the keys first, so that the counted one holds no promise for them.
            _set_all(first, size.calls, VALUE_SIZE, TTL_S)
            put = _each(cluster, size.calls, partial(last.set, value=value, ex=TTL_S))
            get = _each(cluster, size.calls, last.get)
            delete = _each(cluster, size.calls, lambda key, first=first: first.delete(f"missing {key}"))
            dbsize = _each(cluster, 1, lambda _, first=first: first.dbsize())
        written = put["bytes stored"] / VALUE_SIZE
        sent = put["bytes sent"] / VALUE_SIZE
        yield Count(f"Redis SET, {where}: copies of the value written", written, 1.3 * nodes, floor=nodes)
        yield Count(f"Redis SET, {where}: copies of the value sent", sent, 1.2 * nodes - 1.1, floor=nodes - 1)
        yield Count(f"Redis SET, {where}: fsyncs", put["fsyncs"], 1.1 * nodes, floor=nodes)
        yield Count(f"Redis DEL of a missing key, {where}: fsyncs", delete["fsyncs"], 0.1, floor=0)
        yield Count(f"Redis GET, {where}: packets", get["packets"], nodes + 0.3, floor=nodes)
        yield Count(f"Redis DBSIZE, {where}: packets", dbsize["packets"], 200, floor=nodes)


def native(size: Size, _: RecordCosts) -> Iterator[Count]:
    """Yield the counts of a put and a get."""
    value = os.urandom(VALUE_SIZE)
    with _cluster(3, size.partitions) as cluster, cluster.client(timeout=60) as client:
        write = partial(client.put, value=value, overwrite=True, ttl=TTL_S)
        _each(cluster, size.calls, write)
        time.sleep(SETTLE_S)
        put = _each(cluster, size.calls, write)
        get = _each(cluster, size.calls, client.get)
    yield Count("put, 3 nodes: copies of the value written", put["bytes stored"] / VALUE_SIZE, 3.9, floor=3)
    yield Count("put, 3 nodes: fsyncs", put["fsyncs"], 3.3, floor=3)
    yield Count("get, 3 nodes: packets", get["packets"], 3.3, floor=3)


def gateway(size: Size, _: RecordCosts) -> Iterator[Count]:
    """Yield what the nodes do for a PutItem and a GetItem."""
    note = {"S": os.urandom(VALUE_SIZE // 2).hex()}
    with (
        _cluster(3, size.partitions) as cluster,
        closing(dynamodb.Connection(parse_address(cluster.dynamodb().address).port)) as connection,
    ):

        def ask(operation: str, expected: str, **body: object) -> None:
            connection.send(dynamodb.request(operation, {"TableName": "counts", **body}, expected))
            while not connection.receive():
                pass

        def put_item(key: str, sort_key: str) -> None:
            ask("PutItem", "{", Item={"pk": {"S": key}, "sk": {"N": sort_key}, "note": note})

        ask("CreateTable", "TableDescription", **dynamodb.definition("counts"))
        _each(cluster, size.calls, partial(put_item, sort_key="1"))
        put = _each(cluster, size.calls, partial(put_item, sort_key="2"))
        get = _each(cluster, size.calls, lambda key: ask("GetItem", "note", Key={"pk": {"S": key}, "sk": {"N": "1"}}))
    yield Count("PutItem of a new item, 3 nodes: fsyncs", put["fsyncs"], 3.3, floor=3)
    yield Count("GetItem, 3 nodes: packets of the nodes", get["packets"], 3.3, floor=3)


def light_load(size: Size, _: RecordCosts) -> Iterator[Count]:
    """Yield how many Python calls a node makes that is woken once a second."""
    seconds = 3 * size.rounds
    with _cluster(3, 64) as cluster, _redis(cluster.nodes[0]) as connection:
        time.sleep(SETTLE_S)
        with counted.python_calls([node.pid for node in cluster.nodes if node.pid], cluster.folder) as calls:
            for number in range(seconds):
                connection.set(f"key:{number}", "value", ex=TTL_S)
                time.sleep(1)
    yield Count("one SET a second, 3 nodes: Python calls a second on each", sum(calls) / len(calls) / seconds, 5000)


def replacement(size: Size, store: RecordCosts) -> Iterator[Count | Time]:
    """Yield what it takes to replace one of three nodes."""
    with _cluster(3, size.partitions) as cluster, cluster.client(timeout=60) as client:
        client.put_many(((f"key:{one}", os.urandom(SMALL_VALUE_SIZE)) for one in range(size.keys)), w=3)
        cluster.nodes[2].kill()
        with counted.work_of(cluster) as work:
            cluster.add_node(replace=cluster.nodes[2].name)
            cluster.wait_until_clean()
    records = (work["records read"] + work["records written"]) / size.keys
    yield Count("replacement: records read and written for each record", records, 2.6, floor=2)
    yield Count("replacement: fsyncs for each partition", work["fsyncs"] / size.partitions, 1.5)
    yield _background("a replaced record", work, size, store.read_in_order + store.write_in_batch)


def growth(size: Size, _: RecordCosts) -> Iterator[Count]:
    """Yield how the bytes that a change of the members writes grow with the partitions."""
    few = seats.measure(size.partitions)
    many = seats.measure(seats.FACTOR * size.partitions)
    for change in seats.TARGETED:
        ratio = many[change].written_bytes / few[change].written_bytes
        yield Count(
            f"{change}: growth of the bytes written, with {seats.FACTOR} times the partitions", ratio, seats.TARGET
        )


def expiry(size: Size, store: RecordCosts) -> Iterator[Count | Time]:
    """Yield what an atomic key costs from its expiry until nothing is left of it."""
    with _cluster(3, 64) as cluster, _redis(cluster.nodes[0]) as connection, cluster.client(timeout=60) as client:
        _set_all(connection, size.keys, SMALL_VALUE_SIZE, SHORT_TTL_S)
        with counted.work_of(cluster) as work:
            time.sleep(SHORT_TTL_S + COLLECTION_S)
        for address in cluster.addresses:
            if any((garbage := client.status(at=address)["garbage"]).values()):
                raise LoadError(f"{address} has not collected its garbage within {COLLECTION_S} s: {garbage}")
    yield Count("expired atomic key: reads on each replica", work["records read"] / size.keys / 3, 4.5, floor=1)
    yield Count("expired atomic key: writes on each replica", work["records written"] / size.keys / 3, 1.3, floor=1)
    yield _background("an expired atomic key", work, size, 3 * (store.read_in_order + store.delete_in_batch))


def _background(what: str, work: Counter[str], size: Size, floor_us: float) -> Time:
    return Time(f"background work for {what}, 3 nodes", work["background ns"] / size.keys / 1000, floor_us)
