"""``dynafast import`` brings back tables from exports, on a real cluster."""

import json
from types import SimpleNamespace

import boto3
import pytest

from dynafast import UnavailableError
from dynafast.cli.main import main
from dynafast.client.calls import Call
from dynafast.copies import exporting, sources
from dynafast.protocol.access import Level
from dynafast.testing import Cluster
from tests.cluster.command import run, said
from tests.dynamodb.service import TABLE, item

ITEMS = [item(pk=f"p{number % 3}", sk=number, gk="g", lk=f"l{number}") for number in range(12)]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, partitions=8, durability="interval") as cluster:
        yield cluster


@pytest.fixture(scope="module")
def db(cluster, offline):
    return boto3.client("dynamodb", **cluster.dynamodb().boto3_options)


def create(db, name, items=ITEMS):
    db.create_table(**{**TABLE, "TableName": name})
    for one in items:
        db.put_item(TableName=name, Item=one)


def scan(db, name):
    """Return the items of a table, after checking that its indexes have them too."""
    items = sorted(db.scan(TableName=name)["Items"], key=lambda one: int(one["sk"]["N"]))
    assert [db.scan(TableName=name, IndexName=index)["Count"] for index in ("local", "global")] == [len(items)] * 2
    return items


@pytest.mark.parametrize("suffix", ["dyn", "jsonl"])
def test_a_dropped_table_comes_back_or_the_import_says_why_not(cluster, db, tmp_path, suffix):
    name, file = f"dropped-{suffix}", tmp_path / f"all.{suffix}"
    create(db, name)
    assert run(cluster, "export", file, "--prefix", name).returncode == 0
    db.delete_table(TableName=name)
    status, text = said(run(cluster, "import", file))
    assert status == 4
    assert f"--as-new or --table {name} brings it back" in text
    done = run(cluster, "import", file, "--as-new", "--json")
    assert json.loads(done.stdout)["tables"] == {
        name: {"written": 12, "left": 0, "deleted": 0, "failed": 0, "error": None}
    }
    assert scan(db, name) == ITEMS


def test_one_table_comes_back_beside_the_live_one_and_nothing_else_does(cluster, db, tmp_path):
    file = tmp_path / "all.dyn"
    create(db, "live")
    create(db, "other", ITEMS[:1])
    with cluster.client() as client:
        client.put(b"plain", b"1")
        assert run(cluster, "export", file).returncode == 0
        client.delete(b"plain")
        db.delete_item(TableName="live", Key=item(pk="p0", sk=0))
        for options, cause in [
            (["--table", "live"], "it still exists"),
            (["--table", "live", "--as", "other"], "has other items"),
            (["--table", "absent"], "has no table 'absent'"),
        ]:
            status, text = said(run(cluster, "import", file, *options))
            assert (status, cause in text) == (4, True), text
        for _ in range(2):
            status, text = said(run(cluster, "import", file, "--table", "live", "--as", "copy"))
            assert (status, "12 items written" in text) == (0, True), text
        status, text = said(run(cluster, "import", file, "--prefix", "live"))
        assert (status, "table live has deleted 1 item" in text) == (4, True), text
        assert not client.get(b"plain")
    assert [scan(db, name) for name in ("copy", "live", "other")] == [ITEMS, ITEMS[1:], ITEMS[:1]]


def test_items_without_their_definition_need_a_table_and_a_cut_file_fails(cluster, db, tmp_path):
    file, cut = tmp_path / "all.jsonl", tmp_path / "cut.dyn"
    create(db, "orphans")
    for target in (file, cut):
        assert run(cluster, "export", target, "--prefix", "orphans").returncode == 0
    file.write_text("".join(line for line in file.read_text().splitlines(True) if '"item_of": ""' not in line))
    cut.write_bytes(cut.read_bytes()[:-5])
    db.delete_table(TableName="orphans")
    words = ["import", file, "--as-new", "--accept", "incomplete"]
    status, text = said(run(cluster, *words))
    assert (status, "Create the table, and import again" in text) == (4, True), text
    create(db, "orphans", [])
    assert run(cluster, *words).returncode == 0
    assert scan(db, "orphans") == ITEMS
    status, text = said(run(cluster, "import", cut, "--table", "orphans", "--as", "cut"))
    assert (status, "the end of the export is missing" in text) == (4, True), text


