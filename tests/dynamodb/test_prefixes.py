"""A prefix selects a table by its name, in every interface, and a table is no atomic item."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import boto3
import pytest
import redis

import dynafast
from dynafast._ext.keys import split_item
from dynafast.cli.main import main
from dynafast.client.calls.apply import State
from dynafast.copies.backups.directory import Directory
from dynafast.copies.backups.series import Backups
from dynafast.errors import AccessDeniedError, RefusedError
from dynafast.protocol import Op
from dynafast.protocol.access import Level
from dynafast.protocol.tables import JANITOR_KEY, shard_of
from dynafast.testing import Cluster
from tests.client.failures import failures_of
from tests.cluster.load import eventually

# More rows than a scan reads at once, so that its pages end within a shard.
ROWS = 300
LOOKALIKE = b"cart/0123456789ab/items/1"
OWN = {(b"cart/ada", b"milk"), (LOOKALIKE, b"tea")}


def row(number, color="red"):
    return {"pk": {"S": "private"}, "sk": {"S": f"private {number}"}, "color": {"S": color}}


def create(db, name, **options):
    keys = [{"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": "sk", "KeyType": "RANGE"}]
    index = {
        "IndexName": "colors",
        "KeySchema": [{"AttributeName": "color", "KeyType": "HASH"}],
        "Projection": {"ProjectionType": "ALL"},
    }
    db.create_table(
        TableName=name,
        KeySchema=keys,
        AttributeDefinitions=[{"AttributeName": one, "AttributeType": "S"} for one in row(0)],
        GlobalSecondaryIndexes=[index],
        BillingMode="PAY_PER_REQUEST",
        **options,
    )


@pytest.fixture(scope="module")
def cluster():
    options = ["--feed", "1h", "--redis", "127.0.0.1:0"]
    with Cluster(3, partitions=4, keys=True, durability="interval", options=options) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def gateway(cluster):
    return cluster.dynamodb()


@pytest.fixture(scope="module")
def db(gateway):
    """The table ``cart`` has an index, a stream and the register of a transaction."""
    with closing(boto3.client("dynamodb", **gateway.boto3_options)) as db:
        stream = {"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"}
        create(db, "cart", DeletionProtectionEnabled=True, StreamSpecification=stream)
        for first in range(0, ROWS, 100):
            puts = [{"Put": {"TableName": "cart", "Item": row(number)}} for number in range(first, first + 100)]
            db.transact_write_items(TransactItems=puts)
        yield db


@pytest.fixture(autouse=True)
def client(cluster, db):
    """Each test begins with a program's own data under ``cart/``, and must leave the table whole."""
    with cluster.client(timeout=30) as client:
        client.put("cart/ada", "own", overwrite=True)
        for key, item in OWN:
            client.atomic.sorted_map(key)[item] = "own"
        yield client
    assert db.scan(TableName="cart", Select="COUNT")["Count"] == ROWS
    assert db.scan(TableName="cart", IndexName="colors", Select="COUNT")["Count"] == ROWS


@pytest.fixture
def carts(cluster):
    with cluster.client(token=cluster.authority.token("carts", Level.WRITE, prefix="cart/"), timeout=30) as carts:
        yield carts


@pytest.fixture
def run(cluster, gateway, capfd):
    def run(*words):
        access = ["--ca", gateway.boto3_options["verify"], "--token", cluster.authority.token("all", Level.ADMIN)]
        capfd.readouterr()
        status = main([*map(str, words), "--at", f"tls://{cluster.addresses[0]}", "--timeout", "30", *access])
        return status, *capfd.readouterr()

    return run


def changes(pages):
    return [change for page in pages for change in page.changes]


def atomic_items(found):
    return {(change.key, change.item) for change in found if change.atomic and change.item is not None}


def a_row(client):
    return next(one for one in changes(client.state_pages("cart")) if b"private" in (one.item or b""))


@pytest.mark.parametrize("prefix", ["cart/", "cart", "c"])
def test_scans_and_clears_of_atomic_items_reach_only_those_of_programs(client, prefix):
    assert {(key, item) for key, item, _ in client.atomic.scan_items(prefix)} == OWN
    assert client.typed(prefix).atomic.clear() == len(OWN)
    assert list(client.atomic.scan_items()) == []


def test_the_catalog_and_the_janitor_are_no_items_of_a_program(client, run):
    own = client.atomic.sorted_map("")
    own["note"] = "DT is no format"
    assert (list(own), own.count()) == ([b"note"], 1)
    assert run("delete", "", "--atomic", "--items", "--yes")[:2] == (0, "deleted 1\n")
    own.clear()
    eventually(lambda: client.atomic.sorted_map(JANITOR_KEY).count() > 0, "the janitor has a lease")
    assert client.typed(b"\0").atomic.clear() == 0
    assert changes(client.state_pages(b"\0")) == []


