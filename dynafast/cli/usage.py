"""``dynafast usage``: which prefixes and keys take the space."""

import os
import sys
from typing import Any

import click

from dynafast.cli.listing import prefix_option
from dynafast.cli.options import json_option, node_options, open_client
from dynafast.cli.output import print_json, print_table, print_text
from dynafast.cli.progress import reporting
from dynafast.client.usage import Survey
from dynafast.copies.pipeline import Progress
from dynafast.text.wording import count_text, size_text


@click.command()
@prefix_option
@click.option("--all", "whole", is_flag=True, help="Read all partitions, not a sample.")
@click.option("--depth", type=click.IntRange(1, 16), default=1, show_default=True, help="Parts of a key to group by.")
@click.option("--separators", metavar="CHARS", default=":/", show_default=True, help="Each of them ends a part.")
@click.option("--limit", type=click.IntRange(1), default=10, show_default=True, help="Rows of each table.")
@json_option
@node_options()
def usage(
    *,
    prefix: str,
    whole: bool,
    depth: int,
    separators: str,
    limit: int,
    as_json: bool,
    at: tuple[str, ...],
    timeout: float,
) -> None:
    """Show keys and bytes by prefix, and the largest keys.

    It covers ordinary and atomic keys, items and all Redis databases. Sizes are those of names and live values, for one
    replica and before compression. To look inside a prefix, pass it as --prefix.
    """
    if not separators or not separators.isascii():
        raise click.UsageError("--separators takes one or more ASCII characters, such as :/")
    with open_client(at, timeout) as client, reporting() as show_progress:
        survey = Survey(os.fsencode(prefix), separators=separators, depth=depth, limit=limit, whole=whole)
        while not survey.is_done:
            part = client._run(survey.read_next)
            show_progress(Progress(step="measuring", keys=survey.total.keys, part=part if whole else None))
    if as_json:
        print_json(survey.report())
    else:
        _show(survey.report())


def _show(report: dict[str, Any]) -> None:
    total = f"{count_text(report['keys'], 'key')}, {size_text(report['bytes'])}"
    if report["sampled"]:
        sample = f"{report['partitions_read']} of {report['partitions']} partitions"
        print_text(
            f"about {total}, estimated from a sample of {sample}. It may miss large keys: --all reads everything"
        )
    else:
        print_text(f"{total}, in all partitions")
    print_text(
        f"{report['ttl_share']:.1%} of the values have a TTL, and hold {report['ttl_bytes_share']:.1%} of the bytes"
    )
    tables: dict[tuple[str, ...], list[tuple[object, ...]]] = {
        ("prefix", "kind", "keys", "items", "size", "share", "with TTL", "by bytes"): [
            _prefix_row(row) for row in report["prefixes"]
        ],
        ("largest key", "kind", "size"): [
            (row["label"], row["kind"], size_text(row["bytes"])) for row in report["largest"]
        ],
        ("key", "kind", "siblings"): [(row["key"], row["kind"], row["siblings"]) for row in report["most_siblings"]],
    }
    for header, rows in tables.items():
        if rows:
            click.echo("")
            print_table(header, rows, whole=not sys.stdout.isatty())


def _prefix_row(row: dict[str, Any]) -> tuple[object, ...]:
    items = row["records"] if row["kind"].endswith("items") else None
    shares = f"{row['share']:.0%}", f"{row['ttl_share']:.0%}", f"{row['ttl_bytes_share']:.0%}"
    return row["prefix"] or "(none)", row["kind"], row["keys"], items, size_text(row["bytes"]), *shares
