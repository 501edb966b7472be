"""The directory that Amazon's export of a table to S3 makes: gzipped DynamoDB JSON, and manifests that list it.

``AWSDynamoDB/ID/`` holds ``data/``, `FILES` with a line for each data file, and `SUMMARY`, which is written last.
Amazon's export says nothing about the table's key. Ours adds `DESCRIPTION`.

The export of AWS Data Pipeline is a directory too. It has `PIPELINE_MANIFEST`, and the files that this lists.
"""

import gzip
import hashlib
import json
import re
import secrets
import shutil
import time
from base64 import b64encode
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple

from dynafast.copies.backups.directory import sync_directory, sync_file
from dynafast.copies.formats.extent import OBJECT_LIMIT
from dynafast.copies.formats.objects import read_objects
from dynafast.copies.formats.rows import excerpt, name_list
from dynafast.copies.formats.source import SourceFile
from dynafast.copies.formats.table import Layout
from dynafast.errors import BadRequestError
from dynafast.system.files import private

SUMMARY, FILES, STARTED = "manifest-summary.json", "manifest-files.json", "_started"
DESCRIPTION = "table-description.json"
PIPELINE_MANIFEST = "manifest"
FORMAT = "DYNAMODB_JSON"
FILE_SIZE = 256 * 1024 * 1024  # of a data file, before compression

_is_data = re.compile(r"[^._].*\.(json|jsonl|ndjson)(\.gz)?", re.IGNORECASE).fullmatch
# Amazon gives each data file a random name of 26 letters and digits in base 32.
_is_amazons = re.compile(r"[a-z2-7]{26}\.json(\.gz)?").fullmatch
_is_md5 = re.compile(r"[A-Za-z0-9+/]{22}==").fullmatch


class TableFiles(NamedTuple):
    """What the user has asked to load into the table *name*, and how.

    Attributes:
        saved_name: the table's name in files that can have several.
        layout: that of the file, if the user says that it is CSV.
    """

    path: Path
    name: str
    description: Path | None
    encoding: str | None
    as_new: bool
    saved_name: str
    layout: Layout | None


class DataFile(NamedTuple):
    """A file of items, and how many its manifest says that it has."""

    path: Path
    items_count: int | None = None


class FileListing(NamedTuple):
    """The files to import.

    Attributes:
        description: the file that describes their table, which only an export of dynafast has.
        lacks_manifest: whether they come from an export to S3, but nothing says whether they are all of it.
    """

    files: list[DataFile]
    description: Path | None = None
    lacks_manifest: bool = False


@contextmanager
def opened(path: Path, encoding: str | None = None) -> Iterator[SourceFile]:
    """Open one of several files. Errors about its content get its name."""
    with path.open("rb") as file:
        try:
            yield SourceFile(file, path, encoding)
        except BadRequestError as error:
            raise BadRequestError(f"{str(path)!r}, {error}") from error


def objects_in(path: Path, encoding: str | None = None) -> list[dict[str, Any]]:
    """Return the JSON objects of a manifest or a description."""
    with opened(path, encoding) as source:
        return all_objects(source)


def all_objects(source: SourceFile) -> list[dict[str, Any]]:
    """Return the JSON objects of a file. Together they may be as large as one object."""
    objects = []
    size = 0
    for one in read_objects(source, OBJECT_LIMIT):
        size += OBJECT_LIMIT.estimate(one.text)
        if size > OBJECT_LIMIT.size:
            raise BadRequestError(
                f"line {one.line}: the file is too large for a manifest or a description. The limit is {OBJECT_LIMIT}:"
                " name the right file"
            )
        objects.append(one.fields)
    return objects


def is_directory(path: Path) -> bool:
    """Whether a path stands for a directory of files: it is one, or the manifest of one."""
    return path.is_dir() or path.name in (SUMMARY, FILES) or _is_pipeline_manifest(path)


def _is_pipeline_manifest(path: Path) -> bool:
    if path.name != PIPELINE_MANIFEST or not path.is_file():
        return False
    with path.open("rb") as file:
        return b'"DynamoDB-export"' in file.read(100)


