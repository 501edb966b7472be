"""An import from a file names what it ignores, and takes --prefix, --ttl and --dry-run."""

import json
import time
from contextlib import closing

import boto3
import pytest
import redis

from dynafast.testing import Cluster

HOUR_S = 3600


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, partitions=4, options=["--redis", "127.0.0.1:0"]) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def client(cluster, monkeypatch, run, tmp_path):
    """A client of an empty cluster."""
    monkeypatch.setenv("DYNAFAST_AT", cluster.addresses[0])
    monkeypatch.setenv("COLUMNS", "200")
    monkeypatch.chdir(tmp_path)
    clear(run)
    with cluster.client(timeout=30) as client:
        yield client


def clear(run):
    assert run("delete", "--prefix", "", "--all", "--yes").status == 0


def listing(run):
    return sorted(run("scan", "--all").out.decode().splitlines())


def write_lines(*lines):
    with open("rows.jsonl", "w") as file:
        file.writelines(json.dumps(line) + "\n" for line in lines)


def in_an_hour():
    return pytest.approx(time.time() + HOUR_S, abs=120)


@pytest.mark.parametrize(
    ("line", "name", "remedy"),
    [
        ({"key": "k", "value": "v", "ttl": 1800}, "ttl", "--ttl"),
        ({"key": "k", "value": "v", "atomic": True}, "atomic", "item_of"),
        ({"key": "k", "value": "v", "item": "tea"}, "item", "item_of"),
        ({"key": "k", "value": "v", "owner": "ada"}, "owner", "--key"),
        ({"key": "other", "key_b64": "aw==", "value": "v"}, "key", "--key"),
        ({"key": "k", "value": "other", "values": [{"value": "v"}]}, "value", "--key"),
        ({"key": "k", "values": [{"value": "v", "by": "ada"}]}, "by", "--key"),
    ],
)
def test_an_ignored_field_is_named_once_and_the_line_is_still_taken(client, run, line, name, remedy):
    write_lines({"key": "plain", "value": "v", "expires": 0}, line, line)
    done = run("import", "rows.jsonl")
    (warning,) = [text for text in done.err.splitlines() if "duplicate" not in text]
    assert f"line 2: the field '{name}' is ignored" in warning
    assert remedy in warning
    assert (done.status, client.get("k").value, client.get("k").expires) == (0, b"v", None)


def test_own_rows_get_the_prefix_and_the_ttl_and_a_dry_run_writes_nothing(client, run, tmp_path):
    (tmp_path / "users.csv").write_text("id,name\n1,Ada\n2,Bob\n")
    words = ["import", "users.csv", "--key", "id", "--prefix", "user/", "--ttl", "1h"]
    assert run(*words, "--dry-run").out == b"2 keys would be written\n"
    assert run(*words, "--dry-run", "--json").object["dry_run"] is True
    assert listing(run) == []
    assert run(*words).out == run(*words, "--item", "name").out == b"2 keys written\n"
    assert listing(run) == ["item\tuser/1\tAda", "item\tuser/2\tBob", "ordinary\tuser/1", "ordinary\tuser/2"]
    assert client.get("user/1").expires == in_an_hour()
    assert client.sorted_map("user/2").get("Bob").expires == in_an_hour()
    too_long = run("import", "users.csv", "--key", "id", "--prefix", "p" * 4096, "--dry-run")
    assert (too_long.status, "line 2" in too_long.err) == (4, True)


@pytest.mark.parametrize("file", ["all.dynafast", "all.jsonl"])
def test_of_an_export_the_prefix_chooses_keys_of_every_kind(cluster, client, run, file):
    with redis.Redis.from_url(f"redis://{cluster.nodes[0].redis}") as other:
        for key in ("a/", "b/"):
            client.put(key, "v")
            client.put(key + "own", "v", ttl=5 * HOUR_S)
            client.atomic.put(key, "v")
            client.sorted_map(key).put("i", "v")
            client.atomic.sorted_map(key).put("i", "v")
            other.sadd(key + "set", "v")
        before = listing(run)
        assert run("export", file).status == 0
        clear(run)
        assert run("import", file, "--dry-run").out.startswith(b"0 keys at most would be written, 12 left alone")
        words = ["import", file, "--as-new", "--prefix", "a/", "--ttl", "1h"]
        assert run(*words, "--dry-run").out == b"6 keys would be written, 6 skipped: they lack the prefix\n"
        assert listing(run) == []
        done = run(*words)
        assert (done.out, done.err) == (b"6 keys written, 6 skipped: they lack the prefix\n", "")
        assert listing(run) == [line for line in before if "a/" in line]
        assert other.ttl("a/set") == pytest.approx(HOUR_S, abs=120)
    assert client.get("a/").expires == in_an_hour()
    assert client.atomic.get("a/").expires == in_an_hour()
    assert client.get("a/own").expires > time.time() + 4 * HOUR_S
    assert "no key of the file begins with the prefix" in run("import", file, "--prefix", "c/").err


def test_tables_are_chosen_by_the_prefix_and_counted_by_a_dry_run(cluster, run):
    gateway = cluster.dynamodb()
    with closing(boto3.client("dynamodb", **gateway.boto3_options)) as tables:
        for name in ("orders", "users"):
            tables.create_table(
                TableName=name,
                KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
                AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
                BillingMode="PAY_PER_REQUEST",
            )
            tables.put_item(TableName=name, Item={"id": {"S": "1"}})
        assert run("export", "all.dynafast").status == 0
        for name in ("orders", "users"):
            tables.delete_item(TableName=name, Key={"id": {"S": "1"}})

        def counts():
            return [tables.scan(TableName=name, ConsistentRead=True)["Count"] for name in ("orders", "users")]

        write_lines({"id": {"S": "2"}}, {"id": {"S": "3"}})
        dry = run("import", "rows.jsonl", "--table", "users", "--dry-run")
        assert dry.out == b"table users: 2 items at most would be written\n"
        words = ["import", "all.dynafast", "--as-new", "--prefix", "ord"]
        assert run(*words, "--dry-run").out.endswith(b"\ntable orders: 1 item at most would be written\n")
        assert counts() == [0, 0]
        assert "--ttl does not apply to DynamoDB tables" in run(*words, "--ttl", "1h").err
        assert counts() == [1, 0]
    gateway.kill()
    assert run("import", "all.dynafast", "--table", "users", "--ttl", "1h").status == 2
