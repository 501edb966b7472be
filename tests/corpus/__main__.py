"""``python -m tests.corpus``: checks the simulator's fixed runs, or picks those with which CI begins."""

import os
import sys
from contextlib import closing

import click

from dynafast.sim import coverage
from tests.corpus.choice import choose
from tests.corpus.survey import Reach, survey
from tests.corpus.table import FIRST_RUNS, TABLE, first_runs, in_turns, read_table

JOBS = os.cpu_count() or 1
# The first runs may take this share of the whole table's CPU time.
SHARE = 0.3


@click.group()
def main() -> None:
    """The simulator's fixed runs."""


@main.command()
@click.option("--all", "runs_all", is_flag=True, help="Leave no run of the table out.")
def check(runs_all: bool) -> None:
    """Fail if a run fails, or if no run of the table reaches some rule.

    The runs of .ci/first-runs come first. The others follow only while a rule is missing.
    """
    table = read_table(TABLE)
    first = table if runs_all else first_runs()
    done = list(survey([run.arguments for run in first], JOBS))
    if missing := _unreached(done):
        click.echo(f"The first runs have missed {', '.join(missing)}.")
        others = in_turns([run for run in table if run not in first])
        with closing(survey([run.arguments for run in others], JOBS, ahead=1)) as further:
            for run in further:
                done.append(run)
                if not _unreached(done):
                    break
    _report(done)


@main.command()
def renew() -> None:
    """Run the whole table, and write .ci/first-runs if all is well."""
    done = list(survey([run.arguments for run in read_table(TABLE)], JOBS, with_branches=True))
    _report(done)
    chosen = choose(done, SHARE * sum(run.cpu_s for run in done))
    FIRST_RUNS.write_text("".join(f"{run.arguments}\n" for run in chosen), "utf-8")
    click.echo(f"chosen: {len(chosen)} runs, which take {_count_branches(chosen)} of {_count_branches(done)} branches")


def _unreached(runs: list[Reach]) -> list[str]:
    return coverage.unreached(rule for run in runs for rule in run.rules)


def _count_branches(runs: list[Reach]) -> int:
    return len({branch for run in runs for branch in run.branches})


def _report(runs: list[Reach]) -> None:
    """Print the failures and a summary. Exit with status 1 if a run has failed, or a rule is missing."""
    failed = [run for run in runs if run.failure is not None]
    for run in failed:
        click.echo(f"dynafast sim {run.arguments} has failed:\n{run.failure}")
    missing = _unreached(runs)
    for rule in missing:
        click.echo(f"no seed or schedule has reached the rule {rule}")
    summary = coverage.summary(rule for run in runs for rule in run.rules)
    click.echo(f"{summary}, in {len(runs)} runs and {sum(run.cpu_s for run in runs):.0f} CPU seconds")
    if failed or missing:
        sys.exit(1)


if __name__ == "__main__":
    main(prog_name="python -m tests.corpus")
