"""The ``--redis`` port on nodes in memory: its databases, the limits of collections, WATCH, and the format switch."""

import pytest

from dynafast.protocol import ATOMIC_PREFIX, RESERVED_PREFIX, Op, database_prefix
from dynafast.protocol.limits import COLLECTION_MAX, MEMBERS_MAX_COUNT
from tests.core.harness import Cluster, Pipe
from tests.core.redis import RedisPipe, ask
from tests.core.stories import okey, run_ms
from tests.redis.servers import InlineScripts

WRITE_ID = b"w" * 16


def connect(cluster: Cluster, number: int = 0) -> RedisPipe:
    return RedisPipe(cluster.members[number], all_atomic=True)


def scanned(client: Pipe, prefix: bytes, **options: object) -> list[bytes]:
    page = client.ask(Op.SCAN, {"prefix": prefix, **options})[2]
    assert page["cursor"] is None
    return sorted(page["keys"])


@pytest.fixture
def four() -> Cluster:
    """Four nodes, so that each passes on the commands about some keys."""
    return Cluster(4, script_runner=InlineScripts())


def test_the_databases_are_atomic_and_separate(four: Cluster) -> None:
    pipe, old, native = connect(four), RedisPipe(four.members[1]), four.client(2)
    assert ask(old, "SET n lww") == "OK"
    for number in range(16):
        assert (ask(pipe, f"SELECT {number}"), ask(pipe, f"INCRBY n {number}")) == ("OK", number)
        assert (ask(pipe, "KEYS *"), ask(pipe, "RANDOMKEY"), ask(pipe, "DBSIZE")) == ([b"n"], b"n", 1)
    assert "out of range" in ask(pipe, "SELECT 16")
    assert native.ask(Op.CHANGE, b"n", "get", None, None, {})[2][0] == b"0"
    assert scanned(native, ATOMIC_PREFIX) == [ATOMIC_PREFIX + b"n"]
    assert len(scanned(native, b"n", atomic=True)) == 17, "an export has them all"
    assert (ask(pipe, "FLUSHDB"), ask(pipe, "SELECT 14"), ask(pipe, "GET n")) == ("OK", "OK", b"14")
    assert ask(pipe, "FLUSHALL") == "OK"
    assert scanned(native, b"", atomic=True) == [b"n"]


def test_no_key_reaches_into_another_database(four: Cluster) -> None:
    assert "reserved" in connect(four).ask(b"SET", database_prefix(3) + b"k", b"v")
    native = four.client(0)
    assert "reserved" in native.ask(Op.PUT, RESERVED_PREFIX + b"k", b"v", None, WRITE_ID, None)[3]
    assert "reserved" in native.ask(Op.CHANGE, RESERVED_PREFIX + b"k", "set", b"v", WRITE_ID, {})[3]


def test_the_prefix_of_a_token_applies_in_every_database(four: Cluster) -> None:
    pipe, native, third = connect(four), four.client(1), database_prefix(3)
    assert (ask(pipe, "SELECT 3"), ask(pipe, "MSET app:k 1 other 2")) == ("OK", "OK")
    pipe.connection.prefix = native.connection.prefix = b"app:"
    assert (ask(pipe, "KEYS *"), ask(pipe, "GET app:k")) == ([b"app:k"], b"1")
    for line in ("HGET other a", "ZUNION 2 app:z other", "LMOVE app:l other LEFT LEFT"):
        assert ask(pipe, line).startswith("NOPERM")
    assert scanned(native, b"", atomic=True) == [ATOMIC_PREFIX + third + b"app:k"]
    assert native.ask(Op.CHANGE, third + b"app:k", "get", None, None, {})[2][0] == b"1"
    assert native.ask(Op.CHANGE, third + b"other", "get", None, None, {})[2] == "forbidden"


