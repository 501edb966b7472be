"""The text files that ``dynafast import`` reads, as people save them."""

import gzip
import io
import json
import tracemalloc
from pathlib import Path

import pytest

from dynafast import BadRequestError, ConfigError
from dynafast.copies.formats import lines, objects
from dynafast.copies.formats.rows import Warnings, check
from dynafast.copies.formats.source import SourceFile
from dynafast.copies.formats.table import Table
from dynafast.limits import VALUE_MAX

CSV = "id,name\n1,René\n2,Bo\n"
JSONL = '{"id": "1", "name": "René"}\n{"id": "2", "name": "Bo"}\n'
STORED = {"1": '{"id": "1", "name": "René"}', "2": '{"id": "2", "name": "Bo"}'}


def read(
    content: str | bytes, *, key: str | None = "id", name: str = "a", encoding: str | None = None
) -> tuple[dict[str, str], list[str]]:
    """Check and then read a file, like the command. Return the values by key, and the warnings."""
    source = SourceFile(io.BytesIO(content.encode() if isinstance(content, str) else content), Path(name), encoding)
    table = None if key is None or source.detect_format() in ("json", "jsonl") else Table(source, key)
    warnings = Warnings()
    check(table.rows(warnings) if table else lines.read_rows(source, key, "c"), warnings, print)
    rows = table.rows(Warnings()) if table else lines.read_rows(source, key, "c")
    return {row.key.decode(): row.versions[0].value.decode() for row in rows}, list(warnings)


@pytest.mark.parametrize(
    "content",
    [
        *(CSV.replace(",", delimiter) for delimiter in (",", ";", "\t", "|", ", ", "; ")),
        *(text.replace("\n", end) for text in (CSV, JSONL) for end in ("\r\n", "\r", "\r\r\n", "\n \n")),
        '"id","name"\n"1","René"\n"2","Bo"',
        '"id", "name"\n"1", "René"\n"2", "Bo"',
        " id\xa0,name \n1,René\n2,Bo\n",
        "\n,\nid,name\n1,René\n,\n,,,\n2,Bo\n\x1a",
        ",id,,name,,\n,1,,René,,\n,2,,Bo\n",
        "id,name\n1,René,\n2,Bo,\n",
        JSONL.replace("\n{", "\n\ufeff{"),
        JSONL.replace("}\n", "},\n"),
        *(json.dumps(list(map(json.loads, STORED.values())), ensure_ascii=False, indent=it) for it in (None, 2, "\t")),
        "".join(json.dumps(json.loads(row), ensure_ascii=False, indent=2) for row in STORED.values()),
    ],
)
def test_layouts_store_the_same_bytes_without_a_warning(content: str) -> None:
    assert read(content) == (STORED, [])


