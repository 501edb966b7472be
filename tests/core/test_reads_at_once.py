"""Reads that a node with all seats serves from its cache, without a request."""

import pytest

from dynafast.core.redis.table import COMMANDS
from dynafast.protocol import Op
from tests.core.harness import Cluster
from tests.core.redis import RedisPipe, ask
from tests.core.stories import run_ms
from tests.oracle import resp

WRITES = [
    "SET s text EX 100",
    "HSET h a 1 b 2",
    "SADD t x y",
    "ZADD z 1.5 x 2 y",
    "RPUSH l x y",
    "SET gone 1",
    "DEL gone",
]
READS = [
    *(
        "GET {}",
        "STRLEN {}",
        "EXISTS {0} none {0}",
        "MGET none {}",
        "TYPE {}",
        "TTL {}",
        "GETRANGE {} 1 2",
        "HGET {} a",
    ),
    *("HMGET {} b c", "HGETALL {}", "SMEMBERS {}", "sIsMember {} x", "ZSCORE {} x", "ZRANGE {} 0 -1 WITHSCORES"),
    *("ZRANGEBYSCORE {} 0 9", "ZREVRANGEBYSCORE {} 9 0", "ZRANGE {} no number", "LRANGE {} 0 -1", "HSCAN {} 0"),
]


def filled(**options):
    cluster = Cluster(1, **options)
    pipe = RedisPipe(cluster.members[0], all_atomic=True)
    for line in WRITES:
        ask(pipe, line)
    return cluster, pipe


def pipeline(*lines):
    return b"".join(resp.command(*line.encode().split()) for line in lines)


def reads_of(cluster):
    return sum(cluster.members[0].node.coordinator.shown_metrics()["answered"]["atomic-get"]["buckets"])


@pytest.mark.parametrize("protocol", [2, 3])
def test_replies_and_metrics_are_those_of_a_node_without_a_cache(protocol):
    seen = []
    for options in ({}, {"cache_bytes": 0}):
        cluster, pipe = filled(**options)
        ask(pipe, f"HELLO {protocol}")
        pipe.send_raw(pipeline(*(read.format(key) for read in READS for key in ("s", "h", "t", "z", "l", "gone"))))
        run_ms(cluster, 10)
        seen.append((pipe.received, reads_of(cluster)))
        assert pipe.connection.in_flight == 0
    assert seen[0] == seen[1]


def test_a_read_of_a_collection_needs_no_procedure(monkeypatch):
    _, pipe = filled()
    monkeypatch.setattr("dynafast.core.redis.service.run_single", None)
    assert [ask(pipe, line) for line in ("HGET h a", "SISMEMBER t x", "ZREVRANGEBYSCORE z 9 2")] == [b"1", 1, [b"y"]]


def test_a_long_name_must_match_in_all_its_letters():
    _, pipe = filled()
    assert b"XISMEMBER" not in COMMANDS
    assert "unknown command" in str(ask(pipe, "XISMEMBER t x"))


def test_reads_keep_their_place_in_a_pipeline():
    _, pipe = filled()
    pipe.send_raw(pipeline("HSET h a 3", "GET s", "HGET h a", "HSET h a 4", "HGET h a", "SET s new", "MGET s gone"))
    assert pipe.wait(7) == [0, b"text", b"3", 0, b"4", "OK", [b"new", None]]


def test_no_read_shows_a_write_before_its_sync():
    cluster, writer = filled()
    [member] = cluster.members
    reader, native = RedisPipe(member, all_atomic=True), cluster.client(0)
    member.syncing = False
    writer.send_raw(pipeline("SET s new", "HSET h a 3"))
    reader.send_raw(pipeline("GET s", "HGET h a", "MGET s"))
    native.send([Op.CHANGE, 99, b"s", "get", None, None, {}])
    run_ms(cluster, 100)
    assert (reader.received, native.answers()) == (b"", [])
    member.syncing = True
    member.node.synced(member.store.sync())
    assert reader.wait(3) == [b"new", b"3", [b"new"]]


def test_no_read_shows_an_expired_value():
    cluster, pipe = filled()
    ask(pipe, "PEXPIRE s 20")
    ask(pipe, "PEXPIRE h 20")
    run_ms(cluster, 30)
    assert [ask(pipe, "GET s"), ask(pipe, "HGET h a")] == [None, None]


def test_the_native_port_refuses_to_show_a_collection_as_a_string():
    cluster, _ = filled()
    client = cluster.client(0)
    assert client.ask(Op.CHANGE, b"s", "get", None, None, {})[2][0] == b"text"
    assert client.ask(Op.CHANGE, b"h", "get", None, None, {})[2] == "wrong-type"
