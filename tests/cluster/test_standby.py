"""``dynafast mirror``, ``promote`` and ``demote`` with real processes. The tests share two clusters, in order."""

import itertools
import re
import subprocess
import sys
import threading
import time
from contextlib import contextmanager, suppress

import boto3
import httpx
import pytest
import redis
from botocore.config import Config
from botocore.exceptions import ClientError

import dynafast
from dynafast import DynafastError, RefusedError, State, Version
from dynafast._ext.clock import from_ms
from dynafast.dynamodb.layout import JANITOR_KEY
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.protocol.access import Level
from dynafast.protocol.limits import VALUE_MAX
from dynafast.testing import Cluster
from tests.web.conftest import web_of

FEED = ["--feed", "1h"]
PORTS = ["--redis", "127.0.0.1:0", "--resp", "127.0.0.1:0"]


@pytest.fixture(scope="module")
def source():
    with Cluster(3, partitions=16, options=[*FEED, *PORTS]) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def standby():
    with Cluster(3, partitions=8, options=[*FEED, *PORTS]) as cluster:
        yield cluster


def place(cluster, side="at"):
    if cluster.authority is None:
        return [f"--{side}", ",".join(cluster.addresses)]
    dash = "--to-" if side == "to" else "--"
    token = cluster.authority.token("mirror", cluster.level)
    ca = cluster.authority.folder / "authority.crt"
    return [f"--{side}=tls://{cluster.addresses[0]}", f"{dash}ca={ca}", f"{dash}token={token}"]


def command(*words):
    return [sys.executable, "-m", "dynafast", *words]


def run(*words):
    return subprocess.run(command(*words), capture_output=True, text=True, check=False, timeout=120)


def operate(verb, cluster, *words):
    return run(verb, "--at", next(node.address for node in cluster.nodes if node.running), *words)


def mirror_once(source, standby):
    return run("mirror", *place(source), *place(standby, "to"), "--once")