def list_files(path: Path) -> FileListing:
    """Return the files that a path stands for. An export may lie at any depth. Raises BadRequestError."""
    if not is_directory(path):
        return FileListing([DataFile(path)])
    if not path.is_dir():
        return _list_export(path.parent)
    marks = [found for name in (SUMMARY, FILES, STARTED) for found in path.rglob(name)]
    exports = sorted(
        {found.parent for found in (*marks, *filter(_is_pipeline_manifest, path.rglob(PIPELINE_MANIFEST)))}
    )
    if len(exports) > 1:
        raise BadRequestError(f"there are several exports, {name_list([one.name for one in exports])}: name one")
    if exports:
        return _list_export(exports[0])
    found = sorted((file for file in path.rglob("*") if _is_data(file.name) and file.is_file()), key=_natural_order)
    if not found:
        raise BadRequestError(f"{str(path)!r} has no manifest, and no .json or .json.gz files: name a file in it")
    files = [DataFile(file) for file in found if file.name != DESCRIPTION]
    description = next((file for file in found if file.name == DESCRIPTION), None)
    is_export = any(_is_amazons(file.name) or file.resolve().match("AWSDynamoDB/*/data/*") for file in found)
    return FileListing(files, description, lacks_manifest=is_export)


def _natural_order(path: Path) -> str:
    """Put page-9 before page-10."""
    return re.sub(r"\d+", lambda digits: digits[0].zfill(20), str(path))


def _list_export(directory: Path) -> FileListing:
    if _is_pipeline_manifest(manifest := directory / PIPELINE_MANIFEST):
        entries = objects_in(manifest)[0].get("entries")
        if not isinstance(entries, list) or not all(isinstance(entry, dict) for entry in entries):
            raise BadRequestError("the manifest of this Data Pipeline export lists no files. Download it again")
        urls = (str(entry.get("url")) for entry in entries)
        return FileListing([_listed_file(directory, {"dataFileS3Key": url}, "Download it again") for url in urls])
    remedy = f"Download it again, or import only what there is by naming {str(directory / 'data')!r}"
    remedy += " with --accept incomplete"
    for name in (SUMMARY, FILES):
        if not (directory / name).is_file():
            raise BadRequestError(f"the export is unfinished or incomplete: it lacks {name}. {remedy}")
    summary = next(iter(objects_in(directory / SUMMARY)), {})
    if summary.get("exportType") == "INCREMENTAL_EXPORT":
        raise BadRequestError("this is an incremental export, which lists changes: import a full export")
    if (kind := summary.get("outputFormat", FORMAT)) != FORMAT:
        raise BadRequestError(f"the export has the format {excerpt(str(kind))}: export the table again as {FORMAT}")
    files = [_listed_file(directory, entry, remedy) for entry in objects_in(directory / FILES)]
    counts = [file.items_count for file in files]
    if None not in counts and summary.get("itemCount", total := sum(filter(None, counts))) != total:
        raise BadRequestError(f"{FILES} lists {total:,} items, and {SUMMARY} {summary['itemCount']}. {remedy}")
    return FileListing(files, description if (description := directory / DESCRIPTION).is_file() else None)


def _listed_file(directory: Path, entry: dict[str, Any], remedy: str) -> DataFile:
    """Find the file of a manifest's entry. Only its last name counts, so a manifest cannot lead elsewhere."""
    name, count, md5 = entry.get("dataFileS3Key"), entry.get("itemCount"), entry.get("md5Checksum")
    if not isinstance(name, str) or not isinstance(count, int | None):
        raise BadRequestError(f"{FILES} has an entry without a valid dataFileS3Key or itemCount. {remedy}")
    name = name.rpartition("/")[2]
    places = (parent / one for parent in (directory / "data", directory) for one in (name, name.removesuffix(".gz")))
    path = next(filter(Path.is_file, places), None)
    if path is None:
        raise BadRequestError(f"the export lacks the data file {excerpt(name)}. {remedy}")
    with path.open("rb") as file:
        is_packed = file.read(2) == b"\x1f\x8b"  # browsers unpack downloads
    if is_packed and isinstance(md5, str) and _is_md5(md5) and b64encode(_md5(path)).decode() != md5:
        raise BadRequestError(
            f"{str(path)!r} is truncated or changed: its checksum differs from the manifest. {remedy}"
        )
    return DataFile(path, count)


