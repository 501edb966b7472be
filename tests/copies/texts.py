"""Reads text files as an import does."""

import io
import json
from pathlib import Path

from dynafast.copies.formats import lines
from dynafast.copies.formats.doubts import Doubt, Doubts
from dynafast.copies.formats.rows import check
from dynafast.copies.formats.source import SourceFile
from dynafast.copies.formats.table import Layout, Table


def read(content, *, key="id", name="a", encoding=None, accept=(), **layout):
    """Check and then read a file, like the command. Return the values by key, and the warnings."""
    source = SourceFile(io.BytesIO(content.encode() if isinstance(content, str) else content), Path(name), encoding)
    is_json = key is None or source.detect_format() in ("json", "jsonl")
    table = None if is_json else Table(source, key, Layout(**layout))
    warnings = []
    doubts = Doubts(map(Doubt, accept), warnings.append)
    check(table.rows(doubts) if table else lines.read_rows(source, key, doubts), doubts, print)
    rows = table.rows(doubts) if table else lines.read_rows(source, key, doubts)
    return {row.key.decode(): row.versions[0].value.decode() for row in rows}, warnings


def texts(content, **options):
    """Return the column ``text`` of a file."""
    return [json.loads(value)["text"] for value in read(content, **options)[0].values()]