def test_collections_are_the_same_through_every_node_and_expire(four: Cluster) -> None:
    pipes = [connect(four, number) for number in range(4)]
    for number, pipe in enumerate(pipes):
        for line in (f"HSET h {number} v", f"SADD s {number}", f"ZADD z {number} {number}", f"RPUSH l {number}"):
            assert ask(pipe, line) == (number + 1 if line[0] == "R" else 1)
    for pipe in pipes:
        for line in ("HKEYS h", "SINTER s s", "ZRANGE z 0 -1", "LRANGE l 0 -1"):
            assert ask(pipe, line) == [b"0", b"1", b"2", b"3"]
    assert (ask(pipes[0], "PEXPIRE h 200"), ask(pipes[0], "EXPIREAT s 253402300799")) == (1, 1)
    run_ms(four, 3000)
    assert (ask(pipes[1], "HLEN h"), ask(pipes[1], "EXPIRETIME s")) == (0, 253402300799)


def test_the_native_protocol_does_not_take_a_collection_for_a_string(four: Cluster) -> None:
    pipe = connect(four)
    ask(pipe, "SADD s a")
    for native in map(four.client, range(4)):
        assert native.ask(Op.CHANGE, b"s", "get", None, None, {})[2] == "wrong-type"
        assert native.ask(Op.CHANGE, b"s", "get", None, None, {"collection": True})[2][0] == b"s\x81\x41a"
    native.ask(Op.CHANGE, b"s", "expire", None, WRITE_ID, {"ttl": 60_000})
    assert (ask(pipe, "SMEMBERS s"), ask(pipe, "TTL s")) == ([b"a"], 60)
    for number, data in enumerate((b"", b"x\x80", b"h\x81\x41a", b"s\x81\x01", b"z\x82\x41a\x41b", b"l\xff")):
        load = [[b"LOAD", b"collection", data, b"0"]]
        assert "corrupt" in native.ask(Op.CHANGE, b"s", "run", load, b"%16d" % number, {})[2][0][0]
    native.ask(Op.CHANGE, b"s", "set", b"text", b"x" * 16, {})
    assert ask(pipe, "GET s") == b"text"


@pytest.mark.parametrize(
    ("add", "count"),
    [("HSET k {0} v", "HLEN"), ("SADD k {0}", "SCARD"), ("ZADD k 1 {0}", "ZCARD"), ("LPUSH k {0}", "LLEN")],
)
def test_beyond_the_size_limit_nothing_changes(add: str, count: str) -> None:
    pipe = connect(Cluster(1, replicas=1, r=1, w=1))
    start, member = add[: add.index("k") + 1], add[add.index("k") + 1 :]

    def adding(*names: object) -> str:
        return start + "".join(map(member.format, names))

    assert ask(pipe, adding(*range(MEMBERS_MAX_COUNT - 1))) == MEMBERS_MAX_COUNT - 1
    refused = [adding("a", "b"), adding("x" * COLLECTION_MAX)]
    for line in (*refused, adding(*range(3 * MEMBERS_MAX_COUNT))):
        assert "nothing was changed" in ask(pipe, line)
    for line in ("MULTI", *refused, f"{count} k", adding("c"), f"{count} k"):
        ask(pipe, line)
    assert ask(pipe, "EXEC")[2::2] == [MEMBERS_MAX_COUNT - 1, MEMBERS_MAX_COUNT]


def test_random_commands_reach_every_member_and_pop_each_once() -> None:
    pipe = connect(Cluster(1, replicas=1, r=1, w=1))
    members = {b"a", b"b", b"c", b"d"}
    for line in ("SADD s a b c d", "HSET h a 1 b 1 c 1 d 1", "ZADD z 1 a 1 b 1 c 1 d"):
        ask(pipe, line)
    for line in ("SRANDMEMBER s", "HRANDFIELD h", "ZRANDMEMBER z"):
        assert {ask(pipe, line) for _ in range(40)} == set(ask(pipe, f"{line} -40")) == members
        assert len(set(ask(pipe, f"{line} 3"))) == 3
    assert {*ask(pipe, "SPOP s 2"), ask(pipe, "SPOP s"), ask(pipe, "SPOP s")} == members
    assert ask(pipe, "EXISTS s") == 0


