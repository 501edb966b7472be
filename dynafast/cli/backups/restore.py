"""The command ``dynafast restore``."""

import os
from datetime import UTC, datetime

import click

from dynafast.cli.backups.options import backups_in, directory_argument
from dynafast.cli.http import needing
from dynafast.cli.import_report import print_result, raise_first, table_fields, table_text
from dynafast.cli.importing import TABLE_PACKAGES, check_table_name
from dynafast.cli.listing import prefix_option
from dynafast.cli.options import json_option, node_options, open_client, rate_option
from dynafast.cli.output import count_text, warn
from dynafast.cli.progress import reporting
from dynafast.copies.backups import restoring
from dynafast.copies.backups.saving import TIMEOUT_S
from dynafast.copies.driver import run
from dynafast.copies.formats.doubts import Doubt


@click.command()
@directory_argument
@click.option("--to", "number", metavar="N", type=click.IntRange(1), help="The backup to restore. Default: the newest.")
@prefix_option
@click.option("--table", metavar="NAME", callback=check_table_name, help="Only this DynamoDB table.")
@click.option("--as", "name", metavar="NEW", callback=check_table_name, help="With --table: give it this name.")
@click.option("--overwrite", is_flag=True, help="Allow a cluster with data: replace the keys and items of the backup.")
@click.option("--exact", is_flag=True, help="As --overwrite, and delete all keys, items and tables that it lacks.")
@click.option(
    "--accept",
    "accepted",
    type=click.Choice([doubt.value for doubt in restoring.DOUBTS]),
    multiple=True,
    help="Restore despite this doubt, which an error has named. It may be repeated.",
)
@rate_option
@json_option
@node_options(timeout_s=TIMEOUT_S)
def restore(
    *,
    path: str,
    number: int | None,
    prefix: str,
    table: str | None,
    name: str | None,
    overwrite: bool,
    exact: bool,
    accepted: tuple[str, ...],
    rate: int | None,
    as_json: bool,
    at: tuple[str, ...],
    timeout: float,
) -> None:
    """Restore a backup from the directory DIR.

    All files that it needs are verified before anything is written. The cluster may have any shape. It must have no
    data, or none under --prefix or in --table, unless you add --overwrite or --exact. Finish an interrupted restore by
    running it again with --overwrite.
    """
    backups = backups_in(path)
    if name is not None and table is None:
        raise click.UsageError("--as renames a table: add --table NAME")
    if table is not None and prefix:
        raise click.UsageError("--table cannot be combined with --prefix")
    with open_client(at, timeout) as client, needing(TABLE_PACKAGES), reporting() as progress:
        doubts = frozenset(map(Doubt, accepted))
        request = restoring.Request(
            number, os.fsencode(prefix), table, name, overwrite, exact, rate, timeout, progress, warn, doubts
        )
        result = run(restoring.restore(backups, request), target=client)
    counts = {"written": result.written, "deleted": result.deleted, "expired": result.expired}
    parts = [f"{count_text(result.written, 'key')} written"] * bool(result.written or not result.tables)
    parts += [f"{counts[outcome]:,} {outcome}" for outcome in ("deleted", "expired") if counts[outcome]]
    heading = f"backup {result.number} of {datetime.fromtimestamp(result.time, UTC):%Y-%m-%d %H:%M:%S} UTC"
    text = "\n".join([f"{heading}: {', '.join(parts)}" if parts else heading, *map(table_text, result.tables)])
    print_result({"number": result.number, **counts, "tables": table_fields(result.tables)}, text, as_json=as_json)
    raise_first(table.failure for table in result.tables)
