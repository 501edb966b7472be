"""Real clients and tools of redis against real nodes: redis-py, redis-cli, redis-benchmark, and a node that dies."""

import re
import shutil
import socket
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis
from redis.sentinel import Sentinel

import dynafast.core.redis.service  # noqa: F401 - fills the table
from dynafast.core.redis.table import COMMANDS
from dynafast.testing import COMMAND, Cluster, Node
from tests.cluster.load import eventually

MIB = 1024 * 1024


@pytest.fixture(scope="module")
def three() -> Iterator[Cluster]:
    with Cluster(3, options=["--resp", "127.0.0.1:0", "--redis-key-by-key"]) as cluster:
        yield cluster


@pytest.fixture(scope="module", params=["reactor", "streams"])
def one(request: pytest.FixtureRequest) -> Iterator[Node]:
    options = ["--resp", "127.0.0.1:0", "--redis-key-by-key", "--sockets", request.param]
    with Cluster(1, replicas=1, partitions=8, durability="interval", options=options) as cluster:
        yield cluster.nodes[0]


def address(node: Node) -> tuple[str, int]:
    assert node.resp is not None
    host, _, port = node.resp.rpartition(":")
    return host, int(port)


def client(node: Node, protocol: int = 2, **options: Any) -> redis.Redis[bytes]:
    host, port = address(node)
    return redis.Redis(host, port, protocol=protocol, socket_timeout=20, **options)


def tool(name: str, node: Node, *arguments: str, typed: bytes = b"") -> str:
    """Run a tool of Debian's redis-tools against a node; return what it prints."""
    path = shutil.which(name)
    assert path is not None, f"these tests drive {name}: apt-get install redis-tools"
    host, port = address(node)
    done = subprocess.run([path, "-h", host, "-p", str(port), *arguments], input=typed, capture_output=True, timeout=60)
    assert done.returncode == 0, done.stderr
    return done.stdout.decode()


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py_uses_every_command(three: Cluster, protocol: int) -> None:
    """Written through one node, read through another."""
    with client(three.nodes[0], protocol, client_name="me") as near, client(three.nodes[1], protocol) as far:
        assert near.ping()
        assert near.client_getname() in ("me", b"me")
        key, other = b"key %d" % protocol, b"other %d" % protocol
        assert near.set(key, b"\x00\xff\r\n")
        assert far.get(key) == b"\x00\xff\r\n"
        assert near.mset({key: b"1", other: b"2"})
        assert far.mget(key, b"none", other) == [b"1", None, b"2"]
        assert far.exists(key, other, b"none") == 2
        assert far.strlen(key) == 1
        assert near.delete(key, b"none") == 1
        assert far.get(key) is None
        assert far.echo(b"x") == b"x"
        assert near.dbsize() > 0
        assert near.info()["members"] == 3
        assert near.config_get("append*") == {"appendfsync": "always", "appendonly": "yes"}
        assert near.client_id() > 0
        assert near.command_count() == len(COMMANDS)


@pytest.mark.alone
def test_the_largest_value_is_written_through_one_node_and_read_through_another(three: Cluster) -> None:
    """On a crowded machine, it can stall both other nodes until they are suspected. SET then rightly says UNCERTAIN."""
    big = b"v" * (8 * MIB)
    for protocol in (2, 3):
        with client(three.nodes[0], protocol) as near, client(three.nodes[1], protocol) as far:
            assert near.set(b"big %d" % protocol, big)
            assert far.get(b"big %d" % protocol) == big


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py_is_refused_what_is_not_supported_and_goes_on(three: Cluster, protocol: int) -> None:
    with client(three.nodes[0], protocol) as near:
        for refused in (
            lambda: near.set("k", "v", nx=True),
            lambda: near.incr("k"),
            lambda: near.set("k", b"v" * (8 * MIB + 1)),
            lambda: near.set("k" * 4097, "v"),
            lambda: near.get(""),
            lambda: near.pipeline(transaction=True).set("k", "v").execute(),
        ):
            with pytest.raises(redis.ResponseError):
                refused()
        assert near.get("k") is None


def test_pipelines_of_redis_py_are_answered_in_order(three: Cluster) -> None:
    """Thousands of commands at once, on keys of all nodes."""
    with client(three.nodes[0]) as near:
        pipe = near.pipeline(transaction=False)
        for number in range(3_000):
            pipe.set(b"p%d" % (number % 100), b"%d" % number)
            pipe.get(b"p%d" % (number % 100))
        answers = pipe.execute()
        assert answers[0::2] == [True] * 3_000
        assert answers[1::2] == [b"%d" % number for number in range(3_000)]


def test_native_client_and_redis_client_see_the_same_keys(three: Cluster) -> None:
    with client(three.nodes[0]) as near, three.client() as native:
        native.put(b"cart", b"milk")
        native.put(b"cart", b"eggs")
        assert len(native.get(b"cart").versions) == 2
        assert near.get(b"cart") == b"eggs"
        near.set(b"cart", b"bread")
        assert native.get(b"cart").value == b"bread"
        near.delete(b"cart")
        assert not native.get(b"cart").found


