"""``dynafast limit``: rates, stored bytes and read-only, by prefix."""

import os
import sys
from typing import Any

import click

from dynafast.cli.durations import Duration
from dynafast.cli.main import CommandGroup, Exit
from dynafast.cli.options import json_option, node_options, open_client
from dynafast.cli.output import print_json, print_table, print_text, warn
from dynafast.text.wording import duration_text, key_text, parse_size, size_text


class Amount(click.ParamType[int]):
    """A count or a size. A rate may end with ``/s``."""

    name = "amount"

    def __init__(self, example: str, *, is_size: bool = False) -> None:
        self._example = example
        self._is_size = is_size

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """See `click.ParamType`."""
        text = str(value).removesuffix("/s") if self._example.endswith("/s") else str(value)
        number = parse_size(text) if self._is_size or text.isdecimal() else None
        if number is None:
            self.fail(f"{value!r} is not an amount such as {self._example}.", param, ctx)
        return number


@click.group(cls=CommandGroup)
def limit() -> None:
    """Limit the rates and the stored bytes of a prefix.

    A limit covers all kinds of keys and all ports, and holds for the whole cluster. A PREFIX such as 't/*/' gives each
    tenant below t/ a limit of its own. For each option, the most specific prefix that has it applies.
    """


@limit.command("set")
@click.argument("prefix")
@click.option("--reads", type=Amount("2000/s"), metavar="N/s", help="Reads; a scan counts each record.")
@click.option("--writes", type=Amount("200/s"), metavar="N/s", help="Writes; deletes do not count.")
@click.option("--bytes", "size", type=Amount("5MB/s", is_size=True), metavar="SIZE/s", help="Bytes written and read.")
@click.option("--stored", type=Amount("2GB", is_size=True), metavar="SIZE", help="Refuse writes above this size.")
@click.option("--read-only", is_flag=True, help="Refuse all writes but deletes.")
@click.option("--for", "duration", type=Duration(), metavar="TIME", help="Lift the limit after this time.")
@node_options()
def set_limit(
    *,
    prefix: str,
    reads: int | None,
    writes: int | None,
    size: int | None,
    stored: int | None,
    read_only: bool,
    duration: float | None,
    at: tuple[str, ...],
    timeout: float,
) -> None:
    """Set the limit of PREFIX, in place of any that it has.

    If some members do not confirm it, the command names them and exits with 4. The limit is then in force on the
    others, and spreads from them.
    """
    pattern = os.fsencode(prefix)
    with open_client(at, timeout) as client:
        client.set_limit(
            pattern,
            reads=reads,
            writes=writes,
            bytes_per_second=size,
            stored=stored,
            read_only=read_only,
            duration=duration,
        )
    parts = [
        reads and f"{reads} reads/s",
        writes and f"{writes} writes/s",
        size and f"{size_text(size)}/s",
        stored and f"{size_text(stored)} stored",
        read_only and "read-only",
        duration and f"for {duration_text(round(duration))}",
    ]
    print_text(f"{key_text(pattern)}: {', '.join(str(part) for part in parts if part)}")


@limit.command("clear")
@click.argument("prefix")
@node_options()
def clear_limit(*, prefix: str, at: tuple[str, ...], timeout: float) -> None:
    """Remove the limit of PREFIX. Exit with 1 if it has none."""
    pattern = os.fsencode(prefix)
    with open_client(at, timeout) as client:
        existed = client.clear_limit(pattern)
    if not existed:
        warn(f"{key_text(pattern)} has no limit: see dynafast limit list")
        raise click.exceptions.Exit(Exit.NOT_FOUND)
    print_text(f"{key_text(pattern)}: no limit")


@limit.command("list")
@json_option
@node_options()
def list_limits(*, as_json: bool, at: tuple[str, ...], timeout: float) -> None:
    """Show the limits, each with its present use.

    For a prefix with *, the use is that of its busiest tenant.
    """
    with open_client(at, timeout) as client:
        listed = client.limits()
        now = client.cluster_time() or 0.0
    if listed["unreached"]:
        warn(f"the use at these members is missing: {', '.join(listed['unreached'])}")
    if as_json:
        print_json(listed)
    elif listed["limits"]:
        header = ("prefix", "reads/s", "writes/s", "bytes/s", "stored", "refused/s", "ends in", "state")
        print_table(header, [_row(row, now) for row in listed["limits"]], whole=not sys.stdout.isatty())
    else:
        print_text("no limits")


def _row(row: dict[str, Any], now: float) -> tuple[object, ...]:
    def cell(name: str) -> str | None:
        if row[name] is None:
            return None
        text = size_text if name in ("bytes", "stored") else str
        used = row["use"][name]
        return f"{'?' if used is None else text(used)} of {text(row[name])}"

    ends = None if row["expires"] is None else duration_text(max(0, round(row["expires"] - now)))
    full = row["full"]
    more = f" and {len(full) - 1} more" if len(full) > 1 else ""
    state = "read-only" if row["read_only"] else f"full: {full[0]}{more}" if full else None
    return row["prefix"], *map(cell, ("reads", "writes", "bytes", "stored")), row["use"]["refused"], ends, state
