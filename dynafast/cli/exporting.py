"""``dynafast export``: saves the records of a cluster in a file."""

import re
from pathlib import Path

import click

from dynafast.cli.collector import rare_collections
from dynafast.cli.http import needing
from dynafast.cli.import_report import print_result
from dynafast.cli.importing import TABLE_PACKAGES
from dynafast.cli.listing import prefix_option
from dynafast.cli.options import json_option, node_options, open_client, rate_option
from dynafast.cli.output import count_text, warn
from dynafast.cli.progress import reporting
from dynafast.cli.scope import check_table_name
from dynafast.client.kinds import table_before_slash
from dynafast.copies import exporting
from dynafast.copies.driver import run
from dynafast.copies.formats.source import FORMATS
from dynafast.copies.pipeline import Meter
from dynafast.errors import ExportFileError, UnavailableError
from dynafast.text.wording import size_text

# Names under which nobody expects the binary format.
_FOREIGN_SUFFIXES = {
    *FORMATS,
    *(".txt", ".xls", ".xlsx", ".ods", ".xml", ".yaml", ".yml", ".sql", ".parquet", ".rdb"),
    *(".zip", ".tar", ".tgz", ".gz", ".bz2", ".xz", ".zst"),
}


@click.command()
@click.argument("file", type=click.Path(path_type=Path))
@prefix_option
@click.option("--format", "kind", type=click.Choice(["dynafast", "jsonl"]), help="Default: by the name of FILE.")
@click.option("--skip-unreadable", is_flag=True, help="Leave out what is corrupt or lacks a quorum; then exit with 4.")
@click.option(
    "--table",
    metavar="NAME",
    callback=check_table_name,
    help="Only this DynamoDB table, as Amazon exports it: FILE is a directory.",
)
@rate_option
@json_option
@node_options()
def export(
    *,
    file: Path,
    prefix: str,
    kind: str | None,
    skip_unreadable: bool,
    table: str | None,
    rate: int | None,
    as_json: bool,
    at: tuple[str, ...],
    timeout: float,
) -> None:
    """Save all keys and items in FILE, atomic ones too.

    Expiry times and fencing tokens are included. The cluster keeps serving, and nodes may come and go. If the
    command is interrupted, run it again: it continues the file. With --format jsonl, or if the name of FILE ends with
    .jsonl, write a JSON object per line instead, for other programs. Such a file appears only once it is finished.
    If the export may lack acknowledged writes, the file is kept, and the exit status is 4.

    With --table, write that table as gzipped DynamoDB JSON with manifests, like Amazon's export to S3.
    """
    if re.match(r"[\w+]+:/", str(file)) and not file.parent.exists():
        raise click.UsageError("an export goes to a local path, not to a URL. For s3://, use dynafast backup")
    if table is not None:
        if prefix or kind or skip_unreadable or file.suffix.lower() in {*_FOREIGN_SUFFIXES, ".dyn"}:
            raise click.UsageError(
                "--table writes a directory in Amazon's format, and takes no --prefix, --format or"
                f" --skip-unreadable. For a file with tables, use --prefix {table}"
            )
        _export_table(file, table, rate, at, timeout, as_json=as_json)
        return
    if file.is_dir():
        raise click.UsageError(f"{str(file)!r} is a directory: name a file, or a DynamoDB table with --table NAME")
    start = prefix.encode(errors="surrogateescape")
    suffix = file.suffix.lower()
    if kind is None and FORMATS.get(suffix) == "jsonl":
        kind = "jsonl"
    elif kind is None and suffix in _FOREIGN_SUFFIXES:
        raise click.UsageError(
            f"dynafast cannot export {suffix} files. For JSON Lines, name a .jsonl file or add --format jsonl."
            " For its binary format, name a .dyn file or add --format dynafast"
        )
    incomplete: list[int] = []

    def skipped(partition: int) -> None:
        incomplete.append(partition)
        warn(f"partition {partition} cannot be read in full: some or all of its keys are left out")

    with open_client(at, timeout) as client, reporting() as report, rare_collections():
        meter = Meter("export", report, rate=rate)
        on_skipped = skipped if skip_unreadable else None
        job = exporting.export(file, start, meter, lines=kind == "jsonl", timeout_s=timeout, skipped=on_skipped)
        try:
            count, gaps = run(job, source=client)
        except UnavailableError:
            if not skip_unreadable:
                warn("some keys lack a quorum. To save all others, add --skip-unreadable")
            raise
        spared = table_before_slash(client, start)
    size = file.stat().st_size
    summary = f"{file} has {count_text(count, 'key')}, {size_text(size)}"
    if incomplete:
        gaps.append(f"it lacks keys of {count_text(len(incomplete), 'partition')}")
    if spared is not None:
        cause = f"it lacks the table {spared!r}, whose name does not have the prefix: --prefix {spared} selects that"
        if count:
            warn(cause)
        else:
            gaps.append(cause)
    if gaps:
        raise ExportFileError(f"{summary}, but is incomplete: {'; '.join(gaps)}")
    print_result({"keys": count, "bytes": size}, summary, as_json=as_json)


def _export_table(
    directory: Path, table: str, rate: int | None, at: tuple[str, ...], timeout: float, *, as_json: bool
) -> None:
    with needing(TABLE_PACKAGES):
        from dynafast.copies.table_export import export_table

    with open_client(at, timeout) as client, reporting() as report:
        try:
            count, size = run(export_table(directory, table, Meter("export", report, rate=rate)), target=client)
        except OSError as error:
            raise ExportFileError(f"{directory} cannot be written: {error.strerror or error}") from error
    summary = f"{directory} has {count_text(count, 'item')}, {size_text(size)}"
    print_result({"keys": count, "bytes": size}, summary, as_json=as_json)
