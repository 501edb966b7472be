"""The file of an export: what is written is read again, and corruption costs only what is corrupt."""

import io

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynafast._ext.states import StatePage
from dynafast.copies.archive import MAGIC, ArchiveReader
from dynafast.copies.backups.files import Summary, Writer
from dynafast.copies.blocks import write_block
from dynafast.errors import ExportFileError

HEADER = Summary(0, b"id", None, "00ff" * 8, b"user:", 1_700_000_000_000, b"first cursor")
U64 = st.integers(0, 2**64 - 1)
VALUES = st.lists(st.tuples(U64, st.binary(), U64), min_size=1, max_size=3)
ROWS = st.tuples(st.binary().map(b"user:".__add__), st.just(0), st.just(0), st.just(0), VALUES)
PAGES = st.lists(st.lists(ROWS, min_size=1, max_size=4).map(lambda rows: StatePage.of_rows(rows).rows()))


def written(pages, *, whole=True):
    file = io.BytesIO()
    writer = Writer(file, MAGIC)
    writer.note(HEADER)
    for number, rows in enumerate(pages):
        writer.write(StatePage.of_rows(rows))
        writer.note(HEADER._replace(cursor=b"cursor %d" % number))
    if whole:
        writer.finish(HEADER._replace(number=1, cursor=None))
    return file.getvalue()


def read(data):
    reader = ArchiveReader(io.BytesIO(data))
    return reader, [page.rows() for page in reader.pages() if page]


@given(PAGES)
def test_an_export_is_read_as_it_was_written(pages):
    reader, found = read(written(pages))
    assert (reader.header, found) == (HEADER, pages)
    assert (reader.complete, reader.corrupt, reader.has_gaps) == (True, 0, False)


@given(PAGES.filter(bool), st.data())
def test_a_corrupt_byte_is_noticed_and_costs_at_most_one_page(pages, data):
    good = written(pages)
    at = data.draw(st.integers(len(written([], whole=False)), len(good) - 9))
    reader, found = read(good[:at] + bytes([good[at] ^ 1]) + good[at + 1 :])
    assert len(found) >= len(pages) - 1
    assert all(page in pages for page in found)
    assert reader.corrupt + (not reader.complete) == 1


@given(PAGES.filter(bool), st.data())
def test_an_interrupted_export_has_the_cursor_of_its_last_whole_summary(pages, data):
    whole = written(pages, whole=False)
    cut = data.draw(st.integers(len(written(pages[:-1], whole=False)), len(whole) - 1))
    reader, found = read(whole[:cut])
    assert found in (pages[:-1], pages)
    assert reader.summary.cursor == (b"cursor %d" % (len(pages) - 2) if len(pages) > 1 else HEADER.cursor)
    assert (reader.complete, reader.corrupt) == (False, 0)


@given(PAGES)
def test_a_corrupt_beginning_costs_nothing_but_the_origin(pages):
    data = bytearray(written(pages))
    data[len(MAGIC) + 25] ^= 1
    reader, found = read(data)
    assert (reader.header, found, reader.complete, reader.corrupt) == (None, pages, True, 1)


def test_blocks_that_are_cut_out_are_missed():
    pages = [[(key, 0, 0, 0, [(1, b"value", 0)])] for key in (b"one", b"two")]
    reader, found = read(written([], whole=False) + written(pages)[len(written(pages[:1], whole=False)) :])
    assert (found, reader.complete, reader.corrupt) == (pages[1:], True, 1)


@pytest.mark.parametrize(
    ("data", "cause"), [(b"", "not a"), (b"key,value\n", "not a"), (b"dynafast export 3\n", "later release")]
)
def test_other_files_are_refused(data, cause):
    with pytest.raises(ExportFileError, match=cause):
        read(data)


@pytest.mark.parametrize(
    "item",
    [
        7,
        {"number": 1},
        [[], 7],
        [[[b"key"]], None],
        [[["key", [[1, 1, 1, b"", b"value", 0]], None]], None],
        [[[b"key", [], None]], None],
        [[[b"key", [[1, 1, 1, b"", "text", 0]], None]], None],
        [[[b"key", [[1, 1, 1, b"", None, 0]], None]], None],
        [[[b"key", [[1, 1, 1, b"", b"value", -1]], None]], None],
        [[[b"key", [[1, 1, 1, b"", b"value", 0]], -1]], None],
    ],
)
def test_a_malformed_block_of_format_1_with_a_right_checksum_counts_as_corrupt(item):
    file = io.BytesIO()
    file.write(b"dynafast export 1\n")
    for one in {"cluster": "no hex", "prefix": b"", "time_ms": 1}, item, [[], None]:
        write_block(file, one)
    reader, found = read(file.getvalue())
    assert (reader.header, found, reader.complete, reader.corrupt) == (None, [], True, 1)
