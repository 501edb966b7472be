"""Each node counts what it has answered to clients: how often, how fast, and with which errors."""

from typing import Any

import pytest

from dynafast.protocol import ATOMIC_PREFIX, Op
from tests.core.harness import Cluster
from tests.core.redis import RedisPipe
from tests.core.stories import holders, keys_of, put


def metrics(cluster: Cluster, number: int) -> dict[str, Any]:
    shown: dict[str, Any] = cluster.client(number).ask(Op.STATUS, None)[2]["requests"]
    return shown


def counts(cluster: Cluster, number: int) -> dict[str, int]:
    return {kind: sum(row["buckets"]) for kind, row in metrics(cluster, number)["answered"].items()}


def test_each_kind_of_request_is_counted_at_the_node_that_the_client_asked() -> None:
    cluster = Cluster(5)
    key = keys_of(cluster, cluster.members[4])[0]
    outside = next(i for i, member in enumerate(cluster.members) if member not in holders(cluster, key))
    client = cluster.client(outside)  # it passes the requests on
    put(client, key, b"value")
    put(client, key, b"other")
    context = client.ask(Op.GET, key, None)[3]
    client.ask(Op.PUT, key, None, context, bytes(16), None)
    client.ask(Op.CHANGE, b"n", "add", 1, bytes(16), {})
    client.ask(Op.CHANGE, b"n", "get", None, None, {})
    client.ask(Op.SCAN, None)
    assert counts(cluster, outside) == {
        "get": 1, "put": 2, "delete": 1, "atomic-get": 1, "atomic-change": 1, "scan": 1, "range": 0,
    }  # fmt: skip
    assert all(sum(counts(cluster, number).values()) == 0 for number in range(5) if number != outside)


@pytest.mark.parametrize("size", [1, 5])
def test_the_controller_gets_latencies_by_kind_from_relays_and_coordinators(size: int) -> None:
    cluster = Cluster(size)
    key = keys_of(cluster, cluster.members[-1])[0]
    client = cluster.client(next((i for i, one in enumerate(cluster.members) if one not in holders(cluster, key)), 0))

    def kinds() -> list[str]:
        taken = [member.node.coordinator.take_latencies() for member in cluster.members]
        return [kind for latencies in taken for kind, samples in latencies.items() for _ in samples]

    nodes = min(size, 2)  # the one that relays, and the one that coordinates
    put(client, key, b"value")
    assert kinds() == ["put"] * nodes
    client.ask(Op.GET, key, None)
    client.ask(Op.SCAN, None)  # background work, which is not timed
    assert kinds() == ["get"] * nodes
    client.ask(Op.CHANGE, b"n", "add", 1, bytes(16), {})
    assert kinds() == ["atomic-change"] * (1 if client.member in holders(cluster, ATOMIC_PREFIX + b"n") else 2)


def test_errors_are_counted_by_code_and_not_as_answered() -> None:
    cluster = Cluster(3)
    client = cluster.client(0)
    client.ask(Op.CHANGE, b"n", "set", b"1", bytes(16), {"version": 7})
    client.ask(Op.GET, b"key", {"r": 9})  # refused by the parser
    client.ask(Op.SCAN, {"r": 9})
    assert metrics(cluster, 0)["errors"] == {"conflict": 1, "bad-request": 2}
    assert sum(counts(cluster, 0).values()) == 0


def begin_of(bucket: int) -> int:
    """When a range of latencies begins, in nanoseconds: the formula of docs/reference/protocol.md."""
    return 0 if bucket == 0 else (4 + (bucket - 1) % 4) * 2 ** (11 + (bucket - 1) // 4)


@pytest.mark.parametrize("bucket", range(94))
def test_ranges_of_latencies_begin_and_end_where_the_document_says(bucket: int) -> None:
    cluster = Cluster(1)
    requests = cluster.members[0].node.coordinator
    pipe = cluster.client(0)
    last = begin_of(bucket + 1) - 1 if bucket < 93 else 2**40
    for took_ns in (begin_of(bucket), last):
        requests.scanned(pipe.connection, requests.now_ns - took_ns)
    row = metrics(cluster, 0)["answered"]["scan"]
    assert row["buckets"] == [0] * bucket + [2]
    assert row["total_us"] == (begin_of(bucket) + last) // 1000


def test_requests_of_redis_clients_are_counted_with_their_kind() -> None:
    cluster = Cluster(3)
    client = RedisPipe(cluster.members[0])
    for words in ([b"SET", b"a", b"1"], [b"MGET", b"a", b"b"], [b"DEL", b"a"]):
        client.ask(*words)
    found = counts(cluster, 0)
    assert (found["put"], found["delete"]) == (1, 1)
    assert found["get"] >= 2  # a DEL also reads
