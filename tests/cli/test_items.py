"""Items on the command line, also in exports and imports, against a real node."""

import json
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from dynafast import Client
from dynafast.cli.main import Exit
from dynafast.testing import Cluster
from tests.cli.conftest import Command

KINDS = pytest.mark.parametrize("kind", [(), ("--atomic",)])


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, partitions=8, options=["--redis", "127.0.0.1:0"]) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def client(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    monkeypatch.setenv("DYNAFAST_AT", cluster.addresses[0])
    with cluster.client() as client:
        yield client


@KINDS
def test_items_are_written_listed_and_deleted(run: Command, kind: tuple[str, ...]) -> None:
    for name in ("b", "", "ab", "a", "c"):
        assert run("put", "cart", f"of {name}", "--item", name, *kind).status == 0
    assert run("get", "cart", "--item", "", *kind).out == b"of "
    assert run("get", "cart", *kind).status == Exit.NOT_FOUND
    assert run("items", "cart", *kind).out == b"\na\nab\nb\nc\n"
    assert run("items", "cart", "--start", "a", "--stop", "c", "--reverse", "--limit", "2", *kind).out == b"b\nab\n"
    assert run("items", "cart", "--prefix", "a", "--count", *kind).out == b"2\n"
    line = run("items", "cart", "--prefix", "c", "--values", *kind).object
    assert (line["item"], line["value"], "version" in line) == ("c", "of c", bool(kind))
    assert run("count", "--items", "--prefix", "car", "--json", *kind).object == {"items": 5}
    assert run("delete", "cart", "--item", "", "--json", *kind).object["deleted"]
    assert run("delete", "cart", "--items", *kind, stdin=b"n\n").status != 0
    done = run("delete", "cart", "--items", "--stop", "c", *kind, stdin=b"y\n")
    assert "Delete 3 items?" in done.err
    assert run("scan", "--items", "--prefix", "car", *kind).out == b"cart\tc\n"
    line = run("scan", "--items", "--prefix", "car", "--values", *kind).object
    assert line == {"key_b64": "Y2FydA==", "item_b64": "Yw==", "values_b64": ["b2YgYw=="]}


def test_advice_on_siblings_names_the_item(run: Command) -> None:
    run("put", "twice", "1", "--item", "a")
    for done in (run("put", "twice", "2", "--item", "a"), run("get", "twice", "--item", "a")):
        assert "the item has 2 values" in done.err
        assert "--item NAME" in " ".join(done.err.split())
    assert run("items", "twice", "--values").object == {"item": "a", "values": [{"value": "1"}, {"value": "2"}]}


@pytest.mark.parametrize(
    "words",
    [
        "delete kept --start a",
        "delete kept --items --item a",
        "delete --items --prefix k --yes",
        "delete --prefix k --item a --yes",
        "delete kept --items --atomic --if-version 1 --yes",
        "delete kept --items --start b --stop a --yes",
        "items kept --values --count",
        "items kept --atomic --r 1",
        "import rows.csv --item a",
    ],
)
def test_contradictory_options_are_refused(client: Client, run: Command, words: str) -> None:
    client.sorted_map(b"kept")[b"a"] = b"x"
    assert run(*words.split()).status in (Exit.USAGE, Exit.REFUSED)
    assert b"a" in client.sorted_map(b"kept")


@pytest.mark.parametrize("name", ["all.dyn", "all.jsonl"])
def test_an_export_brings_items_back(client: Client, run: Command, tmp_path: Path, name: str) -> None:
    key, file = name.encode() + b"\0\xff", str(tmp_path / name)
    ordinary, atomic = client.sorted_map(key), client.atomic.sorted_map(key)
    client.put(key, b"own")
    ordinary.put(b"", b"1")
    ordinary.put(b"", b"2")
    ordinary.put(b"\xfe", b"3", ttl=100)
    atomic.put(b"\xfe", b"4", ttl=100)
    assert run("export", file, "--prefix", name, "--json").object["keys"] == 4
    assert (ordinary.delete_range(), atomic.delete_range()) == (2, 1)
    assert run("import", file, "--json", "--accept=existing").object["deleted"] == 3
    assert run("import", file, "--as-new", "--json").object["written"] == 4
    soon = pytest.approx(time.time() + 100, abs=30)
    assert [(item, it.values, it.expires) for item, it in ordinary.range()] == [
        (b"", [b"1", b"2"], None),
        (b"\xfe", [b"3"], soon),
    ]
    assert [(item, it.value, it.expires) for item, it in atomic.range()] == [(b"\xfe", b"4", soon)]
    assert client.get(key).value == b"own"


def test_a_table_is_imported_as_items(client: Client, run: Command, tmp_path: Path) -> None:
    file = tmp_path / "orders.csv"
    words = ("import", str(file), "--key", "who", "--item", "day")
    for bad in ("", "9" * 5000):
        file.write_text(f"who,day\nann,02\nann,{bad}\n")
        assert "line 3" in run(*words).err
        assert not client.sorted_map(b"ann")
    file.write_text("who,day,n\nann,02,1\nann,01,2\nann,02,3\n")
    assert "duplicate key 'ann' with item '02'" in run(*words).err
    assert run(*words, "--accept", "duplicates").status == 0
    assert [json.loads(value)["day"] for value in client.sorted_map(b"ann").values()] == ["01", "02"]


def test_atomic_keys_are_listed_and_deleted_whatever_their_type(cluster: Cluster, run: Command) -> None:
    with redis.Redis.from_url(f"redis://{cluster.nodes[0].redis}") as other:
        other.hset("type:hash", "a", "1")
        other.set("type:string", "1")
        assert sorted(run("scan", "--atomic", "--prefix", "type:").out.split()) == [b"type:hash", b"type:string"]
        assert run("delete", "--atomic", "--prefix", "type:", "--yes").out == b"deleted 2\n"
        assert other.keys("type:*") == []