def test_a_map_of_the_empty_key_changes_its_own_items_but_no_definition(client):
    own = client.atomic.sorted_map("")
    definition = own.get("cart")
    for change in (
        lambda: own.put("cart", "mine"),
        lambda: own.put("cart", "mine", if_version=definition.version),
        lambda: own.update("cart", lambda _: "mine"),
        lambda: own.put("shelf", definition.value),
        lambda: own.expire("cart", 1),
        lambda: own.delete("cart"),
        lambda: own.pop("cart"),
    ):
        with pytest.raises(RefusedError, match="definition of a DynamoDB table"):
            change()
    assert list(failures_of(own.put_many, {"cart": "mine", "visits": "1", "note": ""})) == [b"cart"]
    assert list(failures_of(own.delete_many, ["cart", "note", "missing"])) == [b"cart"]
    with ThreadPoolExecutor(4) as pool:
        assert sorted(pool.map(own.increment, ["visits"] * 8)) == list(range(2, 10))
    with pytest.raises(RefusedError, match="exists already"):
        own.put("visits", "0", if_absent=True)
    assert own.clear() == 1


def test_restore_many_refuses_the_keys_of_a_table(client):
    eventually(lambda: client.atomic.sorted_map(JANITOR_KEY).count() > 0, "the janitor has a lease")
    saved = {key: found.versions for page, _ in client.pages(atomic=True) for key, found in page}
    failed = failures_of(client.restore_many, saved, replace=True)
    assert len(failed) > ROWS
    assert all("dynafast import" in str(error) for error in failed.values())
    others = {split_item(key) for key in saved.keys() - failed.keys()}
    assert others >= OWN
    assert JANITOR_KEY in {names[0] for names in others if names}


def test_restore_many_fails_only_the_keys_beyond_its_token(carts):
    versions = carts.get("cart/ada").versions
    failed = failures_of(carts.restore_many, {"other": versions, "cart/ada": versions}, replace=True)
    assert {key: type(error) for key, error in failed.items()} == {b"other": AccessDeniedError}
    assert carts.get("cart/ada").versions != versions


def test_commands_take_a_table_as_a_whole_and_by_its_name(run):
    assert "table\tcart\n" in run("scan", "--all", "--prefix", "car")[1]
    for prefix, tables in (("cart", 1), ("cart/", 0)):
        kinds = json.loads(run("count", "--all", "--json", "--prefix", prefix)[1])["kinds"]
        assert (kinds["table"], kinds["atomic-item"]) == (tables, len(OWN))
        assert ("left out the DynamoDB tables" in run("count", "--prefix", prefix)[2]) == tables
    status, _, error = run("delete", "--prefix", "cart", "--all", "--yes")
    assert (status, "deletion protection" in error) == (4, True)
    assert run("delete", "--prefix", "cart/", "--all", "--yes")[:2] == (0, "deleted 3\n")
    assert run("count", "--prefix", "cart/") == (0, "0\n", "")


def test_a_prefix_of_its_name_deletes_a_table_without_protection(run, db):
    create(db, "spare")
    db.put_item(TableName="spare", Item=row(0))
    assert run("delete", "--prefix", "spa", "--all", "--yes")[:2] == (0, "deleted 1\n")
    assert db.list_tables()["TableNames"] == ["cart"]
    assert run("count", "--all", "--prefix", "spa")[1] == "0\n"


def test_the_feed_has_a_table_only_under_its_name_or_its_id(client, carts, db):
    cursor = client.change_cursor()
    db.put_item(TableName="cart", Item=row(0, "blue"))  # this deletes an entry of the index
    for key, item in OWN:
        del client.atomic.sorted_map(key)[item]

    def since(reader, prefix):
        return atomic_items(reader.changes(prefix, cursor=cursor, follow=False))

    assert since(client, "cart/") == OWN
    assert since(client, "cart") > OWN
    assert since(carts, "") == {(b"cart/ada", b"milk")}
    with_id = shard_of(a_row(client).key).prefix
    assert (bool(since(client, with_id)), since(carts, with_id)) == (True, set())
    typed = client.typed("c").atomic.changes(cursor=cursor, follow=False)
    assert {change.item for change in typed} == {"milk", "tea"}


def test_copies_have_a_table_only_under_its_name(client, run, tmp_path):
    assert atomic_items(changes(client.state_pages("cart/"))) == OWN
    assert sum(len(page) for page, _ in client.pages("cart/", atomic=True)) == 3
    assert dynafast.backup(client, tmp_path / "b", prefix="cart/").keys == 3
    assert "private" not in repr([page.rows() for page in Backups(Directory(tmp_path / "b")).pages(1)])
    status, said, warned = run("export", tmp_path / "keys.dyn", "--prefix", "cart/")
    assert (status, "3 keys" in said, "--prefix cart selects" in warned) == (0, True, True)
    assert run("export", tmp_path / "all.dyn", "--prefix", "cart")[0] == 0
    status, said, _ = run("import", tmp_path / "all.dyn", "--prefix", "cart/", "--as-new")
    assert (status, "3 keys written" in said, "table" in said) == (0, True, False)

    # An export that was meant for the table must not pass for one.
    run("delete", "--prefix", "cart/", "--all", "--yes")
    assert run("export", tmp_path / "none.dyn", "--prefix", "cart/")[0] == 4