def test_redis_py_sets_values_that_expire(three: Cluster) -> None:
    with client(three.nodes[0]) as near, client(three.nodes[1]) as far:
        assert near.set(b"session", b"data", ex=60)
        assert 59 <= far.ttl(b"session") <= 60
        assert near.set(b"session", b"data", px=50)
        eventually(lambda: far.get(b"session") is None, "the value expires")
        assert near.setex(b"session", 60, b"data")
        assert far.get(b"session") == b"data"


def test_database_1_counts_exactly_while_the_node_of_its_clients_dies() -> None:
    """The clients ask the nodes as sentinels for a master, and so go on at the next one."""
    with Cluster(3, options=["--resp", "127.0.0.1:0"]) as cluster:
        counted: list[int] = []
        unknown: list[str] = []

        def count() -> None:
            sentinel = Sentinel([address(node) for node in cluster.nodes], socket_timeout=2)
            with sentinel.master_for("mymaster", db=1, socket_timeout=5, retry=None) as near:
                for _ in range(100):
                    try:
                        counted.append(near.incr("count"))
                    except redis.RedisError as error:
                        unknown.append(str(error))

        threads = [threading.Thread(target=count) for _ in range(4)]
        for thread in threads:
            thread.start()
        eventually(lambda: len(counted) > 100, "the clients count")
        cluster.nodes[0].kill()
        for thread in threads:
            thread.join(60)
        with client(cluster.nodes[1], db=1) as near:
            total = int(near.get("count") or 0)
    assert len(set(counted)) == len(counted) >= 300
    assert len(counted) <= total <= len(counted) + len(unknown)


def test_redis_clients_go_on_at_another_node_while_each_is_restarted() -> None:
    """At most the command that is under way when a connection ends has to be sent again."""
    with Cluster(3, options=["--resp", "127.0.0.1:0"]) as cluster:
        for node in cluster.nodes:
            node.options += ("--resp", str(node.resp))  # the same address after the restart
        over = threading.Event()
        done: list[int] = []
        failures: list[str] = []

        def work(key: str) -> None:
            sentinel = Sentinel([address(node) for node in cluster.nodes], socket_timeout=10)
            in_a_row = 0
            with sentinel.master_for("mymaster", db=1, socket_timeout=10) as near:
                while not over.is_set():
                    try:
                        near.set(key, len(done))
                        in_a_row = 0
                    except redis.RedisError as error:
                        in_a_row += 1
                        if in_a_row > 2 or not isinstance(error, redis.ConnectionError):
                            failures.append(str(error))
                    done.append(1)

        threads = [threading.Thread(target=work, args=(f"key {number}",)) for number in range(4)]
        for thread in threads:
            thread.start()
        try:
            for node in cluster.nodes:
                goal = len(done) + 100
                eventually(lambda goal=goal: len(done) > goal, "the clients write")
                node.stop()
                node.start()
                cluster.wait_until_clean()
        finally:
            over.set()
            for thread in threads:
                thread.join()
    assert failures == []


def test_scripts_and_locks_of_redis_py(three: Cluster) -> None:
    """Its lock is a script; two clients of different nodes never have it at once."""
    held: list[str] = []
    most: list[int] = []

    def work(node: Node) -> None:
        with client(node, db=1) as near:
            for number in range(10):
                with near.lock("the lock", timeout=30, blocking_timeout=60, sleep=0.002):
                    held.append(f"{node.name} {number}")
                    most.append(len(held))
                    held.pop()

    threads = [threading.Thread(target=work, args=(node,)) for node in three.nodes]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
    assert most == [1] * 30
    with client(three.nodes[0], db=1) as near:
        add = near.register_script("return redis.call('incrby', KEYS[1], ARGV[1])")
        assert [add(keys=["sum"], args=[5]) for _ in range(3)] == [5, 10, 15]
        with pytest.raises(redis.ResponseError, match="took more than 1 s and was stopped"):
            near.eval("return string.find(string.rep('a', 600), string.rep('a?', 600) .. string.rep('a', 600))", 1, "k")
        assert add(keys=["sum"], args=[5]) == 20


def test_messages_reach_the_subscribers_of_other_nodes(three: Cluster) -> None:
    with client(three.nodes[0]) as near, client(three.nodes[1]) as far, near.pubsub() as messages:
        messages.subscribe("news")
        assert messages.get_message(timeout=10)["type"] == "subscribe"
        for number in range(100):
            far.publish("news", b"%d" % number)
        assert [messages.get_message(timeout=10)["data"] for _ in range(100)] == [b"%d" % n for n in range(100)]


