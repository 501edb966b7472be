"""``dynafast backup`` and ``restore`` with real nodes: a restore equals the source at the time of a quiet backup."""

import ast
import json
import resource
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import boto3
import pytest
import redis

import dynafast
from dynafast import RefusedError, Version
from dynafast._ext.clock import from_ms
from dynafast._ext.keys import item_key, split_item
from dynafast._ext.states import StatePage
from dynafast.cli.main import main
from dynafast.client.calls import Call
from dynafast.client.calls.apply import State, states_in
from dynafast.copies.backups.directory import Directory
from dynafast.copies.backups.files import Writer
from dynafast.copies.backups.series import Backups
from dynafast.copies.states import table_row
from dynafast.dynamodb import layout
from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.items.locks import Register
from dynafast.dynamodb.steps import Address
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.protocol.access import Level
from dynafast.testing import Cluster
from tests.cluster.load import eventually
from tests.dynamodb.conftest import offline  # noqa: F401 - a fixture
from tests.dynamodb.service import TABLE, item

SAMPLE = Path(__file__).parents[1] / "upgrade/saved/backup-1"
FEED = ["--feed", "1h"]
LONG_S = 90 * 365 * 86_400


def serve(cluster):
    db = boto3.client("dynamodb", **cluster.dynamodb().boto3_options)
    return SimpleNamespace(cluster=cluster, at=cluster.addresses[0], client=cluster.client(), db=db)


@pytest.fixture(scope="module")
def source(offline):  # noqa: F811
    with Cluster(3, partitions=8, durability="interval", options=[*FEED, "--redis", "127.0.0.1:0"]) as cluster:
        served = serve(cluster)
        with served.client:
            yield served


@pytest.fixture(scope="module")
def target(offline):  # noqa: F811
    """Of another shape, and without the feed."""
    with Cluster(1, replicas=1, partitions=4, durability="interval") as cluster:
        served = serve(cluster)
        with served.client:
            yield served


def keys_of(client):
    """All keys and items but those of tables, with their values and expiry."""
    return {
        key: [(version.value, version.end) for version in found.versions]
        for page, _ in client.pages(atomic=True)
        for key, found in page
        if not ((names := split_item(key)) and layout.is_stored_by_gateways(names[0], found.values[-1]))
    }


def table_of(db, name):
    found = [
        db.scan(TableName=name, **index)["Items"] for index in ({}, {"IndexName": "local"}, {"IndexName": "global"})
    ]
    return [sorted(json.dumps(one, sort_keys=True) for one in items) for items in found]


def contents(served):
    names = served.db.list_tables()["TableNames"]
    return keys_of(served.client), {name: table_of(served.db, name) for name in names}


def row(number, group="g"):
    return item(pk=f"p{number % 3}", sk=number, gk=group, lk=f"l{number}")


def create(db, name):
    db.create_table(**{**TABLE, "TableName": name})
    for number in range(4):
        db.put_item(TableName=name, Item=row(number))


@pytest.fixture(scope="module")
def history(source, tmp_path_factory):
    """Three backups of all kinds of data, the second while a node is dead, and what the source had at each."""
    path, client, db, expected = tmp_path_factory.mktemp("history"), source.client, source.db, {}

    def back_up():
        expected[len(expected) + 1] = contents(source)
        assert main(["backup", str(path), "--at", source.at]) == 0

    with redis.Redis.from_url(f"redis://{source.cluster.nodes[0].redis}/3") as other:
        client.put_many({b"key%d" % number: b"%d" % number for number in range(20)})
        client.put(b"siblings", b"one"), client.put(b"siblings", b"two"), client.put(b"\xff\0", b"", ttl=LONG_S)
        client.sorted_map(b"cart")[b"milk"] = client.atomic.sorted_map(b"seats")[b"1a"] = b"taken"
        client.atomic.put(b"fenced", b"1", fence=50), client.atomic.put(b"released", b"1", fence=70)
        other.hset("hash", "field", "1"), other.set("string", "s", ex=LONG_S)
        create(db, "orders"), create(db, "dropped")
        back_up()

        source.cluster.nodes[2].kill()
        client.delete_many([b"key1", b"key2"]), client.put(b"key3", b"changed", overwrite=True)
        client.put(b"siblings", b"resolved", overwrite=True), client.atomic.delete(b"released")
        del client.sorted_map(b"cart")[b"milk"]
        other.hset("hash", "more", "2"), other.delete("string"), other.rpush("string", "now a list")
        writes = [{"Put": {"TableName": "orders", "Item": row(number, "moved")}} for number in (0, 7)]
        db.transact_write_items(
            TransactItems=[*writes, {"Delete": {"TableName": "orders", "Key": item(pk="p1", sk=1)}}]
        )
        db.delete_table(TableName="dropped")
        back_up()

        source.cluster.nodes[2].start()
        client.put(b"key1", b"back", overwrite=True), client.put(b"siblings", b"again"), client.atomic.increment(b"n")
        create(db, "dropped"), db.delete_item(TableName="dropped", Key=item(pk="p0", sk=0))
        back_up()
    return SimpleNamespace(path=str(path), expected=expected)