def test_json_lines_that_are_cut_between_two_lines_fail(cluster, db, tmp_path):
    file = tmp_path / "all.jsonl"
    create(db, "lines")
    assert run(cluster, "export", file, "--prefix", "lines").returncode == 0
    whole = file.read_text().splitlines(keepends=True)
    for kept, options in [(whole[:1], ["--table", "lines", "--as", "cut-1"]), (whole[:-1], ["--as-new"])]:
        file.write_text("".join(kept))
        status, text = said(run(cluster, "import", file, *options))
        assert (status, "the end of the export is missing" in text) == (4, True), text
    file.write_text("".join(reversed(whole)))
    assert run(cluster, "import", file, "--table", "lines", "--as", "reversed").returncode == 0
    assert scan(db, "reversed") == ITEMS


def test_json_lines_that_have_skipped_keys_fail(cluster, db, tmp_path, monkeypatch):
    scan = Call._scan

    def first_partition_unreadable(call, prefix, cursor, *given, **options):
        if cursor is None:
            raise UnavailableError("no quorum", {"partition": 0})
        return scan(call, prefix, cursor, *given, **options)

    def without_pages(*_given, **_options):
        raise UnavailableError("no quorum")

    file = tmp_path / "all.jsonl"
    create(db, "gaps", ITEMS[:1])
    with monkeypatch.context() as patched:
        patched.setattr(sources.StateSource, "read", without_pages)
        patched.setattr(Call, "_scan", first_partition_unreadable)
        assert main(["export", str(file), "--skip-unreadable", "--at", cluster.addresses[0]]) == 4
    status, text = said(run(cluster, "import", file, "--table", "gaps", "--as", "gaps-copy"))
    assert (status, "incomplete when it was written" in text) == (4, True), text


def test_an_export_stays_incomplete_after_an_interruption(cluster, db, tmp_path, monkeypatch):
    def export(name):
        return main(["export", str(tmp_path / name), "--prefix", "unfinished", "--at", cluster.addresses[0]])

    create(db, "unfinished")
    with monkeypatch.context() as patched:
        patched.setattr(exporting, "is_unfinished_standby", bool)
        assert [export("a.jsonl"), export("a.dyn")] == [4, 4]
    for name in ("a.jsonl", "a.dyn"):
        assert "incomplete when it was written" in said(run(cluster, "import", tmp_path / name))[1]
    (tmp_path / "a.dyn").write_bytes((tmp_path / "a.dyn").read_bytes()[:-5])
    assert export("a.dyn") == 4
    assert "incomplete when it was written" in said(run(cluster, "import", tmp_path / "a.dyn"))[1]


def test_a_token_with_a_prefix_saves_and_restores_its_tables_without_a_gateway(tmp_path):
    with Cluster(1, partitions=8, keys=True, durability="interval") as cluster:
        gateway = cluster.dynamodb()
        db = boto3.client("dynamodb", **gateway.boto3_options)
        create(db, "shop")
        gateway.stop()
        token = cluster.authority.token("shop", Level.WRITE, prefix="shop")
        secured = SimpleNamespace(addresses=[f"tls://{cluster.addresses[0]}"])
        access = ["--ca", gateway.boto3_options["verify"], "--token", token]
        file = tmp_path / "shop.dyn"
        assert run(secured, "export", file, "--prefix", "shop", *access).stderr == ""
        assert run(secured, "import", file, "--table", "shop", "--as", "ledger", *access).returncode == 4
        assert said(run(secured, "import", file, "--table", "shop", "--as", "shop2", *access))[0] == 0
        assert scan(boto3.client("dynamodb", **cluster.dynamodb().boto3_options), "shop2") == ITEMS
