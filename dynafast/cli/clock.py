"""``dynafast reset-clock``: recovers a stopped node whose saved time is in the future."""

from datetime import timedelta
from pathlib import Path

import click

from dynafast.cli.options import json_option
from dynafast.cli.output import print_json, print_text


@click.command("reset-clock")
@click.option(
    "--data",
    metavar="DIR",
    envvar="DYNAFAST_DATA",
    required=True,
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Data directory of the stopped node, or of its workers.",
)
@json_option
def reset_clock(*, data: Path, as_json: bool) -> None:
    """Reset a stopped node's saved time to the system clock.

    Use it when `status` says so, after you have corrected the system clock. If the whole cluster is ahead, stop all
    nodes before you start any of them again: a node follows the time of those that run.

    GC epochs, ballots and versions are never lowered. If the whole cluster was ahead, the command reads all data, and
    drops the atomic values that garbage collection had found expired. A saved time that is not ahead is left alone.
    """
    from dynafast.net.recovery import reset_clocks  # here: --help need not wait for RocksDB

    leads = {str(directory): lead_ms for directory, lead_ms in reset_clocks(data).items()}
    if as_json:
        print_json({"set_back_ms": leads})
        return
    for directory, lead_ms in leads.items():
        if lead_ms:
            print_text(f"{directory}: the saved time was set back by {timedelta(seconds=lead_ms // 1000)}")
        else:
            print_text(f"{directory}: the saved time is not ahead of the system clock: nothing to do")
