"""The source of ``dynafast import redis://...`` finds every key of real servers, or says that it cannot."""

import contextlib
import socket
import tracemalloc
from collections.abc import Iterator

import pytest
import redis
from hiredis import ReplyError
from redis.crc import key_slot

from dynafast import DynafastError, NotReachedError
from dynafast.copies.redis import source, values
from dynafast.copies.redis.server import Server
from dynafast.copies.redis.source import RedisSource
from dynafast.copies.redis.values import RedisEntry
from dynafast.protocol.backoff import Backoff
from tests.cluster.load import eventually
from tests.redis.sources import connect, fill, free_port, replace_reply, server

RIGHTS = ("~*", "+@read", "+select")
KEYS = {b"parcel:%d" % number for number in range(300)}


@pytest.fixture
def url(tmp_path) -> Iterator[str]:
    with server(tmp_path, "--list-compress-depth", "1", "--repl-diskless-sync-delay", "0") as url:
        yield url


def as_user(url: str, *rights: str) -> str:
    connect(url).execute_command("ACL", "SETUSER", "reader", "reset", "on", ">secret", *RIGHTS, *rights)
    return url.replace("//", "//reader:secret@")


def read(url: str) -> tuple[dict[bytes, bytes], set[bytes]]:
    """Return the values that can move, and the keys that cannot."""
    found = list(RedisSource(url, timeout=60).read())
    entries = {one.key: one.data for one in found if isinstance(one, RedisEntry)}
    return entries, {one.key for one in found if not isinstance(one, RedisEntry)}


# ---- large keys


@pytest.mark.parametrize("rights", [(), ("-memory",)])
def test_large_collections_are_found_out_without_being_sent(url, rights) -> None:
    old = connect(url)
    fill(old)
    old.hset("wide", mapping=dict.fromkeys(range(1000), bytes(100)))
    old.rpush("long", *[bytes(100)] * 1000)
    movable, _ = read(url)
    assert {b"wide", b"long", b"list", b"zset"} <= movable.keys()
    members = [b"%05d" % number * 10_000 for number in range(200)]  # 10 MB
    old.hset("large hash", mapping=dict(enumerate(members)))
    old.sadd("large set", *members)
    old.zadd("large zset", dict.fromkeys(members, 1))
    old.rpush("compressed list", *range(100), *members)
    old.config_resetstat()
    assert read(as_user(url, *rights)) == (movable, {b"large hash", b"large set", b"large zset", b"compressed list"})
    assert old.info("stats")["total_net_output_bytes"] < 8_000_000


@pytest.mark.parametrize("limit", ["0", "1mb"])
def test_a_huge_member_takes_bounded_memory_and_ends_nothing(url, monkeypatch, limit) -> None:
    monkeypatch.setattr(values, "REPLIES_MAX", 1_000_000)
    old = connect(url)
    for key in KEYS:
        old.rpush(key, 1, 2)
    old.rpush("huge", bytes(20_000_000))
    old.config_set("client-output-buffer-limit", f"normal {limit} 0 0")
    url = as_user(url, "-memory")
    tracemalloc.start()
    try:
        entries, skipped = read(url)
        assert (entries.keys(), skipped) == (KEYS, {b"huge"})
        assert tracemalloc.get_traced_memory()[1] < 10_000_000
    finally:
        tracemalloc.stop()


# ---- the state of a server


def test_a_replica_is_read_only_while_it_is_known_to_be_in_sync(url, tmp_path) -> None:
    connect(url).mset(dict.fromkeys(KEYS, 1))
    (directory := tmp_path / "replica").mkdir()
    with server(directory, "--replicaof", "127.0.0.1", str(free_port())) as copy:
        with pytest.raises(DynafastError, match="not in sync"):
            read(copy)
        connect(copy).replicaof("127.0.0.1", url.rpartition(":")[2])
        eventually(lambda: connect(copy).info()["master_link_status"] == "up", "the replica is in sync")
        with pytest.raises(DynafastError, match=r"\+info"):
            read(as_user(copy))
        assert read(as_user(copy, "+info"))[0].keys() == KEYS
        keys = RedisSource(copy).read()
        next(keys)
        connect(copy).replicaof("127.0.0.1", free_port())
        with pytest.raises(DynafastError, match="not in sync"):
            list(keys)


