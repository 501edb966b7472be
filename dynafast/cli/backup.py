"""``dynafast export`` and ``import``: save the records of a cluster in a file, and bring them back to any cluster.

Threads let both commands work on the file while they wait for the nodes, which would else be idle half the time.
"""

import fcntl
import io
import os
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO

import click

from dynafast import Client, DynafastError, GetResult, Version
from dynafast.cli import rows
from dynafast.cli.listing import prefix_option
from dynafast.cli.options import json_option, node_options, open_client
from dynafast.cli.output import JSON, count_text, print_json, print_text, progress, size_text
from dynafast.client.archive import MAGIC, ArchiveReader, ArchiveWriter, Header
from dynafast.client.calls import batches
from dynafast.errors import ExportFileError

Show = Callable[[int, float | None], None]
Page = list[tuple[bytes, GetResult]]

BATCHES_MAX = 4  # of an import, under way at once
FORMATS = {".jsonl": "jsonl", ".ndjson": "jsonl", ".csv": "csv"}  # by the end of a file's name
_file_argument = click.argument("file", type=click.Path(dir_okay=False, path_type=Path))


@click.command()
@_file_argument
@prefix_option
@click.option("--format", "kind", type=click.Choice(["dynafast", "jsonl"]), help="Default: by the name of FILE.")
@json_option
@node_options()
def export(*, file: Path, prefix: str, kind: str | None, as_json: bool, at: str, timeout: float) -> None:
    """Save all keys with their values in FILE, atomic keys too.

    Their contexts and times of expiry are saved too. The cluster goes on serving, and nodes may come and go. If the
    command is interrupted, run it again: it continues the file. With --format jsonl, or if the name of FILE ends with
    .jsonl, write a JSON object per line instead, for other programs. Such a file is not continued.
    """
    start = prefix.encode(errors="surrogateescape")
    kind = kind or FORMATS.get(file.suffix.lower())
    if kind == "csv":
        raise click.UsageError("CSV can be imported, but not exported: name a .jsonl file")
    write = _export_lines if kind == "jsonl" else _export_records
    with open_client(at, timeout) as client, progress("export") as show:
        try:
            count = write(client, file, start, show)
        except FileExistsError:
            raise ExportFileError(f"{file} exists: name another file, or delete this one") from None
        except OSError as error:
            raise ExportFileError(f"{file} cannot be written: {error.strerror or error}") from error
    size = file.stat().st_size
    if as_json:
        print_json({"keys": count, "bytes": size})
    else:
        click.echo(f"{file} has {count_text(count, 'key')}, {size_text(size)}")


def _export_lines(client: Client, file: Path, prefix: bytes, show: Show) -> int:
    total = None if prefix else _key_count(client.status())
    with file.open("x", encoding="utf-8") as lines:

        def write(page: Page, _cursor: bytes | None) -> None:
            lines.writelines(f"{rows.line_of(key, found)}\n" for key, found in page)

        return _write_pages(client.pages(prefix, atomic=True), write, show, count=0, total=total)