def assert_fenced(client, key, fence):
    with pytest.raises(RefusedError) as refusal:
        client.atomic.put(key, b"stale", fence=fence - 1)
    assert refusal.value.code == "fenced"


def test_a_restore_equals_the_source_at_each_backup(run, source, target, history):
    listed = run("backup", history.path, "--verify", "--json").object["backups"]
    assert [one["kind"] for one in listed] == ["full", "increment", "increment"]
    assert run("restore", history.path, "--at", target.at).status == 0
    assert contents(target) == history.expected[3]
    assert target.client.atomic.get(b"n") == source.client.atomic.get(b"n")  # with its version
    assert_fenced(target.client, b"fenced", 50), assert_fenced(target.client, b"released", 70)
    for number in 2, 1:
        target.client.put(b"surplus", b"v")
        assert run("restore", history.path, "--to", str(number), "--exact", "--at", target.at).status == 0
        assert contents(target) == history.expected[number]


@pytest.mark.parametrize("sample", [SAMPLE / "backups", SAMPLE.with_name("backup-2")], ids=["1", "2"])
def test_the_saved_sample_of_each_format_is_restored(run, target, tmp_path, sample):
    path = shutil.copytree(sample, tmp_path / "b")
    assert run("backup", str(path), "--prune", "--keep", "2").status == 0
    for directory, number in (sample, 1), (path, 3):
        assert run("restore", str(directory), "--to", str(number), "--exact", "--at", target.at).status == 0
        assert contents(target) == ast.literal_eval((SAMPLE / "expected.txt").read_text())[number]


def test_a_cluster_with_data_is_refused_and_overwrite_leaves_other_keys(run, target, history):
    client, restore = target.client, ("restore", history.path, "--to", "2", "--at", target.at)
    client.put_many({b"key2": b"mine", b"key3": b"mine", b"key-mine": b"mine", b"siblings": b"mine"}, overwrite=True)
    before = keys_of(client)
    assert "the cluster has data" in run(*restore).err
    assert keys_of(client) == before
    assert run(*restore, "--overwrite", "--prefix", "key", "--json").object["deleted"] == 2
    found = [client.get(key).values for key in (b"key2", b"key3", b"key-mine", b"siblings")]
    assert found == [[], [b"changed"], [b"mine"], [b"mine"]]
    assert "has no key" in run(*restore, "--prefix", "typo").err


def customer(client, prefix):
    """Return the values of a customer's ordinary key, atomic key, item and counter."""
    return (
        client.get(prefix + "profile").value,
        client.atomic.get(prefix + "apikey").value,
        client.sorted_map(prefix + "bills/2026").get("may").value,
        client.counter(prefix + "visits").value(),
    )


@pytest.fixture
def changed_customer(request, source, tmp_path):
    """The prefix of a customer with two backups, who has changed since."""
    client, prefix = source.client, f"{request.node.name[5:25]}/"
    client.put_many({prefix + name: "saved" for name in ("profile", "same", "dropped", "twice dropped")})
    client.atomic.put(prefix + "apikey", "revoked")
    client.sorted_map(prefix + "bills/2026").put("may", "open")
    client.counter(prefix + "visits").add(3)
    dynafast.backup(client, tmp_path, prefix=prefix)
    client.delete_many([prefix + "dropped", prefix + "twice dropped"])
    dynafast.backup(client, tmp_path, prefix=prefix)
    client.put_many({prefix + name: "live" for name in ("profile", "dropped", "notes:1", "notes:2")}, overwrite=True)
    client.atomic.delete(prefix + "apikey")
    client.sorted_map(prefix + "bills/2026").put("may", "paid", overwrite=True)
    return prefix


