"""``dynafast regions add``: gives a running cluster another region."""

import sys
import time
from collections.abc import Iterator
from functools import partial
from typing import Any

import click

from dynafast import Client, RefusedError
from dynafast.cli.main import CommandGroup
from dynafast.cli.options import json_option, node_options, open_client
from dynafast.cli.output import note, print_json, print_text
from dynafast.cli.pasting import cluster_command
from dynafast.cli.waiting import CHANGE_S, PAUSE_S, TELL_S, poll
from dynafast.text.advice import IF_SILENT, Blank
from dynafast.web.outages import join_command

# The members claim vacant seats after 15 s. If they then claim none for so long, something needs an operator.
STALL_S = 90.0


@click.group(cls=CommandGroup)
def regions() -> None:
    """Give a running cluster another region."""


@regions.command()
@click.argument("name")
@click.option("--first", metavar="NAME", help="Name of the region of the present nodes, if the cluster has none yet.")
@click.option("--dry-run", is_flag=True, help="Only check, and say what would change.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation on a terminal.")
@json_option
@node_options(timeout_s=CHANGE_S)
def add(
    *, name: str, first: str | None, dry_run: bool, yes: bool, as_json: bool, at: tuple[str, ...], timeout: float
) -> None:
    """Add the region NAME, while the cluster serves. This cannot be undone.

    The present nodes become the primary region: atomic keys vote there, and none of its requests waits for another
    region. All members must be up, and run this release.

    The command ends when nodes of the new region may join, usually after 20 seconds. It gives up if the members make
    no progress for 90 seconds. They continue without it, and you can run it again.
    """
    with open_client(at, timeout) as client:
        report = client.add_region(name, first=first, dry_run=True)
        for sentence in _consequences(name, report, is_first=first is not None):
            print_text(sentence, err=as_json)
        if not dry_run:
            if report["new"] and not yes and sys.stdin.isatty() and sys.stdout.isatty():
                click.confirm(f"Add region {name}?", abort=True, err=as_json)
            report = client.add_region(name, first=first)
            report = _await_open(client, name, first, timeout) | {"new": report["new"]}
        if as_json:
            print_json({"name": name, "done": not dry_run, **report})
        elif dry_run:
            click.echo("dry run: nothing was changed")
        else:
            for sentence in _next_steps(name, client.status()):
                print_text(sentence)


def _consequences(name: str, report: dict[str, Any], *, is_first: bool) -> Iterator[str]:
    """Yield what the addition changes. A third region changes nothing that the second has not."""
    if not report["new"]:
        yield f"The cluster has region {name} already."
        return
    primary = report["primary"]
    if is_first and len(report["regions"]) == 2:
        yield f"The present nodes become region {primary}, the primary. Their zones and their clients stay as they are."
    yield f"Region {name} gets replicas of all keys. It serves ordinary keys, and relays atomic requests to {primary}."
    yield f"No request in {primary} waits for {name}. But:"
    yield f"- While {name} is cut off, tombstones stay, counters are not folded, and dynafast leave waits."
    yield "- The markers of logouts last for a session's whole lifetime, since a miss proves nothing with regions."
    yield "- This cannot be undone. A region can be emptied, but its name stays."


def _await_open(client: Client, name: str, first: str | None, timeout: float) -> dict[str, Any]:
    """Return the report on a region once it is open. Raises RefusedError after `STALL_S` without progress."""
    ask = partial(poll, partial(client.add_region, name, first=first, dry_run=True), timeout)
    report = ask()
    fewest = report["vacant"]
    progress_s = time.monotonic()
    tell_s = progress_s
    while report["vacant"]:
        if time.monotonic() > progress_s + STALL_S:
            message = f"region {name} is added, but not open yet: {_obstacle(report)}. Run this again to keep waiting"
            raise RefusedError(message, {"name": name, "down": report["down"]}, code="change-in-progress")
        if time.monotonic() >= tell_s:
            tell_s = time.monotonic() + TELL_S
            note(f"waiting: {_obstacle(report)}")
        time.sleep(PAUSE_S)
        report = ask()
        if report["vacant"] < fewest:
            fewest = report["vacant"]
            progress_s = time.monotonic()
    return report


def _obstacle(report: dict[str, Any]) -> str:
    if report["down"]:
        return f"all members must agree, and {report['down'][0]} is not responding. {IF_SILENT}"
    return f"the members have yet to claim {report['vacant']:,} new seats"


def _next_steps(name: str, status: dict[str, Any]) -> Iterator[str]:
    zone = f"{name}-1"
    start = join_command(["--zone", zone, "--name", Blank("<NAME>")], status["members"], status["cluster"]["access"])
    yield f"Region {name} is open. Add its machines one at a time, in zones that begin with {name}."
    yield f"To see what the next one changes: {cluster_command('plan', 'join', '--zone', zone)}"
    yield f"To start it: {start}"
    yield f"Give the programs in {name} only the addresses of its nodes."
