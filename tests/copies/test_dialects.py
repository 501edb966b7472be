"""What databases have written is read with the values that they had, or is refused with the cause."""

import json
from pathlib import Path

import pytest

from dynafast import BadRequestError
from dynafast.copies.formats.records import Dialect
from tests.copies.texts import read, texts

FILES = Path(__file__).with_name("dialects")
COLUMNS = ("id", "text", "more")
CELLS = [
    "René",
    None,
    "",
    'say "hi"',
    "a,b",
    "a\tb",
    "Dear Ann,\r\nthanks",
    "line\nbreak",
    "\\\\files\\share\\a.txt",
    "C:\\data\\",
    "C:\\a, b\\",
    "\\N",
    "NULL",
    " padded ",
    '"',
    'a\\"b',
    "a|b",
    "return\r",
    "a\b\f\v\x1az",
    "C:\\temp\\new",
    '{"a": "x\\ny"}',
    '""',
    "a\\\nb",
    "a\0b",
]
WITHOUT_NUL = CELLS[:-1]
# Spark trims each text before it writes it. Its text \N cannot be told from MySQL's null, unless it is in quotes.
TRIMMED = [cell and cell.strip(" \r") for cell in CELLS]
SPARK = [None if cell == "\\N" else cell for cell in TRIMMED]


def without_nulls(cells):
    return [cell or "" for cell in cells]


def cells_of(name, **layout):
    content = (FILES / name).read_bytes()
    if b"more" not in content:
        layout["columns"] = COLUMNS
    rows = [json.loads(value) for value in read(content, name=name, **layout)[0].values()]
    assert [row["text"] for row in rows] == [row["more"] for row in rows]
    return [row["text"] for row in rows]


@pytest.mark.parametrize(
    ("name", "dialect", "cells"),
    [
        ("postgres.csv", "postgres", WITHOUT_NUL),
        ("postgres.csv", "standard", WITHOUT_NUL),
        ("postgres-force.csv", "postgres", WITHOUT_NUL),
        ("postgres.txt", "dump", WITHOUT_NUL),
        ("psql.csv", "standard", without_nulls(WITHOUT_NUL)),
        ("sqlite3.csv", "postgres", WITHOUT_NUL),
        ("mysql.txt", "dump", CELLS),
        ("mysql-crlf.txt", "dump", CELLS),
        ("mysql-commas.csv", "dump", CELLS),
        ("mysql-enclosed.csv", "backslash", CELLS),
        ("mysql-optionally.csv", "backslash", CELLS),
        ("mysql-crlf.csv", "backslash", CELLS),
        ("spark.csv", "backslash", SPARK),
        ("spark.tsv", "backslash", SPARK),
        ("spark-all.csv", "backslash", without_nulls(TRIMMED)),
    ],
)
def test_a_file_needs_its_dialect_and_then_has_the_writers_values(name, dialect, cells):
    assert cells_of(name, dialect=Dialect(dialect)) == cells
    with pytest.raises(BadRequestError, match=r"line \d+: .*--dialect"):
        cells_of(name)


def test_what_sqlite3_prints_for_programs_needs_no_option():
    assert cells_of("sqlite3.json") == WITHOUT_NUL
    assert cells_of("sqlite3-list.txt") == ["René", "", "a,b"]


@pytest.mark.parametrize("name", ["psql-aligned", "sqlite3-box", "sqlite3-column", "sqlite3-markdown", "sqlite3-table"])
def test_a_table_that_is_drawn_for_people_is_refused(name):
    with pytest.raises(BadRequestError, match="drawn for people"):
        cells_of(f"{name}.txt", accept=["spaces", "short-rows"])


def test_the_count_that_psql_prints_is_no_row():
    for content in (FILES / "psql-unaligned.txt").read_bytes(), "id\n7\n(1 row)\n":
        with pytest.raises(BadRequestError, match="psql's count of rows"):
            read(content)


def test_dashes_and_counts_may_be_data():
    assert texts("Title\n-----\n\nid,text\n---,---\n(1 row),a\n") == ["---", "a"]


@pytest.mark.parametrize(
    ("rows", "dialect", "cells"),
    [
        ("1,\n2,a\n", None, ["", "a"]),
        ("1,\n2,a\n", "standard", ["", "a"]),
        ("1,\n2,a\n", "postgres", [None, "a"]),
        ('1,\n,\n2,""\n1,\n', None, [None, ""]),
    ],
)
def test_an_empty_cell_is_null_only_where_empty_text_is_in_quotes(rows, dialect, cells):
    assert texts("id,text\n" + rows, dialect=dialect and Dialect(dialect)) == cells


@pytest.mark.parametrize(
    "content", ['id,text,more\n1,C:\\data,"C:\\\\a, b"\n', 'id,text\n1,"a\\0b"\n', 'id|text\n1|"Heroes"\n']
)
def test_a_row_that_only_one_cell_makes_ambiguous_is_refused(content):
    with pytest.raises(BadRequestError, match=r"line 2: .*--dialect"):
        read(content)


def test_escapes_outside_of_quotes_are_not_taken_for_text():
    with pytest.raises(BadRequestError, match=r"line 4: .*--dialect dump"):
        cells_of("mysql-commas.csv", dialect=Dialect.BACKSLASH)