def test_a_dry_run_says_by_prefix_what_the_restore_then_does(run, source, tmp_path, changed_customer):
    client, prefix = source.client, changed_customer
    restore = ("restore", str(tmp_path), "--at", source.at)
    before = keys_of(client)
    assert "the cluster has data" in run(*restore, "--dry-run").err
    expected = [("apikey", 1, 0, 0), ("bills/", 0, 1, 0), ("dropped", 0, 0, 1), ("profile", 0, 1, 0)]
    for exact, more in (False, []), (True, [("notes:", 0, 0, 2)]):
        tried = dynafast.restore(client, tmp_path, overwrite=True, exact=exact, dry_run=True)
        assert [(name.decode().removeprefix(prefix), *rest) for name, *rest in tried.changes] == sorted(expected + more)
    assert [f"{prefix}apikey", "1", "0", "0"] in map(
        str.split, run(*restore, "--exact", "--dry-run").out.decode().splitlines()
    )
    assert keys_of(client) == before
    assert dynafast.restore(client, tmp_path, exact=True).written == tried.written
    assert run(*restore, "--exact", "--dry-run", "--json").object["changes"] == []


def test_excluded_keys_are_neither_written_nor_deleted(run, source, tmp_path, changed_customer):
    client, prefix = source.client, changed_customer
    restore = ("restore", str(tmp_path), "--exact", "--at", source.at)
    typo = run(*restore, "--exclude", prefix + "api-key")
    assert (typo.status, "--accept unused" in typo.err) == (4, True)
    assert run(*restore, "--exclude", prefix[:4]).status == 4
    assert customer(client, prefix) == (b"live", None, b"paid", 3)
    done = run(*restore, *(f"--exclude={prefix}{name}" for name in ("apikey", "bills/", "dropped", "notes:1")))
    assert (done.status, customer(client, prefix)) == (0, (b"saved", None, b"paid", 3))
    assert [client.get(prefix + name).found for name in ("dropped", "notes:1", "notes:2")] == [True, True, False]


def test_a_prefix_is_restored_beside_the_live_one(run, source, tmp_path, changed_customer):
    client, prefix = source.client, changed_customer
    restore = ("restore", str(tmp_path), "--prefix", prefix, "--at", source.at)
    assert "nothing was written" in run(*restore, "--as", "x" * 4090).err
    assert run(*restore, "--as", "saved/").status == 0
    assert customer(client, "saved/") == (b"saved", b"revoked", b"open", 3)
    assert "has data among the keys that begin with 'saved/'" in run(*restore, "--as", "saved/").err
    client.put_many({"saved/surplus": "v", "saved/notes:1": "v"})
    dynafast.restore(client, tmp_path, prefix=prefix, new_prefix="saved/", exclude=prefix + "notes:", exact=True)
    assert sorted(client.scan("saved/")) == [b"saved/notes:1", b"saved/profile", b"saved/same"]
    assert customer(client, prefix) == (b"live", None, b"paid", 3)
    assert client.get(prefix + "dropped").found