@pytest.mark.parametrize("collected", [False, True])
@pytest.mark.parametrize("script", [False, True])
def test_watch_sees_a_missing_key_come_and_go(four: Cluster, *, collected: bool, script: bool) -> None:
    other = connect(four)
    for pipe in (connect(four, number) for number in range(4)):
        assert (ask(pipe, "WATCH k"), ask(other, "SET k v"), ask(other, "DEL k")) == ("OK", "OK", 1)
        if collected:
            four.run_until(lambda: not any(member.store.usage()[0] for member in four.members), limit_ms=120_000)
        ask(pipe, "MULTI")
        pipe.ask(*((b"EVAL", b"redis.call('set', KEYS[1], 1)", b"1", b"k") if script else (b"SET", b"k", b"1")))
        assert (ask(pipe, "EXEC"), ask(pipe, "EXISTS k")) == (None, 0)


def test_an_idle_connection_can_write_a_key_that_others_have_changed_often(four: Cluster) -> None:
    idle, busy = connect(four), connect(four, 1)
    assert ask(idle, "INCR n") == 1
    for _ in range(70):
        ask(busy, "INCR n")
    assert ask(idle, "INCR n") == 72


def test_a_pipelined_watch_belongs_to_the_transaction_after_it(four: Cluster) -> None:
    pipe = connect(four)
    pipe.send_raw(b"WATCH k\r\nSET k 1\r\nMULTI\r\nINCR k\r\nEXEC\r\nMULTI\r\nINCR k\r\nEXEC\r\n")
    assert pipe.wait(8)[4::3] == [None, [2]]


@pytest.mark.parametrize("words", [(b"SET", b"b", bytes(9 << 20)), (b"SET", b"", b"v"), (b"DEL", *[b"b"] * 100_000)])
def test_a_command_beyond_a_limit_discards_its_transaction(words: tuple[bytes, ...]) -> None:
    pipe = connect(Cluster(1, replicas=1, r=1, w=1))
    assert (ask(pipe, "MULTI"), ask(pipe, "SET a 1"), pipe.ask(*words)[:3]) == ("OK", "QUEUED", "ERR")
    assert (ask(pipe, "EXEC")[:9], ask(pipe, "GET a")) == ("EXECABORT", None)


# ---- seats that move


@pytest.mark.parametrize("line", ["INCR KEY", "DEL KEY other", "HSET KEY a 1"])
def test_a_change_is_relayed_if_the_node_loses_its_seat_meanwhile(four: Cluster, line: str) -> None:
    member = four.members[0]
    view = member.node.cluster.view
    stored = (ATOMIC_PREFIX + b"%d" % number for number in range(100))
    key, partition = next(
        (key.removeprefix(ATOMIC_PREFIX).decode(), partition)
        for key in stored
        if view.own[partition := member.node.cluster.partition_of(okey(key))]
    )
    pipe = connect(four)
    if line.startswith("DEL"):
        assert ask(connect(four, 1), f"SET {key} v") == "OK"
    member.syncing = False  # its promise waits for the disk
    pipe.send(*line.replace("KEY", key).encode().split())
    others = [(peer, seats) for peer, seats in view.seats(partition) if not peer.me]
    view.set_row(partition, others, [], view.orders[partition])
    member.syncing = True
    assert pipe.wait(1) == [1]


def test_a_lone_node_shows_a_value_only_after_its_fsync() -> None:
    cluster = Cluster(1)
    writer, reader = connect(cluster), connect(cluster)
    assert ask(writer, "SET k old") == "OK"
    reader.send(b"GET", b"k")
    assert reader.answers() == [b"old"]
    cluster.members[0].syncing = False
    writer.send(b"SET", b"k", b"new")
    reader.send(b"GET", b"k")
    run_ms(cluster, 100)
    assert reader.answers() == []
    cluster.members[0].syncing = True
    assert reader.wait(1) == [b"new"]