@pytest.mark.parametrize("text", [CSV, JSONL], ids=["csv", "jsonl"])
@pytest.mark.parametrize("mark", ["", "\ufeff"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
def test_unicode_encodings_are_detected(text: str, mark: str, encoding: str) -> None:
    content = (mark + text).encode(encoding)
    assert read(content) == read(gzip.compress(content)) == read(content, encoding=encoding[:6].strip("-"))
    assert read(content) == (STORED, [])


@pytest.mark.parametrize("text", [CSV, JSONL], ids=["csv", "jsonl"])
def test_other_encodings_must_be_named(text: str) -> None:
    assert read(text.encode("cp1252"), encoding="cp1252") == (STORED, [])
    valid = (text + "\n" * 50_000).encode()
    with pytest.raises(BadRequestError, match=rf"line {valid.count(10) + 1}: .*UTF-8.*--encoding"):
        read(valid + text.encode("cp1252").splitlines()[-2])


@pytest.mark.parametrize(
    "above",
    [
        "Customers\n",
        "Customers,\n,\n",
        "ID\n\n",
        "Customers, as of today\n",
        '"Big" customers\n',
        "Exported,2024\nSource,shop\n\n",
        "# one, two\n# three, four\n",
        "sep=,\n",
    ],
)
def test_title_rows_are_skipped_with_a_warning(above: str) -> None:
    header = above.count("\n") + 1
    assert read(above + CSV) == (STORED, [f"line 1: skipped as a title, up to the header in line {header}"])


@pytest.mark.parametrize(
    ("content", "key", "value"),
    [
        ("ID,Name\n1,a\n", "1", '{"ID": "1", "Name": "a"}'),
        ("ID,id\n2,1\n", "1", '{"ID": "2", "id": "1"}'),
        ("id,a,a \n1,2,3\n", "1", '{"id": "1", "a": "2", "a ": "3"}'),
        ("id,a\n007, 1.50 \n", "007", '{"id": "007", "a": " 1.50 "}'),
        ("id\na;b\n", "a;b", '{"id": "a;b"}'),
        ("id;a,b\n1;2,5\n", "1", '{"id": "1", "a,b": "2,5"}'),
        ('"a,b", "c, d", id\n1, "2,3", 4\n', "4", '{"a,b": "1", "c, d": "2,3", "id": "4"}'),
        ('id,a\n1,"x\r\ny ""z"""\n', "1", r'{"id": "1", "a": "x\r\ny \"z\""}'),
        (' {"id":1,  "n":1.10,"s":"\\u00e9\u2028"} \r\n', "1", '{"id":1,  "n":1.10,"s":"\\u00e9\u2028"}'),
        ('[{"ID ": 1, "n": 1e400}]', "1", '{"ID ": 1, "n": 1e400}'),
    ],
)
def test_names_and_values_are_stored_as_written(content: str, key: str, value: str) -> None:
    assert read(content) == ({key: value}, [])


@pytest.mark.parametrize(
    ("content", "stored", "warning"),
    [
        (CSV + "3\n", STORED | {"3": '{"id": "3", "name": null}'}, "line 4: short row, 1 of 2 cells"),
        ('id,name\n1,René\n\ufeff"ID",name\n2,Bo\n', STORED, "line 3: skipped, because it repeats the header"),
        ("id,name\n2,Al\n1,René\n2,Bo\n", STORED, "line 4: duplicate key '2', first in line 2"),
        ('{"id": 2}\n' + JSONL, STORED, "line 3: duplicate key '2', first in line 1"),
        ("id\n 1\n", {" 1": '{"id": " 1"}'}, "line 2: the spaces around ' 1'"),
        ('id\tn\n1\t"a\n2\t5"\n', {"1": '{"id": "1", "n": "a\\n2\\t5"}'}, "line 2: a cell starts with a quote"),
        ("ID,lang\n\n1,id\n", {"1": '{"ID": "1", "lang": "id"}'}, "line 3: this row names the key column too"),
        ("id\nTotal\n", {"Total": '{"id": "Total"}'}, "line 2: this looks like a row of totals"),
        (",id\n,1\n0,2\n", {"1": '{"": "", "id": "1"}', "2": '{"": "0", "id": "2"}'}, "line 3: column 1 has data"),
    ],
)
def test_doubtful_rows_warn_with_their_line(content: str, stored: dict[str, str], warning: str) -> None:
    found, (said,) = read(content)
    assert found == stored
    assert said.startswith(warning)


@pytest.mark.parametrize("name", ["имя", "上名前"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
def test_encodings_without_a_mark_are_detected_in_any_script(name: str, encoding: str) -> None:
    assert read(f"{name},id\r\nx,1\r\n".encode(encoding)) == ({"1": f'{{"{name}": "x", "id": "1"}}'}, [])


def test_warnings_are_capped() -> None:
    _, warnings = read("id\n" + "1\n" * 2000)
    assert warnings[10:] == ["1,999 duplicate keys in all; the first 10 are shown"]


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (CSV + "3,Lee, Bo\n", "line 4: the row has 3 cells, but the header has 2. Put quotes"),
        ("id,name,note\n1,Lee, Bo,\n2,Al,\n", "line 2: the row has 4 cells"),
        ("id,name\n1,Al,\n2,Lee, Bo,\n", "line 3: the row has 4 cells"),
        (CSV + ",Al\n", "line 4: the key column 'id' is empty: fill it in"),
        ("id,,\n1,a,b\n", "line 2: column 3 has data, but no name"),
        ("number;kind\n1;id\n2;x\n", "line 1: there is no field 'id'. The columns are 'number', 'kind'.*--key"),
        ("id:name\n1:a\n", "line 1: .*--delimiter"),
        ("Id,ID\n1,2\n", "line 1: there is no field 'id'"),
        ("\n" * 200 + CSV, "line 201: the header is too far down"),
        (f"```\n{CSV}```\n", "line 5: this is a Markdown code fence"),
        (CSV + '3,"Al" B\n', "line 4: .*must be doubled"),
        pytest.param(CSV + "k" * 5000 + ",a\n", "line 4: the key has 5,000 bytes", id="long key"),
        pytest.param(CSV + "3," + "v" * VALUE_MAX, "line 4: the value has", id="long value"),
        pytest.param(gzip.compress(CSV.encode())[:-9], "gzip file is truncated", id="cut gzip"),
        pytest.param(CSV.encode("utf-16") + b"x", "line 4: the text is not valid UTF-16", id="cut UTF-16"),
        ('[{"id": 1},\n{"id": 2}', "line 2: the file ends inside the array of line 1"),
        (JSONL + '{"id": 3\n{"id": 4}\n', "line 3: invalid JSON .* in line 4"),
        (JSONL + '{"id": "3', "line 3: invalid JSON"),
        (JSONL + "// end\n", "line 3: a JSON object is needed, found '// end'"),
        (JSONL + '{"id": 1.0}\n', "line 3: the field 'id' must be a string or an integer"),
        (JSONL + '{"id": "\\ud800"}\n', "line 3: .* surrogate"),
        ('{"rows": [{"id": 1}]}', "line 1: there is no field 'id'.*the list under 'rows'"),
    ],
)
def test_a_refusal_names_line_cause_and_remedy(content: str | bytes, message: str) -> None:
    with pytest.raises(BadRequestError, match=message):
        read(content)


@pytest.mark.parametrize("content", [b"PK\x03\x04", b"\xd0\xcf\x11\xe0", b"<?xml version='1.0'?><Workbook>"])
def test_a_workbook_is_refused_whatever_its_name(content: bytes) -> None:
    with pytest.raises(ConfigError, match="save the sheet as CSV"):
        read(content, name="a.csv")


@pytest.mark.parametrize(("content", "name"), [("", "a.csv"), ("id,name\n", "a.csv"), ("[]", "a.JSON.gz")])
def test_a_file_may_have_no_rows(content: str, name: str) -> None:
    assert read(content, name=name) == ({}, [])


def test_json_may_be_cut_into_chunks_anywhere(monkeypatch: pytest.MonkeyPatch) -> None:
    row = r'{"id": 1, "a": [true, null, -Infinity, -1.5e-10], "b": "\ud83d\ude00 a long string with \"quotes\" and }"}'
    for size in range(1, len(row) + 2):
        monkeypatch.setattr(objects, "CHUNK_SIZE", size)
        assert read(f"[{row},\n{row}]") == (
            {"1": row},
            ["line 2: duplicate key '1', first in line 1; the last row wins"],
        )


@pytest.mark.parametrize("kind", ["csv", "json"])
@pytest.mark.slow
def test_the_check_does_not_keep_the_file_or_its_keys_in_memory(kind: str) -> None:
    keys = [f"{number:01000}" for number in range(5000)]
    content = "id\n" + "\n".join(keys) if kind == "csv" else json.dumps([{"id": key} for key in keys])
    source = SourceFile(io.BytesIO(content.encode()), Path("a"))
    rows = Table(source, "id").rows(Warnings()) if kind == "csv" else lines.read_rows(source, "id", "c")
    tracemalloc.start()
    try:
        assert check(rows, Warnings(), print) == len(keys)
        assert tracemalloc.get_traced_memory()[1] < len(content) / 4
    finally:
        tracemalloc.stop()