def test_a_busy_server_is_named_as_such(url) -> None:
    old = connect(url)
    old.config_set("lua-time-limit", 10)
    with socket.create_connection(("127.0.0.1", int(url.rpartition(":")[2]))) as looping:
        looping.sendall(b'EVAL "while true do end" 0\r\n')
        with contextlib.suppress(redis.ResponseError):
            eventually(lambda: not old.ping(), "the script runs")
        with pytest.raises(NotReachedError, match="busy with a script"):
            read(url)


def test_a_server_that_neither_counts_its_keys_nor_has_databases_is_read_once(url, monkeypatch) -> None:
    """These are the replies of Kvrocks 2.14."""
    connect(url).mset(dict.fromkeys(KEYS, 1))
    real, replies = Server.pipeline, {"DBSIZE": 0, "SELECT": b"OK", "MEMORY": ReplyError("ERR syntax error")}

    def pipeline(server, commands, *limit):
        return [replies[one[0]] if one[0] in replies else real(server, [one], *limit)[0] for one in commands]

    monkeypatch.setattr(Server, "pipeline", pipeline)
    assert sorted((one.database, one.key) for one in RedisSource(url).read()) == [(0, key) for key in sorted(KEYS)]


def test_cursors_may_be_text(url, monkeypatch) -> None:
    """Those of Kvrocks are, with redis-cursor-compatible no."""
    connect(url).hset("hash", mapping=dict.fromkeys(KEYS, bytes(100)))
    connect(url).sadd("set", *KEYS)
    expected, real, resumed = read(url), Server.pipeline, set()

    def reply(server, command):
        if command[0] not in ("HSCAN", "SSCAN"):
            return real(server, [command])[0]
        name, key, cursor, *options = command
        if cursor:
            resumed.add(key)
            cursor = cursor.split(b"_")[1]
        cursor, members = real(server, [(name, key, cursor, *options)])[0]
        return [cursor if cursor == b"0" else b"_" + cursor, members]

    monkeypatch.setattr(Server, "pipeline", lambda server, commands, *_: [reply(server, one) for one in commands])
    assert read(as_user(url, "-memory")) == expected
    assert resumed == expected[0].keys() == {b"hash", b"set"}


def test_a_scan_that_kvrocks_begins_again_is_given_up(url, monkeypatch) -> None:
    connect(url).mset(dict.fromkeys(KEYS, 1))
    replace_reply(monkeypatch, "INFO", b"kvrocks_version:2.14.0\r\n")
    replace_reply(monkeypatch, "SCAN", [b"7", [b"parcel:0"]])
    with pytest.raises(DynafastError, match="redis-cursor-compatible"):
        read(url + "/0")


def test_neither_a_server_nor_the_resolver_gets_a_password_into_an_error(tmp_path, monkeypatch) -> None:
    with server(tmp_path, "--rename-command", "AUTH", "") as url, pytest.raises(NotReachedError) as refused:
        read(url.replace("//", "//:quince@"))

    def unknown(*_):
        raise socket.gaierror(socket.EAI_NONAME, "unknown")

    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    with pytest.raises(NotReachedError, match="cannot be resolved") as swapped:
        read("redis://127.0.0.1:1@quince")
    assert "quince" not in f"{refused.value} {swapped.value}"


# ---- Redis Cluster


