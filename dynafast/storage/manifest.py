"""Removes an SST file from a closed database, as RocksDB's ``ldb unsafe_remove_sst_file`` does; rocksdict cannot.

The manifest is a log of version edits. An edit is a sequence of fields, each a varint tag and its values. This module
finds the edit that added the file, and appends one that deletes it.
"""

import os
from collections.abc import Iterator
from pathlib import Path

from dynafast.errors import StoreError
from dynafast.storage.logs import framed, records
from dynafast.system.files import private

_DELETED_FILE, _NEW_FILE, _FAMILY = 6, 103, 200
_SAFE_TO_IGNORE = 1 << 13  # tags with this bit are followed by one string
_END_OF_FILE = 1  # ends the optional fields of a new file
# Tag -> its values: v is a varint, s a string behind its length. See db/version_edit.cc in RocksDB 9.8.
_FIELDS = {1: "s", 2: "v", 3: "v", 4: "v", 5: "vs", 6: "vv", 9: "v", 10: "v", 103: "vvvssvv"}
_FIELDS |= {200: "v", 201: "s", 202: "", 203: "v", 300: "v", 400: "vvvss", 401: "vvv"}
_OPEN_ENDED = {103: _END_OF_FILE, 400: 0, 401: 0}  # tag -> the tag that ends its optional fields, which are strings


def remove_table(directory: Path, name: str) -> None:
    """Atomically remove the SST file *name* from the manifest. RocksDB deletes the file when it opens the database.

    Older values that the file has overwritten or deleted become visible again, unless newer files cover them.

    Raises:
        StoreError: the manifest cannot be read, understood or written. It is unchanged.
    """
    number = int(name.removesuffix(".sst"))
    try:
        manifest = directory / (directory / "CURRENT").read_text().strip()
        content = manifest.read_bytes()
        place = _locate(content, number)
        if place is None:
            return
        family, level = place
        edit = b"".join(map(_varint, (_DELETED_FILE, level, number, _FAMILY, family)))
        temporary = directory / f"{number:06}.dbtmp"  # RocksDB deletes a leftover with this suffix
        with open(temporary, "wb", opener=private) as file:
            file.write(content + framed(edit, len(content)))
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(manifest)
    except (OSError, LookupError) as error:
        raise StoreError(f"cannot remove {name} from the manifest in {directory}: {error!r}") from error


def _locate(manifest: bytes, number: int) -> tuple[int, int] | None:
    """Return column family id and level of the SST file *number*; None if it is not live."""
    place = None
    for edit in records(manifest):
        fields = list(_fields(edit))
        family = next((values[0] for tag, values in fields if tag == _FAMILY), 0)
        for tag, values in fields:  # a move to another level deletes the file first
            if tag in (_DELETED_FILE, _NEW_FILE) and values[1] == number:
                place = (family, values[0]) if tag == _NEW_FILE else None
    return place


def _fields(edit: bytes) -> Iterator[tuple[int, list[int]]]:
    """Yield each tag of an edit with its values; the length stands for a string. Raises LookupError."""
    at = 0

    def read(kind: str) -> int:
        nonlocal at
        value = shift = 0
        while True:
            value |= (edit[at] & 0x7F) << shift
            at, shift = at + 1, shift + 7
            if edit[at - 1] < 0x80:
                at += value if kind == "s" else 0
                return value

    while at < len(edit):
        tag = read("v")
        yield tag, [read(kind) for kind in ("s" if tag & _SAFE_TO_IGNORE else _FIELDS[tag])]
        while tag in _OPEN_ENDED and read("v") != _OPEN_ENDED[tag]:
            read("s")


def _varint(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + _varint(number >> 7)
