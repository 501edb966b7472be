"""The kinds of key look like one store: a miss names the others, and --all covers them."""

import json
import os
import pty
import shlex
import subprocess
import sys
from contextlib import suppress

import pytest
import redis

from dynafast.dynamodb.layout import JANITOR_KEY
from dynafast.testing import Cluster
from tests.cli.conftest import Done

DAY_S = 86_400
# So long that no test meets the end of a window.
WINDOW_S = 3650 * DAY_S


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, partitions=4, options=["--redis", "127.0.0.1:0"]) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def client(cluster, monkeypatch, run):
    """A client of a cluster that has nothing but a gateway's lease."""
    monkeypatch.setenv("DYNAFAST_AT", cluster.addresses[0])
    monkeypatch.setattr("dynafast.cli.kinds.LOOK_S", 30)
    assert run("delete", "--prefix", "", "--all", "--yes").status == 0
    with cluster.client(timeout=30) as client:
        client.atomic.sorted_map(JANITOR_KEY).put("lease", "x")
        yield client


@pytest.fixture
def one_of_each(cluster, client):
    client.put("page", "home")
    client.atomic.put("session:7", "ada")
    client.sorted_map("cart/ada").put_many({"milk": "1", "tea": "2"})
    client.atomic.sorted_map("seats").put("a", "ada")
    client.counter("views").add(3)
    client.counter("limit", window=WINDOW_S).add(4)
    with redis.Redis.from_url(f"redis://{cluster.nodes[0].redis}") as other:
        other.hset("user", "name", "Ada")


def hints(done):
    return [line.rpartition(": ")[2] for line in done.err.splitlines() if line != "dynafast: not found"]


def follow(run, hint, *more):
    return run(*shlex.split(hint)[1:], *more)


@pytest.mark.usefixtures("one_of_each")
def test_a_read_that_misses_names_the_command_that_finds(run):
    for words, status, out, hint, found in [
        ("get session:7", 1, b"", "get --atomic session:7", b"ada"),
        ("get --atomic page", 1, b"", "get page", b"home"),
        ("get cart/ada", 1, b"", "items cart/ada", b"milk\ntea\n"),
        ("get cart/ada --item jam", 1, b"", "items cart/ada", b"milk\ntea\n"),
        ("get seats --item a", 1, b"", "items --atomic seats", b"a\n"),
        ("get views", 1, b"", "counter value views", b"3\n"),
        ("get limit", 1, b"", f"counter value --window {WINDOW_S} limit", b"4\n"),
        ("items page", 0, b"", "get page", b"home"),
        ("items seats --count", 0, b"0\n", "items --atomic seats", b"a\n"),
        ("count --prefix sess", 0, b"0\n", "count --atomic --prefix sess", b"1\n"),
        ("count --prefix cart --json", 0, b'{"keys": 0}\n', "count --items --prefix cart", b"2\n"),
        ("scan --values --prefix seat", 0, b"", "scan --atomic --items --prefix seat", b"seats\ta\n"),
        ("scan --atomic --prefix pa", 0, b"", "scan --prefix pa", b"page\n"),
    ]:
        done = run(*words.split())
        assert (done.status, done.out, hints(done)) == (status, out, [f"dynafast {hint}"]), words
        assert follow(run, hints(done)[0]).out == found
    assert hints(run("get", "user")) == ["a Redis collection has this name, which a Redis client can read"]


@pytest.mark.usefixtures("one_of_each")
def test_a_delete_that_misses_names_the_command_that_deletes(run):
    assert hints(run("delete", "cart/ada", "--item", "tea", "--atomic")) == ["dynafast items cart/ada"]
    assert hints(run("delete", "--prefix", "se")) == [
        "dynafast delete --atomic --prefix se",
        "dynafast delete --all --prefix se",
    ]
    for words in ("session:7", "cart/ada", "seats", "views", "limit", "user", "--atomic page"):
        done = run("delete", *words.split())
        assert (done.status, done.out) == (0, b"")
        (hint,) = hints(done)
        assert follow(run, hint, "--yes").status == 0
    assert run("count", "--all").out == b"0\n"