def test_tables_are_tried_excluded_and_renamed_by_their_names(run, target, tmp_path):
    db, at = target.db, ("--at", target.at)
    for name in ("aim-one", "aim-two", "aim-gone"):
        create(db, name)
    assert run("backup", str(tmp_path), "--prefix", "aim-", *at).status == 0
    db.delete_table(TableName="aim-gone"), create(db, "aim-new")
    db.put_item(TableName="aim-one", Item=row(0, "new")), db.put_item(TableName="aim-one", Item=row(9))
    db.delete_item(TableName="aim-one", Key=item(pk="p1", sk=1)), db.put_item(TableName="aim-two", Item=row(9))
    before, restore = contents(target), ("restore", str(tmp_path), "--prefix", "aim-", *at)
    tables = run(*restore, "--exact", "--exclude", "aim-two", "--dry-run", "--json").object["tables"]
    assert {
        name: [one[field] for field in ("table", "added", "changed", "removed")] for name, one in tables.items()
    } == {
        "aim-gone": ["created", 4, 0, 0],
        "aim-new": ["deleted", 0, 0, 0],
        "aim-one": [None, 1, 1, 1],
    }
    assert "--exclude aim-gone" in run(*restore, "--as", "no/table/").err
    assert contents(target) == before
    assert run(*restore, "--as", "old-", "--exclude", "aim-gone", "--exact").status == 0
    assert run(*restore, "--exact", "--exclude", "aim-two", "--exclude", "aim-new").status == 0
    names = [name for name in db.list_tables()["TableNames"] if name.startswith(("aim-", "old-"))]
    counts = {"aim-gone": 4, "aim-new": 4, "aim-one": 4, "aim-two": 5, "old-one": 4, "old-two": 4}
    assert {name: db.scan(TableName=name)["Count"] for name in names} == counts


def test_a_time_chooses_the_newest_backup_until_then(run, target, history, tmp_path):
    real = Backups(Directory(Path(history.path)))
    path = shutil.copytree(history.path, tmp_path / "b")
    for number in (1, 2, 3):
        with Directory(path).replacing(f"{number:08}.backup") as file:
            time_ms = 1000 * int(datetime(2026, 5, 4, number, tzinfo=UTC).timestamp()) + 500
            Writer(file).finish(real.summary(number)._replace(time_ms=time_ms))

    def restore(time):
        return run("restore", str(path), "--to", time, "--overwrite", "--dry-run", "--json", "--at", target.at)

    for until, number in ("2026-05-04 02:00:00 UTC", 2), ("2026-05-04T03:59:59+02:00", 1), ("2027-01-01T00:00Z", 3):
        assert restore(until).object["number"] == number
    assert b"its oldest is of 2026-05-04 01:00:00 UTC" in restore("2026-05-04 00:59 UTC").out
    assert [restore(time).status for time in ("2026-05-04 02:00", "yesterday", "0")] == [2, 2, 2]
    with pytest.raises(dynafast.ConfigError, match="time zone"):
        dynafast.restore(target.client, path, to=datetime.fromisoformat("2026-05-04 02:00"))
    (path / "00000003.backup").unlink()
    assert b"00000003.backup is missing" in restore("2026-05-04 02:30 UTC").out
    assert dynafast.restore(target.client, path, to=datetime(2026, 5, 4, 1, 30, tzinfo=UTC), overwrite=True).number == 1


def test_one_table_comes_back_under_another_name(run, target, history):
    restore = ("restore", history.path, "--table", "dropped", "--as", "copy", "--at", target.at)
    before = keys_of(target.client)
    assert "has no table 'dropped'" in run(*restore, "--to", "2").err
    assert run(*restore, "--to", "1").status == 0
    assert table_of(target.db, "copy") == history.expected[1][1]["dropped"]
    assert "'copy' exists" in run(*restore).err
    assert b"1 others deleted" in run(*restore, "--overwrite").out
    assert table_of(target.db, "copy") == history.expected[3][1]["dropped"]
    assert keys_of(target.client) == before


def test_what_has_expired_since_a_backup_still_decides_its_tables(run, target, history, tmp_path):
    """A transaction's register expires minutes after its last unlock, and an item keeps a TTL that is switched off."""
    directory, states = Backups(Directory(Path(history.path))), []
    summary = directory.summary(1)._replace(time_ms=1_000_000)
    before, after = from_ms(999_000), from_ms(1_600_000)

    def add(key, value, end=0):
        states.append(State(key, [Version(0, 0, 1, b"", value, end)], 1))

    for state in [state for page in directory.pages(1) for state in states_in(page)]:
        address, value = table_row(state.stored_key, b"".join(one.value for one in state.versions)) or (None, None)
        shard = address and layout.shard_of(address.key)
        if not shard or (shard.table, shard.kind) != ("orders", layout.ITEMS):
            states.append(state)
        elif (number := (held := envelope.decode(value)).item.attributes["sk"]["N"]) == "0":
            register = Address(f"{shard.prefix}{layout.REGISTERS}/0".encode(), b"token")
            add(state.stored_key, envelope.encode(envelope.Lock(register, "attempt", envelope.State(), held)))
            committed = Register("attempt", "", 0.0, committed=True).store(register, 0)
            add(ATOMIC_PREFIX + item_key(*register), committed.value, after)
        else:
            add(state.stored_key, value, {"1": after, "2": before, "3": 0}[number])
    with Directory(tmp_path).replacing("00000001.backup") as file:
        writer = Writer(file)
        writer.write(StatePage.of(states))
        writer.finish(summary)
    assert (
        run("restore", str(tmp_path), "--to", "1", "--table", "orders", "--as", "late", "--at", target.at).status == 0
    )
    assert sorted(one["sk"]["N"] for one in target.db.scan(TableName="late")["Items"]) == ["0", "1", "3"]


