"""The commands ``dynafast backup`` and ``dynafast restore``."""

import os
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime
from itertools import count
from pathlib import Path

import click

from dynafast import AccessDeniedError, Client, DynafastError, RefusedError
from dynafast.cli.backups import loading
from dynafast.cli.backups.directory import Directory, Entry, restore_advice
from dynafast.cli.backups.files import BackupError, Summary, UnusableError, WrongDirectoryError
from dynafast.cli.backups.loading import Scope
from dynafast.cli.backups.merging import SHOWN_COUNT, Merged, merged
from dynafast.cli.backups.pruning import prune
from dynafast.cli.backups.saving import save, scope_text
from dynafast.cli.exporting import definitions
from dynafast.cli.http import needing
from dynafast.cli.import_report import TableOutcome
from dynafast.cli.importing import TABLE_PACKAGES, check_table_name
from dynafast.cli.listing import prefix_option
from dynafast.cli.options import json_option, node_options, open_client, secrets
from dynafast.cli.output import JSON, count_text, print_json, print_table, progress, warn
from dynafast.config import check_duration, duration_s
from dynafast.errors import ConfigError
from dynafast.wording import size_text

TIMEOUT_S = 30.0


def _directory(_ctx: click.Context, _param: click.Parameter, path: Path) -> Path:
    if os.path.isfile(path):
        other = f"{str(path)!r} is a file: name a directory. For single files, use dynafast export and dynafast import"
        raise click.UsageError(restore_advice(path) or other)
    return path


directory_argument = click.argument("path", metavar="DIR", type=click.Path(path_type=Path), callback=_directory)


def _seconds(_ctx: click.Context, _param: click.Parameter, value: str | None) -> int | None:
    return None if value is None else duration_s(check_duration("--every", value))


@click.command()
@directory_argument
@prefix_option
@click.option("--full", is_flag=True, help="Save everything, even if an increment is possible.")
@click.option("--every", metavar="DURATION", callback=_seconds, help="Repeat at this interval, such as 10m or 1h.")
@click.option("--keep", metavar="N", type=click.IntRange(1), help="Afterwards, delete all but the newest N backups.")
@click.option("--list", "listing", is_flag=True, help="Only list the backups.")
@click.option("--verify", is_flag=True, help="Only check that every backup is complete and intact.")
@click.option("--prune", "pruning", is_flag=True, help="With --keep: only delete old backups.")
@json_option
@node_options(timeout_s=TIMEOUT_S)
def backup(
    *,
    path: Path,
    prefix: str,
    full: bool,
    every: int | None,
    keep: int | None,
    listing: bool,
    verify: bool,
    pruning: bool,
    as_json: bool,
    at: str,
    timeout: float,
) -> None:
    """Add a full or incremental backup to the directory DIR.

    The first is full. If all nodes run with --feed, later ones save only what has changed, deletions included. The
    cluster keeps serving. An interrupted run leaves the earlier backups as they were.

    --list, --verify and --prune need no cluster.
    """
    only = [name for name, given in (("--list", listing), ("--verify", verify), ("--prune", pruning)) if given]
    others = {"--prefix": prefix, "--full": full, "--every": every, "--keep": keep and not pruning}
    if only and (clashing := only[1:] + [name for name, given in others.items() if given]):
        raise click.UsageError(f"{only[0]} cannot be combined with {clashing[0]}")
    directory = Directory(path)
    if listing or verify:
        _list(directory, verify=verify, as_json=as_json)
    elif pruning:
        if keep is None:
            raise click.UsageError("--prune needs --keep N, the number of backups to keep")
        with directory.writing(create=False):
            pruned = prune(directory, keep)
        _print({"pruned": pruned}, _pruned_text(directory, pruned), as_json=as_json)
    else:
        with open_client(at, timeout) as client:
            client.status()  # a wrong address fails at once, also with --every, and creates no directory
            covered = _covered(os.fsencode(prefix))
            _check_splits_no_table(client, covered)

            def run() -> None:
                _back_up(client, directory, covered, timeout, full=full, as_json=as_json)
                if keep is not None:
                    with directory.writing(create=False):
                        pruned = prune(directory, keep, lazy=every is not None)
                    if pruned:
                        click.echo(_pruned_text(directory, pruned), err=as_json)

            run() if every is None else _repeat(run, every)


def _claim(name: str) -> str:
    """Return a claim of the token, which a node must have accepted; empty if there is none."""
    if (token := secrets()[1]) is None:
        return ""
    import jwt  # here: only clusters with TLS need it

    return str(jwt.decode(token, options={"verify_signature": False}).get(name, ""))


def _covered(prefix: bytes) -> bytes:
    """Return the prefix of the keys that a command reaches: the token may allow fewer than it asks for."""
    allowed = _claim("prefix").encode()
    if not (allowed.startswith(prefix) or prefix.startswith(allowed)):
        raise AccessDeniedError("the token is for keys with another prefix", code="forbidden")
    return max(prefix, allowed)


