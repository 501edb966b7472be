"""``dynafast top``: the hottest keys or prefixes, the busiest clients and the slow requests of the whole cluster."""

import os
import shutil
import sys
import textwrap
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Any

import click

from dynafast import Client
from dynafast.cli.listing import prefix_option
from dynafast.cli.main import Exit
from dynafast.cli.options import json_option, node_options, open_client
from dynafast.cli.output import print_json, screen_width, table_lines
from dynafast.client.top import read_top
from dynafast.errors import NotReachedError, RequestTimeoutError
from dynafast.system.terminal import escaped, unescaped
from dynafast.text.wording import count_text, duration_text, latency_text, size_text, waits_text

REFRESH_S = 1.0
DEFAULT_ROWS = 10
OTHER_LINES = 11  # of the screen, beside the rows of the three tables
CAUSES_SHOWN = 3
_RATES = ("req/s", "writes/s", "bytes/s", "records/s", "share")


@click.command()
@click.option(
    "--by",
    type=click.Choice(["key", "prefix"]),
    default="key",
    show_default=True,
    help="Rank keys, or their names up to the first / or : after --prefix.",
)
@prefix_option
@click.option("--once", is_flag=True, help="Print one report and exit. That is the default without a terminal.")
@click.option("--limit", type=click.IntRange(1, 100), help="Rows of each table. Default: 10, or what fits the screen.")
@json_option
@node_options(timeout_s=2.0)
def top(
    *, by: str, prefix: str, once: bool, limit: int | None, as_json: bool, at: tuple[str, ...], timeout: float
) -> None:
    """Show hot keys, busy clients, and why requests are slow.

    Rows are ranked by their share of the cost, which counts requests, bytes, and the records that scans have read.
    Rates are estimated from a sample of the last 10 seconds. On a terminal, the report is refreshed until you press
    Ctrl-C. If a single report lacks some nodes, it says so, and the exit status is 6. Long names are shortened to fit
    the screen, and --json shows them in full.
    """
    start = os.fsencode(prefix)
    with open_client(at, timeout) as client:
        report = client._run(partial(read_top, prefix=start, limit=limit or DEFAULT_ROWS, timeout=timeout))
        if sys.stdout.isatty() and not (once or as_json):  # only now, so that a wrong address or token is an error
            _show_live(client, by, start, limit, timeout)
            return
    if as_json:
        print_json(report)
    else:
        click.echo("\n".join(_lines(report, by)))
    if report["missing"] or (by == "prefix" and report["outdated"]):
        click.get_current_context().exit(Exit.NOT_REACHED)


def _show_live(client: Client, by: str, prefix: bytes, limit: int | None, timeout: float) -> None:
    from rich import console, live, text  # here: only a terminal needs it

    terminal = console.Console(file=unescaped(sys.stdout))
    with suppress(KeyboardInterrupt), live.Live(console=terminal, screen=True, auto_refresh=False) as screen:
        while True:
            rows = limit or max(1, (shutil.get_terminal_size().lines - OTHER_LINES) // 3)
            try:
                lines = list(_lines(client._run(partial(read_top, prefix=prefix, limit=rows, timeout=timeout)), by))
            except (NotReachedError, RequestTimeoutError) as error:
                lines = [f"No node responds, trying again: {error}"]
            screen.update(text.Text(escaped("\n".join(lines))), refresh=True)
            time.sleep(REFRESH_S)


def _summary(report: dict[str, Any]) -> Iterator[str]:
    where = f" in {', '.join(report['regions'])}" if report["regions"] else ""
    yield f"{report['requests_per_s']:,.1f} requests/s on {count_text(len(report['nodes']), 'node')}{where}"
    for node, reason in report["missing"].items():
        yield f"warning: {node} is left out, since {reason}"
    if outdated := report["outdated"]:
        yield f"warning: release 0.6.0 counts no prefixes, bytes or scans, and runs on {', '.join(outdated)}"
    if causes := report["causes"][:CAUSES_SHOWN]:
        yield "slow in the last minute: " + ", ".join(f"{it['cause']} {it['node']} {it['share']:.0%}" for it in causes)
    else:
        yield "no slow requests in the last minute"


def _lines(report: dict[str, Any], by: str) -> Iterator[str]:
    for sentence in _summary(report):
        yield from textwrap.wrap(sentence, screen_width(), subsequent_indent="  ", break_on_hyphens=False)
    tables: dict[tuple[str, ...], list[tuple[object, ...]]] = {}
    if by == "prefix":
        tables["prefix", *_RATES] = [(row["prefix"] or "(none)", *_rates(row)) for row in report["prefixes"]]
    else:
        tables["hot key", "kind", *_RATES] = [(row["label"], row["kind"], *_rates(row)) for row in report["keys"]]
    tables |= {
        ("client", "token", "name", *_RATES): [
            (row["host"], row["token"] or None, row["name"] or None, *_rates(row)) for row in report["clients"]
        ],
        ("slowest request", "node", "age", "took", "longest wait"): [_slow_row(row) for row in report["slow"]],
    }
    for header, rows in tables.items():
        if rows:
            yield ""
            yield from table_lines(header, rows)


def _rates(row: dict[str, Any]) -> tuple[str, ...]:
    return (
        f"{row['requests_per_s']:.1f}",
        f"{row['writes_per_s']:.1f}",
        size_text(round(row["bytes_per_s"])),
        f"{row['records_per_s']:.0f}",
        f"{row['share']:.1%}",
    )


def _slow_row(row: dict[str, Any]) -> tuple[str, ...]:
    request = f"{row['op']} {row['label']}" if row["label"] else row["op"]
    longest = sorted(row["waits"], key=lambda wait: wait["ms"])[-1:]
    waited = waits_text([(wait["cause"], wait["nodes"], 1000 * wait["ms"]) for wait in longest], row["error"])
    return request, row["node"], duration_text(round(row["age_s"])), latency_text(row["ms"]), waited