@contextmanager
def mirroring(source, standby):
    words = command("mirror", *place(source), *place(standby, "to"))
    with subprocess.Popen(words, stderr=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def until(condition):
    deadline = time.monotonic() + 90
    while not (found := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.05)
    return found


def contents(cluster):
    """Return every key's values with their expiries, and an atomic key's version, fencing token and kind."""
    with cluster.client(timeout=30) as client:
        found = {change.stored_key: change for change in client.changes(existing=True, follow=False)}
    return {
        key: ([(one.value, one.end) for one in change.versions], change.version, change.fence, change.collection)
        for key, change in found.items()
        if change.versions
    }


def redis_at(address, db=0):
    host, port = address.rsplit(":", 1)
    return redis.Redis(host, int(port), db)


def dynamodb_at(gateway):
    return boto3.client("dynamodb", **gateway.boto3_options, config=Config(retries={"total_max_attempts": 1}))


@contextmanager
def writing(cluster):
    """Write, overwrite and delete keys meanwhile. Yield a function that waits for some more of that."""
    done, stop = [0], threading.Event()

    def work():
        with cluster.client() as client:
            for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
                with suppress(DynafastError):
                    client.put(f"busy-{number % 37}", str(number), overwrite=True)
                    client.atomic.increment(f"count-{number % 5}")
                    client.delete(f"busy-{number * 7 % 37}")
                    done[0] += 1

    def more():
        goal = done[0] + 15
        until(lambda: done[0] >= goal)

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield more
    finally:
        stop.set()
        thread.join()


def test_apply_states_replaces_every_version_and_never_lowers_a_version(source):
    def version(value, end=0):
        return Version(0, 0, 0, b"", value, end)

    with source.client(timeout=30) as client:
        for key in ("replaced", "replaced", "expired", "deleted"):
            client.put(key, "old")
        newer = client.atomic.put("newer", "new", fence=9)
        later, large = newer + from_ms(3_600_000), [bytes([number]) * VALUE_MAX for number in range(3)]
        states = [
            State(b"replaced", [version(b"one"), version(b"two", later)]),
            State(b"expired", [version(b"gone", 1)]),
            State(b"deleted", [version(b"overruled")]),
            State(b"deleted", []),
            State(b"large", [version(value) for value in large]),
            State(ATOMIC_PREFIX + b"newer", [version(b"older")], version=5, fence=3),
            State(ATOMIC_PREFIX + b"loaded", [version(b"value")], version=newer - 7, fence=4),
        ]
        client.apply_states(states)
        client.apply_states(states[:2])
        assert [(one.value, one.end) for one in client.get("replaced").versions] == [(b"one", 0), (b"two", later)]
        assert [client.get(key).found for key in ("expired", "deleted")] == [False, False]
        assert client.get("large").values == large
        assert client.atomic.get("newer")[:2] == (b"older", newer + 1)
        assert client.atomic.get("loaded")[:2] == (b"value", newer - 7)
        for key, fence in (("newer", 8), ("loaded", 3)):
            with pytest.raises(RefusedError, match="fencing token"):
                client.atomic.put(key, "late", fence=fence)
        client.delete("large")


def test_a_mirror_refuses_to_copy_into_its_source_or_over_data(source, standby):
    assert "the same cluster" in mirror_once(source, source).stderr
    with standby.client() as client:
        client.atomic.sorted_map(JANITOR_KEY).put("lease", "of an idle gateway")  # which does not count as data
        assert "the source has none: are --at and --to swapped?" in mirror_once(standby, source).stderr
        client.put("key", "value")
        assert "the target has data, which" in mirror_once(standby, source).stderr
        client.delete("key")
    asked = subprocess.run(command("demote", "--at", source.addresses[0]), input=b"n", capture_output=True, check=False)
    assert f"n3 at {source.addresses[2]}" in asked.stdout.decode()
    with source.client() as client:
        assert "standby" not in client.status()


def test_a_standby_equals_its_source_after_kills_on_both_sides_and_of_the_mirror(source, standby):
    with source.client() as client, redis_at(source.nodes[0].redis, db=3) as other:
        assert not client.put_many({f"old-{number}": "x" for number in range(500)})
        client.put("siblings", "one")
        client.put("siblings", "two", ttl=3600)
        client.sorted_map("map").put("item", "value")
        client.atomic.sorted_map("map").put("item", "value", ttl=3600)
        client.atomic.put("guarded", "value", fence=77)
        other.hset("hash", "field", "value")
        other.set("latest expiry", "value", pxat=2**62)
    with writing(source) as more, standby.client() as reader:
        for victim in (source.nodes[1], standby.nodes[0]):
            with mirroring(source, standby):
                until(lambda: reader.status().get("standby", {}).get("complete") and reader.get("old-499"))
                more()
                victim.kill()
                more()
                count = int(reader.atomic.get("count-0").value or 0)
                until(lambda count=count: int(reader.atomic.get("count-0").value or 0) > count)
            more()
            victim.start()
    done = mirror_once(source, standby)
    assert done.returncode == 0, done.stderr
    assert "resuming" in done.stderr
    assert len(contents(source)) > 510
    assert contents(standby) == contents(source)


def test_a_standby_refuses_writes_on_every_port(standby):
    node = standby.nodes[0]
    with standby.client() as client:
        writes = [
            lambda: client.put("key", "value"),
            lambda: client.delete("old-1"),
            lambda: client.atomic.increment("count-0"),
            lambda: client.sorted_map("map").put("item", "other"),
            lambda: client.apply_states([State(b"old-1", [])]),
        ]
        for write in writes:
            with pytest.raises(RefusedError, match="read-only standby"):
                write()
        assert client.get("old-1").value == b"x"
    with redis_at(node.redis, db=3) as atomic, redis_at(node.resp) as plain:
        writes = [
            lambda: atomic.hset("hash", "a", "b"),
            lambda: atomic.eval("return redis.call('hset', KEYS[1], 'a', 'b')", 1, "hash"),
            atomic.pipeline().hset("hash", "a", "b").hlen("hash").execute,
            atomic.flushdb,
            lambda: plain.set("old-1", "y"),
            lambda: plain.delete("old-1"),
        ]
        for write in writes:
            with pytest.raises(redis.ReadOnlyError):
                write()
        assert (atomic.hgetall("hash"), plain.get("old-1")) == ({b"field": b"value"}, b"x")
    with web_of(node.address) as page, httpx.Client(base_url=page, timeout=30) as http:
        for response in (http.put("/keys/old-1", content=b"y"), http.delete("/keys/old-1")):
            assert (response.status_code, response.json()["error"]["code"]) == (503, "standby")
        assert http.get("/keys/old-1").content == b"x"
        assert "\ndynafast_standby_lag_seconds{" in http.get("/metrics").text
    assert "standby of cluster" in operate("status", standby).stdout


def test_a_mirror_in_the_opposite_direction_is_refused(source, standby):
    assert "the source is itself a standby" in mirror_once(standby, source).stderr


def test_a_mirror_recovers_from_a_gap_with_its_deletions(source, standby):
    def restart(options):
        for node in source.nodes:
            node.kill()
            node.options = (*options, *PORTS)
            node.launch()
        for node in source.nodes:
            node.await_ready()
        source.wait_until_up()

    restart([])
    with source.client() as client:
        assert not client.delete_many(f"old-{number}" for number in range(200))
        client.atomic.delete("guarded")
        client.put("unlogged", "value")
    assert "--feed" in mirror_once(source, standby).stderr
    restart(FEED)
    done = mirror_once(source, standby)
    assert "has a gap" in done.stderr
    assert contents(standby) == contents(source)


def test_failover_and_failback(source, standby):
    key, item = {"id": {"S": "1"}}, {"id": {"S": "1"}, "city": {"S": "Oslo"}}
    index = {"IndexName": "by-city", "KeySchema": [{"AttributeName": "city", "KeyType": "HASH"}]}
    gateway = source.dynamodb()
    tables = dynamodb_at(gateway)
    tables.create_table(
        TableName="people",
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in item],
        GlobalSecondaryIndexes=[{**index, "Projection": {"ProjectionType": "ALL"}}],
        BillingMode="PAY_PER_REQUEST",
    )
    with source.client() as client:
        cursor = client.change_cursor()
        tables.put_item(TableName="people", Item=item)
        gateway.stop()
        written = client.changes("people", cursor=cursor, follow=False)
        entries = [State(one.stored_key, []) for one in written if b"/items/" not in one.key]
        assert entries
        client.apply_states(entries)  # as if the index entry had not been copied yet
        token = client.atomic.put("lock", "mine")
    tables = dynamodb_at(standby.dynamodb())
    with mirroring(source, standby) as process, standby.client() as client, source.client() as old:
        until(lambda: client.atomic.get("lock") and client.status()["standby"]["lag_seconds"] < 5)
        until(lambda: contents(standby) == contents(source))
        assert tables.get_item(TableName="people", Key=key)["Item"] == item
        with pytest.raises(ClientError, match=r"AccessDeniedException.*standby"):
            tables.delete_item(TableName="people", Key=key)
        standby.nodes[2].kill()
        done = operate("promote", standby)
        assert done.returncode == 0, done.stderr
        assert process.wait(60) == 4
        assert "promoted" in process.stderr.read().splitlines()[-1]
        old.put("lost", "value")
        assert client.atomic.put("lock", "yours", if_version=token) > token
        client.put("after", "failover")
    where = {"KeyConditionExpression": "city = :c", "ExpressionAttributeValues": {":c": item["city"]}}
    assert tables.query(TableName="people", IndexName="by-city", **where)["Items"] == [item]
    assert "has been promoted" in mirror_once(source, standby).stderr
    assert "every member" in operate("demote", standby, "--yes").stderr
    standby.nodes[2].start()

    assert operate("demote", source, "--yes").returncode == 0
    advice = re.search(r"dynafast demote (--standby-of \w+)", mirror_once(standby, source).stderr)[1]
    with source.client() as old, standby.client() as client:
        with pytest.raises(RefusedError, match=advice):
            dynafast.mirror(client, old, once=True)
        assert old.get("lost").found
    assert "its own standby" in operate("demote", source, "--yes", "--standby-of", source.addresses[1]).stderr
    assert operate("demote", source, "--yes", "--standby-of", "site-b").returncode == 2
    assert operate("demote", source, "--yes", *advice.split()).returncode == 0
    assert mirror_once(standby, source).returncode == 0
    assert operate("demote", standby, "--yes").returncode == 0
    assert mirror_once(standby, source).returncode == 0
    assert operate("promote", source).returncode == 0
    with source.client() as client:
        assert (client.get("after").value, client.get("lost").found) == (b"failover", False)
        assert client.atomic.put("lock", "back") > token


