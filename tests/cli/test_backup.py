"""``dynafast export`` and ``import``, between two real clusters."""

import fcntl
import gzip
import json
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from dynafast import Client
from dynafast.cli.main import Exit
from dynafast.client.calls.apply import ApplyCalls
from dynafast.copies.backups.files import Writer
from dynafast.copies.formats.lines import LineWriter
from dynafast.testing import Cluster
from tests.cli.conftest import Command


@pytest.fixture(scope="module")
def clusters() -> Iterator[tuple[str, str]]:
    """The addresses of two clusters. The first one has some keys."""
    with Cluster(1) as one, Cluster(1) as two, one.client() as client:
        assert client.put_many((b"key:%d" % number, b"value %d" % number) for number in range(3000)) == {}
        client.put(b"session", b"s", ttl=100)
        client.put(b"cart", b"milk")
        client.put(b"cart", b"eggs")
        client.put(b"\xff\n", b"\xfe")
        yield one.addresses[0], two.addresses[0]


@pytest.mark.parametrize("name", ["all.dyn", "all.jsonl"])
def test_an_export_goes_into_another_cluster(
    clusters: tuple[str, str], run: Command, tmp_path: Path, name: str
) -> None:
    one, two = clusters
    file = str(tmp_path / name)
    with Client(one) as source, Client(two) as target:
        target.delete_many(target.scan())
        target.put(b"new", b"n", overwrite=True)
        assert run("export", file, "--json", "--at", one).object["keys"] == 3003
        imported = run("import", file, "--json", "--as-new", "--at", two)
        assert imported.object == {"written": 3003, "left": 0, "deleted": 0, "failed": 0, "error": None}
        assert {key: found.values for key, found in target.items()} == {
            b"new": [b"n"],
            **{key: found.values for key, found in source.items()},
        }
        ends = [client.get(b"session").expires for client in (source, target)]
        assert ends[0] is not None
        assert ends[1] == pytest.approx(ends[0], abs=2.0)


def test_keys_that_the_other_cluster_has_or_has_deleted_are_left_alone(
    clusters: tuple[str, str], run: Command, tmp_path: Path
) -> None:
    one, two = clusters
    file = str(tmp_path / "some")
    assert run("export", file, "--prefix", "key:1", "--at", one).status == 0
    with Client(two) as target:
        target.put(b"key:1", b"newer", overwrite=True)
        target.put(b"key:10", b"x", overwrite=True)
        target.delete(b"key:10")
        target.put(b"key:12", b"value 12", ttl=100, overwrite=True)
        for options, status in ([], Exit.REFUSED), ([], Exit.REFUSED), (["--accept", "existing"], 0):
            done = run("import", file, "--json", *options, "--at", two)
            counts = json.loads(done.out)
            assert (done.status, counts["written"], counts["left"], counts["deleted"]) == (status, 1108, 2, 1)
        assert target.get(b"key:1").value == b"newer"
        assert not target.get(b"key:10")
        assert target.get(b"key:11").value == b"value 11"


@pytest.mark.parametrize("name", ["own", "own.jsonl"])
def test_in_its_own_cluster_an_import_brings_back_nothing_unless_told(
    clusters: tuple[str, str], run: Command, tmp_path: Path, name: str
) -> None:
    one, _ = clusters
    file = str(tmp_path / name)
    assert run("export", file, "--prefix", "key:2", "--at", one).status == 0
    with Client(one) as client:
        assert run("import", file, "--at", one).status == 0
        client.delete(b"key:2")
        done = run("import", file, "--at", one)
        assert (done.status, b"1 not" in done.out) == (Exit.REFUSED, True)
        assert "has deleted 1 key, such as 'key:2'" in done.err
        client.put(b"key:20", b"newer", overwrite=True)
        assert "other values for 1 key, such as 'key:20'" in run("import", file, "--at", one).err
        assert run("import", file, "--key", "key", "--at", one).status != 0
        assert not client.get(b"key:2")
        assert client.get(b"key:20").value == b"newer"
        assert run("import", file, "--as-new", "--at", one).status == 0
        assert client.get(b"key:2").value == b"value 2"
        assert client.get(b"key:20").value == b"value 20"


