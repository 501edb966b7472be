"""The text files that ``dynafast import`` reads, as people save them."""

import csv
import gzip
import io
import json
import tracemalloc
from pathlib import Path

import pytest

from dynafast import BadRequestError, ConfigError
from dynafast.copies.formats import lines, objects
from dynafast.copies.formats.doubts import Doubt, Doubts
from dynafast.copies.formats.records import Dialect
from dynafast.copies.formats.rows import check
from dynafast.copies.formats.source import SourceFile
from dynafast.copies.formats.table import Layout, Table
from dynafast.protocol.limits import VALUE_MAX
from tests.copies.texts import read, texts

CSV = "id,name\n1,René\n2,Bo\n"
JSONL = '{"id": "1", "name": "René"}\n{"id": "2", "name": "Bo"}\n'
STORED = {"1": '{"id": "1", "name": "René"}', "2": '{"id": "2", "name": "Bo"}'}


@pytest.mark.parametrize(
    "content",
    [
        *(CSV.replace(",", delimiter) for delimiter in (",", ";", "\t", "|", ", ", "; ")),
        *(text.replace("\n", end) for text in (CSV, JSONL) for end in ("\r\n", "\r", "\r\r\n", "\n \n")),
        '"id","name"\n"1","René"\n"2","Bo"',
        '"id"\t"name"\n1\t"René"\n2\t"Bo"',
        '"id", "name"\n"1", "René"\n"2", "Bo"',
        " id\xa0,name \n1,René\n2,Bo\n",
        "\n,\nid,name\n1,René\n,\n,,,\n2,Bo\n",
        ",id,,name,,\n,1,,René,,\n,2,,Bo\n",
        "id,name\n1,René,\n2,Bo,\n",
        'id,name\n1,René\n\ufeff"ID",name\n2,Bo\n',
        CSV + "2,Bo\n",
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
    assert read(content) == read(gzip.compress(content))
    assert read(content) == (STORED, [])


@pytest.mark.parametrize("text", [CSV, JSONL], ids=["csv", "jsonl"])
def test_other_encodings_must_be_named(text: str) -> None:
    assert read(text.encode("cp1252"), encoding="cp1252") == (STORED, [])
    with pytest.raises(ConfigError, match="mark of UTF-8: leave out --encoding"):
        read(text.encode("utf-8-sig"), encoding="cp1252")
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
        "Exported,2024\n\n",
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
        (",id\n0,1\n", "1", '{"": "0", "id": "1"}'),
        ('{"id": {"$oid": "65a0"}}', "65a0", '{"id": {"$oid": "65a0"}}'),
        ('[{"ID ": 1, "n": 1e400}]', "1", '{"ID ": 1, "n": 1e400}'),
    ],
)
def test_names_and_values_are_stored_as_written(content: str, key: str, value: str) -> None:
    assert read(content) == ({key: value}, [])


@pytest.mark.parametrize(
    ("content", "cause", "kind", "stored"),
    [
        (CSV + "3\n", "line 4: .* only 1 of 2 cells", "short-rows", STORED | {"3": '{"id": "3", "name": null}'}),
        ("id,name\n2,Al\n1,René\n2,Bo\n", "line 4: duplicate key '2', .* in line 2", "duplicates", STORED),
        ('{"id": 2}\n' + JSONL, "line 3: duplicate key '2', .* in line 1", "duplicates", STORED),
        ("id\n 1\n", "line 2: the key ' 1' has spaces", "spaces", {" 1": '{"id": " 1"}'}),
        ("ID,lang\n\n1,id\n", "line 3: this row names the key", "headers", {"1": '{"ID": "1", "lang": "id"}'}),
        ("id\nid\n", "line 2: this row repeats the header", "headers", {"id": '{"id": "id"}'}),
        ("nr,town\n7,Oslo\n\n" + CSV, "line 1: the rows above the header in line 4", "headers", STORED),
        ("id\nTotal\n", "line 2: this looks like a row of totals", "totals", {"Total": '{"id": "Total"}'}),
    ],
)
def test_a_doubtful_file_is_refused_until_that_doubt_is_accepted(content, cause, kind, stored):
    with pytest.raises(BadRequestError, match=f"{cause}.*add --accept {kind}$"):
        read(content, accept=set(Doubt) - {kind})
    assert read(content, accept=[kind])[0] == stored


def written(cells, **dialect):
    text = io.StringIO()
    csv.writer(text, **dialect).writerows([("id", "text"), *enumerate(cells)])
    return text.getvalue()


@pytest.mark.parametrize("cell", ['a 5" nail', '{"tea": 2}', '{"tea": 2, "milk": 1}', "C:\\data", '"', 'é,"\r\n\\'])
@pytest.mark.parametrize("quoting", [csv.QUOTE_MINIMAL, csv.QUOTE_ALL])
def test_backslash_escapes_need_their_dialect(cell, quoting):
    content = written([cell, "last"], doublequote=False, escapechar="\\", quoting=quoting)
    with pytest.raises(BadRequestError, match=r"line 2: .*--dialect backslash"):
        read(content)
    assert texts(content, dialect=Dialect.CQLSH, accept=["differences"]) == [cell, "last"]


