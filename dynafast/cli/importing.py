"""``dynafast import``: loads an export, a text file, DynamoDB's files or a Redis server."""

import codecs
import os
import re
from contextlib import ExitStack
from pathlib import Path
from typing import BinaryIO

import click

from dynafast import BadRequestError, Client
from dynafast.cli.durations import Duration
from dynafast.cli.http import needing
from dynafast.cli.import_report import print_import
from dynafast.cli.options import json_option, node_options, open_client, rate_option
from dynafast.cli.output import warn
from dynafast.cli.progress import reporting
from dynafast.cli.scope import as_option, check_table_name, exclude_option, scope_of
from dynafast.copies.backups.directory import restore_advice
from dynafast.copies.driver import run
from dynafast.copies.formats import s3, typed
from dynafast.copies.formats.doubts import Doubt, Doubts
from dynafast.copies.formats.records import Dialect
from dynafast.copies.formats.redis_files import redis_url, serving_advice
from dynafast.copies.formats.s3 import TableFiles
from dynafast.copies.formats.source import SourceFile
from dynafast.copies.formats.table import DELIMITERS, Layout, Table
from dynafast.copies.importing import Import
from dynafast.copies.pipeline import OnProgress
from dynafast.copies.results import ImportReport
from dynafast.protocol.limits import TTL_MAX_MS

REDIS_PARAMETERS = {"file", "dry_run", "rate", "as_new", "accepted", "as_json", "at", "timeout"}
_HOST_AND_PORT = re.compile(r"([\w.-]+|\[[0-9a-fA-F:]+\]):\d+(/\d+)?")
TABLE_PACKAGES = "botocore lark orjson"


def _delimiter(_ctx: click.Context, _param: click.Parameter, value: str | None) -> str | None:
    value = "\t" if value in ("tab", r"\t") else value
    if value is not None and (len(value) != 1 or value in '"\r\n'):
        raise click.BadParameter(f"give one character other than a quote or a line break, or 'tab'; got {value!r}")
    return value


def _encoding(_ctx: click.Context, _param: click.Parameter, value: str | None) -> str | None:
    if value is None:
        return None
    try:
        name = codecs.lookup(value).name
        b"\xff".decode(name, errors="replace")  # fails for codecs such as hex and idna
    except LookupError, ValueError:
        raise click.BadParameter(f"{value!r} is not a text encoding, such as cp1252, shift_jis or utf-16") from None
    return "utf-8-sig" if name == "utf-8" else name


