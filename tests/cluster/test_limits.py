"""Limits on prefixes in each interface, on one real cluster. Rates are measured in ``core/test_prefix_limits.py``."""

import json
from contextlib import closing

import boto3
import httpx
import pytest
import redis
from botocore.config import Config
from botocore.exceptions import ClientError

import dynafast
from dynafast.cli.main import main
from dynafast.sessions import Sessions, State
from dynafast.testing import Cluster
from tests.cluster.load import eventually
from tests.dynamodb.conftest import offline  # noqa: F401 - a fixture
from tests.web.conftest import web_of


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, partitions=8, durability="interval", options=["--redis", "127.0.0.1:0"]) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def client(cluster):
    with cluster.client(timeout=30) as client:
        yield client


@pytest.fixture
def run(cluster, capsys):
    def run(*words):
        status = main([*words, "--at", cluster.addresses[0]])
        return status, "".join(capsys.readouterr())

    return run


def exhaust(cluster, client, prefix):
    """Give a prefix a rate that one value uses up for hours, at all nodes."""
    client.set_limit(prefix, bytes_per_second=1)
    client.put(prefix + "ballast", bytes(100_000), overwrite=True)

    def is_heard(address):
        with redis.Redis.from_url(f"redis://{address}") as port:
            try:
                port.get(prefix + "ballast")
            except redis.ResponseError:
                return True
            return False

    eventually(lambda: all(is_heard(node.redis) for node in cluster.nodes), "all nodes refuse the prefix")


def test_the_command_sets_lists_and_clears(run, client):
    options = ["--writes", "200/s", "--reads", "2000", "--bytes", "5MB/s", "--stored", "1.5GiB", "--for", "1h"]
    assert run("limit", "set", "cli/*/", *options) == (
        0,
        "cli/*/: 2000 reads/s, 200 writes/s, 5.0 MB/s, 1.6 GB stored, for 60 min\n",
    )
    [row] = [row for row in json.loads(run("limit", "list", "--json")[1])["limits"] if row["prefix"] == "cli/*/"]
    assert (row["writes"], row["reads"], row["bytes"], row["stored"]) == (200, 2000, 5_000_000, 3 << 29)
    client.status()
    assert 3500 < row["expires"] - client.cluster_time() < 3700
    assert "0 of 200 " in run("limit", "list")[1]
    assert run("limit", "set", "cli/1/", "--read-only")[0] == 0
    status, output = run("put", "cli/1/key", "value")
    assert status == 4
    assert "cli/1/ is read-only" in output
    assert [run("limit", "clear", "cli/1/")[0] for _ in range(2)] == [0, 1]
    assert run("put", "cli/1/key", "value")[0] == 0


@pytest.mark.parametrize(
    ("words", "cause"),
    [
        (["bad/"], "at least one of"),
        (["bad/", "--writes", "fast"], "such as 200/s"),
        (["bad/", "--writes", "200/h"], "such as 200/s"),
        (["bad/", "--writes", "0"], "from 1 to"),
        (["bad/", "--stored", "2GB/s"], "such as 2GB"),
        (["bad/", "--read-only", "--for", "0"], "from 1 second"),
        (["bad/*", "--read-only"], "one *"),
    ],
)
def test_a_bad_limit_is_refused_with_its_cause(run, client, words, cause):
    status, output = run("limit", "set", *words)
    assert status != 0
    assert cause in output
    assert not [row for row in client.limits()["limits"] if row["prefix"].startswith("bad/")]


def test_python_gets_an_error_of_its_own_and_keeps_deletes_and_locks(cluster, client):
    client.put("py/key", "value")
    with client.atomic.lock("py/lock", ttl=60):
        client.set_limit("py/", read_only=True)
        with pytest.raises(dynafast.LimitError, match="read-only"):
            client.put("py/other", "value")
    client.clear_limit("py/")
    lock = client.atomic.lock("py/lock", ttl=60)
    with lock:
        exhaust(cluster, client, "py/")
        with pytest.raises(dynafast.ThrottledError) as raised:
            client.put("py/other", "value")
        assert raised.value.details["prefix"] == "py/"
        assert raised.value.retry_after > 3600
        # The holder must then read the lock's new version.
        assert client.atomic.expire("py/lock", 60)
        lock.extend()
        client.delete("py/key")
    assert client.clear_limit("py/")
    assert not any([client.get("py/key"), client.get("py/other"), client.atomic.get("py/lock")])


def test_the_reads_of_deletes_and_renewals_pass(cluster, client):
    items = client.sorted_map("reads/map")
    items.put_many(dict.fromkeys("abcd", "value"))
    client.put_many({f"reads/{name}": "value" for name in "abcd"})
    exhaust(cluster, client, "reads/")
    assert client.touch("reads/a", 60)
    assert client.delete("reads/a")
    assert client.delete("reads/b", pr=2)
    client.delete_many(["reads/c", "reads/d"])
    assert items.touch("a", 60)
    assert items.delete("a")
    items.delete_many(["b"])
    assert items.delete_range(start="d") == 1
    with pytest.raises(dynafast.ThrottledError):
        items.get("c")
    client.clear_limit("reads/")
    assert (list(client.scan("reads/")), list(items.keys())) == ([b"reads/ballast"], [b"c"])


def test_a_value_that_looks_like_a_lock_does_not_pass_as_its_renewal(client):
    client.atomic.put("binary/key", b"old")
    client.set_limit("binary/", read_only=True)
    with pytest.raises(dynafast.LimitError):
        client.atomic.update("binary/key", lambda _: b"\xff" * 16, ttl=60)
    assert client.atomic.get("binary/key").value == b"old"


