"""``dynafast top``, ``usage`` and their counterparts for Redis tools, on real nodes."""

import os
import pty
import select
import signal
import subprocess
import sys
from contextlib import suppress

import pytest
import redis

from dynafast.client.calls import Call
from dynafast.dynamodb.layout import JANITOR_KEY, shard_of
from dynafast.errors import DynafastError
from dynafast.testing import Cluster
from dynafast.text.wording import key_label

ODD, ODD_TEXT = b"odd:\x1b[2J[red]\xff\n", r"odd:\x1b[2J[red]\xff\x0a"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, options=("--redis", "127.0.0.1:0")) as cluster, cluster.client(timeout=30) as client:
        assert not client.put_many({f"page:{n % 2}:{n}": bytes(1000) for n in range(400)}, ttl=3600, w=3)
        assert not client.put_many({f"group{n % 4}/{n}": bytes(240) for n in range(1400)}, w=3)
        assert not client.sorted_map("cart:ada").put_many({f"{n:03}": bytes(77) for n in range(600)}, w=3)
        for value in "abc":
            client.put(ODD, value, w=3)
        client.atomic.put("stock:tea", "12")
        client.atomic.sorted_map("seats:1").put("a", "ada")
        client.put("gone:1", "x")
        client.delete("gone:1", w=3)
        with redis.Redis.from_url(f"redis://{cluster.nodes[0].redis}/3") as other:
            other.hset("user:1", "name", "Ada")
        cluster.wait_until_clean()
        yield cluster


@pytest.fixture(autouse=True)
def _at(cluster, monkeypatch):
    monkeypatch.setenv("DYNAFAST_AT", cluster.nodes[0].address)


def test_usage_names_the_prefix_with_half_of_the_bytes_among_all_kinds_of_key(run):
    found = run("usage", "--all", "--json", "--limit", "99").object
    first = found["prefixes"][0]
    assert (first["prefix"], first["keys"], first["ttl_share"]) == ("page:", 400, 1)
    assert first["share"] == pytest.approx(0.5, abs=0.01)
    assert (found["ttl_share"], found["ttl_bytes_share"]) == (400 / 2404, first["share"])
    others = {(row["prefix"], row["kind"], row["records"]) for row in found["prefixes"] if row["keys"] == 1}
    assert others == {
        ("cart:", "items", 600),
        ("odd:", "ordinary", 1),
        ("stock:", "atomic", 1),
        ("seats:", "atomic items", 1),
        ("user:", "database 3", 1),
    }
    assert found["largest"][0] == {"key": "cart:ada", "label": "cart:ada", "kind": "items", "bytes": 48_000}
    assert found["most_siblings"] == [{"key": ODD_TEXT, "label": ODD_TEXT, "kind": "ordinary", "siblings": 3}]
    inside = run("usage", "--json", "--prefix", "page:").object["prefixes"]
    assert {row["prefix"]: row["keys"] for row in inside} == {"page:0:": 200, "page:1:": 200}


def test_usage_samples_by_default_and_says_so(run, monkeypatch):
    monkeypatch.setattr("dynafast.client.usage.SAMPLE_RECORDS", 100)
    assert "a sample of 16 of 64 partitions" in " ".join(run("usage").out.decode().split())
    found = run("usage", "--json").object
    assert (found["prefixes"][0]["prefix"], found["keys"]) == ("page:", pytest.approx(1805, rel=0.15))


def test_top_is_live_on_a_terminal_and_keys_stay_text(cluster):
    near, far = pty.openpty()
    command = [sys.executable, "-m", "dynafast", "top", "--prefix", "odd:"]
    environment = os.environ | {"TERM": "xterm", "COLUMNS": "120", "LINES": "40"}
    shown = b""
    with cluster.client() as client, subprocess.Popen(command, stdout=far, env=environment) as top:
        try:
            for _ in range(600):
                client.get(ODD)
                if select.select([near], [], [], 0.1)[0]:
                    shown += os.read(near, 65536)
                if shown.count(b"hot key") >= 2:
                    break
        finally:
            top.send_signal(signal.SIGINT)
    os.close(near)
    os.close(far)
    assert (top.returncode, shown.count(b"hot key") >= 2) == (0, True)
    assert ODD_TEXT.encode() in shown


def test_usage_asks_for_many_partitions_at_once(run, monkeypatch):
    steps, usage = [], Call.usage
    monkeypatch.setattr(Call, "usage", lambda call, **given: steps.append(len(given["pages"])) or usage(call, **given))
    assert run("usage", "--all", "--json").object["keys"] == 1805
    assert max(steps) > 4


def test_top_fits_80_columns_and_names_the_keys_of_the_gateway(cluster, run, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    shard = b"orders/0123456789ab/items/17"
    assert shard_of(shard)
    with cluster.client() as client:
        for _ in range(100):
            client.atomic.sorted_map(shard).get("a")
            client.get("orders" * 30)
    shown = run("top", "--prefix", "orders").out.decode()
    assert "orders table #17" in shown
    assert max(map(len, shown.splitlines())) <= 80
    by_prefix = run("top", "--by", "prefix", "--prefix", "orders").out.decode().partition("\nprefix ")[2]
    assert by_prefix.splitlines()[1].split()[0] == "orders"
    assert (key_label("atomic items", JANITOR_KEY), key_label("items", shard)) == ("gateway janitor", shard.decode())


def test_plan_shows_each_disk_and_a_node_that_stays_can_be_told_so(run):
    rows = run("plan", "join").out.decode().partition("free after\n")[2].splitlines()
    assert [(row.split()[0], row[-1]) for row in rows] == [("n1", "B"), ("n2", "B"), ("n3", "B"), ("(new)", "-")]
    assert run("leave", "n2", "--cancel", "--wait").out == b"cancel leave n2: done\n"


def test_redis_py_reads_the_client_list(cluster):
    with redis.Redis.from_url(f"redis://{cluster.nodes[1].redis}/2", client_name="web-1") as client:
        (own,) = client.client_list(client_id=[str(client.client_id())])
        assert (own["name"], own["db"], own["laddr"]) == ("web-1", "2", cluster.nodes[1].redis)
        assert client.client_list("pubsub") == []


def test_the_tools_name_a_frozen_replica_and_work_without_it(cluster, run):
    with cluster.client() as client:
        key = next(key for n in range(99) if client.ring(key := f"late:{n}")["preference"][0] == "n1")
        client.get(key)
        cluster.nodes[2].pause()
        try:
            with suppress(DynafastError):
                client.get(key, r=3, timeout=2)
            done = run("top", "--once", "--json", "--prefix", "late:")
            assert run("usage", "--json", "--timeout", "2").object["keys"] == 1805
        finally:
            cluster.nodes[2].resume()
    assert (done.status, list(done.object["missing"])) == (6, ["n3"])
    assert done.object["clients"][0]["host"] == "127.0.0.1"
    assert ("replica", "n3") in [(row["cause"], row["node"]) for row in done.object["causes"]]
    with redis.Redis.from_url(f"redis://{cluster.nodes[0].redis}") as client:
        entry = next(entry for entry in client.slowlog_get(-1) if entry["command"].startswith(b"GET late:"))
    assert b"replica n3" in entry["command"]
    assert entry["duration"] >= 10_000
    assert not any("late:" in node.log for node in cluster.nodes)
