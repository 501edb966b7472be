"""``dynafast import redis://...`` from a real redis-server into a real node."""

import gzip
import json
import re
import shlex
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis
from hiredis import ReplyError

from dynafast import WriteUncertainError
from dynafast.cli.main import main
from dynafast.client.calls import Call
from dynafast.copies.redis import source, values
from dynafast.protocol import RESERVED_PREFIX
from dynafast.protocol.limits import VALUE_MAX
from dynafast.testing import Cluster
from tests.cluster.load import free_address
from tests.redis.sources import connect, fill, free_port, replace_reply, server, serving


@pytest.fixture
def url(tmp_path: Path) -> Iterator[str]:
    with server(tmp_path, "--databases", "20") as url:
        yield url


@pytest.fixture(scope="module")
def running() -> Iterator[Cluster]:
    with Cluster(1, partitions=8, options=["--redis", "127.0.0.1:0"]) as cluster:
        yield cluster


@pytest.fixture
def cluster(running: Cluster) -> Cluster:
    target(running).flushall()
    return running


def target(cluster: Cluster, database: int = 0) -> redis.Redis:
    return connect(f"redis://{cluster.nodes[0].redis}", database)


def run(cluster: Cluster, *words: str) -> int:
    return main(["import", *words, "--at", cluster.addresses[0], "--timeout", "60"])


def contents(database: redis.Redis) -> dict[bytes, object]:
    readers = {
        b"string": database.get,
        b"hash": database.hgetall,
        b"set": database.smembers,
        b"list": lambda key: database.lrange(key, 0, -1),
        b"zset": lambda key: database.zrange(key, 0, -1, withscores=True),
    }
    return {key: (readers[database.type(key)](key), database.pttl(key) > 0) for key in database.scan_iter(count=1000)}


def test_all_databases_are_copied_by_a_user_who_may_only_read(url, cluster, capsys, monkeypatch) -> None:
    monkeypatch.setattr(source, "SCAN_COUNT", 7)
    monkeypatch.setattr(values, "FETCH_SIZE", 100)
    for number in (0, 15):
        fill(connect(url, number))
    connect(url, 3).mset({f"key {number}": number for number in range(700)})
    connect(url).execute_command("ACL", "SETUSER", "reader", "on", ">p@ss", "~*", "+@read", "+select")
    assert run(cluster, url.replace("redis://", "valkey://reader:p%40ss@")) == 0
    assert capsys.readouterr().out == "720 keys written\n"
    for number in (0, 1, 3, 15):
        assert contents(target(cluster, number)) == contents(connect(url, number))
    for number, key in ((0, "session"), (0, "zset"), (15, "session")):
        assert abs(target(cluster, number).pexpiretime(key) - connect(url, number).pexpiretime(key)) < 3000
    assert (target(cluster).incr("number"), target(cluster).zrank("zset", "b")) == (42, 4)


def test_a_second_run_brings_the_changes_of_the_urls_database(url, cluster) -> None:
    old = connect(url, 2)
    fill(old)
    fill(connect(url))
    for database in (2, 0):
        old = connect(url, database)
        assert run(cluster, f"{url}/{database}") == 0
        assert bool(target(cluster).dbsize()) == (database == 0)
        old.persist("session")
        old.set("hash", "now a string")
        old.delete("text")
        old.rpush("text", "now a list")
        old.srem("set", "a")
        target(cluster, database).delete("number")
        assert run(cluster, f"{url}/{database}", "--as-new") == 0
        assert contents(target(cluster, database)) == contents(old)


@pytest.mark.parametrize("database", [0, 2])
def test_a_second_run_adds_what_is_missing_and_replaces_nothing(url, cluster, capsys, database) -> None:
    old = connect(url, database)
    new = target(cluster, database)
    fill(old)
    new.set("unrelated", "stays")
    assert run(cluster, url) == 0
    new.delete("text")
    assert run(cluster, url) == 0
    assert contents(new) == contents(old) | {b"unrelated": (b"stays", False)}

    new.incr("number")
    new.sadd("set", "newer")
    new.set("hash", "now a string")
    new.delete("text")
    new.rpush("text", "now a list")
    new.expire("session", 10**7)
    new.persist("zset")
    before = contents(new)
    old.set("added", "later")
    assert run(cluster, url) == 4
    assert re.search(r"other values for 6 keys.*--as-new.*--accept existing", capsys.readouterr().err, re.DOTALL)
    assert run(cluster, url, "--accept", "existing", "--json") == 0
    assert json.loads(capsys.readouterr().out)["kept"] == 6
    assert contents(new) == before | {b"added": (b"later", False)}
    assert new.ttl("session") > 10**6