def test_nothing_is_said_of_what_is_gone_or_no_data(client, run):
    client.atomic.put("gone", "x")
    client.atomic.delete("gone")
    client.sorted_map("gone")["a"] = "x"
    client.sorted_map("gone").delete("a")
    assert run("delete", "gone") == run("scan") == run("items", "gone") == Done(0, b"", "")
    assert run("count") == run("count", "--all") == Done(0, b"0\n", "")
    assert run("get", "gone") == run("get", "gone", "--all") == Done(1, b"", "dynafast: not found\n")
    assert run("get", "k" * 4096, "--all").status == 1


@pytest.mark.parametrize("key", ["a b;$c", "-it's"])
def test_a_hint_is_safe_to_paste(cluster, client, run, key):
    client.atomic.put(key, "x")
    (hint,) = hints(run("get", "--at", cluster.addresses[0], "--", key))
    assert f"--at {cluster.addresses[0]}" in hint
    assert follow(run, hint).out == b"x"
    client.atomic.put("\x1b[2J", "x")
    assert hints(run("get", "\x1b[2J")) == ["dynafast get --atomic KEY"]


@pytest.mark.usefixtures("one_of_each")
def test_all_lists_and_counts_every_kind(run):
    assert sorted(run("scan", "--all").out.decode().splitlines()) == [
        *("atomic\tsession:7", "atomic-item\tseats\ta", "collection\tuser", "counter\tlimit", "counter\tviews"),
        *("item\tcart/ada\tmilk", "item\tcart/ada\ttea", "ordinary\tpage"),
    ]
    kinds = {"ordinary": 1, "item": 2, "counter": 2, "atomic": 1, "collection": 1, "atomic-item": 1, "table": 0}
    assert run("count", "--all", "--json").object == {"total": 8, "kinds": kinds}
    assert run("count", "--all", "--prefix", "se").out == b"2\n"
    lines = {prefix: run("scan", "--all", "--values", "--prefix", prefix).object for prefix in ("v", "p", "ses")}
    assert lines["v"] == {"kind": "counter", "key_b64": "dmlld3M=", "count": 3, "window": None}
    assert (lines["p"]["values_b64"], lines["ses"]["values_b64"]) == (["aG9tZQ=="], ["YWRh"])
    assert run("get", "limit", "--all").object == {"kind": "counter", "count": 4, "window": WINDOW_S}


def test_all_reads_and_deletes_every_kind_of_one_name(client, run):
    for key in ("k", "k2"):
        client.put(key, "1")
        client.sorted_map(key).put_many({"a": "2", "b": "3"})
        client.atomic.put(key, "4")
        client.atomic.sorted_map(key).put("a", "5")
    rows = [json.loads(line) for line in run("get", "k", "--all").out.splitlines()]
    assert [(row["kind"], row.get("item"), row["value"]) for row in rows] == [
        *(("ordinary", None, "1"), ("item", "a", "2"), ("item", "b", "3")),
        *(("atomic", None, "4"), ("atomic-item", "a", "5")),
    ]
    assert run("get", "k", "--all", "--json").object == {"found": True, "entries": rows}
    assert run("items", "k", "--all").out == b"item\ta\nitem\tb\natomic-item\ta\n"
    assert run("items", "k", "--all", "--count", "--prefix", "a").out == b"2\n"
    refused = run("delete", "k", "--all", stdin=b"n\n")
    assert refused.status == 130
    assert "Delete 1 ordinary key, 2 items, 1 atomic key, 1 atomic item?" in refused.err
    assert run("delete", "k", "--all", "--yes", "--json").object == {"deleted": 5}
    assert run("get", "k", "--all").status == 1
    assert run("count", "--all").out == b"5\n", "the longer key stays"
    assert run("delete", "--prefix", "", "--all", "--yes").out == b"deleted 5\n"
    assert client.atomic.sorted_map(JANITOR_KEY).count() == 1


@pytest.mark.parametrize(
    "words", ["get k --atomic", "get k --no-sloppy", "delete k --item a", "delete k --w 1", "scan --items", "delete"]
)
def test_all_is_refused_beside_an_option_of_one_kind(run, words):
    assert run(*words.split(), "--all").status == 2


