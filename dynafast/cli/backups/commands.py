"""The command ``dynafast backup``."""

import os
import time
from collections.abc import Callable
from datetime import UTC, datetime

import click

from dynafast import AccessDeniedError, DynafastError
from dynafast.cli.backups.options import backups_in, directory_argument
from dynafast.cli.import_report import print_result
from dynafast.cli.listing import prefix_option
from dynafast.cli.options import json_option, node_options, open_client, rate_option
from dynafast.cli.output import JSON, count_text, print_json, print_table, warn
from dynafast.cli.progress import reporting
from dynafast.client.secure import Token
from dynafast.config import check_duration, duration_s
from dynafast.copies.api import covered_prefix
from dynafast.copies.backups.files import Summary
from dynafast.copies.backups.pruning import prune
from dynafast.copies.backups.repository import BackupError, WrongDirectoryError
from dynafast.copies.backups.saving import TIMEOUT_S, Saved, save
from dynafast.copies.backups.series import Backups, SeriesEntry
from dynafast.copies.driver import run
from dynafast.copies.pipeline import Meter
from dynafast.errors import ConfigError, IncompleteError
from dynafast.text.wording import size_text


def _seconds(_ctx: click.Context, _param: click.Parameter, value: str | None) -> int | None:
    return None if value is None else duration_s(check_duration("--every", value))


@click.command()
@directory_argument
@prefix_option
@click.option("--full", is_flag=True, help="Save everything, even if an increment is possible.")
@click.option("--local", is_flag=True, help="Save only the ordinary keys, and ask no other region.")
@click.option("--every", metavar="DURATION", callback=_seconds, help="Repeat at this interval, such as 10m or 1h.")
@click.option("--keep", metavar="N", type=click.IntRange(1), help="Afterwards, delete all but the newest N backups.")
@click.option("--list", "listing", is_flag=True, help="Only list the backups.")
@click.option("--verify", is_flag=True, help="Only check that every backup is complete and intact.")
@click.option("--prune", "pruning", is_flag=True, help="With --keep: only delete old backups.")
@rate_option
@json_option
@node_options(timeout_s=TIMEOUT_S)
def backup(
    *,
    path: str,
    prefix: str,
    full: bool,
    local: bool,
    every: int | None,
    keep: int | None,
    listing: bool,
    verify: bool,
    pruning: bool,
    rate: int | None,
    as_json: bool,
    at: tuple[str, ...],
    timeout: float,
) -> None:
    """Add a full or incremental backup to DIR.

    DIR is a directory, or s3://BUCKET/PREFIX.

    The first is full. If all nodes run with --feed, later ones save only what has changed, deletions included. The
    cluster keeps serving. An interrupted run leaves the earlier backups as they were. A backup that may lack
    acknowledged writes is kept, and the exit status is 4.

    --list, --verify and --prune need no cluster.
    """
    backups = backups_in(path)
    only = [name for name, given in (("--list", listing), ("--verify", verify), ("--prune", pruning)) if given]
    others = {"--prefix": prefix, "--full": full, "--every": every, "--rate": rate, "--keep": keep and not pruning}
    others["--local"] = local
    if only and (clashing := only[1:] + [name for name, given in others.items() if given]):
        raise click.UsageError(f"{only[0]} cannot be combined with {clashing[0]}")
    if listing or verify:
        _list(backups, verify=verify, as_json=as_json)
    elif pruning:
        if keep is None:
            raise click.UsageError("--prune needs --keep N, the number of backups to keep")
        pruned = _prune(backups, keep)
        print_result({"pruned": pruned}, _pruned_text(backups, pruned), as_json=as_json)
    else:
        with open_client(at, timeout) as client:
            client.status()  # a wrong address fails at once, also with --every

            def back_up() -> None:
                covered = covered_prefix(client, os.fsencode(prefix))
                with reporting() as report:
                    job = save(backups, covered, full=full, local=local, timeout_s=timeout, rate=rate, progress=report)
                    saved = run(job, source=client)
                _print_saved(saved, as_json=as_json)
                failures = [saved.failure] if saved.failure else []
                try:
                    if keep is not None and (pruned := _prune(backups, keep, lazy=every is not None, scheduled=True)):
                        click.echo(_pruned_text(backups, pruned), err=as_json)
                except BackupError as error:
                    failures.append(str(error))
                if failures:
                    raise IncompleteError("; ".join(failures))

            try:
                back_up() if every is None else _repeat(back_up, every, client._core.token)
            except IncompleteError:
                click.get_current_context().meta[JSON] = False  # there is one object, which is that of the backup
                raise