@pytest.mark.parametrize("name", ["atomic.dyn", "atomic.jsonl"])
def test_atomic_keys_are_exported_and_made_anew(
    clusters: tuple[str, str], run: Command, tmp_path: Path, name: str
) -> None:
    one, two = clusters
    file = str(tmp_path / name)
    prefix = f"{name}:"  # an import leaves alone what the other format's has written
    with Client(one) as source, Client(two) as target:
        for number in range(300):
            source.atomic.put(f"{prefix}{number}", b"%d" % number, ttl=100 if number == 1 else None)
        source.put(f"{prefix}plain", b"p", overwrite=True)
        source.atomic.delete(f"{prefix}299")
        target.atomic.put(f"{prefix}0", b"newer")
        assert run("export", file, "--prefix", prefix, "--json", "--at", one).object["keys"] == 300
        keep = ("import", file, "--json", "--accept", "existing")
        counts = run(*keep, "--at", two).object
        assert (counts["failed"], counts["error"]) == (0, None)
        assert target.atomic.get(f"{prefix}0").value == (b"newer")
        assert target.atomic.get(f"{prefix}298").value == b"298"
        assert target.atomic.get(f"{prefix}1").expires == pytest.approx(
            source.atomic.get(f"{prefix}1").expires, abs=2.0
        )
        assert target.atomic.increment(f"{prefix}7") == 8
        target.atomic.delete(f"{prefix}8")
        assert run(*keep, "--at", two).object["written"] == 297
        assert not target.atomic.get(f"{prefix}8")
        assert run("import", file, "--json", "--as-new", "--at", two).object["written"] == 300
        assert target.atomic.get(f"{prefix}7").value == b"7"
        assert run("count", "--atomic", "--prefix", prefix, "--at", two).out == b"299\n"
        assert f"{prefix}7\n".encode() in run("scan", "--atomic", "--prefix", prefix, "--at", two).out
        source.atomic.delete(f"{prefix}5")
        own = run(*keep, "--at", one).object
        assert (own["written"], own["deleted"]) == (299, 1)
        assert not source.atomic.get(f"{prefix}5")