def test_a_standby_is_backed_up_only_while_it_is_complete(run, target, tmp_path, monkeypatch):
    status, standby = Call.status, {"complete": False, "source": b"other", "lag_seconds": 7200.0}

    def as_standby(call, **options):
        return (yield from status(call, **options)) | {"standby": standby}

    monkeypatch.setattr(Call, "status", as_standby)
    assert "is copying all keys" in run("backup", str(tmp_path), "--at", target.at).err
    assert list(Backups(Directory(tmp_path)).sizes()) == []
    standby["complete"] = True
    assert b"data was 7,200 s old" in run("backup", str(tmp_path), "--at", target.at).out
    [listed] = run("backup", str(tmp_path), "--list", "--json").object["backups"]
    assert listed["lag_seconds"] == 7200 <= time.time() - datetime.fromisoformat(listed["time"]).timestamp() < 7300
    assert time.time() - Backups(Directory(tmp_path)).summary(1).time_ms / 1000 < 100  # which decides expiry


def test_import_and_restore_name_each_other(run, target, history, tmp_path):
    for path in history.path, f"{history.path}/00000002.backup", f"{history.path}/index":
        for options in (), ("--key", "id"), ("--table", "orders"):
            done = run("import", path, *options, "--at", target.at)
            assert (done.status, "dynafast restore" in done.err) == (2, True), done.err
    assert "add --to 2" in run("restore", f"{history.path}/00000002.backup", "--at", target.at).err
    assert "redis://127.0.0.1:1/2" in run("import", "127.0.0.1:1/2", "--at", target.at).err
    (tmp_path / "all.dyn").touch()
    assert "dynafast import" in run("restore", str(tmp_path / "all.dyn"), "--at", target.at).err


def test_a_corrupt_increment_or_a_protected_table_stops_a_restore_before_it_writes(run, target, history, tmp_path):
    path = shutil.copytree(history.path, tmp_path / "b")
    with (path / "00000003.backup").open("r+b") as file:
        file.seek(60)
        file.write(b"rot")
    target.client.put(b"key0", b"mine", overwrite=True)
    target.db.create_table(**{**TABLE, "TableName": "protected", "DeletionProtectionEnabled": True})
    before = keys_of(target.client)
    for number, cause in ("3", "00000003.backup is corrupt"), ("2", "deletion protection"):
        done = run("restore", str(path), "--to", number, "--exact", "--at", target.at)
        assert (done.status, cause in done.err, "--verify" in done.err) == (4, True, number == "3"), done.err
    assert keys_of(target.client) == before
    target.db.update_table(TableName="protected", DeletionProtectionEnabled=False)


def test_without_the_feed_every_backup_is_full(run, source, target, tmp_path):
    target.client.atomic.put(b"plain/fenced", b"v", fence=9), target.client.put(b"plain/key", b"v")
    for _ in range(2):
        said = run("backup", str(tmp_path), "--prefix", "plain", "--json", "--at", target.at).object
        assert (said["kind"], said["keys"], "--feed" in said["reason"]) == ("full", 2, True)
    assert run("restore", str(tmp_path), "--at", source.at).status == 0
    assert source.client.atomic.get(b"plain/fenced") == target.client.atomic.get(b"plain/fenced")
    assert_fenced(source.client, b"plain/fenced", 9)


