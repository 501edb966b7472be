"""Reads and changes the manifest of a closed database, which rocksdict cannot.

The manifest is a log of version edits. An edit is a sequence of fields, each a varint tag and its values.
"""

import os
from collections.abc import Collection, Iterator
from pathlib import Path

from dynafast.errors import StoreError
from dynafast.storage.logs import framed, last_blocks, records
from dynafast.system.files import private

_DELETED_FILE, _NEW_FILE, _FAMILY = 6, 103, 200
_LOG_NUMBER = 2
_OLDEST_LOG = 10
_LAST_SEQUENCE = 4
# A manifest can have a gigabyte. The WALs that are still needed belong to its last few flushes.
_RECENT_BLOCKS = 32
_SAFE_TO_IGNORE = 1 << 13  # tags with this bit are followed by one string
_END_OF_FILE = 1  # ends the optional fields of a new file
# Tag -> its values: v is a varint, s a string behind its length. See db/version_edit.cc in RocksDB 9.8.
_FIELDS = {1: "s", 2: "v", 3: "v", 4: "v", 5: "vs", 6: "vv", 9: "v", 10: "v", 103: "vvvssvv"}
_FIELDS |= {200: "v", 201: "s", 202: "", 203: "v", 300: "v", 400: "vvvss", 401: "vvv"}
_OPEN_ENDED = {103: _END_OF_FILE, 400: 0, 401: 0}  # tag -> the tag that ends its optional fields, which are strings


def missing_logs(directory: Path, present: Collection[int]) -> list[int]:
    """Return the numbers of the WALs that the manifest needs, and that are not *present*.

    A new memtable starts a new WAL. The manifest records that WAL only once the old memtable is in an SST file.

    Raises:
        StoreError: the manifest cannot be read or understood.
    """
    try:
        manifest = _current(directory)
        manifest_number = int(manifest.name.removeprefix("MANIFEST-"))
        named = _needed_logs(last_blocks(manifest, _RECENT_BLOCKS))
    except (OSError, LookupError, ValueError) as error:
        raise StoreError(f"cannot read the manifest in {directory}: {error!r}") from error

    def is_present(number: int) -> bool:
        if number > manifest_number:
            return number in present
        # An opening creates a WAL, and then a manifest. But it records only the number after the last WAL that it has
        # replayed. That old WAL counts too: it is deleted only once the new one would survive a power cut.
        return any(number - 1 <= log < manifest_number for log in present)

    return [number for number in named if not is_present(number)]


def _needed_logs(manifest: bytes) -> list[int]:
    """Return the numbers of WALs in a manifest, without those whose writes are all in SST files."""
    named: set[int] = set()
    # A new database records 0 before it has a WAL.
    oldest = 1
    for edit in records(manifest):
        for tag, values in _fields(edit):
            if tag == _LOG_NUMBER:
                named.add(values[0])
            elif tag == _OLDEST_LOG:
                oldest = max(oldest, values[0])
            elif tag == _LAST_SEQUENCE:
                # Only lists of files follow, which are slow to parse.
                break
    return sorted(number for number in named if number >= oldest)


def _current(directory: Path) -> Path:
    return directory / (directory / "CURRENT").read_text().strip()


def remove_table(directory: Path, name: str) -> None:
    """Atomically remove the SST file *name* from the manifest, as RocksDB's ``ldb unsafe_remove_sst_file`` does.

    This appends an edit that deletes the file. RocksDB deletes the file itself when it opens the database.
    Older values that the file has overwritten or deleted become visible again, unless newer files cover them.

    Raises:
        StoreError: the manifest cannot be read, understood or written. It is unchanged.
    """
    number = int(name.removesuffix(".sst"))
    try:
        manifest = _current(directory)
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