def test_what_cannot_move_is_listed_and_the_rest_is_copied(url, cluster, capsys) -> None:
    old = connect(url)
    fill(old)
    old.set("largest", bytes(VALUE_MAX))
    connect(url, 5).set("largest", bytes(VALUE_MAX))
    movable = contents(old)
    old.xadd("events\x1b[2J", {"a": 1})
    old.sadd("crowd", *range(1025))
    old.hset("wide", mapping={number: bytes(1000) for number in range(200)})
    old.rpush("heavy", bytes(5_000_000))
    old.mset({"huge": bytes(VALUE_MAX + 1), "": 1, "k" * 5000: 1, RESERVED_PREFIX + b"d\x01x": 1})
    connect(url, 17).set("far", 1)
    reasons = [
        r"'events\x1b[2J': a stream",
        "'crowd': a set of 1,025 members",
        "'wide': a hash larger",
        "'heavy': a list larger",
    ]
    reasons += [
        "'huge': a string of",
        "'': a key of 0",
        "a key of 5,000",
        "reserves",
        "database 17, key 'far': dynafast has only",
    ]

    assert main(["import", url, "--dry-run", "--at", free_address()]) == 0  # it needs no cluster
    assert run(cluster, url, "--dry-run") == 0
    assert target(cluster).dbsize() == 0
    dry = capsys.readouterr().out
    assert dry.endswith("12 keys would be written, 9 cannot move\n")

    assert run(cluster, url) == 4
    real = capsys.readouterr()
    assert [reason for reason in reasons if reason not in dry or reason not in real.out] == []
    assert "9 keys could not be copied" in real.err
    assert (contents(target(cluster)), contents(target(cluster, 1))) == (movable, {})

    assert run(cluster, url, "--json") == 4
    told = json.loads(capsys.readouterr().out)
    assert (told["written"], told["skipped"], len(told["not_copied"])) == (12, 9, 9)


@pytest.mark.parametrize(
    ("command", "reply", "reason"),
    [
        ("TYPE", b"ReJSON-RL", "module type 'ReJSON-RL'"),
        ("HPTTL", [-1, 5000], "fields have TTLs"),
        ("HPTTL", ReplyError("NOPERM no hpttl"), "refused to read it: NOPERM"),
    ],
)
def test_types_of_other_servers_are_listed(url, cluster, capsys, monkeypatch, command, reply, reason) -> None:
    """Debian's server has neither modules nor TTLs of fields, so one of its replies is replaced."""
    connect(url).hset("key", mapping={"a": 1, "b": 2})
    replace_reply(monkeypatch, command, reply)
    assert run(cluster, url) == 4
    assert reason in capsys.readouterr().out


def test_a_field_that_expires_while_its_hash_is_read_stays_expired(url, cluster, monkeypatch) -> None:
    connect(url).hset("login", mapping={"code": 4711, "user": "ada"})
    replace_reply(monkeypatch, "HPTTL", [-2, -1])
    assert run(cluster, url) == 0
    assert target(cluster).hgetall("login") == {b"user": b"ada"}


def test_keys_that_change_while_they_are_read_do_no_harm(url, cluster, capsys, monkeypatch) -> None:
    old = connect(url)
    old.mset({"deleted": 1, "retyped": 1, "stays": 1})
    old.rpush("grown", 1)
    real = values.ValueReader._fetch

    def fetch(*arguments):
        old.pipeline().delete("deleted", "retyped").sadd("retyped", 1).rpush("grown", *range(2000)).execute()
        return real(*arguments)

    monkeypatch.setattr(values.ValueReader, "_fetch", fetch)
    assert run(cluster, url) == 4
    assert capsys.readouterr().out.endswith("1 key written, 2 cannot move\n")
    assert list(contents(target(cluster))) == [b"stays"]


def test_a_slow_source_does_not_lengthen_ttls(url, cluster, monkeypatch) -> None:
    connect(url).set("key", 1, ex=1000)
    real = values.ValueReader._fetch
    monkeypatch.setattr(values.ValueReader, "_fetch", lambda *arguments: time.sleep(3) or real(*arguments))
    assert run(cluster, url) == 0
    assert abs(target(cluster).pexpiretime("key") - connect(url).pexpiretime("key")) < 2000


