"""``dynafast sim --explore``: runs the explorer, and prints what it finds."""

import time
from collections.abc import Collection
from functools import partial
from pathlib import Path

import click

from dynafast.cli.output import print_json
from dynafast.sim import coverage
from dynafast.sim.explore import report
from dynafast.sim.explore.adversary import named_faults
from dynafast.sim.explore.schedule import Schedule
from dynafast.sim.explore.search import BATCH_COUNT, Tally, batches, explore, has_failure
from dynafast.sim.explore.trial import replay
from dynafast.sim.parallel import in_parallel

DEFAULT_COUNT = 10_000
PROGRESS_S = 60.0


def explore_seeds(
    seed: int,
    *,
    count: int | None,
    minutes: float | None,
    faults: str,
    bugs: Collection[str],
    jobs: int,
    as_json: bool,
    rules: Path | None = None,
    regions: int = 0,
    primary: bool = False,
) -> bool:
    """Explore the schedules from *seed* on. Return whether all have passed."""
    if count is None and minutes is None:
        count = DEFAULT_COUNT
    if count is not None and count <= BATCH_COUNT:
        jobs = 1
    run = partial(explore, faults=named_faults(faults), bugs=bugs, regions=regions, primary=primary)
    total, printed_s = Tally(), time.monotonic()
    for tally in in_parallel(run, batches(seed, count, minutes), jobs):
        total.add(tally)
        if time.monotonic() - printed_s > PROGRESS_S:
            printed_s = time.monotonic()
            click.echo(f"explore: schedules={total.schedules} failed={total.failed}", err=True)
    result = report.summary(total, seed=seed, faults=faults, bugs=bugs)
    if rules is not None:
        coverage.save(rules, total.reached)
    if as_json:
        print_json(result)
    else:
        click.echo("\n".join(report.lines(result)))
    return not total.failed


def replay_schedule(text: str, *, bugs: Collection[str], as_json: bool) -> bool:
    """Run one schedule, and print each step. Return whether it has passed."""
    lines: list[str] = []
    findings = replay(Schedule.parse(text), bugs, lines.append if as_json else click.echo)
    failed = has_failure(findings)
    if as_json:
        print_json({"failed": failed, "findings": dict(findings), "steps": lines})
    else:
        for name, detail in findings:
            click.echo(f"{name}: {detail}")
        click.echo(f"explore: {'failed' if failed else 'ok'}")
    return not failed