def test_a_cluster_is_rolled_back_and_its_increments_continue(run, source, tmp_path):
    client, at = source.client, ("--prefix", "undo", "--at", source.at)
    names = client.atomic.sorted_map(b"")  # where the catalog of tables is too
    names[b"undo-name"] = b"1"
    client.atomic.put(b"undo", b"old")
    assert run("backup", str(tmp_path), *at).status == 0
    del names[b"undo-name"]
    newer = client.atomic.put(b"undo", b"new", fence=5)
    assert run("backup", str(tmp_path), *at).status == 0
    assert run("restore", str(tmp_path), "--to", "1", "--exact", *at).status == 0
    found = client.atomic.get(b"undo")
    assert (found.value, found.version > newer, names[b"undo-name"]) == (b"old", True, b"1")
    assert_fenced(client, b"undo", 5)
    assert run("backup", str(tmp_path), "--json", *at).object["keys"] == 2
    assert run("restore", str(tmp_path), "--to", "2", "--exact", *at).status == 0
    assert (client.atomic.get(b"undo").value, b"undo-name" in names) == (b"new", False)


def test_a_directory_of_other_data_or_in_use_is_refused(run, source, target, history, tmp_path):
    (tmp_path / "notes.txt").touch()
    assert "has other files" in run("backup", str(tmp_path), "--at", source.at).err
    assert "has backups of cluster" in run("backup", history.path, "--every", "1s", "--at", target.at).err
    assert "has backups of all keys" in run("backup", history.path, "--prefix", "k", "--at", source.at).err
    with Directory(Path(history.path)).writing():
        assert "another backup" in run("backup", history.path, "--at", source.at).err
    assert list(Backups(Directory(Path(history.path))).sizes()) == [1, 2, 3]


def test_a_full_disk_spoils_nothing_and_a_broken_chain_is_not_continued(run, source, history, tmp_path):
    path = shutil.copytree(history.path, tmp_path / "b")
    command = ["backup", str(path), "--json", "--at", source.at]
    source.client.put(b"late", b"v")
    done = subprocess.run(
        [sys.executable, "-B", "-m", "dynafast", *command],
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (100, 100)),
        capture_output=True,
        check=False,
    )
    assert (done.returncode, b"earlier backups are unharmed" in done.stderr) == (4, True), done.stderr
    assert sorted(path.iterdir()) == sorted(path / one.name for one in Path(history.path).iterdir())
    said = run(*command).object
    assert (said["number"], said["kind"], said["keys"] > 0) == (4, "increment", True)
    (path / "00000002.backup").unlink()
    said = run(*command, "--keep", "1").object
    assert (said["kind"], "00000002.backup is missing" in said["reason"]) == ("full", True)
    assert run("backup", str(path), "--verify").status == 0


def test_backups_that_are_killed_under_writes_miss_nothing(run, source, target, tmp_path):
    path, writing = tmp_path / "b", True
    backup = ["backup", str(path), "--prefix", "busy", "--at", source.at]

    def write():
        number = 0
        while writing:
            number += 1
            source.client.put(b"busy%d" % (number * 7 % 300), b"%d" % number, overwrite=True)
            source.client.delete(b"busy%d" % (number % 300))
            time.sleep(0.005)

    def is_writing(number):
        with suppress(FileNotFoundError):
            return list(Backups(Directory(path)).sizes())[-1:] >= [number]

    with ThreadPoolExecutor(1) as thread:
        writer = thread.submit(write)
        try:
            for number in 2, 5:
                with subprocess.Popen(
                    [sys.executable, "-m", "dynafast", *backup, "--every", "1s", "--keep", "2"],
                    stdout=subprocess.DEVNULL,
                ) as process:
                    try:
                        eventually(lambda number=number: is_writing(number), "a backup", within_s=60)
                    finally:
                        process.kill()
        finally:
            writing = False
        writer.result()
    (path / "00000099.backup.partial").write_bytes(b"as a kill leaves it")
    assert run(*backup, "--json").object["kind"] == "increment"
    assert (list(path.glob("*.partial")), 1 in list(Backups(Directory(path)).sizes())) == ([], False)
    assert run("restore", str(path), "--at", target.at).status == 0
    assert {key: found.values for key, found in target.client.items(b"busy")} == {
        key: found.values for key, found in source.client.items(b"busy")
    }