def _print_saved(saved: Saved, *, as_json: bool) -> None:
    summary, size, reason, _ = saved
    counts = f"{count_text(summary.keys, 'key')}, {count_text(summary.deletions, 'deletion')}, {size_text(size)}"
    text = f"backup {summary.number}: {_kind(summary)}, {counts}" + (f" (full because {reason})" if reason else "")
    if summary.lag_ms is not None and not summary.pending_hints:
        text += f"; the standby's data was {summary.lag_ms / 1000:,.0f} s old"
    print_result({**_fields(summary), "bytes": size, "reason": reason}, text, as_json=as_json)


def _prune(backups: Backups, keep: int, *, lazy: bool = False, scheduled: bool = False) -> int:
    with reporting() as report:
        return prune(backups, keep, lazy=lazy, scheduled=scheduled, progress=report)


def _repeat(back_up: Callable[[], None], interval_s: int, token: Token) -> None:
    """Start a run at every interval, or as soon as the last has ended. Only a failure that must recur ends that."""
    while True:
        due = time.monotonic() + interval_s
        try:
            back_up()
        except DynafastError as error:
            if _must_recur(error, is_renewable=callable(token)):
                raise
            warn(f"this run has failed, and the next follows as scheduled: {error}")
        time.sleep(max(0.0, due - time.monotonic()))


def _must_recur(error: DynafastError, *, is_renewable: bool) -> bool:
    if isinstance(error, AccessDeniedError):
        return error.code != "unauthenticated" or not is_renewable
    return isinstance(error, WrongDirectoryError | ConfigError)


def _list(backups: Backups, *, verify: bool, as_json: bool) -> None:
    with backups.reading(), reporting() as report:
        entries = backups.entries()
        total = sum(entry.summary.keys + entry.summary.deletions for entry in entries if entry.summary)
        entries = backups.entries(Meter("verify", report, total)) if verify else entries
    problems = list(dict.fromkeys(filter(None, [backups.problem, *(entry.problem for entry in entries)])))
    newest = entries[-1].summary
    is_incomplete = newest is not None and newest.pending_hints
    if is_incomplete:
        problems.append(f"the newest backup, {entries[-1].number}, is incomplete: it may lack acknowledged writes")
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
        remedy = ". Make a new backup now, since the newest one cannot be restored"
        if not entries[-1].problem:
            remedy = ". The next backup writes a new index" * bool(backups.problem)
            remedy = ". Make another once all nodes are up" if is_incomplete else remedy
        raise BackupError("; ".join(problems) + remedy)


def _row(entry: SeriesEntry, sound: str) -> list[object]:
    summary = entry.summary
    if summary is None:
        return [entry.number, None, None, None, None, None, "unusable"]
    state = "unusable" if entry.problem else "incomplete" if summary.pending_hints else sound
    time = f"{datetime.fromtimestamp(summary.data_ms / 1000, UTC):%Y-%m-%d %H:%M:%S}"
    if summary.lag_ms is not None:
        # The lag of an incomplete backup may be that of a primary region.
        state += f", {'lag' if summary.pending_hints else 'standby lag'} {summary.lag_ms / 1000:,.0f} s"
    if summary.region is not None:
        state += f", ordinary keys of {summary.region}"
    return [entry.number, _kind(summary), time, summary.keys, summary.deletions, size_text(entry.size), state]


def _pruned_text(backups: Backups, pruned: int) -> str:
    return f"{count_text(pruned, 'backup')} pruned; the oldest is backup {backups.first}"


def _kind(summary: Summary) -> str:
    return "full" if summary.parent is None else "increment"


def _fields(summary: Summary) -> dict[str, object]:
    return {
        "number": summary.number,
        "kind": _kind(summary),
        "time": datetime.fromtimestamp(summary.data_ms / 1000, UTC).isoformat(timespec="seconds"),
        "lag_seconds": None if summary.lag_ms is None else summary.lag_ms / 1000,
        "pending_hints": summary.pending_hints,
        "cluster": summary.cluster,
        **({} if summary.region is None else {"region": summary.region}),
        "keys": summary.keys,
        "deletions": summary.deletions,
    }