def test_an_interrupted_export_is_continued(clusters: tuple[str, str], run: Command, tmp_path: Path) -> None:
    one, two = clusters
    file = tmp_path / "cut"
    whole = run("export", str(file), "--json", "--at", one).object["keys"]
    file.write_bytes(file.read_bytes()[: file.stat().st_size // 2])
    cut = run("import", str(file), "--at", two)
    assert (cut.status, "end of the export is missing" in cut.err) == (Exit.REFUSED, True)
    assert run("export", str(file), "--json", "--at", one).object["keys"] == whole
    complete = run("export", str(file), "--at", one)
    assert (complete.status, "already holds a finished export" in complete.err) == (Exit.REFUSED, True)
    other = run("export", str(file), "--at", two)
    assert (other.status, "another cluster" in other.err) == (Exit.REFUSED, True)


def test_a_damaged_export_is_imported_where_it_is_whole(
    clusters: tuple[str, str], run: Command, tmp_path: Path
) -> None:
    one, two = clusters
    file = tmp_path / "bad"
    whole = run("export", str(file), "--json", "--at", one).object["keys"]
    data = bytearray(file.read_bytes())
    data[len(data) // 2] ^= 1
    file.write_bytes(data)
    done = run("import", str(file), "--json", "--as-new", "--at", two)
    assert done.status == Exit.REFUSED
    assert 0 < json.loads(done.out)["written"] < whole
    assert "corrupt in 1 place:" in done.err


def test_own_data_is_loaded_from_csv_and_jsonl(clusters: tuple[str, str], run: Command, tmp_path: Path) -> None:
    _, two = clusters
    table, lines = tmp_path / "users.csv", tmp_path / "users.jsonl"
    table.write_text("id,name\n7,Ann\n8,Zo\u00eb\n", encoding="utf-8")
    lines.write_text('{"id": 9, "name": "Bob"}\n\n{"id": "10"}\n', encoding="utf-8")
    with Client(two) as client:
        for file in (table, lines):
            assert run("import", str(file), "--key", "id", "--at", two).status == 0
        assert json.loads(client.get(b"8").value or b"") == {"id": "8", "name": "Zo\u00eb"}
        assert client.get(b"9").value == b'{"id": 9, "name": "Bob"}'
        assert client.get(b"10")


def test_the_format_can_be_named_whatever_the_file_is_called(
    clusters: tuple[str, str], run: Command, tmp_path: Path
) -> None:
    one, two = clusters
    file = tmp_path / "data.txt"
    assert run("export", str(file), "--format", "jsonl", "--prefix", "key:2999", "--at", one).status == 0
    cluster = run("status", "--json", "--at", one).object["cluster"]["id"]
    marks = {"export_begins": True, "export_ends": 1}
    assert json.loads(file.read_text()) == {"key": "key:2999", "value": "value 2999", "cluster": cluster, **marks}
    assert run("import", str(file), "--format", "jsonl", "--as-new", "--json", "--at", two).object["written"] == 1
    file.write_text("id,name\nnamed,Ann\n")
    assert run("import", str(file), "--format", "csv", "--key", "id", "--json", "--at", two).object["written"] == 1
    assert run("export", str(tmp_path / "all.csv"), "--at", one).status == Exit.USAGE
    assert list(tmp_path.iterdir()) == [file]


@pytest.mark.parametrize("method", ["write", "finish"])
def test_an_export_fails_if_any_page_cannot_be_written(
    clusters: tuple[str, str], run: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, method: str
) -> None:
    def write(*_: object) -> None:
        raise OSError("the disk is full")

    monkeypatch.setattr(Writer, method, write)
    failed = run("export", str(tmp_path / "all"), "--json", "--at", clusters[0])
    assert failed.status != 0
    assert "the disk is full" in str(failed.object)


def test_json_lines_appear_only_once_they_are_complete(
    clusters: tuple[str, str], run: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file, visible = tmp_path / "all.jsonl", []

    def finish(*_: object) -> None:
        visible.append(file.exists())
        raise OSError("the disk is full")

    with monkeypatch.context() as patch:
        patch.setattr(LineWriter, "finish", finish)
        assert "the disk is full" in run("export", str(file), "--at", clusters[0]).err
    assert (visible, list(tmp_path.iterdir())) == ([False], [])
    file.write_text("mine")
    assert "exists" in run("export", str(file), "--at", clusters[0]).err
    assert file.read_text() == "mine"


def test_pages_with_large_atomic_values_are_short(clusters: tuple[str, str]) -> None:
    _, two = clusters
    with Client(two) as client:
        for number in range(24):
            client.atomic.put(b"large:%d" % number, bytes(500_000))
        pages = [page for page, _ in client.pages(b"large:", atomic=True)]
        assert sum(map(len, pages)) == 24
        assert max(map(len, pages)) < 12
        assert sum(len(found.value or b"") for _, found in client.atomic.items(b"large:")) == 12_000_000
        for number in range(24):
            client.atomic.delete(b"large:%d" % number)


def test_values_of_one_key_keep_their_own_ends_in_lines(
    clusters: tuple[str, str], run: Command, tmp_path: Path
) -> None:
    one, two = clusters
    file = str(tmp_path / "ends.jsonl")
    with Client(one) as source, Client(two) as target:
        source.put(b"ends", b"for ever")
        source.put(b"ends", b"brief", ttl=100)
        assert run("export", file, "--prefix", "ends", "--at", one).status == 0
        assert run("import", file, "--at", two).status == 0
        assert [(version.value, version.end > 0) for version in target.get(b"ends").versions] == [
            (b"for ever", False),
            (b"brief", True),
        ]


def test_lines_that_have_expired_are_left_out(clusters: tuple[str, str], run: Command, tmp_path: Path) -> None:
    file = tmp_path / "old.jsonl"
    file.write_text('{"key": "old", "value": "1", "expires": 1e9}\n{"key": "new", "value": "2"}\n', encoding="utf-8")
    done = run("import", str(file), "--at", clusters[1])
    assert done.out == b"1 key written, 1 expired\n"


def test_a_refused_text_file_writes_nothing(clusters: tuple[str, str], run: Command, tmp_path: Path) -> None:
    file = tmp_path / "rows.csv"
    file.write_text("id,text\n" + "".join(f'no:{number},"a\nb"\n' for number in range(3000)) + ",x\n")
    done = run("import", str(file), "--key", "id", "--at", clusters[1])
    assert (done.status, done.out) == (Exit.REFUSED, b"0 keys written\n")
    assert "line 6002" in done.err
    assert run("count", "--prefix", "no:", "--at", clusters[1]).out == b"0\n"


def test_delimiter_and_encoding_can_be_named(clusters: tuple[str, str], run: Command, tmp_path: Path) -> None:
    file = tmp_path / "rows.txt"
    file.write_bytes("id:name\nzoe:Zo\nzoe:Zoë\n".encode("cp1252"))
    options = ["--key", "id", "--delimiter", ":", "--encoding", "cp1252", "--accept", "duplicates", "--json"]
    done = run("import", str(file), *options, "--at", clusters[1])
    assert done.object["written"] == 2
    assert run("get", "zoe", "--at", clusters[1]).out.decode() == '{"id": "zoe", "name": "Zoë"}'


def test_each_line_of_a_concatenated_export_follows_its_own_cluster(
    clusters: tuple[str, str], run: Command, tmp_path: Path
) -> None:
    one, two = (run("status", "--json", "--at", address).object["cluster"]["id"] for address in clusters)
    file = tmp_path / "mixed.jsonl"
    origins = [{"cluster": one}, {"cluster": two}, {}, {"cluster": two}]
    file.write_text("".join(json.dumps({"key": f"mix:{n}", "value": "v", **it}) + "\n" for n, it in enumerate(origins)))
    assert run("import", str(file), "--json", "--accept=existing", "--at", clusters[1]).object["deleted"] == 2
    assert sorted(run("scan", "--prefix", "mix:", "--at", clusters[1]).out.split()) == [b"mix:0", b"mix:2"]


@pytest.mark.parametrize(
    ("name", "options", "is_refused"),
    [
        ("a.json", [], True),
        ("a.TSV", [], True),
        ("a.jsonl.gz", [], True),
        ("a.jsonl", ["--format", "dynafast"], False),
        ("a.json", ["--format", "jsonl"], False),
        ("a.dyn", [], False),
        ("backup.2024-01-02", [], False),
    ],
)
def test_export_refuses_a_name_that_suggests_another_format(
    clusters: tuple[str, str], run: Command, tmp_path: Path, name: str, options: list[str], is_refused: bool
) -> None:
    file = tmp_path / name
    done = run("export", str(file), *options, "--prefix", "key:2999", "--at", clusters[0])
    if is_refused:
        assert (done.status, "--format dynafast" in done.err, file.exists()) == (Exit.USAGE, True, False)
        return
    assert (done.status, done.err) == (0, "")
    file.write_bytes(gzip.compress(file.read_bytes()))
    assert run("import", str(file), "--as-new", "--json", "--at", clusters[1]).object["written"] == 1


@pytest.mark.parametrize("name", ["there.jsonl", "none/file.dyn"])
def test_a_file_that_cannot_be_written_gets_a_clear_error(
    clusters: tuple[str, str], run: Command, tmp_path: Path, name: str
) -> None:
    (tmp_path / "there.jsonl").touch()
    done = run("export", str(tmp_path / name), "--at", clusters[0])
    assert (done.status, name.rpartition("/")[2] in done.err) == (Exit.REFUSED, True)


@pytest.mark.parametrize(
    ("name", "content", "options", "status", "text"),
    [
        ("a.csv", "id\n1\n", [], Exit.USAGE, "--key FIELD"),
        ("a.csv", "id\n1\n", ["--key", "nr"], Exit.REFUSED, "line 1: there is no field 'nr'"),
        ("a.CSV", "id,a,a\n1,2,3\n", ["--key", "id"], Exit.REFUSED, "line 1: there are several fields 'a'"),
        ("a.csv", 'id,a\n1,b\n2,"c\n3,d\n4,e\n', ["--key", "id"], Exit.REFUSED, "begins in line 3: unexpected end"),
        ("a.jsonl", '{"a": ' + "[" * 100_000, ["--key", "a"], Exit.REFUSED, "line 1"),
        ("a.jsonl", '{"key": "a", "value": "b", "fence": 1}', [], Exit.REFUSED, "line 1: the field 'fence'"),
        ("a.jsonl", '{"key": "a", "value": "b", "expires": null}', [], Exit.REFUSED, "line 1: expires must be"),
        ("a.jsonl", '{"key": "a", "value": "b", "expires": 60}', [], Exit.REFUSED, "line 1: expires must be"),
        ("a.jsonl", '{"key": "a", "values": []}', [], Exit.REFUSED, "line 1: this key has 0 values"),
        ("a.csv", "", ["--key", "id"], Exit.REFUSED, "--accept empty"),
        ("a.jsonl", "", [], Exit.REFUSED, "--accept empty"),
        ("a.jsonl", '{"key": "", "value": "b", "atomic": true}', [], Exit.REFUSED, "line 1: the key is empty"),
        ("a.jsonl", '{"key": "a", "value": "b", "atomic": true, "database": 99}', [], Exit.REFUSED, "from 0 to 15"),
        ("a.jsonl", '{"key": "a", "value": "b", "atomic": true, "collection": true}', [], Exit.REFUSED, "is corrupt"),
        ("a.jsonl", '{"key": "a", "values": ["b"]}', [], Exit.REFUSED, "must be a list of objects"),
        ("a.jsonl", "{}\n[]\n", ["--key", "id"], Exit.REFUSED, "line 1"),
        ("a.jsonl", "x\n", [], Exit.REFUSED, "line 1"),
        ("a.jsonl", '{"key": "a", "value": "b", "expires": 1e999}', [], Exit.REFUSED, "line 1: expires must be"),
        ("a.jsonl", '{"key": "a", "value": {"b": 1}}', [], Exit.REFUSED, "line 1: the field 'value' must be a string"),
        ("a.txt", "x\n", [], Exit.USAGE, "is not an export"),
        ("a.xlsx", "PK\x03\x04", ["--key", "id"], Exit.USAGE, "save the sheet as CSV"),
        ("a.csv", "id\n", ["--key", "id", "--delimiter", ";;"], Exit.USAGE, "give one character"),
        ("a.json", "[]", ["--format", "json", "--delimiter", ";"], Exit.USAGE, "are for CSV and TSV"),
        ("a.csv", "id\n", ["--key", "id", "--encoding", "ansi!"], Exit.USAGE, "not a text encoding"),
        ("a.csv", "id\n", ["--key", "id", "--encoding", "hex"], Exit.USAGE, "not a text encoding"),
        ("a.csv", "id\n", ["--key", "id", "--encoding", "idna"], Exit.USAGE, "not a text encoding"),
    ],
)
def test_a_bad_file_gets_a_clear_error(
    clusters: tuple[str, str],
    run: Command,
    tmp_path: Path,
    name: str,
    content: str,
    options: list[str],
    status: Exit,
    text: str,
) -> None:
    file = tmp_path / name
    file.write_text(content, encoding="utf-8")
    done = run("import", str(file), *options, "--at", clusters[1])
    assert (done.status, text in " ".join(done.err.split())) == (status, True), done.err


def test_two_exports_into_one_file_are_refused(clusters: tuple[str, str], run: Command, tmp_path: Path) -> None:
    file = tmp_path / "all.dyn"
    with file.open("xb") as other:
        fcntl.flock(other, fcntl.LOCK_EX)
        done = run("export", str(file), "--at", clusters[0])
    assert (done.status, "another export is writing this file" in done.err) == (Exit.REFUSED, True)
    assert run("export", str(file), "--at", clusters[0]).status == 0


def test_a_pipe_is_no_file_to_import(clusters: tuple[str, str], run: Command, tmp_path: Path) -> None:
    pipe = tmp_path / "pipe.csv"
    os.mkfifo(pipe)
    end = os.open(pipe, os.O_RDWR)  # else the command would wait for a writer
    try:
        done = run("import", str(pipe), "--key", "id", "--at", clusters[1])
    finally:
        os.close(end)
    assert (done.status, "save it as a file first" in " ".join(done.err.split())) == (Exit.USAGE, True)


def test_the_last_of_several_lines_for_a_key_counts(clusters: tuple[str, str], run: Command, tmp_path: Path) -> None:
    file = tmp_path / "rows.jsonl"
    several = '{"key": "row", "values": [{"value": "1"}, {"value": "2"}]}'
    file.write_text(f'\ufeff{several}\n{{"key": "row", "value": "last"}}\n', encoding="utf-8")
    assert run("import", str(file), "--json", "--accept=duplicates", "--at", clusters[1]).object["written"] == 2
    with Client(clusters[1]) as client:
        assert client.get(b"row").values == [b"last"]


def test_batches_that_share_a_key_are_written_one_after_the_other(
    clusters: tuple[str, str], run: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    apply_page, events = ApplyCalls.apply_page, []

    def watched(call: ApplyCalls, *given: Any, **options: Any) -> Any:
        events.append("begun")
        outcomes = yield from apply_page(call, *given, **options)
        events.append("ended")
        return outcomes

    monkeypatch.setattr(ApplyCalls, "apply_page", watched)
    file = tmp_path / "rows.jsonl"
    file.write_text("".join(f'{{"key": "often", "value": "{number}"}}\n' for number in range(3000)))
    assert run("import", str(file), "--json", "--accept=duplicates", "--at", clusters[1]).object["written"] == 3000
    assert events == ["begun", "ended"] * max(2, len(events) // 2)
    with Client(clusters[1]) as client:
        assert client.get(b"often").values == [b"2999"]


def test_a_value_that_has_expired_since_the_export_is_not_written(
    clusters: tuple[str, str], run: Command, tmp_path: Path
) -> None:
    one, two = clusters
    file = str(tmp_path / "short")
    with Client(one) as source, Client(two) as target:
        source.put(b"short", b"s", ttl=3)
        assert run("export", file, "--prefix", "short", "--json", "--at", one).object["keys"] == 1
        deadline = time.monotonic() + 10
        while source.get(b"short") and time.monotonic() < deadline:
            time.sleep(0.05)
        assert run("import", file, "--at", two).status == 0
        assert not target.get(b"short")
