"""Data directories, exports, pickles and contexts that earlier commits wrote are still usable."""

import lzma
import pickle
import tarfile
from pathlib import Path
from typing import Any

import boto3
import pytest
import redis

import dynafast
from dynafast.testing import Cluster, Node
from tests.cluster.command import run
from tests.dynamodb.conftest import offline  # noqa: F401 - a fixture
from tests.upgrade.releases import SAVED

COMMITS = sorted(path.parent for path in SAVED.glob("*/data.tar.xz"))


def expected(commit: Path) -> dict[str, Any]:
    return pickle.loads(lzma.decompress((commit / "expected.pickle.xz").read_bytes()))


def assert_holds_all(client: dynafast.Client, commit: Path) -> None:
    values, atomic = expected(commit)["values"], expected(commit)["atomic"]
    assert {key: client.get(key).values for key in values} == values
    assert set(client.scan()) - {b"redis"} == {key for key in values if values[key]}
    assert {key: client.atomic.get(key).value for key in atomic} == atomic
    assert all(client.get(key).expires for key in values if key.endswith(b"expiring"))
    if items := expected(commit).get("items"):
        assert dict(client.sorted_map(b"cart").items()) == items[b"cart"]
        assert dict(client.atomic.sorted_map(b"seats").items()) == items[b"seats"]
    for key, fence in expected(commit).get("fences", {}).items():
        with pytest.raises(dynafast.RefusedError, match="fenc"):
            client.atomic.put(key, b"late", fence=fence - 1)
        client.atomic.put(key, b"in time", fence=fence)


def assert_has_tables(cluster: Cluster, commit: Path) -> None:
    if not (tables := expected(commit).get("tables")):
        return
    db = boto3.client("dynamodb", **cluster.dynamodb().boto3_options)

    def scan(name: str, **index: str) -> list[dict[str, Any]]:
        return sorted(db.scan(TableName=name, **index)["Items"], key=lambda item: int(item["number"]["N"]))

    assert db.list_tables()["TableNames"] == sorted(tables)
    assert db.scan(TableName="blobs")["Items"] == tables["blobs"]
    assert db.describe_table(TableName="blobs")["Table"]["ProvisionedThroughput"]["WriteCapacityUnits"] == 7
    assert db.describe_time_to_live(TableName="orders")["TimeToLiveDescription"]["AttributeName"] == "until"
    arn = db.describe_table(TableName="orders")["Table"]["TableArn"]
    assert db.list_tags_of_resource(ResourceArn=arn)["Tags"] == [{"Key": "team", "Value": "shop"}]
    for index in ({}, {"IndexName": "local"}, {"IndexName": "by_town"}):
        assert scan("orders", **index) == tables["orders"]
    moved = {**tables["orders"][0], "town": {"S": "Bergen"}}
    db.transact_write_items(TransactItems=[{"Put": {"TableName": "orders", "Item": moved}}])
    assert scan("orders", IndexName="by_town") == [moved, *tables["orders"][1:]]


def assert_saved_results_work(client: dynafast.Client, commit: Path) -> None:
    results = pickle.loads((commit / "results.pickle").read_bytes())
    versions, context, receipt, resolver = results["get"]
    assert (versions[0].value, results["get"].value, receipt.replicas, resolver) == (b"seen", b"seen", 1, None)
    assert results["put"][0] == results["put"].dot == versions[0][:2]
    with pytest.raises(dynafast.BadContextError):
        client.put(b"another key", b"v", context=context)
    client.put(b"saved", b"new", context=context)
    assert sorted(client.get(b"saved").values) == [b"new", b"unseen"]
    client.delete(b"saved", context=results["put"].context)
    assert sorted(client.get(b"saved").values) == [b"new", b"unseen"]


@pytest.mark.parametrize("commit", COMMITS, ids=lambda path: path.name)
def test_a_saved_data_directory_opens_whole_and_takes_saved_contexts(commit: Path, tmp_path: Path) -> None:
    with tarfile.open(commit / "data.tar.xz") as archive:
        archive.extractall(tmp_path / "saved", filter="data")
    with Cluster(1, partitions=8, folder=tmp_path) as cluster:
        node: Node = cluster.nodes[0]
        node.kill()
        node.wipe()
        (tmp_path / "saved" / "data").rename(node.folder / "data")
        node.options += ("--host", "saved", "--resp", "127.0.0.1:0")
        node.start()
        with cluster.client() as client:
            assert_holds_all(client, commit)
            assert_saved_results_work(client, commit)
            assert client.atomic.increment(b"counter") == int(expected(commit)["atomic"].get(b"counter", 0)) + 1
        with redis.Redis.from_url(f"redis://{node.resp}") as other:
            assert other.get("redis") == b"set by Redis"
        assert_has_tables(cluster, commit)


@pytest.mark.parametrize("export", sorted(SAVED.glob("*/export.*")), ids=lambda path: f"{path.parent.name}/{path.name}")
def test_a_saved_export_imports_whole(export: Path) -> None:
    with Cluster(1, partitions=8) as cluster, cluster.client() as client:
        imported = run(cluster, "import", export)
        assert imported.returncode == 0, imported.stderr
        assert "warning" not in imported.stderr
        assert_holds_all(client, export.parent)
        assert_has_tables(cluster, export.parent)


@pytest.mark.parametrize("name", ["export.dynafast", "export.jsonl"])
def test_a_saved_export_without_its_end_mark_is_refused(name: str, tmp_path: Path) -> None:
    whole = (SAVED / "0.6.0" / name).read_bytes()
    (tmp_path / name).write_bytes(whole[: whole.rindex(b"\n", 0, -1) + 1] if name.endswith("l") else whole[:-1])
    with Cluster(1, partitions=8) as cluster:
        imported = run(cluster, "import", tmp_path / name)
    assert imported.returncode != 0
    assert "--accept incomplete" in imported.stderr


def test_a_saved_export_of_a_table_imports_whole() -> None:
    with Cluster(1, partitions=8) as cluster:
        imported = run(cluster, "import", SAVED / "0.6.0" / "table", "--table", "blobs")
        assert imported.returncode == 0, imported.stderr
        db = boto3.client("dynamodb", **cluster.dynamodb().boto3_options)
        assert db.scan(TableName="blobs")["Items"] == expected(SAVED / "0.6.0")["tables"]["blobs"]