@pytest.mark.parametrize("cell", [r"C:\\\\data", r"C:\\data", r"a\\nb", r"a\nb"])
def test_text_that_cqlsh_has_changed_is_refused(cell):
    quoted = 'id,text\n1,"a 5\\" nail, bent"\n'
    with pytest.raises(BadRequestError, match="--dialect cqlsh"):
        read(quoted)
    assert texts(quoted, dialect=Dialect.CQLSH) == ['a 5" nail, bent']
    with pytest.raises(BadRequestError, match=r"line 3: .*versions of cqlsh"):
        read(f"{quoted}2,{cell}\n", dialect=Dialect.CQLSH)


@pytest.mark.parametrize(
    ("row", "dialect", "text"),
    [
        ("1\t\\N\n", "dump", None),
        ("1\t\\N\n", "standard", "\\N"),
        ("1\t\\\\N\n", "dump", "\\N"),
        ('1\t"a"\\tb\\nc\\\\n\n', "dump", '"a"\tb\nc\\n'),
        ("1\ta\\\tb\\\nc", "dump", "a\tb\nc"),
        ("1\tC:\\temp\n", "plain", "C:\\temp"),
        ('1\t"Heroes"\n', "plain", '"Heroes"'),
        ('1\t"a\n2\t5"\n', "plain", '"a'),
        ('1\t"a\n2\t5"\n', "standard", "a\n2\t5"),
    ],
)
def test_ambiguous_tabs_are_read_as_the_dialect_says(row, dialect, text):
    with pytest.raises(BadRequestError, match=r"line 2: .*--dialect"):
        read("id\ttext\n" + row)
    assert texts("id\ttext\n" + row, dialect=Dialect(dialect))[0] == text


@pytest.mark.parametrize("quoting", [csv.QUOTE_MINIMAL, csv.QUOTE_ALL])
def test_backslashes_that_cannot_be_escapes_are_text(quoting):
    cells = [
        "C:\\temp\\new",
        "C:\\data\\",
        "\\\\server\\share",
        r"^\d+$",
        json.dumps({"a": 'say "hi"\\\n'}),
        'a\\"b\\"c',
    ]
    assert texts(written(cells, quoting=quoting)) == cells


@pytest.mark.parametrize("delimiter", ",;\t")
def test_a_file_without_a_header_takes_the_users_columns(delimiter):
    content = CSV.partition("\n")[2].replace(",", delimiter)
    assert read(content, columns=("id", "name")) == (STORED, [])
    with pytest.raises(BadRequestError, match=r"line 1: .*only \d of 3 cells"):
        read(content, columns=("id", "name", "town"))


@pytest.mark.parametrize("name", ["имя", "上名前"])
def test_utf_16_without_a_mark_must_be_named_if_it_begins_in_another_script(name):
    content = f"{name},id\r\nx,1\r\n".encode("utf-16-le")
    for encoding in (None, "utf-16"):
        with pytest.raises(BadRequestError, match=r"--encoding.*utf-16-le"):
            read(content, encoding=encoding)
    assert read(content, encoding="utf-16-le") == ({"1": f'{{"{name}": "x", "id": "1"}}'}, [])


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (CSV + "3,Lee, Bo\n", "line 4: the row has 3 cells, but the header has 2. Put quotes"),
        ("id,name,note\n1,Lee, Bo,\n2,Al,\n", "line 2: the row has 4 cells"),
        ("id,name\n1,Al,\n2,Lee, Bo,\n", "line 3: the row has 4 cells"),
        (CSV + ",Al\n", "line 4: the key column 'id' is empty: fill it in"),
        ("id,name,\n1,Lee, Bo\n", "line 2: column 3 has data, but no name"),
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
        (JSONL + "\ufeff" + JSONL, r"line 3: a JSON object is needed, found '\\ufeff"),
        ("1,tea\n2,milk\n", "no header, name its columns with --columns"),
        ('id,a\n1,"say \\"hi\\""\n', "line 2: .*--dialect backslash"),
        ('id\ta\n1\t"Big" deal\n', "line 2: .*--dialect plain"),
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
        assert read(f"[{row},\n{row}]") == ({"1": row}, [])


@pytest.mark.parametrize("kind", ["csv", "json"])
@pytest.mark.slow
def test_the_check_does_not_keep_the_file_or_its_keys_in_memory(kind: str) -> None:
    keys = [f"{number:01000}" for number in range(5000)]
    content = "id\n" + "\n".join(keys) if kind == "csv" else json.dumps([{"id": key} for key in keys])
    source = SourceFile(io.BytesIO(content.encode()), Path("a"))
    doubts = Doubts([], print)
    rows = Table(source, "id", Layout()).rows(doubts) if kind == "csv" else lines.read_rows(source, "id", doubts)
    tracemalloc.start()
    try:
        assert check(rows, doubts, print) == len(keys)
        assert tracemalloc.get_traced_memory()[1] < len(content) / 4
    finally:
        tracemalloc.stop()
