"""The limits of imported files end the work at once, and lie above what users bring."""

import io
import json
import subprocess
import sys
from collections import deque
from pathlib import Path

import pytest

from dynafast import BadRequestError
from dynafast.copies.formats import lines, objects
from dynafast.copies.formats.doubts import Doubt, Doubts
from dynafast.copies.formats.extent import NESTING_MAX, OBJECT_LIMIT, Extent, Limit
from dynafast.copies.formats.records import CELL_OVERHEAD, COLUMNS_MAX, ROW_MAX
from dynafast.copies.formats.source import SourceFile
from dynafast.copies.formats.table import Layout, Table
from dynafast.copies.formats.typed import TypedReader
from dynafast.protocol.limits import VALUE_MAX, VERSIONS_MAX_COUNT
from tests.sources import ROOT

NONE = Doubts([], print)


def source(text):
    return SourceFile(io.BytesIO(text.encode()), Path("a"))


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux caps the memory of a process")
@pytest.mark.parametrize(
    ("reader", "mib", "start", "piece", "refusal"),
    [
        pytest.param("export", 32, '{"users":[', '{"id":1,"name":"ada"},', "too large", id="wrapped rows"),
        pytest.param("export", 512, '{"key":"', "x", "too large", id="line of an export"),
        pytest.param("json", 32, '{"id":[', "[],", "too large", id="small elements"),
        pytest.param("json", 96, '{"id":"', 'a long text \\" ', "too large", id="open string"),
        pytest.param("json", 96, '{"id":', " \n", "too large", id="white space"),
        pytest.param("json", 16, '{"id":', '[{"a":', "nested more than", id="nesting"),
        pytest.param("typed", 48, '{"Items":[{"a":{"L":[', '{"N":"1"},', "too large", id="item"),
        pytest.param("typed", 192, 'a\x03{"s":"1"}', "\x02", "too large", id="line of Data Pipeline"),
        pytest.param("description", 256, "", '{"a":[{},{},{},{},{},{},{},{}]}\n', "for a manifest", id="description"),
        pytest.param("csv", 192, "id", ",;\t|", "too large", id="header"),
        pytest.param("csv", 96, "id,a\n1", ",ab", "too large", id="cells"),
        pytest.param("csv", 256, 'id,a\n1,"', "a line of text\n", "too large", id="open quote"),
        pytest.param("csv", 16, "", "id" + "," * COLUMNS_MAX + "\n", "the limit is 65,536", id="columns"),
    ],
)
def test_a_file_without_an_end_is_refused_under_caps_on_memory_and_time(reader, mib, start, piece, refusal):
    words = [sys.executable, "-m", "tests.copies.endless", reader, str(mib), start, piece]
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, check=False)
    assert refusal in done.stdout, done.stderr


def test_nesting_has_one_limit_in_every_format():
    def nested(levels):
        return "[" * levels + "]" * levels

    assert list(lines.read_rows(source(f'{{"id": 1, "a": {nested(NESTING_MAX - 1)}}}'), "id", NONE))
    too_deep = nested(NESTING_MAX + 1)
    reader = TypedReader("things", NONE)
    for rows in (
        lines.read_rows(source(f'{{"id": 1, "a": {nested(NESTING_MAX)}}}'), "id", NONE),
        reader.items(source(f'a\x03{{"l":{too_deep}}}')),
        reader.csv_items(source(f"id (S),a (L)\n1,{too_deep}\n"), "id", {}, None),
    ):
        with pytest.raises(BadRequestError, match="nested more than 256 levels"):
            list(rows)


def test_an_object_has_the_same_size_wherever_it_is_cut():
    text = r'{"a\\": [1, "]}\",:", {}], "b": "\\\"{"}'
    size = len(text) + 10 * 8
    for cut in range(1, len(text)):
        extent = Extent(Limit(size, 10), 1)
        assert [extent.feed(text[:cut]), extent.feed(text[cut:] + "{[")] == [False, True]
        extent = Extent(Limit(size - 1, 10), 1)
        extent.feed(text[:cut])
        with pytest.raises(BadRequestError, match="too large"):
            extent.feed(text[cut:])


@pytest.mark.slow
def test_the_largest_value_fits_in_every_format():
    records = [{"id": 1, "name": "ada"}] * (VALUE_MAX // 26 - 1)
    (row,) = lines.read_rows(source(json.dumps({"id": 1, "all": records}, indent=4)), "id", NONE)
    assert len(row.versions[0].value) == pytest.approx(VALUE_MAX, abs=100)
    cell = "0.12345," * (VALUE_MAX // 8 - 3)
    (row,) = Table(source(f'id,a\n1,"{cell}"\n'), "id", Layout()).rows(NONE)
    assert json.loads(row.versions[0].value)["a"] == cell
    siblings = [{"value": "\0" * objects.CHUNK_SIZE, "expires": 4e9}] * VERSIONS_MAX_COUNT
    (row,) = lines.read_rows(source(json.dumps({"key": "k", "values": siblings})), None, NONE)
    assert len(row.versions) == VERSIONS_MAX_COUNT


def test_empty_columns_cost_nothing_in_a_row_that_lacks_them():
    def lines_run(columns, rows):
        count = 0

        def trace(_frame, _event, _argument):
            nonlocal count
            count += 1
            return trace

        table = Table(source("id,v" + "," * columns + "\n" + "1,a\n" * rows), "id", Layout())
        before = sys.gettrace()
        sys.settrace(trace)
        try:
            deque(table.rows(Doubts(Doubt, print)), maxlen=0)
        finally:
            sys.settrace(before)
        return count

    assert lines_run(3000, 3000) < 11 * lines_run(300, 300)


def test_the_manual_states_each_limit():
    page = (ROOT / "docs/reference/limits.md").read_text().partition("## Imported files")[2].partition("\n## ")[0]
    for size in (ROW_MAX, OBJECT_LIMIT.size, lines.EXPORT_LINE_LIMIT.size):
        assert f"{size:,}" in page
    for number in (COLUMNS_MAX, NESTING_MAX, CELL_OVERHEAD, OBJECT_LIMIT.overhead, lines.EXPORT_LINE_LIMIT.overhead):
        assert f" {number:,} " in page