def test_either_side_may_have_tls(source):
    with Cluster(1, replicas=1, partitions=2, keys=True, options=FEED) as secure:
        secure.level = Level.WRITE
        assert "the standby: this needs an admin token" in mirror_once(source, secure).stderr
        assert "--to-ca must be given" in run("mirror", *place(source), place(secure, "to")[0]).stderr
        secure.level = Level.ADMIN
        assert mirror_once(source, secure).returncode == 0
        assert run("promote", *place(secure)).returncode == 0
        secure.level = Level.READ
        with secure.client() as client:
            assert operate("demote", source, "--yes", "--standby-of", client.status()["cluster"]["id"]).returncode == 0
            client.put("secret", "value")
        assert mirror_once(secure, source).returncode == 0
    with source.client() as client:
        assert (client.get("secret").value, client.get("after").value) == (b"value", b"failover")


def test_a_program_mirrors_until_it_raises_and_then_resumes():
    class Enough(Exception):
        pass

    def stop(lag_s):
        if steps and steps[-1].part == 1:
            raise Enough

    with Cluster(1, options=FEED) as one, Cluster(1) as two, one.client() as source, two.client() as standby:
        values, steps = {b"%d" % number: b"value" for number in range(50)}, []
        source.put_many(values)
        with pytest.raises(Enough):
            dynafast.mirror(source, standby, rate=200, progress=steps.append, lag=stop)
        assert sorted({step.keys for step in steps} - {0})[:3] == [20, 40, 50]
        source.delete(b"0")
        assert 1 <= dynafast.mirror(source, standby, once=True) < len(values)
        assert set(standby.scan()) == values.keys() - {b"0"}
