"""``dynafast import redis://...``: runs the import, and prints what has become of the keys."""

import os
from contextlib import ExitStack

import click

from dynafast import DynafastError
from dynafast.cli.collector import rare_collections
from dynafast.cli.options import open_client
from dynafast.cli.output import JSON, count_text, print_json, print_text
from dynafast.cli.progress import reporting
from dynafast.copies.driver import run
from dynafast.copies.formats.doubts import Doubts
from dynafast.copies.pipeline import Meter
from dynafast.copies.redis.importing import RedisImport
from dynafast.copies.redis.source import RedisSource
from dynafast.copies.redis.values import Skipped

SHOWN_SIZE = 200  # bytes of a key that a line of text shows
_REMARKS = {
    "expired": "expired meanwhile",
    "kept": "kept: the cluster has other values",
    "skipped": "cannot move",
    "failed": "failed",
}


def import_redis(
    url: str,
    doubts: Doubts,
    *,
    as_new: bool,
    dry_run: bool,
    as_json: bool,
    rate: float | None,
    at: tuple[str, ...],
    timeout: float,
) -> None:
    """Copy the server at *url* into the cluster, or with *dry_run* only read it. Print what cannot move.

    Raises:
        DynafastError: the source or the cluster failed, or a real run has left keys behind.
    """
    source = RedisSource(url, password=os.environ.get("REDISCLI_AUTH"), timeout=timeout)
    listed: list[Skipped] = []
    with ExitStack() as stack:
        stack.enter_context(rare_collections())
        meter = Meter("check" if dry_run else "import", stack.enter_context(reporting()), source.total, rate)
        task = RedisImport(source, meter, listed.append if as_json else _print_skipped)
        if dry_run:
            run(task.check())
        else:
            run(task.run(timeout, doubts, as_new=as_new), target=stack.enter_context(open_client(at, timeout)))
    counts, failure = task.counts, task.failure
    if failure is None and counts["skipped"] and not dry_run:
        failure = DynafastError(f"{count_text(counts['skipped'], 'key')} could not be copied: see the list")
    if as_json:
        keys = [one._asdict() | {"key": one.key.decode(errors="backslashreplace")} for one in listed]
        print_json({**counts, "dry_run": dry_run, "not_copied": keys, "error": failure and str(failure)})
        click.get_current_context().meta[JSON] = False  # the error has been printed: there is one object
    else:
        remarks = "".join(f", {counts[outcome]:,} {text}" for outcome, text in _REMARKS.items() if counts[outcome])
        print_text(f"{count_text(counts['written'], 'key')} {'would be ' * dry_run}written{remarks}")
    if failure is not None:
        raise failure


def _print_skipped(skipped: Skipped) -> None:
    database, key, reason = skipped
    shown = repr(key[:SHOWN_SIZE].decode(errors="surrogateescape")).replace("\\udc", "\\x")  # no control characters
    click.echo(f"database {database}, key {shown}{'...' * (len(key) > SHOWN_SIZE)}: {reason}")