def _check_splits_no_table(client: Client, prefix: bytes) -> None:
    name, slash, _ = prefix.partition(b"/")
    with suppress(AccessDeniedError):
        if slash and any(definitions(client, prefix)):
            raise click.UsageError(f"this prefix leaves out a table's definition: use --prefix {name.decode()}")


def _back_up(client: Client, directory: Directory, prefix: bytes, timeout: float, *, full: bool, as_json: bool) -> None:
    with directory.writing(create=True):
        summary, reason = save(client, directory, prefix, timeout, full=full)
        size = directory.file(summary.number).stat().st_size
    counts = f"{count_text(summary.keys, 'key')}, {count_text(summary.deletions, 'deletion')}, {size_text(size)}"
    text = f"backup {summary.number}: {_kind(summary)}, {counts}" + (f" (full because {reason})" if reason else "")
    _print({**_fields(summary), "bytes": size, "reason": reason}, text, as_json=as_json)


def _repeat(run: Callable[[], None], interval_s: int) -> None:
    """Start a run at every interval, or as soon as the last has ended. Only a failure that must recur ends that."""
    while True:
        due = time.monotonic() + interval_s
        try:
            run()
        except (WrongDirectoryError, AccessDeniedError, ConfigError):
            raise
        except DynafastError as error:
            warn(f"this run has failed, and the next follows as scheduled: {error}")
        time.sleep(max(0.0, due - time.monotonic()))


def _list(directory: Directory, *, verify: bool, as_json: bool) -> None:
    counter = count(1)

    def verified() -> None:
        if (done := next(counter)) % SHOWN_COUNT == 0:
            show(done, done / total)

    with directory.reading(), progress("verify") as show:
        entries = directory.entries()
        total = sum(entry.summary.keys + entry.summary.deletions for entry in entries if entry.summary) or 1
        entries = directory.entries(verified) if verify else entries
    problems = list(dict.fromkeys(filter(None, [directory.problem, *(entry.problem for entry in entries)])))
    if as_json:
        listed = [
            {"number": entry.number}
            | (_fields(entry.summary) if entry.summary else {})
            | {"bytes": entry.size, "problem": entry.problem}
            for entry in entries
        ]
        print_json({"backups": listed, "problems": problems})
        click.get_current_context().meta[JSON] = False  # there is one object, also after an error
    else:
        header = ["backup", "kind", "time (UTC)", "keys", "deletions", "size", "state"]
        print_table(header, [_row(entry, "verified" if verify else "ok") for entry in entries], whole=True)
    if problems:
        remedy = ". Run dynafast backup with --full, so that later backups do not depend on it"
        if not entries[-1].problem:
            remedy = ". The next backup writes a new index" * bool(directory.problem)
        raise BackupError("; ".join(problems) + remedy)


def _row(entry: Entry, sound: str) -> list[object]:
    summary, state = entry.summary, "unusable" if entry.problem else sound
    if summary is None:
        return [entry.number, None, None, None, None, None, state]
    time = f"{_time(summary):%Y-%m-%d %H:%M:%S}"
    return [entry.number, _kind(summary), time, summary.keys, summary.deletions, size_text(entry.size), state]


@click.command()
@directory_argument
@click.option("--to", "number", metavar="N", type=click.IntRange(1), help="The backup to restore. Default: the newest.")
@prefix_option
@click.option("--table", metavar="NAME", callback=check_table_name, help="Only this DynamoDB table.")
@click.option("--as", "name", metavar="NEW", callback=check_table_name, help="With --table: give it this name.")
@click.option("--overwrite", is_flag=True, help="Allow a cluster with data: replace the keys and tables of the backup.")
@click.option("--exact", is_flag=True, help="As --overwrite, and delete all keys and tables that the backup lacks.")
@json_option
@node_options(timeout_s=TIMEOUT_S)
def restore(
    *,
    path: Path,
    number: int | None,
    prefix: str,
    table: str | None,
    name: str | None,
    overwrite: bool,
    exact: bool,
    as_json: bool,
    at: str,
    timeout: float,
) -> None:
    """Restore a backup from the directory DIR.

    All files that it needs are verified before anything is written. The cluster may have any shape. It must have no
    data, or none under --prefix or in --table, unless you add --overwrite or --exact. Finish an interrupted restore by
    running it again with --overwrite.
    """
    if name is not None and table is None:
        raise click.UsageError("--as renames a table: add --table NAME")
    if table is not None and prefix:
        raise click.UsageError("--table cannot be combined with --prefix")
    directory = Directory(path)
    with directory.reading(), open_client(at, timeout) as client, ExitStack() as stack:
        with _before_writing(directory):
            summary = directory.chain(_chosen(directory, number))[-1]
        if client.status().get("standby"):
            raise BackupError("the cluster is a standby, which only its mirror writes to: run dynafast promote first")
        if _claim("may") == "read":
            raise AccessDeniedError("the token may only read: a restore needs one that may write", code="forbidden")
        covered = _restored_prefix(summary, os.fsencode(prefix)) if table is None else b""
        scope = Scope(covered, table, name, overwrite or exact, exact)
        if table is None and not scope.overwrite:
            loading.check_empty(client, covered)
        with _before_writing(directory):
            saved = stack.enter_context(merged(directory, summary.number))
        counts, tables = _restore(client, saved, scope, at, timeout)
    if prefix and not (counts["written"] or counts["expired"] or tables):
        warn(f"backup {summary.number} has no key or table with the prefix {prefix!r}")
    _report(summary, counts, tables, as_json=as_json)


