"""An import from a file refuses what it would lose, and takes --prefix, --ttl and --dry-run."""

import json
import time
from contextlib import closing

import boto3
import pytest
import redis

from dynafast.testing import Cluster

HOUR_S = 3600
UNCHANGED = {"changed": 0, "deleted": 0}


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
        ({"key": "k", "value": "v", "database": 1}, "database", "atomic"),
        ({"key": "k", "value": "v", "item": "tea"}, "item", "item_of"),
        ({"key": "k", "value": "v", "owner": "ada"}, "owner", "--key"),
        ({"key": "k", "value": "v", "cluster": "eu"}, "cluster", "--key"),
        ({"key": "other", "key_b64": "aw==", "value": "v"}, "key", "--key"),
        ({"key": "k", "value": "other", "values": [{"value": "v"}]}, "value", "--key"),
        ({"key": "k", "values": [{"value": "v", "by": "ada"}]}, "by", "--key"),
    ],
)
def test_a_field_that_would_be_lost_refuses_the_file(client, run, line, name, remedy):
    write_lines({"key": "plain", "value": "v", "expires": 0}, line)
    done = run("import", "rows.jsonl")
    assert f"line 2: the field '{name}' would be lost" in done.err
    assert (done.status, remedy in done.err, listing(run)) == (4, True, [])
    done = run("import", "rows.jsonl", "--accept", "unused")
    assert (done.status, client.get("k").value, client.get("k").expires) == (0, b"v", None)


def test_a_part_of_an_export_is_imported_only_on_request(client, run, tmp_path):
    for key in "abc":
        client.put(key, "v")
    assert run("export", "all.jsonl").status == run("export", "none.jsonl", "--prefix", "z").status == 0
    first, middle, last = (tmp_path / "all.jsonl").read_text().splitlines(keepends=True)
    clear(run)
    for part in (first + middle, middle + last, first + last, first + middle + last[:-3]):
        (tmp_path / "part.jsonl").write_text(part)
        assert (run("import", "part.jsonl", "--as-new").status, listing(run)) == (4, [])
    (tmp_path / "part.jsonl").write_text(first)
    assert run("import", "part.jsonl", "--as-new", "--accept", "incomplete").out == b"1 key written\n"
    (tmp_path / "twice.jsonl").write_text((last + middle + first) * 2)
    assert run("import", "twice.jsonl", "--as-new").status == run("import", "none.jsonl", "--accept=empty").status == 0
    assert len(listing(run)) == 3


def test_only_exported_lines_leave_a_newer_value_alone(client, run):
    client.put("price", "newer")
    exported = {"key": "price", "value": "older", "cluster": "ab" * 16}
    siblings = exported | {"key": "equal siblings", "values": [{"value": "v", "expires": 4e9}, {"value": "v"}]}
    del siblings["value"]
    write_lines(exported, siblings)
    done = run("import", "rows.jsonl")
    assert (done.status, "--as-new" in done.err, client.get("price").values) == (4, True, [b"newer"])
    assert [version.end > 0 for version in client.get("equal siblings").versions] == [True, False]
    write_lines(exported, exported | {"value": "last"})
    assert "--as-new" in run("import", "rows.jsonl", "--accept", "duplicates").err
    assert run("import", "rows.jsonl", "--accept", "duplicates", "--as-new").status == 0
    assert client.get("price").values == [b"last"]
    write_lines({"key": "price", "value": "own"})
    assert (run("import", "rows.jsonl").status, client.get("price").values) == (0, [b"own"])


def test_a_line_has_the_name_and_the_kind_of_its_key(cluster, client, run, tmp_path):
    client.atomic.put("key", "atomic")
    with redis.Redis.from_url(f"redis://{cluster.nodes[0].redis}/3") as other:
        other.sadd("key", "member")
        assert run("export", "all.jsonl", "--prefix", "key").status == 0
        lines = [json.loads(line) for line in (tmp_path / "all.jsonl").read_text().splitlines()]
        found = {(one["key"], one["atomic"], one.get("database"), one.get("collection")) for one in lines}
        assert found >= {("key", True, None, None), ("key", True, 3, True)}
        clear(run)
        assert run("import", "all.jsonl", "--as-new").status == 0
        assert (client.atomic.get("key").value, other.smembers("key")) == (b"atomic", {b"member"})


def test_an_import_with_a_ttl_can_be_repeated_later(client, run):
    client.put("earlier run", "v", ttl=HOUR_S / 2)
    write_lines({"key": "earlier run", "value": "v", "cluster": "ab" * 16})
    assert (run("import", "rows.jsonl", "--ttl", "1h").status, run("import", "rows.jsonl").status) == (0, 4)


def test_a_databases_file_takes_its_dialect_and_columns(client, run, tmp_path):
    (tmp_path / "users.txt").write_text("1\tAda\\tL.\t\\N\n", encoding="utf-8-sig")
    words = ["import", "users.txt", "--key", "id", "--columns", "id,name,town", "--encoding", "utf-8"]
    assert "--dialect dump" in run(*words).err
    assert run(*words, "--dialect", "dump").status == 0
    assert json.loads(client.get("1").value) == {"id": "1", "name": "Ada\tL.", "town": None}