def test_bulk_calls_slow_down_and_do_not_fail(client, run, tmp_path):
    pairs = {f"bulk/{number}": "value" for number in range(700)}
    client.set_limit("bulk/", writes=200, reads=400)
    assert not client.put_many(pairs)
    assert len(dict(client.get_many(pairs))) == len(list(client.scan("bulk/"))) == 700
    [row] = [row for row in client.limits()["limits"] if row["prefix"] == "bulk/"]
    assert sum(totals["refused"] for totals in row["totals"].values()) > 0
    assert sum(totals["writes"] for totals in row["totals"].values()) == 700
    assert client.usage("bulk/", whole=True)["keys"] == 700
    client.set_limit("bulk/", writes=400, reads=400)
    file = str(tmp_path / "tenant.dynafast")
    status, output = run("export", file, "--prefix", "bulk/")
    assert status == 0, output
    assert not client.delete_many(pairs)
    status, output = run("import", file, "--as-new")
    assert status == 0, output
    assert client.usage("bulk/", whole=True)["keys"] == 700


def test_sessions_stay_logged_in_and_can_log_out(cluster, client):
    sessions = Sessions(client, prefix="sessions/")
    first, second = (sessions.create(b"ada", 600) for _ in range(2))
    client.set_limit("sessions/", read_only=True)
    sessions.save(sessions.load(first.id), b"ada", 600)
    for change in (sessions.save, sessions.rotate):
        with pytest.raises(dynafast.LimitError):
            change(sessions.load(first.id), b"changed", 600)
    exhaust(cluster, client, "sessions/")
    with pytest.raises(dynafast.ThrottledError):
        sessions.load(first.id)
    sessions.end(second)
    client.clear_limit("sessions/")
    assert (sessions.load(first.id).data, sessions.load(second.id).state) == (b"ada", State.ENDED)


def test_redis_gets_a_plain_error_and_keeps_its_locks(cluster, client):
    with redis.Redis.from_url(f"redis://{cluster.nodes[0].redis}") as port:
        lock = port.lock("redis/lock", timeout=60)
        assert lock.acquire(blocking=False)
        exhaust(cluster, client, "redis/")
        script = ("redis.call('SET', KEYS[1], 1)", 1, "redis/k")
        writes = [lambda: port.set("redis/k", 1), lambda: port.eval(*script), port.pipeline().eval(*script).execute]
        for write in writes:
            with pytest.raises(redis.ResponseError, match=r"THROTTLED redis/ is limited .* retry after") as raised:
                write()
            assert type(raised.value) is redis.ResponseError
        assert lock.extend(60)
        lock.release()
        client.clear_limit("redis/")
        assert port.exists("redis/k", "redis/lock") == 0


def test_http_responds_with_429_and_has_metrics(cluster, client):
    exhaust(cluster, client, "http/")
    with web_of(cluster.addresses[0]) as page, httpx.Client(base_url=page, timeout=20) as http:
        response = http.put("/keys/http/key", content=b"value")
        assert (response.status_code, response.json()["error"]["code"]) == (429, "throttled")
        assert int(response.headers["Retry-After"]) > 3600
        eventually(lambda: 'dynafast_limit{kind="bytes",prefix="http/"} 1.0' in http.get("/metrics").text, "the limit")
        assert 'dynafast_limit_refused_total{node="' in http.get("/metrics").text


def test_the_gateway_throttles_whole_requests_and_finishes_what_it_has_begun(cluster, client):
    def item(name):
        return {"id": {"S": str(name)}, "color": {"S": "red"}}

    def throttled(call, **request):
        with pytest.raises(ClientError, match="ThrottlingException"):
            call(**request)

    once = Config(retries={"total_max_attempts": 1})
    with closing(boto3.client("dynamodb", **cluster.dynamodb().boto3_options, config=once)) as db:
        index = {"IndexName": "colors", "KeySchema": [{"AttributeName": "color", "KeyType": "HASH"}]}
        for name in ("orders", "others"):
            db.create_table(
                TableName=name,
                KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
                AttributeDefinitions=[{"AttributeName": one, "AttributeType": "S"} for one in item(0)],
                GlobalSecondaryIndexes=[index | {"Projection": {"ProjectionType": "ALL"}}],
                BillingMode="PAY_PER_REQUEST",
            )

        # Each of these needs many more requests than the rate allows at once.
        client.set_limit("orders", writes=1, reads=1)
        db.transact_write_items(TransactItems=[{"Put": {"TableName": "orders", "Item": item(n)}} for n in range(20)])
        assert db.scan(TableName="orders", IndexName="colors")["Count"] == 20
        [row] = [row for row in client.limits()["limits"] if row["prefix"] == "orders"]
        assert sum(totals["writes"] for totals in row["totals"].values()) == 20

        client.set_limit("orders", read_only=True)
        throttled(db.put_item, TableName="orders", Item=item("new"))
        both = [{"Put": {"TableName": name, "Item": item("new")}} for name in ("others", "orders")]
        throttled(db.transact_write_items, TransactItems=both)
        puts = {name: [{"PutRequest": {"Item": item("batch")}}] for name in ("orders", "others")}
        assert db.batch_write_item(RequestItems=puts)["UnprocessedItems"] == {"orders": puts["orders"]}
        throttled(db.batch_write_item, RequestItems={"orders": puts["orders"]})
        db.delete_item(TableName="orders", Key={"id": {"S": "0"}})
        assert db.scan(TableName="orders")["Count"] == db.scan(TableName="orders", IndexName="colors")["Count"] == 19
        assert db.scan(TableName="others")["Items"] == [item("batch")]