@contextmanager
def _before_writing(directory: Directory) -> Iterator[None]:
    """Add the remedy to the error for a file that is missing or corrupt."""
    try:
        yield
    except UnusableError as error:
        raise BackupError(
            f"{error}, so nothing was written. To see which backups --to can restore, run dynafast backup"
            f" {directory.path} --verify"
        ) from error


def _chosen(directory: Directory, number: int | None) -> int:
    if number is None and directory.problem is not None:
        raise BackupError(f"{directory.problem}. To restore the newest one that is there, add --to {directory.last}")
    if number is not None and not directory.first <= number <= directory.last:
        raise BackupError(f"{directory.path} has no backup {number}, only {directory.first} to {directory.last}")
    return number or directory.last


def _restored_prefix(summary: Summary, prefix: bytes) -> bytes:
    """Return the prefix of the keys to restore. Beyond it, nothing is checked or deleted."""
    if not (prefix.startswith(summary.prefix) or summary.prefix.startswith(prefix)):
        raise BackupError(f"the backup has only {scope_text(summary.prefix)}")
    wanted = max(prefix, summary.prefix)
    if (allowed := _covered(wanted)) != wanted:
        raise AccessDeniedError(f"the token covers only {scope_text(allowed)}: add --prefix", code="forbidden")
    return wanted


def _restore(
    client: Client, saved: Merged, scope: Scope, at: str, timeout: float
) -> tuple[dict[str, int], list[TableOutcome]]:
    tables = None
    if scope.table is not None or loading.involves_tables(client, saved, scope):
        with needing(TABLE_PACKAGES):
            from dynafast.cli.backups.tables import Tables

        tables = Tables(client, saved, scope, at, timeout)
        tables.check()
    counts = dict.fromkeys(("written", "deleted", "expired"), 0)
    try:
        if scope.table is None:
            counts |= loading.restore_keys(client, saved, scope)
            counts["deleted"] += loading.delete_others(client, saved, scope.prefix) if scope.exact else 0
        return counts, [] if tables is None else tables.restore()
    except (DynafastError, KeyboardInterrupt) as error:
        if isinstance(error, RefusedError) and error.code == "unknown-op":
            raise BackupError("a node runs an earlier release, which cannot restore: upgrade all nodes") from error
        option = "--exact" if scope.exact else "--overwrite"
        warn(f"the restore may have written some keys: to finish it, run it again with {option}")
        raise


def _report(summary: Summary, counts: dict[str, int], tables: list[TableOutcome], *, as_json: bool) -> None:
    """Print what a restore has done. Raises the failure of the first table, and warns of the others."""
    failures = [table.failure for table in tables if table.failure is not None]
    for failure in failures[1:]:
        warn(str(failure))
    outcomes = {table.name: {**table.counts, "error": table.failure and str(table.failure)} for table in tables}
    parts = [f"{count_text(counts['written'], 'key')} written"] * bool(counts["written"] or not tables)
    parts += [f"{counts[outcome]:,} {outcome}" for outcome in ("deleted", "expired") if counts[outcome]]
    heading = f"backup {summary.number} of {_time(summary):%Y-%m-%d %H:%M:%S} UTC: {', '.join(parts)}".removesuffix(
        ": "
    )
    fields = {"number": summary.number, **counts, "tables": outcomes}
    _print(fields, "\n".join([heading, *(table.summary for table in tables)]), as_json=as_json)
    if failures:
        click.get_current_context().meta[JSON] = False  # the object has the error
        raise failures[0]


def _print(fields: dict[str, object], text: str, *, as_json: bool) -> None:
    print_json(fields) if as_json else click.echo(text)


def _pruned_text(directory: Directory, pruned: int) -> str:
    return f"{count_text(pruned, 'backup')} pruned; the oldest is backup {directory.first}"


def _kind(summary: Summary) -> str:
    return "full" if summary.parent is None else "increment"


def _time(summary: Summary) -> datetime:
    return datetime.fromtimestamp(summary.time_ms / 1000, UTC)


def _fields(summary: Summary) -> dict[str, object]:
    return {
        "number": summary.number,
        "kind": _kind(summary),
        "time": _time(summary).isoformat(timespec="seconds"),
        "cluster": summary.cluster,
        "keys": summary.keys,
        "deletions": summary.deletions,
    }
