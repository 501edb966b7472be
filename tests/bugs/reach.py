"""``python -m tests.bugs -m tests.bugs.reach``: fails unless CI's runs get to the place of each compiled bug.

The shipped modules do not report those places. So this repeats the runs on the copy, but only until all are reached.
It begins with those of `FIRST_RUNS`. That only saves time. Renew the file with ``--save`` when many more are needed.
"""

import io
import os
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing, redirect_stdout
from functools import partial
from itertools import chain, zip_longest
from pathlib import Path

import click

from dynafast.cli.main import main as dynafast
from dynafast.sim import coverage
from dynafast.sim.parallel import in_parallel
from dynafast.sim.registry import HAS_COMPILED_BUGS, bugs
from tests.mutants.runs import Run, read_table
from tests.sources import ROOT

FIRST_RUNS = Path(__file__).with_name("first-runs.txt")


def in_turns(runs: list[Run]) -> list[str]:
    """Return the arguments of runs. The rows take turns, since each is there for rules that the others miss."""
    rows = defaultdict(list)
    for run in runs:
        rows[run.row].append(run.arguments)
    return [run for run in chain.from_iterable(zip_longest(*rows.values())) if run is not None]


def reached_by(runs: list[str], index: int) -> set[str]:
    """Return the rules that one of the runs reaches."""
    arguments = runs[index]
    with tempfile.TemporaryDirectory() as directory, redirect_stdout(io.StringIO()) as printed:
        file = Path(directory, "rules.txt")
        if dynafast(["sim", *arguments.split(), "--jobs", "1", "--rules", str(file)]) != 0:
            raise click.ClickException(f"dynafast sim {arguments} has failed on the copy:\n{printed.getvalue()}")
        return set(coverage.load(file))


def fewest_runs(places_by_run: dict[str, set[str]]) -> Iterator[str]:
    """Yield a few of the runs that together reach what all of them reach."""
    missing = set().union(*places_by_run.values())
    while missing:
        best = max(places_by_run, key=lambda run: len(places_by_run[run] & missing))
        missing -= places_by_run[best]
        yield best


@click.command()
@click.argument("table", type=click.Path(path_type=Path, exists=True), default=ROOT / ".ci/simulator-runs")
@click.option("--save", is_flag=True, help=f"Write the runs that were needed to {FIRST_RUNS.name}.")
def main(table: Path, save: bool) -> None:
    """Repeat the runs of TABLE, by default those of CI, until they have reached the place of each compiled bug."""
    if not HAS_COMPILED_BUGS:
        raise click.UsageError("this needs the copy with the bugs: run python -m tests.bugs -m tests.bugs.reach")
    first = FIRST_RUNS.read_text("utf-8").splitlines()
    runs = sorted(in_turns(read_table(table)), key=lambda run: run not in first)
    places = {name for name, bug in bugs().items() if bug.is_compiled}
    missing = set(places)
    places_by_run = {}
    with closing(in_parallel(partial(reached_by, runs), range(len(runs)), os.cpu_count() or 1)) as results:
        for run, reached in zip(runs, results, strict=True):
            places_by_run[run] = reached & places
            missing -= reached
            if not missing:
                break
    for name in sorted(missing):
        click.echo(f"no seed or schedule has reached the rule {name}")
    click.echo(f"reached: {len(places - missing)} of {len(places)} compiled bugs, in {len(places_by_run)} runs")
    if save:
        FIRST_RUNS.write_text("".join(f"{run}\n" for run in fewest_runs(places_by_run)), "utf-8")
    sys.exit(1 if missing else 0)


if __name__ == "__main__":
    main()