def test_after_a_gap_the_backup_is_full_and_a_token_limits_what_it_covers(run, tmp_path):
    with Cluster(1, replicas=1, partitions=4, options=FEED, keys=True) as cluster:
        node, token = cluster.nodes[0], cluster.authority.token("app", Level.WRITE, prefix="app")
        access = ["--at", f"tls://{node.address}", "--ca", str(cluster.authority.folder / "authority.crt"), "--token"]
        with cluster.client() as client:
            client.put_many({b"app1": b"1", b"app2": b"2", b"other": b"3"})
        assert run("backup", str(tmp_path), "--json", *access, token).object["keys"] == 2
        node.stop()
        options, node.options = node.options, tuple(word for word in node.options if word not in FEED)
        node.start()
        with cluster.client() as client:
            client.delete(b"app1")
        node.stop()
        node.options = options
        node.start()
        access[1] = f"tls://{node.address}"
        said = run("backup", str(tmp_path), "--json", *access, token).object
        assert (said["kind"], said["keys"], "gap since backup 1" in said["reason"]) == ("full", 1, True)
        assert "expected after nodes were removed" in said["reason"]
        assert run("backup", str(tmp_path), "--json", *access, token).object["kind"] == "increment"
        wider = cluster.authority.token("all", Level.WRITE)
        assert "begin with 'app'" in run("backup", str(tmp_path), *access, wider).err
        refusal = run("restore", str(tmp_path), "--exact", *access, cluster.authority.token("r", Level.READ)).err
        assert ("may only read" in refusal, "may have written" in refusal) == (True, False)
        assert run("restore", str(tmp_path), "--to", "1", "--exact", *access, wider).status == 0
        with cluster.client() as client:
            assert sorted(client.scan()) == [b"app1", b"app2", b"other"]


def test_a_prefix_selects_a_table_only_by_its_name(run, target, tmp_path):
    client, db, at = target.client, target.db, ("--at", target.at)
    create(db, "cart"), client.put(b"cart/ada", b"milk")
    assert run("backup", str(tmp_path), "--prefix", "cart", *at).status == 0
    db.put_item(TableName="cart", Item=row(0, "new")), db.put_item(TableName="cart", Item=row(9))
    before = table_of(db, "cart")
    client.delete(b"cart/ada")
    for options in [], ["--overwrite"], ["--exact"]:  # at first, the table's keys are all that has the prefix
        done = run("restore", str(tmp_path), "--prefix", "cart/", *options, *at)
        assert (done.status, "--table cart restores it" in done.err) == (0, True), done.err
        assert (table_of(db, "cart"), client.get(b"cart/ada").value) == (before, b"milk")
    for option, count in ("--overwrite", 5), ("--exact", 4):
        assert run("restore", str(tmp_path), "--prefix", "car", option, *at).status == 0
        assert len(db.scan(TableName="cart")["Items"]) == count
        assert db.get_item(TableName="cart", Key=item(pk="p0", sk=0))["Item"] == row(0)


def test_overwrite_deletes_only_the_items_that_an_increment_saw_deleted(run, source, tmp_path):
    db = source.db
    at = ("--at", source.at)
    create(db, "partly")
    db.delete_item(TableName="partly", Key=item(pk="p0", sk=0))
    assert run("backup", str(tmp_path), "--prefix", "partly", *at).status == 0
    db.delete_item(TableName="partly", Key=item(pk="p1", sk=1))
    db.transact_write_items(TransactItems=[{"Delete": {"TableName": "partly", "Key": item(pk="p2", sk=2)}}])
    assert run("backup", str(tmp_path), "--prefix", "partly", *at).status == 0
    for number in 0, 1, 2, 9:
        db.put_item(TableName="partly", Item=row(number))
    assert b"2 others deleted" in run("restore", str(tmp_path), "--overwrite", *at).out
    for items in table_of(db, "partly"):
        assert sorted(json.loads(one)["sk"]["N"] for one in items) == ["0", "3", "9"]
    db.delete_table(TableName="partly")


