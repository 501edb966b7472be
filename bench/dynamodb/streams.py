"""The part of ``python -m bench dynamodb`` that measures Streams: what they cost, and how soon a record can be read."""

import http.client
import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from itertools import count
from statistics import median
from typing import Any

from bench.dynamodb import load
from bench.dynamodb.load import PARTITIONS, PER_PARTITION, Request, Server
from bench.load import LoadError
from bench.output import table
from dynafast.dynamodb.memory import Memory, sequential
from dynafast.dynamodb.operations import perform
from dynafast.dynamodb.steps import Operation, Step, interpret

RATE = 500  # writes a second, while the delay of records is measured
DELAY_MAX_S = 1.0
OVERHEAD_MAX = 1.02
POLL_S = 0.05
STREAM = {"StreamSpecification": {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"}}
PLAIN, FEED, BESIDE, STREAMED = "no feed", "--feed", "--feed, and an idle stream on another table", "a stream"


def _put(name: str, number: int) -> dict[str, Any]:
    """Return a PutItem of about 300 bytes that changes its item, and says when it was made."""
    key = {"pk": {"S": f"user-{number % PARTITIONS}"}, "sk": {"N": str(number // PARTITIONS % PER_PARTITION)}}
    return {"TableName": name, "Item": {**key, "note": {"S": "x" * 250}, "sent": {"N": repr(time.monotonic())}}}


def _puts(name: str) -> Iterator[Request]:
    return (load.request("PutItem", _put(name, number), "{") for number in count())


def round_trips(options: dict[str, Any]) -> int:
    """Count the requests to the cluster before the response to a PutItem."""
    memory, steps = Memory(), []

    def counted(step: Step) -> Operation[Any]:
        steps.append(step)
        return (yield step)

    memory.run(perform(memory.context(), "CreateTable", load.definition("bench") | options))
    memory.run(interpret(sequential(perform(memory.context("id"), "PutItem", _put("bench", 0))), counted))
    return len(steps)


class _Reader:
    """Reads all shards of the only stream of a gateway, from now on."""

    def __init__(self, connection: http.client.HTTPConnection) -> None:
        self._connection = connection
        arn = self._call("ListStreams")["Streams"][0]["StreamArn"]
        self._iterators = [
            self._call("GetShardIterator", StreamArn=arn, ShardId=shard["ShardId"], ShardIteratorType="LATEST")
            for shard in self._call("DescribeStream", StreamArn=arn)["StreamDescription"]["Shards"]
        ]

    def _call(self, operation: str, **request: Any) -> Any:
        headers = {"X-Amz-Target": f"DynamoDBStreams_20120810.{operation}", "Authorization": "unused"}
        self._connection.request("POST", "/", json.dumps(request), headers)
        response = self._connection.getresponse()
        if response.status != 200:
            raise LoadError(f"wrong response to {operation}: {response.read()[:300]!r}")
        return json.loads(response.read())

    def delays(self, total: int, until: float) -> list[float]:
        """Return the seconds from the sending of each write until its record was read."""
        delays: list[float] = []
        while len(delays) < total and time.monotonic() < until:
            for iterator in self._iterators:
                page, now = self._call("GetRecords", **iterator), time.monotonic()
                iterator["ShardIterator"] = page["NextShardIterator"]
                delays += [now - float(one["dynamodb"]["NewImage"]["sent"]["N"]) for one in page["Records"]]
            time.sleep(POLL_S)
        if len(delays) != total:
            raise LoadError(f"the stream has {len(delays)} records for {total} writes")
        return sorted(delays)


def _delays(server: Server, seconds: float) -> dict[str, float]:
    def paced() -> Iterator[Request]:
        puts = _puts("streamed")
        for number in range(total):
            time.sleep(max(begun + number / RATE - time.monotonic(), 0))
            yield next(puts)

    total = int(RATE * seconds)
    with closing(http.client.HTTPConnection("127.0.0.1", server.port)) as connection, ThreadPoolExecutor(1) as pool:
        reader, begun = _Reader(connection), time.monotonic()
        reading = pool.submit(reader.delays, total, begun + seconds + 2 * load.RESPONSE_S)
        load.send_all(server.port, paced())
        rate, delays = total / (time.monotonic() - begun), reading.result()
    return {"rate": rate, "median_s": median(delays), "max_s": delays[-1]}


def measure(plain: Server, rounds: int, seconds: float) -> dict[str, Any]:
    """Return the figures. *plain* has the table ``bench``, and no feed."""
    with ExitStack() as stack:
        feed, beside = (stack.enter_context(load.ours("--feed", "1h")) for _ in range(2))
        for server, created in ((feed, {}), (beside, {}), (beside, {"TableName": "streamed", **STREAM})):
            request = load.request("CreateTable", load.definition("bench") | created, "TableDescription")
            load.send_all(server.port, iter([request]))
        samples: dict[str, list[load.Sample]] = {PLAIN: [], FEED: [], BESIDE: []}
        for _ in range(rounds):
            for name, server in zip(samples, (plain, feed, beside), strict=True):
                load.measure(server, _puts("bench"), seconds / 4)
                samples[name].append(load.measure(server, _puts("bench"), seconds))
        delays = _delays(beside, rounds * seconds)
        samples[STREAMED] = [load.measure(beside, _puts("streamed"), rounds * seconds)]
    return {"samples": samples, "delays": delays, "round_trips": [round_trips({}), round_trips(STREAM)]}


def text(found: dict[str, Any]) -> str:
    """Return the figures for the report."""
    rows = [[name, load.cell(samples)] for name, samples in found["samples"].items()]
    delays = found["delays"]
    return (
        f"{table(['PutItem with', 'requests/s (CPU time each)'], rows)}\n\n"
        f"At {delays['rate']:.0f} writes a second, a stream record was read {delays['median_s'] * 1000:.0f} ms after"
        f" its write was sent in the median, and after {delays['max_s'] * 1000:.0f} ms at most."
    )


def targets(found: dict[str, Any], *, timed: bool) -> list[list[Any]]:
    """Return rows as `bench.dynamodb.targets` does. *timed*: the loads were long enough to judge their times."""
    without, with_stream = found["round_trips"]
    rows = [["round trips of PutItem with a stream", with_stream, without, with_stream <= without]]
    if timed:
        pairs = zip(found["samples"][BESIDE], found["samples"][FEED], strict=True)
        ratio, delays = median(one["server_us"] / other["server_us"] for one, other in pairs), found["delays"]
        is_prompt = delays["max_s"] <= DELAY_MAX_S and delays["rate"] >= 0.98 * RATE
        rows.append(["CPU time of PutItem beside a stream, relative", ratio, OVERHEAD_MAX, ratio <= OVERHEAD_MAX])
        rows.append([f"longest delay of a record at {RATE} writes/s, s", delays["max_s"], DELAY_MAX_S, is_prompt])
    return [[*row[:3], "met" if row[3] else "missed"] for row in rows]