def _md5(path: Path) -> bytes:
    with path.open("rb") as file:
        return hashlib.file_digest(file, lambda: hashlib.md5(usedforsecurity=False)).digest()


def _now() -> str:
    return datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


class ExportWriter:
    """Writes an export below *root*.

    Attributes:
        count: the items so far.
    """

    def __init__(self, root: Path) -> None:
        self.count = 0
        self._id = f"{time.time_ns() // 1_000_000:014}-{secrets.token_hex(4)}"
        self._root, self._directory = root, root / "AWSDynamoDB" / self._id
        self._began = _now()
        self._counts: dict[Path, int] = {}
        self._size = self._file_size = 0
        self._directory.mkdir(0o700, parents=True)
        (self._directory / "data").mkdir()
        _write(self._directory / STARTED, b"")
        self._open_file()

    def _open_file(self) -> None:
        self._path = self._directory / "data" / f"{len(self._counts):06}.json.gz"
        self._counts[self._path] = self._file_size = 0
        self._packed = open(self._path, "xb", opener=private)  # noqa: SIM115 - `_close_file` closes it
        self._file = gzip.GzipFile(mode="wb", compresslevel=6, fileobj=self._packed)

    def _close_file(self) -> None:
        with self._packed:
            self._file.close()
            sync_file(self._packed)

    def write(self, items: Sequence[bytes]) -> None:
        """Add items, given as JSON."""
        if self._file_size >= FILE_SIZE and items:
            self._close_file()
            self._open_file()
        written = self._file.write(b"".join(b'{"Item":%s}\n' % item for item in items))
        self._size, self._file_size = self._size + written, self._file_size + written
        self._counts[self._path] += len(items)
        self.count += len(items)

    def finish(self, described: dict[str, Any]) -> int:
        """Write the manifests, and *described* as the description. Return the size of the data files."""
        self._close_file()
        entries = []
        for path, count in self._counts.items():
            md5, key = _md5(path), path.relative_to(self._root).as_posix()
            entries.append(
                {"itemCount": count, "md5Checksum": b64encode(md5).decode(), "etag": md5.hex(), "dataFileS3Key": key}
            )
        table = described["Table"]
        summary = {
            "version": "2020-06-30",
            "exportArn": f"{table['TableArn']}/export/{self._id}",
            "startTime": self._began,
            "endTime": _now(),
            "tableArn": table["TableArn"],
            "tableId": table["TableId"],
            "exportTime": self._began,
            **dict.fromkeys(("s3Bucket", "s3Prefix", "s3SseAlgorithm", "s3SseKmsKeyId")),
            "manifestFilesS3Key": f"AWSDynamoDB/{self._id}/{FILES}",
            "billedSizeBytes": self._size,
            "itemCount": self.count,
            "outputFormat": FORMAT,
            "exportType": "FULL_EXPORT",
        }
        for name, objects in ((DESCRIPTION, [described]), (FILES, entries), (SUMMARY, [summary])):
            path = self._directory / name
            _write(path, "".join(f"{json.dumps(one)}\n" for one in objects).encode())
            if name != DESCRIPTION:
                _write(path.with_suffix(".md5"), b64encode(_md5(path)))
        for directory in (self._directory / "data", self._directory, self._directory.parent, self._root):
            sync_directory(directory)
        return sum(path.stat().st_size for path in self._counts)

    def discard(self) -> None:
        """Remove what has been written, so that the export can be run again."""
        with suppress(OSError), self._packed:
            self._file.close()
        shutil.rmtree(self._directory, ignore_errors=True)
        with suppress(OSError):
            self._directory.parent.rmdir()


def _write(path: Path, data: bytes) -> None:
    with open(path, "xb", opener=private) as file:
        file.write(data)
        sync_file(file)