def test_only_an_exact_restore_deletes_what_has_expired_in_the_backup(run, target, tmp_path):
    client, db, at = target.client, target.db, ("--at", target.at)
    create(db, "brief")
    db.update_time_to_live(TableName="brief", TimeToLiveSpecification={"Enabled": True, "AttributeName": "until"})
    db.put_item(TableName="brief", Item=row(0) | item(until=(until := int(time.time()) + 86_400)))
    client.put(b"brief1", b"old", ttl=LONG_S), client.atomic.put(b"brief2", b"old", ttl=LONG_S, fence=8)
    assert run("backup", str(tmp_path / "real"), "--prefix", "brief", *at).status == 0

    def aged(state):
        """As if it had been saved, and had expired, long ago."""
        saved = state.versions[0]
        value = saved.value.replace(b'"%d"' % until, b'"%d"' % (until - 2 * 86_400))
        if saved.end or value != saved.value:
            return state._replace(versions=[saved._replace(value=value, end=from_ms(2_000_000))], fence=2 * state.fence)
        return state

    real = Backups(Directory(tmp_path / "real"))
    with Directory(tmp_path).replacing("00000001.backup") as file:
        writer = Writer(file)
        writer.write(StatePage.of(aged(state) for page in real.pages(1) for state in states_in(page)))
        writer.finish(real.summary(1)._replace(time_ms=1_000_000))
    live = client.atomic.get(b"brief2")
    for option, deleted, count in ("--overwrite", 0, 4), ("--exact", 2, 3):
        said = run("restore", str(tmp_path), "--to", "1", option, "--json", *at).object
        assert (said["expired"], said["deleted"], len(db.scan(TableName="brief")["Items"])) == (2, deleted, count)
        assert (bool(client.get(b"brief1")), client.atomic.get(b"brief2") == live) == (not deleted,) * 2
        assert_fenced(client, b"brief2", 16)


@pytest.mark.parametrize("name", ["all.dyn", "all.jsonl"])
def test_an_import_keeps_fencing_tokens_and_lowers_none(run, source, target, tmp_path, name):
    keys = new, kept, higher = [f"{name}/{case}" for case in ("new", "kept", "higher")]
    for key in keys:
        source.client.atomic.put(key, b"exported", fence=20)
    target.client.atomic.put(kept, b"mine"), target.client.atomic.put(higher, b"mine", fence=30)
    assert run("export", str(tmp_path / name), "--prefix", name, "--at", source.at).status == 0
    assert run("import", str(tmp_path / name), "--accept=existing", "--at", target.at).status == 0
    assert [target.client.atomic.get(key).value for key in keys] == [b"exported", b"mine", b"mine"]
    for key, fence in (new, 20), (kept, 20), (higher, 30):
        assert_fenced(target.client, key, fence)


@pytest.mark.parametrize("name", ["deleted.dyn", "deleted.jsonl"])
def test_an_export_has_the_fencing_tokens_of_deleted_keys(run, source, target, tmp_path, name):
    absent, present = f"{name}/absent", f"{name}/present"
    source.client.atomic.put(absent, b"exported")
    for key in absent, present:
        source.client.atomic.delete(key, fence=20)
    target.client.atomic.put(present, b"mine")
    assert run("export", str(tmp_path / name), "--prefix", name, "--at", source.at).status == 0
    assert run("import", str(tmp_path / name), "--as-new", "--at", target.at).status == 0
    assert [target.client.atomic.get(key).value for key in (absent, present)] == [None, b"mine"]
    for key in absent, present:
        assert_fenced(target.client, key, 20)


def test_a_program_restores_at_a_limited_rate_and_sees_the_progress(source, target, tmp_path):
    values, steps = {b"api%d" % number: b"%d" % number for number in range(30)}, []
    source.client.put_many(values)
    dynafast.backup(source.client, tmp_path, prefix="api")
    began = time.monotonic()
    result = dynafast.restore(target.client, tmp_path, rate=100, progress=steps.append)
    assert (result.number, result.written, time.monotonic() - began >= 0.3) == (1, 30, True)
    assert [step.keys for step in steps if step.step == "restore"] == [10, 20, 30]
    assert {key: found.value for key, found in target.client.items(b"api")} == values
    with pytest.raises(dynafast.BackupError, match="has data"):
        dynafast.restore(target.client, tmp_path)
    with pytest.raises(dynafast.ConfigError, match="needs a table"):
        dynafast.restore(target.client, tmp_path, new_name="other")