def test_a_token_lists_nothing_of_a_table_whose_name_lacks_its_prefix(client, carts):
    for prefix in ("", "cart/", shard_of(a_row(client).key).prefix):
        pages = list(carts.state_pages(prefix))
        expected = set() if len(prefix) > len("cart/") else {(b"cart/ada", b"milk")}
        assert atomic_items(changes(pages)) == expected
        assert {(key, item) for key, item, _ in carts.atomic.scan_items(prefix)} == expected
        assert "private" not in repr([page.cursor for page in pages] + list(carts.pages(prefix, atomic=True)))


def test_a_token_can_neither_read_nor_write_a_table_whose_name_lacks_its_prefix(client, carts):
    found = a_row(client)
    shard = carts.atomic.sorted_map(found.key)
    for attempt in (
        lambda: shard.get(found.item),
        lambda: shard.update(found.item, lambda old: old),
        lambda: shard.put("forged", "x"),
        lambda: shard.delete(found.item),
        shard.count,
        lambda: carts._run(lambda call: call.reading_range(b"cart/ada", {"atomic": True, "ahead": [found.key]})),
        lambda: carts._run(lambda call: call.feed_request(Op.STATES, [found.stored_key])),
        lambda: carts.apply_states([State(found.stored_key, ())]),
    ):
        with pytest.raises(AccessDeniedError):
            attempt()


def test_a_token_keeps_the_keys_that_are_nearly_those_of_a_table(carts):
    ordinary = carts.sorted_map(LOOKALIKE)
    ordinary["a"] = "x"
    assert (ordinary.count(), ordinary.delete("a") is not None) == (1, True)
    assert carts.atomic.put(LOOKALIKE, "x")
    assert carts.atomic.delete(LOOKALIKE)
    for key in ("0123456789ab/items/128", "0123456789ab/posts/1", "0123456789ab/items", "0123456789a/items/1"):
        items = carts.atomic.sorted_map(f"cart/{key}")
        items["a"] = "x"
        assert [item for _, item, _ in carts.atomic.scan_items(f"cart/{key}")] == [b"a"]
        assert items.delete_range() == 1


def test_statistics_have_a_table_only_under_its_name(client, carts, db):
    def usage(reader, prefix):
        report = reader.usage(prefix, separators="/", limit=100, whole=True)
        return {(row["kind"], row["prefix"]) for row in report["prefixes"]}

    own = {("ordinary", "cart/"), ("atomic items", "cart/")}
    assert usage(client, b"cart/") == usage(carts, b"") == own
    assert usage(client, b"c") > {*own, ("table items", "cart")}

    with_id = shard_of(a_row(client).key).prefix

    def is_hot(reader, prefix):
        db.get_item(TableName="cart", Key={"pk": row(0)["pk"], "sk": row(0)["sk"]})
        return with_id in repr([reader._run(lambda call: call.feed_request(Op.TOP, prefix)) for _ in range(10)])

    eventually(lambda: is_hot(client, b"cart"), "a node has sampled a request for the table")
    assert not is_hot(client, b"cart/")
    assert not is_hot(carts, b"")


def test_flushall_leaves_tables_and_items(cluster, gateway, client):
    token = cluster.authority.token("all", Level.WRITE)
    url = f"rediss://all:{token}@{cluster.nodes[0].redis}"
    with redis.Redis.from_url(url, ssl_ca_certs=gateway.boto3_options["verify"]) as other:
        other.set("cart/bob", "x")
        assert (other.keys(), other.flushall(), other.dbsize()) == ([b"cart/bob"], True, 0)
    assert len(list(client.atomic.scan_items("cart/"))) == len(OWN)


def test_a_prefix_that_begins_like_the_mark_of_a_kind_selects_only_its_own_keys(client, run, tmp_path):
    cursor = client.change_cursor()
    client.put(b"\xff1", "x")
    client.atomic.put(b"\xff2", "x")
    client.atomic.put("lock", "old")
    assert {change.key for change in client.changes(b"\xff", cursor=cursor, follow=False)} == {b"\xff1", b"\xff2"}
    assert {change.key for change in changes(client.state_pages(b"\xff"))} == {b"\xff1", b"\xff2"}
    dynafast.backup(client, tmp_path)
    client.atomic.put("lock", "new")
    client.atomic.put("other", "new")
    assert dynafast.restore(client, tmp_path, prefix=b"\xff", exact=True).written == 2
    assert run("delete", "--prefix", "\udcff", "--all", "--yes")[:2] == (0, "deleted 2\n")
    assert [client.atomic.get(key).value for key in ("lock", "other")] == [b"new", b"new"]
    assert all(client.atomic.delete(key) for key in ("lock", "other"))