class Shards:
    """Two primaries. The first begins with the lower half of the slots."""

    def __init__(self, urls: list[str], bus: int) -> None:
        self.urls, self.nodes = urls, [connect(url) for url in urls]
        self.ids = [node.execute_command("CLUSTER", "MYID") for node in self.nodes]
        for number, node in enumerate(self.nodes):
            node.execute_command("CLUSTER", "ADDSLOTSRANGE", number * 8192, number * 8192 + 8191)
            node.execute_command("CLUSTER", "SET-CONFIG-EPOCH", number + 1)
        self.nodes[1].execute_command("CLUSTER", "MEET", *self.address(0), bus)
        eventually(lambda: all(node.cluster("INFO")["cluster_state"] == "ok" for node in self.nodes), "a cluster")
        for key in KEYS:
            self.nodes[key_slot(key) // 8192].set(key, key)

    def address(self, number: int) -> list[str]:
        return self.urls[number].removeprefix("redis://").split(":")

    def begin_move(self, key: bytes, to: int) -> None:
        slot = key_slot(key)
        self.nodes[to].execute_command("CLUSTER", "SETSLOT", slot, "IMPORTING", self.ids[1 - to])
        self.nodes[1 - to].execute_command("CLUSTER", "SETSLOT", slot, "MIGRATING", self.ids[to])
        keys = self.nodes[1 - to].execute_command("CLUSTER", "GETKEYSINSLOT", slot, 100)
        self.nodes[1 - to].execute_command("MIGRATE", *self.address(to), "", 0, 30_000, "KEYS", *keys)

    def end_move(self, key: bytes, to: int) -> None:
        for node in self.nodes[to], self.nodes[1 - to]:
            node.execute_command("CLUSTER", "SETSLOT", key_slot(key), "NODE", self.ids[to])

        def epochs() -> set[tuple[str, ...]]:
            views = (node.cluster("NODES").values() for node in self.nodes)
            return {tuple(sorted(f"{one['node_id']} {one['epoch']}" for one in view)) for view in views}

        eventually(lambda: len(epochs()) == 1, "both know the epochs")


@pytest.fixture(scope="module")
def shards(tmp_path_factory) -> Iterator[Shards]:
    buses = free_port(), free_port()
    with contextlib.ExitStack() as stack:
        options = ("--cluster-enabled", "yes", "--cluster-port")
        urls = [stack.enter_context(server(tmp_path_factory.mktemp("shard"), *options, str(bus))) for bus in buses]
        yield Shards(urls, buses[0])


def test_one_node_leads_to_all_shards_or_the_missing_right_is_named(shards) -> None:
    with pytest.raises(DynafastError, match=r"\+cluster\|nodes"):
        read(as_user(shards.urls[0]))
    for url in [as_user(url, "+cluster|nodes") for url in shards.urls]:
        assert read(url) == ({key: key for key in KEYS}, set())
        assert RedisSource(url).total == len(KEYS)


@pytest.mark.parametrize("returns", [False, True])
def test_a_key_that_moves_to_a_shard_that_has_been_read_is_found(shards, monkeypatch, returns) -> None:
    real, scanned, key = RedisSource._read, [], shards.nodes[1].randomkey()

    def scan(*arguments):
        scanned.append(arguments)
        if len(scanned) == 2:
            shards.begin_move(key, 0)
            shards.end_move(key, 0)
        yield from real(*arguments)
        if len(scanned) == 2 and returns:
            shards.begin_move(key, 1)
            shards.end_move(key, 1)

    monkeypatch.setattr(RedisSource, "_read", scan)
    assert read(shards.urls[0]) == ({key: key for key in KEYS}, set())
    assert any(key_slot(key) in slots for *_, slots in scanned[2:])


def test_a_migration_that_does_not_end_is_no_success(shards, monkeypatch) -> None:
    monkeypatch.setattr(source, "PASSES_COUNT", 2)
    monkeypatch.setattr(source, "PAUSES", Backoff(0.01, 0.01))
    shards.begin_move(key := shards.nodes[0].randomkey(), 1)
    with pytest.raises(DynafastError, match=f"first {key_slot(key)}, keep moving"):
        read(shards.urls[0])
    shards.end_move(key, 1)
    assert read(shards.urls[0])[0].keys() == KEYS
