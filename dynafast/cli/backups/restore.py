"""The command ``dynafast restore``."""

import re
from contextlib import suppress
from datetime import UTC, datetime

import click

from dynafast.cli.backups.options import backups_in, directory_argument
from dynafast.cli.http import needing
from dynafast.cli.import_report import (
    changes_fields,
    changes_lines,
    print_result,
    raise_first,
    table_fields,
    table_text,
)
from dynafast.cli.importing import TABLE_PACKAGES
from dynafast.cli.listing import prefix_option
from dynafast.cli.options import json_option, node_options, open_client, rate_option
from dynafast.cli.output import count_text, warn
from dynafast.cli.progress import reporting
from dynafast.cli.scope import as_option, check_table_name, exclude_option, scope_of
from dynafast.copies.backups import restoring
from dynafast.copies.backups.saving import TIMEOUT_S
from dynafast.copies.driver import run
from dynafast.copies.formats.doubts import Doubt


def _number_or_time(_ctx: click.Context, _param: click.Parameter, value: str | None) -> int | datetime | None:
    if value is None:
        return None
    with suppress(ValueError):
        if value.isdecimal() and int(value) > 0:
            return int(value)
        time = datetime.fromisoformat(re.sub(r"\s*UTC$", "Z", value))
        if time.tzinfo is not None:
            return time
    raise click.BadParameter(
        f"give the number of a backup, or a time with its zone, as in '2026-05-04 14:30 UTC' or"
        f" 2026-05-04T16:30+02:00; got {value!r}"
    )


@click.command()
@directory_argument
@click.option(
    "--to",
    metavar="N|TIME",
    callback=_number_or_time,
    help="The backup with this number, or the newest until a time such as '2026-05-04 14:30 UTC'. Default: the newest.",
)
@prefix_option
@exclude_option
@click.option("--table", metavar="NAME", callback=check_table_name, help="Only this DynamoDB table.")
@as_option
@click.option("--overwrite", is_flag=True, help="Allow a cluster with data: replace the keys and items of the backup.")
@click.option("--exact", is_flag=True, help="As --overwrite, and delete all keys, items and tables that it lacks.")
@click.option("--dry-run", is_flag=True, help="Write nothing, but say what would be added, changed and deleted.")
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
    to: int | datetime | None,
    prefix: str,
    excluded: tuple[str, ...],
    table: str | None,
    new_name: str | None,
    overwrite: bool,
    exact: bool,
    dry_run: bool,
    accepted: tuple[str, ...],
    rate: int | None,
    as_json: bool,
    at: tuple[str, ...],
    timeout: float,
) -> None:
    """Restore a backup from the directory DIR.

    All files that it needs are verified before anything is written. The cluster may have any shape. It must have no
    data, or none where the restore writes, unless you add --overwrite or --exact. Try that with --dry-run first. Finish
    an interrupted restore by running it again with --overwrite.
    """
    backups = backups_in(path)
    scope = scope_of(prefix, excluded, table, new_name)
    with open_client(at, timeout) as client, needing(TABLE_PACKAGES), reporting() as progress:
        doubts = frozenset(map(Doubt, accepted))
        request = restoring.Request(to, scope, overwrite, exact, dry_run, rate, timeout, progress, warn, doubts)
        result = run(restoring.restore(backups, request), target=client)
    counts = {"written": result.written, "deleted": result.deleted, "expired": result.expired}
    verb = "would be written" if dry_run else "written"
    parts = [f"{count_text(result.written, 'key')} {verb}"] * bool(result.written or not result.tables)
    parts += [f"{counts[outcome]:,} {outcome}" for outcome in ("deleted", "expired") if counts[outcome]]
    heading = f"backup {result.number} of {datetime.fromtimestamp(result.time, UTC):%Y-%m-%d %H:%M:%S} UTC"
    lines = [f"{heading}: {', '.join(parts)}" if parts else heading]
    lines += [table_text(one, dry_run=dry_run) for one in result.tables]
    fields = {"number": result.number, **counts, "tables": table_fields(result.tables, dry_run=dry_run)}
    if dry_run:
        fields |= changes_fields(result.changes)
        lines += changes_lines(result.changes) if table is None else []
    print_result(fields, "\n".join(lines), as_json=as_json)
    raise_first(one.failure for one in result.tables)