def test_an_import_gives_up_when_the_cluster_takes_nothing(url, cluster, capsys, monkeypatch) -> None:
    connect(url).mset(dict.fromkeys(map(str, range(5000)), 1))

    def apply_page(_call, **_):
        raise WriteUncertainError("no response")

    with monkeypatch.context() as patched:
        patched.setattr(Call, "apply_page", apply_page)
        assert run(cluster, url, "--json") == 5
    said = json.loads(capsys.readouterr().out)
    assert (said["written"], said["error"]) == (0, "no response")
    assert 0 < said["failed"] < 5000
    assert run(cluster, url) == 0


def test_errors_name_the_remedy_and_not_the_password(url, cluster, capsys, monkeypatch) -> None:
    connect(url).set("key", 1)
    connect(url).execute_command("ACL", "SETUSER", "narrow", "on", ">secret", "~*", "+@read")
    connect(url).config_set("requirepass", "secret")
    place = url.removeprefix("redis://")
    for words, status, says in [
        ([url], 4, "REDISCLI_AUTH"),
        ([f"redis://:secret2@{place}"], 4, "valid password"),
        ([f"redis://narrow:secret@{place}"], 4, "name a database in the URL"),
        ([f"redis://:secret@{place}/20"], 4, "out of range"),
        ([f"redis://:secret@{place}/one"], 2, "must look like"),
        ([f"redis://:secret@{place}/1?db=2"], 2, "must look like"),
        ([f"redis://:secret/x@{place}"], 2, "Percent-encode"),
        ([f"redis://{place}#secret@{place}"], 2, "Percent-encode"),
        ([f"redis://:secret@{place}?colour=red"], 2, "must look like"),
        ([f"redis://:secret@{free_address()}"], 6, "no response"),
        ([f"redis://:secret@{place}", "--key", "id"], 2, "--key is for files"),
        ([url, "--ttl", "1h"], 2, "--ttl is for files"),
    ]:
        assert run(cluster, *words) == status, words
        said = "".join(capsys.readouterr())
        assert (says in said, "secret" in said) == (True, False), said
    assert run(cluster, f"redis://narrow:secret@{place}/0") == 0
    monkeypatch.setenv("REDISCLI_AUTH", "secret")
    assert run(cluster, url) == 0


def test_the_rate_can_be_limited(url, cluster) -> None:
    connect(url).mset(dict.fromkeys(map(str, range(500)), 1))
    began = time.monotonic()
    assert run(cluster, url, "--rate", "1000") == 0
    assert (time.monotonic() - began >= 0.4, target(cluster).dbsize()) == (True, 500)


def test_a_source_that_fails_half_way_fails_the_import(url, cluster, capsys, monkeypatch) -> None:
    connect(url).mset(dict.fromkeys(map(str, range(100)), 1))
    real = values.ValueReader.read

    def read(reader, names):
        yield from real(reader, names)
        connect(url).client_kill_filter(_type="normal")

    monkeypatch.setattr(source, "SCAN_COUNT", 10)
    monkeypatch.setattr(values.ValueReader, "read", read)
    assert run(cluster, url) == 6
    assert capsys.readouterr().out == f"{target(cluster).dbsize()} keys written\n"


@pytest.mark.parametrize(
    "name", ["dump.rdb", "old.rdb.gz", "plain.aof", "appendonlydir", "appendonlydir/appendonly.aof.1.base.rdb"]
)
def test_the_advice_for_a_file_works(tmp_path, cluster, capsys, name) -> None:
    directory = tmp_path / "it's here"
    directory.mkdir()
    with server(directory, "--appendonly", "yes", "--appendfsync", "always") as url:
        connect(url).set("cart", "milk")
        connect(url).save()
    (directory / "old.rdb.gz").write_bytes(gzip.compress((directory / "dump.rdb").read_bytes()))
    if name == "plain.aof":
        (directory / "appendonlydir/appendonly.aof.1.incr.aof").rename(directory / name)
    assert run(cluster, str(directory / name)) == 2
    advice, serve, again = capsys.readouterr().err.splitlines()
    if "gunzip" in advice:
        (directory / "dump.rdb").rename(directory / "old.rdb")
    port = free_port()
    with serving(shlex.split(serve.replace("--port 6390", f"--port {port}")), port):
        assert run(cluster, again.replace("6390", str(port)).removeprefix("dynafast import ")) == 0
    assert target(cluster).get("cart") == b"milk"