@click.command("import")
@click.argument("file", metavar="FILE|URL", type=click.Path())
@click.option(
    "--format", "kind", type=click.Choice(["jsonl", "json", "csv", "tsv"]), help="Default: by content and name."
)
@click.option("--key", "field", metavar="FIELD", help="For your own data: the column or field that holds the key.")
@click.option("--item", "item_field", metavar="FIELD", help="With --key: store each row as the item with this name.")
@click.option(
    "--delimiter",
    metavar="CHAR|tab",
    callback=_delimiter,
    help="Column separator. Default: , ; | or tab, detected.",
)
@click.option(
    "--dialect",
    type=click.Choice([dialect.value for dialect in Dialect]),
    help="How cells are quoted. standard: quotes are doubled; postgres: likewise, and empty cells are null; "
    "backslash: as by Spark and MySQL; cqlsh: as by its COPY TO; dump: the text format of PostgreSQL and MySQL; plain: "
    "not at all. Default: standard, unless the file looks like another.",
)
@click.option("--columns", metavar="NAME,...", help="The names of the columns, if the file has no header.")
@click.option(
    "--encoding",
    metavar="NAME",
    callback=_encoding,
    help="Text encoding, such as cp1252. Default: UTF-8, or UTF-16 if detected.",
)
@click.option(
    "--accept",
    "accepted",
    metavar="DOUBT",
    type=click.Choice([doubt.value for doubt in Doubt]),
    multiple=True,
    help=f"Import in spite of this doubt, which an error has named: {', '.join(Doubt)}. May be repeated.",
)
@click.option("--as-new", is_flag=True, help="Replace the values that the cluster has, even if they are newer.")
@click.option(
    "--table",
    "table_name",
    metavar="NAME",
    callback=check_table_name,
    help="The DynamoDB table to restore, or to load.",
)
@as_option
@click.option(
    "--description",
    metavar="FILE",
    type=click.Path(dir_okay=False, path_type=Path),
    help="With --table: create it from this output of aws dynamodb describe-table.",
)
@click.option(
    "--prefix",
    metavar="P",
    default="",
    help="With --key: put P before each key. For an export: only the keys and tables that begin with P.",
)
@exclude_option
@click.option(
    "--ttl",
    type=Duration(limits=click.FloatRange(0, TTL_MAX_MS // 1000, min_open=True)),
    help="Let values expire after this time, such as 30m, unless the file gives them an expiry.",
)
@click.option("--dry-run", is_flag=True, help="Write nothing, but say what would be added and changed.")
@rate_option
@json_option
@node_options()
def import_(
    *,
    file: str,
    kind: str | None,
    field: str | None,
    item_field: str | None,
    delimiter: str | None,
    dialect: str | None,
    columns: str | None,
    encoding: str | None,
    accepted: tuple[str, ...],
    as_new: bool,
    table_name: str | None,
    new_name: str | None,
    description: Path | None,
    prefix: str,
    excluded: tuple[str, ...],
    ttl: float | None,
    dry_run: bool,
    rate: int | None,
    as_json: bool,
    at: tuple[str, ...],
    timeout: float,
) -> None:
    """Load an export, a CSV or JSON file, or a Redis server.

    An import of an export, of DynamoDB's files or of Redis writes the keys that are missing, and replaces a value only
    with --as-new. So a key that was deleted comes back, at the latest once its tombstone has been collected. If the
    cluster keeps another value or a deletion, the command fails once it has written the rest.

    An export changes nothing in the cluster that it comes from, unless you add --as-new. --table brings back one table
    of the DynamoDB gateway, also in its own cluster.

    Your own rows replace the values of their keys. With --key, each value is the whole row, as JSON. A text file may
    be gzipped. It is checked completely first: if a row is wrong or doubtful, nothing is written.

    With --table, FILE may also be the directory of DynamoDB's export to S3, the output of aws dynamodb scan, lines of
    DynamoDB JSON, batch-write requests, a NoSQL Workbench model, a Data Pipeline export, or the console's CSV.

    redis://HOST:PORT copies all databases of a running Redis, Valkey or Kvrocks, and redis://HOST:PORT/N one, with
    their TTLs. Any node of a Redis Cluster leads to all shards. Keys that cannot move are listed, and make the command
    fail once it has copied the rest.
    """
    doubts = Doubts(map(Doubt, accepted), warn)
    if (url := redis_url(file)) is not None:
        _refuse_file_options()
        with needing("'redis[hiredis]'"):
            from dynafast.cli.redis_import import import_redis
        import_redis(url, doubts, as_new=as_new, dry_run=dry_run, as_json=as_json, rate=rate, at=at, timeout=timeout)
        return
    path = Path(file)
    if (advice := serving_advice(path) or restore_advice(path)) is not None:
        raise click.UsageError(advice)
    if re.search("[:/]/|:.*@", file) and not os.path.lexists(file):
        raise click.UsageError(f"there is no file {file!r}. A URL must look like redis://[[USER]:PASSWORD@]HOST[:PORT]")
    if _HOST_AND_PORT.fullmatch(file) and not os.path.lexists(file):
        raise click.UsageError(f"there is no file {file!r}. For a Redis server, write redis://{file}")
    if table_name is not None and (prefix or ttl is not None):
        raise click.UsageError("--table takes keys and expiry from the table: leave out --prefix and --ttl")
    if item_field is not None and field is None:
        raise click.UsageError("--item names the items under a key: add --key FIELD")
    if new_name is not None and field is not None:
        raise click.UsageError("--as renames the keys of an export. To put something before your own, use --prefix")
    if table_name is not None and field is not None:
        raise click.UsageError("--table takes the key from the table: leave out --key")
    if description is not None and table_name is None:
        raise click.UsageError("--description describes a DynamoDB table: add --table NAME")
    if s3.is_directory(path) and table_name is None:
        raise click.UsageError(f"{str(path)!r} is not a file of keys. For DynamoDB's export to S3, add --table NAME")
    scope = scope_of(prefix, excluded, table_name, new_name)
    layout = _layout(kind, delimiter, dialect, columns)
    try:
        with ExitStack() as stack, needing(TABLE_PACKAGES), reporting() as progress:
            source = None if s3.is_directory(path) else _source(stack.enter_context(path.open("rb")), path, encoding)
            if source is not None and source.is_export and field is not None:
                raise click.UsageError("--key is for CSV and JSON files, and this file is an export")
            if source is not None and source.is_export and (kind or layout or encoding):
                raise click.UsageError(
                    "this file is a binary export: leave out --format, --delimiter, --dialect, --columns and --encoding"
                )
            table = None
            if source is not None and not source.is_export and table_name is None:
                table = _table(source, kind, field, layout)
            client = stack.enter_context(open_client(at, timeout))
            if table_name is not None and (source is None or not typed.is_export(source)):
                files = TableFiles(path, new_name or table_name, description, encoding, as_new, table_name, layout)
                report = _load_table_files(client, files, rate, progress, doubts, dry_run=dry_run)
            elif description is not None:
                raise click.UsageError("a dynafast export describes its own tables: leave out --description")
            else:
                assert source is not None
                task = Import(source, as_new, timeout, rate, progress, doubts, scope, ttl, dry_run)
                if table_name is not None:
                    report = run(task.load_tables(), target=client)
                else:
                    job = task.load_export() if source.is_export else task.load_text(table, field, item_field)
                    report = run(job, target=client)
    except BrokenPipeError:
        raise
    except OSError as error:
        name = str(error.filename or path)
        raise click.UsageError(f"{name!r} cannot be read: {error.strerror or error}") from error
    print_import(report, as_json=as_json, only_tables=table_name is not None)


def _source(opened: BinaryIO, file: Path, encoding: str | None) -> SourceFile:
    if not opened.seekable():
        raise click.UsageError(f"{str(file)!r} can be read only once: save it as a file first")
    return SourceFile(opened, file, encoding)


def _load_table_files(
    client: Client, files: TableFiles, rate: int | None, progress: OnProgress, doubts: Doubts, *, dry_run: bool
) -> ImportReport:
    from dynafast.copies.table_imports import load_files  # here: it needs an extra

    try:
        return ImportReport(
            tables=run(load_files(files, rate, progress, doubts, dry_run=dry_run), target=client), is_dry_run=dry_run
        )
    except BadRequestError as error:
        return ImportReport(failure=error, is_dry_run=dry_run)


def _refuse_file_options() -> None:
    ctx = click.get_current_context()
    for option in ctx.command.params:
        if option.name not in REDIS_PARAMETERS and ctx.params.get(option.name or ""):
            raise click.UsageError(f"{option.opts[0]} is for files, and does not apply to a Redis URL")


def _layout(kind: str | None, delimiter: str | None, dialect: str | None, columns: str | None) -> Layout | None:
    """Return what the options say about a delimited file; None if they do not say that it is one."""
    has_options = (delimiter, dialect, columns) != (None, None, None)
    if kind in ("json", "jsonl") and has_options:
        raise click.UsageError(f"--delimiter, --dialect and --columns are for CSV and TSV, and not for --format {kind}")
    if not has_options and kind not in ("csv", "tsv"):
        return None
    names = () if columns is None else tuple(name.strip() for name in columns.split(","))
    return Layout(delimiter or DELIMITERS, None if dialect is None else Dialect(dialect), names)


def _table(source: SourceFile, kind: str | None, field: str | None, layout: Layout | None) -> Table | None:
    """Return the table in a text file; None if the file is JSON."""
    kind = kind or source.detect_format()
    if layout is None and kind in ("json", "jsonl"):
        return None
    if field is None:
        raise click.UsageError(
            "this file is not an export. For a CSV or TSV file, name the key column with --key FIELD"
        )
    layout = layout or Layout()
    if layout.delimiters == DELIMITERS and (kind == "tsv" or layout.dialect is Dialect.DUMP):
        layout = layout._replace(delimiters="\t" + DELIMITERS.replace("\t", ""))
    return Table(source, field, layout)
