"""Sends mutated HTTP to a real gateway. The changes are in the JSON, the headers, the framing or the raw bytes."""

import gzip
import json
import re
from collections import Counter
from random import Random

import httpx

from dynafast.testing import Cluster
from tests.dynamodb import generator
from tests.dynamodb.gateway import headers
from tests.dynamodb.service import TABLE, item
from tests.fuzz.mutations import mutated, mutated_bytes
from tests.fuzz.servers import check_alive, exchange

STATUS = re.compile(rb"HTTP/1\.1 ([2-5]\d\d) ")
MORE_HEADERS = {
    "Expect": "100-continue",
    "Connection": "Upgrade, close",
    "Upgrade": "h2c",
    "Accept-Encoding": "gzip;q=0.5",
    "amz-sdk-invocation-id": "8b6f3a52-0000-4000-8000-000000000000",
    "amz-sdk-request": "attempt=2; max=3",
}


def _operation(rng: Random):
    key, table = item(pk="fixed", sk=rng.randrange(10)), {"TableName": "things"}
    if rng.random() < 0.8:
        name, request = generator.on_item(rng, key) if rng.random() < 0.7 else generator.on_partition(rng)
        return name, generator.with_placeholders(table | request)
    update = generator.with_placeholders(table | {"Key": key, "UpdateExpression": generator.update(rng)})
    others = {
        "CreateTable": TABLE,
        "DescribeTable": table,
        "ListTables": {"Limit": 5, "ExclusiveStartTableName": "abc"},
        "TransactWriteItems": {"TransactItems": [{"Update": update}], "ClientRequestToken": rng.randbytes(2).hex()},
        "TransactGetItems": {"TransactItems": [{"Get": table | {"Key": key}}]},
        "ExecuteStatement": {"Statement": "SELECT a FROM things WHERE pk = ? AND sk > 2", "Parameters": [key["pk"]]},
    }
    return rng.choice(list(others.items()))


def _request(rng: Random) -> bytes:
    def sometimes(data: bytes, share: float = 0.05) -> bytes:
        return mutated_bytes(data, rng) if rng.random() < share else data

    name, request = _operation(rng)
    for _ in range(rng.randrange(3)):
        request = mutated(request, rng)
    body = sometimes(json.dumps(request).encode())
    fields = {"Host": "localhost", **headers(name), **dict(rng.sample(list(MORE_HEADERS.items()), rng.randrange(3)))}
    if rng.random() < 0.1:
        fields["Content-Encoding"], body = "gzip", sometimes(gzip.compress(body, mtime=0), 0.3)
    if rng.random() < 0.1:
        fields["Transfer-Encoding"], body = "chunked", sometimes(b"%x\r\n%s\r\n0\r\n\r\n" % (len(body), body), 0.3)
    else:
        fields["Content-Length"] = str(len(body))
    first = rng.choice([b"GET /metrics HTTP/1.0", b"HEAD / HTTP/1.1"]) if rng.random() < 0.05 else b"POST / HTTP/1.1"
    lines = [first, *(f"{name}: {value}".encode() for name, value in fields.items())]
    return sometimes(b"".join(sometimes(line, 0.03) + b"\r\n" for line in lines) + b"\r\n" + body)


def fuzz(seed: int, count: int = 4000) -> Counter:
    """Open *count* connections to a new gateway, each with two pipelined requests, and count the statuses."""
    rng, outcomes = Random(seed), Counter()
    with Cluster(1, partitions=8) as cluster:
        gateway = cluster.dynamodb()
        with httpx.Client(base_url=gateway.endpoint, timeout=60, trust_env=False) as client:
            client.post("/", json=TABLE, headers=headers("CreateTable")).raise_for_status()
            for _ in range(count):
                data = _request(rng) + _request(rng)
                received = exchange(gateway.address, data, lambda got: len(STATUS.findall(got)) >= 2)
                outcomes.update(map(int, STATUS.findall(received)))
            check_alive(gateway, *cluster.nodes)
            client.post("/", json={"TableName": "things"}, headers=headers("Scan")).raise_for_status()
    return outcomes