def test_an_export_is_private_even_if_its_file_was_there(run, tmp_path):
    (tmp_path / "all.dyn").touch(0o644)
    for name in ("all.dyn", "all.jsonl"):
        assert run("export", name).status == 0
        assert (tmp_path / name).stat().st_mode & 0o777 == 0o600


def test_own_rows_get_the_prefix_and_the_ttl_and_a_dry_run_writes_nothing(client, run, tmp_path):
    (tmp_path / "users.csv").write_text("id,name\n1,Ada\n2,Bob\n")
    words = ["import", "users.csv", "--key", "id", "--prefix", "user/", "--ttl", "1h"]
    assert run(*words, "--dry-run").out.startswith(b"2 keys would be written\n")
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
        assert run("import", file, "--dry-run").out.startswith(b"0 keys would be written, 12 not brought back")
        words = ["import", file, "--as-new", "--prefix", "a/", "--ttl", "1h"]
        changes = [{"prefix": "a/", "added": 4}, {"prefix": "a/own", "added": 1}, {"prefix": "a/set", "added": 1}]
        assert run(*words, "--dry-run", "--json").object["changes"] == [one | UNCHANGED for one in changes]
        assert listing(run) == []
        done = run(*words)
        assert (done.out, done.err) == (b"6 keys written, 6 skipped: they lack the prefix, or are excluded\n", "")
        assert listing(run) == [line for line in before if "a/" in line]
        assert other.ttl("a/set") == pytest.approx(HOUR_S, abs=120)
    assert client.get("a/").expires == in_an_hour()
    assert client.atomic.get("a/").expires == in_an_hour()
    assert client.get("a/own").expires > time.time() + 4 * HOUR_S
    none = run("import", file, "--prefix", "c/")
    assert (none.status, "no key of the file begins with the prefix" in none.err) == (4, True)
    assert run("import", file, "--prefix", "c/", "--accept", "empty").status == 0


@pytest.mark.parametrize("file", ["aimed.dyn", "aimed.jsonl"])
def test_an_import_excludes_keys_and_writes_beside_the_live_ones(client, run, file):
    old, new = f"{file}/live/", f"{file}/saved/"
    for name in ("plan", "token"):
        client.atomic.put(old + name, "exported")
    assert run("export", file, "--prefix", old).status == 0
    client.atomic.put(old + "plan", "newer")
    client.atomic.delete(old + "token")
    for _ in range(2):
        assert run("import", file, "--prefix", old, "--as", new).status == 0
    assert [client.atomic.get(prefix + "plan").value for prefix in (old, new)] == [b"newer", b"exported"]
    words = ["import", file, "--prefix", old, "--as-new", "--exclude", old + "token"]
    tried = run(*words, "--dry-run", "--json").object["changes"]
    assert tried == [{"prefix": old + "plan", "added": 0, "changed": 1, "deleted": 0}]
    assert client.atomic.get(old + "plan").value == b"newer"
    assert run(*words).status == 0
    assert [client.atomic.get(old + name).value for name in ("plan", "token")] == [b"exported", None]


def test_the_same_prefix_after_as_revives_no_key_of_the_exporting_cluster(client, run):
    write_lines({"key": "same/collected", "value": "old", "cluster": client.status()["cluster"]["id"]})
    assert run("import", "rows.jsonl", "--prefix", "same/", "--as", "same/").status == 4
    assert not client.get("same/collected")


def test_a_dry_run_tells_what_an_import_would_keep(client, run):
    for key in ("tried/same", "tried/other", "tried/deleted"):
        client.put(key, key)
    client.delete("tried/deleted")
    names = ("same", "other", "deleted", "missing")
    write_lines(*({"key": f"tried/{name}", "value": "tried/same", "cluster": "ab" * 16} for name in names))
    tried = run("import", "rows.jsonl", "--dry-run", "--json")
    assert not client.get("tried/missing")
    done = run("import", "rows.jsonl", "--json")
    changes = [{"prefix": "tried/", "added": 1, **UNCHANGED}]
    assert json.loads(tried.out) == json.loads(done.out) | {"dry_run": True, "changes": changes}
    assert (tried.status, done.status, json.loads(done.out)["written"]) == (4, 4, 2)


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
        assert dry.out == b"table users: 2 items would be written, 2 of them added\n"
        words = ["import", "all.dynafast", "--as-new", "--prefix", "ord"]
        assert b"\ntable orders: 1 item would be written, 1 of them added\n" in run(*words, "--dry-run").out
        assert "--ttl does not apply to DynamoDB tables" in run(*words, "--ttl", "1h").err
        assert counts() == [0, 0]
        assert run(*words, "--ttl", "1h", "--accept", "unused").status == 0
        assert counts() == [1, 0]
    gateway.kill()
    assert run("import", "all.dynafast", "--table", "users", "--ttl", "1h").status == 2


def test_a_binary_export_takes_no_options_of_text_files(client, run):
    client.put("key", "value")
    assert run("export", "all.dyn").status == 0
    for option in (["--format", "json"], ["--columns", "key,value"], ["--encoding", "cp1252"]):
        said = run("import", "all.dyn", *option)
        assert (said.status, "binary export" in said.err) == (2, True)