def _export_records(client: Client, file: Path, prefix: bytes, show: Show) -> int:
    status = client.status()
    header = Header(status["cluster"]["id"], prefix, time.time_ns() // 1_000_000)
    count, total, cursor = 0, None if prefix else _key_count(status), None
    with file.open("r+b" if file.exists() else "xb") as archive:
        try:
            fcntl.flock(archive, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise ExportFileError("another export is writing this file: wait for it, or name another file") from None
        writer = ArchiveWriter(archive)
        if archive.seek(0, os.SEEK_END):
            count, cursor = _go_on(archive, header)
        else:
            writer.begin(header)
        pages = client.pages(prefix, cursor=cursor, atomic=True)
        count = _write_pages(pages, writer.write, show, count=count, total=total)
        os.fsync(archive.fileno())
    return count


def _write_pages(
    pages: Iterable[tuple[Page, bytes | None]],
    write: Callable[[Page, bytes | None], None],
    show: Show,
    *,
    count: int,
    total: int | None,
) -> int:
    """Write each page while the nodes list the next. Return how many keys the file has, which had *count* before."""
    with ThreadPoolExecutor(1) as thread:
        writing: Future[None] | None = None
        for page, cursor in pages:
            if writing is not None:
                writing.result()
            writing = thread.submit(write, page, cursor)
            count += len(page)
            show(count, min(0.99, count / total) if total else None)
        if writing is not None:
            writing.result()
    return count


def _go_on(archive: BinaryIO, header: Header) -> tuple[int, bytes | None]:
    """Cut an interrupted export behind its last whole block; return how many keys it has, and the cursor there."""
    archive.seek(0)
    reader = ArchiveReader(archive)
    if reader.header is None:
        raise ExportFileError("the beginning of the file is damaged: name another file")
    if (reader.header.cluster, reader.header.prefix) != (header.cluster, header.prefix):
        raise ExportFileError("the file has an export of another cluster or prefix: name another file")
    count, cursor, end = 0, None, archive.tell()
    for page in reader.pages():
        if reader.damaged:
            break
        count, cursor, end = count + len(page), reader.cursor, archive.tell()
    if reader.complete and not reader.damaged:
        raise ExportFileError("the file has a complete export already: name another file")
    archive.seek(end)
    archive.truncate()
    return count, cursor


@click.command("import")
@_file_argument
@click.option("--format", "kind", type=click.Choice(["jsonl", "csv"]), help="Default: by the name of FILE.")
@click.option("--key", "field", metavar="FIELD", help="Of a .csv or .jsonl file with own data: the field with the key.")
@click.option("--as-new", is_flag=True, help="Bring back the exported state, also of keys changed or deleted since.")
@json_option
@node_options()
def import_(
    *, file: Path, kind: str | None, field: str | None, as_new: bool, as_json: bool, at: str, timeout: float
) -> None:
    """Load an export, or a .csv or .jsonl file.

    An export can go to any cluster. Keys that the cluster has, or has deleted, are left alone. In the cluster that the
    export comes from, all that is missing counts as deleted. So nothing changes there without --as-new.

    Rows of a .csv or .jsonl file replace what their keys have. With --key, each value is the whole row, as JSON.
    """
    try:
        opened = file.open("rb")
    except OSError as error:
        raise click.UsageError(f"{str(file)!r} cannot be read: {error.strerror}") from error
    kind = kind or FORMATS.get(file.suffix.lower())
    with opened as source, open_client(at, timeout) as client, progress("import") as show:
        if not source.seekable():
            raise click.UsageError(f"{str(file)!r} can be read only once: save it as a file first")
        is_export = source.read(len(MAGIC)) == MAGIC
        task = _Import(client, source, show)
        if is_export:
            if field is not None:
                raise click.UsageError("--key is for .csv and .jsonl files, and this file is an export")
            task.load_records(as_new=as_new)
        elif kind == "csv" and field is not None:
            with io.TextIOWrapper(source, encoding="utf-8-sig", newline="") as text:
                task.load(rows.read_csv(text, field), replace=True)
        elif kind == "jsonl":
            task.load(rows.read_lines(source, field), replace=True)
        else:
            raise click.UsageError(
                "this file is no export. A .csv file needs --key FIELD; for other names say --format"
            )
    task.report(as_json=as_json)


class _Import:
    """Counts what becomes of each key of *source*."""

    def __init__(self, client: Client, source: BinaryIO, show: Show) -> None:
        self._client, self._source, self._show = client, source, show
        self._size = max(1, source.seek(0, os.SEEK_END))
        source.seek(0)
        self.counts = {"written": 0, "left": 0, "deleted": 0, "failed": 0}
        self.failure: DynafastError | None = None
        self._replace = False

    def load_records(self, *, as_new: bool) -> None:
        """Import an export. *as_new*: replace what the cluster has."""
        reader = ArchiveReader(self._source)
        if reader.header is None and not as_new:
            raise ExportFileError(
                "the beginning of the export is damaged, so nobody knows from which cluster it is:"
                " --as-new brings back the rest, also keys deleted since"
            )
        origin = None if reader.header is None else bytes.fromhex(reader.header.cluster)
        items = ((row.key, row.versions) for page in reader.pages() for row in page)
        self.load(items, origin=origin, replace=as_new)
        if reader.damaged:
            text = f"the file is damaged in {count_text(reader.damaged, 'place')}: the keys there are missing"
            self.failure = self.failure or ExportFileError(text)
        elif not reader.complete:
            self.failure = self.failure or ExportFileError(
                "the end of the export is missing: run the same dynafast export again"
            )

    def load(
        self, items: Iterable[tuple[bytes, Sequence[Version]]], *, replace: bool, origin: bytes | None = None
    ) -> None:
        """Write the keys of *items*; see `Client.restore_many`. An error ends that, and `report` raises it."""
        self._replace = replace
        under_way: deque[tuple[set[bytes], Future[list[tuple[bytes, str | DynafastError]]]]] = deque()

        def finish_oldest() -> None:
            for _, outcome in under_way.popleft()[1].result():
                self._count(outcome)

        try:
            with ThreadPoolExecutor(BATCHES_MAX) as threads:
                try:
                    for batch, _ in batches(items, lambda item: [version.value for version in item[1]]):
                        keys = {key for key, _ in batch}
                        # Of two rows with one key the later counts, so the earlier must be written first.
                        while len(under_way) == BATCHES_MAX or any(keys & others for others, _ in under_way):
                            finish_oldest()
                        outcomes = self._client.restore_many(batch, origin=origin, replace=replace)
                        under_way.append((keys, threads.submit(list, outcomes)))
                finally:
                    while under_way:
                        finish_oldest()
        except DynafastError as error:
            self.failure = error

    def _count(self, outcome: str | DynafastError) -> None:
        if isinstance(outcome, DynafastError):
            self.failure = self.failure or outcome
            outcome = "failed"
        self.counts[outcome] += 1
        done = sum(self.counts.values())
        if done % 1000 == 0:
            part = None
            with suppress(OSError):
                part = self._source.tell() / self._size
            self._show(done, part)

    def report(self, *, as_json: bool) -> None:
        """Print what became of the keys. Raises the first error."""
        if as_json:
            print_json({**self.counts, "error": None if self.failure is None else str(self.failure)})
            click.get_current_context().meta[JSON] = False  # the error has been printed: there is one object
        else:
            counts = self.counts
            text = f"{count_text(counts['written'], 'key')} written"
            if counts["left"]:
                text += f", {counts['left']:,} left alone: they have expired"
                text += "" if self._replace else ", or the cluster has or had them"
            if counts["deleted"]:
                text += f", {counts['deleted']:,} not brought back: they were deleted since the export"
            if counts["failed"]:
                text += f", {counts['failed']:,} failed"
            if not self._replace and (counts["left"] or counts["deleted"]):
                text += ". --as-new brings back the exported state"
            print_text(text)
        if self.failure is not None:
            raise self.failure


def _key_count(status: dict[str, Any]) -> int | None:
    """Return about how many keys the cluster has; None if that is unknown."""
    counts = [member["keys"] for member in status["members"] if member["keys"] is not None]
    return sum(counts) // min(status["cluster"]["replicas"], len(counts)) if counts else None