def test_redis_cli_talks_to_a_node(three: Cluster) -> None:
    node = three.nodes[2]
    assert tool("redis-cli", node, "set", "cli", "a value") == "OK\n"
    assert tool("redis-cli", node, "-3", "get", "cli") == "a value\n"
    assert tool("redis-cli", node, "set", "cli", "x", "NX").startswith("ERR SET with NX")
    assert tool("redis-cli", node, "get", "none") == "\n"
    assert "node_name:" in tool("redis-cli", node, "info")
    assert tool("redis-cli", node, "--pipe", typed=b'SET "typed key" "a\\x41"\r\nGET cli\r\n').endswith(
        "errors: 0, replies: 2\n"
    )
    assert tool("redis-cli", node, typed=b'get "typed key"\nmget cli none\nquit\n') == "aA\na value\n\n"
    assert int(tool("redis-cli", node, "--raw", "command", "count")) == len(COMMANDS)


@pytest.mark.parametrize("arguments", [(), ("-P", "16"), ("-P", "16", "-r", "1000"), ("-3", "-P", "4")], ids=" ".join)
def test_redis_benchmark_runs_without_an_error(one: Node, arguments: tuple[str, ...]) -> None:
    said = tool("redis-benchmark", one, "-t", "ping,set,get,mset", "-n", "4000", "--csv", *arguments)
    names = [line.split(",")[0].strip('"') for line in said.splitlines()[1:]]
    assert names == ["PING_INLINE", "PING_MBULK", "SET", "GET", "MSET (10 keys)"]
    assert "rror" not in said


def test_typed_lines_over_a_socket(one: Node) -> None:
    """As somebody with telnet does; bytes that are no protocol are said so, and the connection closes."""
    with socket.create_connection(address(one), timeout=20) as sock, sock.makefile("rb") as lines:
        sock.sendall(b"set typed 'a b'\r\n\r\nGET typed\nfoo\r\n")
        assert [lines.readline() for _ in range(3)] == [b"+OK\r\n", b"$3\r\n", b"a b\r\n"]
        assert lines.readline().startswith(b"-ERR unknown command 'foo'")
        sock.sendall(b"*1\r\nGET\r\n")
        assert lines.readline() == b"-ERR Protocol error: expected '$', got 'G'\r\n"
        assert lines.readline() == b""


def test_a_client_that_does_not_read_has_its_input_wait(one: Node) -> None:
    """Many answers of 1 MiB are asked for and not read; others are served meanwhile, and then all of them come."""
    with client(one) as near, socket.create_connection(address(one), timeout=20) as sock:
        near.set("big", b"v" * MIB)
        sock.sendall(b"GET big\r\n" * 200)
        assert near.get("big") == b"v" * MIB
        with sock.makefile("rb") as answers:
            for _ in range(200):
                assert answers.readline() == b"$%d\r\n" % MIB
                assert answers.read(MIB + 2)[-3:] == b"v\r\n"
            sock.sendall(b"PING\r\n")
            assert answers.readline() == b"+PONG\r\n"


def test_a_port_that_is_taken_is_refused_at_the_start(tmp_path: Path, one: Node) -> None:
    assert one.resp is not None
    done = subprocess.run(
        [*COMMAND, "--data", str(tmp_path), "--listen", "127.0.0.1:0", "--resp", one.resp],
        capture_output=True, timeout=60,
    )  # fmt: skip
    assert done.returncode == 2
    assert b"resp: cannot listen on " + one.resp.encode() in done.stderr


def test_a_node_dies_and_redis_clients_of_the_others_lose_nothing() -> None:
    """Writers of both other nodes go on; every value that was answered OK is there afterwards, at every node."""
    with Cluster(3, options=["--resp", "127.0.0.1:0"]) as cluster:
        first, second, dying = cluster.nodes
        kept: dict[bytes, bytes] = {}
        errors: list[str] = []
        halt = threading.Event()

        def write(number: int, node: Node) -> None:
            with client(node) as near:
                for turn in range(1_000_000):
                    if halt.is_set():
                        return
                    key, value = b"%d-%d" % (number, turn % 50), b"%d" % turn
                    try:
                        near.set(key, value)
                    except redis.RedisError as error:  # the outcome may be unknown: the next one decides
                        errors.append(str(error))
                        kept.pop(key, None)
                    else:
                        kept[key] = value

        writers = [threading.Thread(target=write, args=item) for item in enumerate((first, second, first, second))]
        for writer in writers:
            writer.start()
        eventually(lambda: len(kept) >= 200, "the writers write")
        dying.kill()
        begun = {key: kept.get(key) for key in list(kept)}
        eventually(
            lambda: all(kept.get(key) != value for key, value in begun.items()), "they write without the third node"
        )
        halt.set()
        for writer in writers:
            writer.join(30)
        assert all(re.match("TIMEOUT|UNCERTAIN|UNAVAILABLE", error) for error in errors), errors
        for node in (first, second):
            with client(node) as near:
                assert near.mget(list(kept)) == list(kept.values())
        dying.start()
        cluster.wait_until_clean()
        with client(dying) as near:
            assert near.mget(list(kept)) == list(kept.values())
            assert near.delete(*kept) == len(kept)
            assert near.exists(*kept) == 0