def fill_databases(cluster):
    for number in range(16):
        with redis.Redis.from_url(f"redis://{cluster.nodes[0].redis}/{number}") as database:
            database.set("user:7", number)
            database.hset("user:7:cart", "tea", 1)
            database.set("user:8", number)


def test_all_covers_every_redis_database(cluster, run):
    fill_databases(cluster)
    assert run("count", "--all", "--prefix", "user:7").out == b"32\n"
    assert {b"atomic\tuser:7", b"collection:15\tuser:7:cart"} < set(run("scan", "--all").out.splitlines())
    entries = run("get", "user:8", "--all", "--json").object["entries"]
    assert [(entry.get("database", 0), entry["value"]) for entry in entries] == [(n, str(n)) for n in range(16)]
    assert (
        "15 Redis collections in Redis's databases 1 to 15" in run("delete", "--all", "--prefix", "u", stdin=b"n\n").err
    )
    assert run("delete", "--all", "--prefix", "user:7", "--yes").out == b"deleted 32\n"
    run("delete", "--atomic", "user:8")
    assert set(hints(run("delete", "--atomic", "user:8"))) == {"dynafast delete --all user:8"}
    assert run("delete", "--all", "user:8", "--yes").out == b"deleted 15\n"
    for number in range(16):
        with redis.Redis.from_url(f"redis://{cluster.nodes[0].redis}/{number}") as database:
            assert database.keys() == []


@pytest.mark.parametrize("verb", ["scan", "count", "delete --yes"])
def test_a_command_on_a_prefix_names_what_it_has_left_although_it_has_found_keys(cluster, client, run, verb):
    fill_databases(cluster)
    client.put("user:7", "x")
    done = run(*verb.split(), "--prefix", "user:7")
    name = verb.split()[0]
    assert (done.status, bool(done.out)) == (0, True)
    assert hints(done) == [f"dynafast {name} --atomic --prefix user:7", f"dynafast {name} --all --prefix user:7"]


def test_kinds_that_it_had_no_time_to_look_for_are_named_too(run, monkeypatch):
    monkeypatch.setattr("dynafast.cli.kinds.LOOK_S", 0)
    assert (
        "left out any ordinary keys, items or counters, atomic items, keys of Redis's" in run("count", "--atomic").err
    )


@pytest.mark.usefixtures("one_of_each")
def test_a_scan_of_atomic_values_says_that_collections_have_none(run):
    done = run("scan", "--atomic", "--values")
    assert (done.object["values_b64"], "left out 1 Redis collection" in done.err) == (["YWRh"], True)


def on_terminal(*words):
    """Return all that a command prints to a terminal."""
    near, far = pty.openpty()
    shown = b""
    with subprocess.Popen([sys.executable, "-m", "dynafast", *words], stdout=far, stderr=far):
        os.close(far)
        with suppress(OSError):
            while piece := os.read(near, 4096):
                shown += piece
    os.close(near)
    return shown.decode().replace("\r\n", "\n").replace("\r\x1b[K", "")


@pytest.mark.parametrize(
    "words", ["scan", "scan --all", "scan --items", "items k", "items k --values", "get k", "get k --all"]
)
def test_a_terminal_gets_no_control_characters_and_a_pipe_the_exact_bytes(client, run, words):
    odd = "é\x1b[2J\x07\r\x9b\u202e"
    client.put(odd, "x")
    client.put("k", odd)
    client.sorted_map("k").put(odd, odd)
    shown = on_terminal(*words.split())
    assert "é" in shown
    assert shown.replace("\n", "").replace("\t", "").isprintable()
    assert odd[-2:].encode() in run(*words.split()).out


def test_on_a_terminal_one_key_is_one_line_and_errors_are_escaped_too(client):
    client.put(b"a\nb\xff", "x")
    assert on_terminal("scan") == "a\\x0ab\\xff\n"
    assert "\\x1b[2J" in on_terminal("scan", "--\x1b[2J")
