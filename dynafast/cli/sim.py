"""``dynafast sim``: runs the simulator, which drives a whole cluster through faults that are drawn from a seed."""

import atexit
import contextlib
import gc
import os
import secrets
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from dynafast.cli.durations import Duration
from dynafast.cli.explore import explore_seeds, replay_schedule
from dynafast.cli.main import Exit
from dynafast.cli.options import json_option
from dynafast.cli.output import print_json
from dynafast.errors import ConfigError
from dynafast.protocol.limits import REGIONS_MAX_COUNT
from dynafast.sim import coverage
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.draw import draw_regions, draw_workloads, draws_primary, named_faults
from dynafast.sim.drills.run import named_events, simulate_drill
from dynafast.sim.parallel import in_parallel
from dynafast.sim.recorder import Recorder
from dynafast.sim.registry import HAS_GATEWAY, bugs, catch, lacking, play, scenarios
from dynafast.sim.report import as_json, excused, failure, last_line, replay, unchecked
from dynafast.sim.run import Result, simulate
from dynafast.sim.sla.faults import named_machine_faults
from dynafast.sim.sla.run import NODES_MIN, draws_sla, simulate_sla
from dynafast.text.advice import command_line
from dynafast.web.player import player

FAILED = 1
SEED_MAX = 2**32
AHEAD_COUNT = 8  # seeds that each process may run ahead of the slowest
REPLAY_OPTIONS = {"explore", "schedule", "broken_rules", "as_json"}
EXPLORE_OPTIONS = {*REPLAY_OPTIONS, "seed", "count", "minutes", "faults", "jobs", "rules", "regions", "primary"}
NOT_WITH_SLA = {"regions", "primary", "ops", "hunts", "scenario", "dynamodb", "feed", "standby", "backup", "combine"}
NOT_WITH_DRILL = {*NOT_WITH_SLA, "sla", "nodes"}
TELL_S = 60.0  # between two lines that say how far a long run is
WORDS = "dynafast.sim.words"  # the key of the command's arguments in its context
CHECKOUT = Path(__file__).parents[2]  # unless the package is installed


class _RepeatableCommand(click.Command):
    """Keeps its arguments, so that another process can run the same command."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """See `click.Command`."""
        ctx.meta[WORDS] = tuple(args)
        return super().parse_args(ctx, args)


class _ScenarioName(click.Choice[str]):
    """Loads the scenarios only when one is named, which keeps ``dynafast --help`` quick."""

    def __init__(self) -> None:
        self.case_sensitive = True

    @cached_property
    def choices(self) -> Sequence[str]:  # type: ignore[override]
        """The names."""
        return [*scenarios(), "all"]


@click.command(cls=_RepeatableCommand)
@click.option("--seed", type=click.IntRange(0), help="Seed for all random choices. Default: a random one.")
@click.option("--nodes", type=click.IntRange(1, 50), default=5, show_default=True, help="Number of nodes at the start.")
@click.option(
    "--regions",
    type=click.IntRange(2, REGIONS_MAX_COUNT),
    help="Give the cluster so many regions. By default it then has three nodes in each, and one more.",
)
@click.option(
    "--primary",
    is_flag=True,
    help="Let atomic keys vote in a primary region. A seed may add the other regions later, and move the voting seats.",
)
@click.option("--ops", type=click.IntRange(1), default=2000, show_default=True, help="Number of client requests.")
@click.option(
    "--faults", default="all", show_default=True, help="all, none, or a comma-separated list of faults and groups."
)
@click.option("--break", "broken_rules", metavar="NAME", multiple=True, help="Inject this bug; repeatable.")
@click.option("--trace", type=click.Path(path_type=Path, dir_okay=False), help="Write every event to this file.")
@click.option(
    "--html", type=click.Path(path_type=Path, dir_okay=False), help="Write an HTML replay of the run to this file."
)
@click.option("--count", type=click.IntRange(1), help="Run this many seeds, from --seed on, and print those that fail.")
@click.option(
    "--minutes",
    metavar="MINUTES|DURATION",
    type=Duration("m", click.FloatRange(0)),
    help="Run random seeds for this long, and print those that fail.",
)
@click.option("--failures", type=click.Path(path_type=Path, dir_okay=False), help="Append failing seeds to this file.")
@click.option(
    "--rules",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Append to this file the rules that the seeds or schedules have reached.",
)
@click.option(
    "--check-rules",
    type=click.Path(path_type=Path, dir_okay=False, exists=True),
    help="Run nothing, and fail if this file of --rules lacks a rule.",
)
@click.option(
    "--injected-bugs",
    "hunts",
    is_flag=True,
    help="Inject each bug in turn, and print whether it is caught.",
)
@click.option(
    "--scenario",
    type=_ScenarioName(),
    metavar="NAME|all",
    help="Play one scripted scenario, or all of them. An unknown name lists them.",
)
@click.option("--dynamodb", is_flag=True, help="Simulate DynamoDB gateways on the cluster. Needs the extra dynamodb.")
@click.option("--feed", is_flag=True, help="Turn the change feed on, and simulate its consumers too.")
@click.option("--standby", is_flag=True, help="Simulate a second cluster too, and a mirror into it.")
@click.option("--backup", is_flag=True, help="Make backups too, and restore them into a second cluster.")
@click.option("--combine", is_flag=True, help="Let every seed draw a combination of these workloads, not one in five.")
@click.option(
    "--sla",
    is_flag=True,
    help="Check that no call takes 300 ms while one machine has one fault, in three to five nodes.",
)
@click.option("--drill", is_flag=True, help="Let a healthy cluster meet a few events, each with a known outcome.")
@click.option("--explore", is_flag=True, help="Run short schedules on one key, with adversarial delivery of messages.")
@click.option("--replay", "schedule", metavar="SCHEDULE", help="Run one schedule of --explore, and print each step.")
@click.option("--jobs", type=click.IntRange(1), help="Number of processes that run seeds. Default: one for each core.")
@json_option
@click.pass_context
def sim(
    ctx: click.Context,
    /,
    *,
    seed: int | None,
    nodes: int,
    regions: int | None,
    primary: bool,
    ops: int,
    faults: str,
    broken_rules: tuple[str, ...],
    trace: Path | None,
    html: Path | None,
    count: int | None,
    minutes: float | None,
    failures: Path | None,
    rules: Path | None,
    check_rules: Path | None,
    hunts: bool,
    scenario: str | None,
    combine: bool,
    sla: bool,
    drill: bool,
    explore: bool,
    schedule: str | None,
    jobs: int | None,
    as_json: bool,
    **flags: bool,
) -> None:
    """Run a cluster under faults in virtual time, and check it.

    Runs with the same seed are identical. Exit status 1 means that an invariant was violated. The output
    then names the invariant, shows the history of the key, and ends with the command that repeats the run.

    The flags of workloads can be combined. With --injected-bugs or --scenario all, they select what to play.

    With --explore, each seed is one schedule, and 10,000 are run unless you pass --count or --minutes.

    Injected bugs need a checkout of the source. The first run with a compiled one builds a copy that has them.
    """
    # This spares the exit a visit to every module of the simulator, and to the last run.
    atexit.register(gc.freeze)
    broken = frozenset(broken_rules)
    workloads = [name for name, is_on in flags.items() if is_on]
    if "dynamodb" in workloads and not HAS_GATEWAY:
        raise ConfigError("--dynamodb needs the extra dynamodb: pip install '.[dynamodb]' in a checkout")
    for path in (trace, html, rules):
        if path is not None and not path.parent.is_dir():
            raise click.UsageError(f"{str(path)!r} cannot be written: there is no directory {str(path.parent)!r}")
    if (broken or hunts) and not bugs():
        raise ConfigError(
            "dynafast is installed without injected bugs: run make build in a checkout of the source, and repeat this"
            " command with its .venv/bin/dynafast"
        )
    for name in broken:
        if name not in bugs():
            raise ConfigError(f"--break must be one of {', '.join(bugs())}, got {name!r}")
    seed = secrets.randbelow(SEED_MAX) if seed is None else seed
    jobs, regions = jobs or os.cpu_count() or 1, regions or 0
    least_regions = regions or (2 if primary else 0)
    if least_regions and ctx.get_parameter_source("nodes") is ParameterSource.DEFAULT:
        nodes = 3 * least_regions + 1
    if nodes < regions:
        raise click.UsageError(f"--regions {regions} needs at least as many --nodes")
    if nodes < least_regions:
        raise click.UsageError("--primary needs at least two --nodes, one for each region")
    if check_rules is not None:
        _allow_only(ctx, {"check_rules"}, "--check-rules")
        ctx.exit(_check_rules(check_rules))
    if rules is not None and (hunts or scenario is not None):
        raise click.UsageError("--rules counts only what seeds and schedules reach: leave it out for scenarios")
    chosen = []
    if hunts or scenario == "all":
        chosen = [name for name, one in scenarios().items() if not workloads or one.cluster_type.workload in workloads]
    wanted = sorted(broken)
    if hunts and not broken:
        wanted = [name for name, bug in bugs().items() if bug.scenario in chosen]
    if lacking(wanted):
        ctx.exit(_repeat_in_copy(ctx.meta[WORDS]))
    if schedule is not None:
        _allow_only(ctx, REPLAY_OPTIONS, "--replay")
        ctx.exit(Exit.DONE if replay_schedule(schedule, bugs=broken, as_json=as_json) else FAILED)
    if explore:
        _allow_only(ctx, EXPLORE_OPTIONS, "--explore")
        passed = explore_seeds(
            seed,
            count=count,
            minutes=minutes,
            faults=faults,
            bugs=broken,
            jobs=jobs,
            as_json=as_json,
            rules=rules,
            regions=least_regions,
            primary=primary,
        )
        ctx.exit(Exit.DONE if passed else FAILED)
    if html is not None and (hunts or count is not None or minutes is not None or scenario == "all"):
        raise click.UsageError("--html shows one run: name a --seed or one --scenario")
    if sla:
        _allow_only(ctx, ctx.params.keys() - NOT_WITH_SLA, "--sla")
    if drill:
        _allow_only(ctx, ctx.params.keys() - NOT_WITH_DRILL, "--drill")
    if hunts:
        ctx.exit(_hunt(wanted))
    if scenario == "all":
        ctx.exit(_play(chosen, broken, html))
    if scenario is not None:
        ctx.exit(_play([scenario], broken, html))
    if sla:
        if nodes < NODES_MIN:
            raise click.UsageError(f"--sla needs at least {NODES_MIN} --nodes, so that the cluster can spare one")
        is_drawn = ctx.get_parameter_source("nodes") is ParameterSource.DEFAULT
        run = partial(simulate_sla, nodes=None if is_drawn else nodes, faults=named_machine_faults(faults), bugs=broken)
    elif drill:
        run = partial(simulate_drill, events=named_events(faults), bugs=broken)
    else:
        run = partial(
            _run,
            workloads,
            combine=combine,
            nodes=nodes,
            regions=regions,
            primary=primary,
            ops=ops,
            faults=named_faults(faults),
            bugs=broken,
        )
    if count is not None or minutes is not None:
        seeds = _fresh(minutes) if minutes is not None else iter(range(seed, seed + (count or 1)))
        ctx.exit(_many(run, seeds, faults, broken, failures, rules=rules, jobs=jobs))
    with contextlib.ExitStack() as stack:
        file = None if trace is None else stack.enter_context(trace.open("w", encoding="utf-8"))
        recorder = None if html is None else Recorder(file)
        result = run(seed, file=file, recorder=recorder)
    if rules is not None:
        coverage.save(rules, Counter(result.reached))
    command = replay(result, faults=faults, bugs=broken)
    _show(recorder, html, f"Seed {seed}", broken, result.violation, command)
    _tell(result, command, json=as_json)
    ctx.exit(Exit.DONE if result.violation is None else FAILED)


def _allow_only(ctx: click.Context, names: Collection[str], mode: str) -> None:
    """Refuse the options that *mode* would ignore."""
    for option in ctx.command.params:
        if option.name not in names and ctx.get_parameter_source(option.name or "") is ParameterSource.COMMANDLINE:
            raise click.UsageError(f"{option.opts[0]} does not apply to {mode}: leave it out")


def _repeat_in_copy(words: Sequence[str]) -> int:
    """Run this command on the copy that has the bugs of compiled code. Return the exit status."""
    command = [sys.executable, "-P", "-m", "tests.bugs", "-m", "dynafast", "sim", *words]
    process = subprocess.Popen(command, env={**os.environ, "PYTHONPATH": str(CHECKOUT)})  # noqa: S603
    # Ctrl-C reaches that process too, which then deletes the copy.
    with contextlib.suppress(KeyboardInterrupt):
        process.wait()
    return process.wait()


def _run(workloads: Collection[str], seed: int, *, combine: bool, **options: Any) -> Result:
    """Run one seed. Unless flags have named the faults, it draws the workloads and regions that they leave open.

    It may then add an SLA run, whose result counts if it fails.
    """
    draws_all = options["faults"] is None
    is_recorded = options.get("file") is not None or options.get("recorder") is not None
    adds_sla = draws_all and draws_sla(seed) and not is_recorded
    if combine or (draws_all and not workloads):
        workloads = {*workloads, *draw_workloads(seed, always=combine)}
    if not options["regions"] and (draws_all or options["primary"]):
        options["regions"] = draw_regions(seed, options["nodes"], always=options["primary"])
        options["primary"] |= bool(options["regions"]) and draws_primary(seed)
    result = simulate(seed, workloads=workloads, **options)
    if adds_sla and result.violation is None:
        timed = simulate_sla(seed, bugs=options["bugs"])
        if timed.violation is not None:
            return timed
    return result


def _show(
    recorder: Recorder | None,
    html: Path | None,
    title: str,
    broken: Iterable[str],
    violation: ViolationError | None,
    command: str,
) -> None:
    """Write the page that plays a run, if one is wanted."""
    if recorder is not None and html is not None:
        without = ", ".join(sorted(broken))
        html.write_text(
            player(recorder.cut(title + (f", injected bug: {without}" if without else ""), violation, command)), "utf-8"
        )


def _tell(result: Result, command: str, *, json: bool) -> None:
    if json:
        print_json(as_json(result, command))
        return
    notes = [*result.options.lines(), coverage.summary(result.reached), excused(result.excused), *unchecked(result)]
    for line in [*notes, *failure(result, command), last_line(result)]:
        click.echo(line)


def _fresh(minutes: float) -> Iterator[int]:
    """Yield new random seeds until so many *minutes* have passed."""
    until = time.monotonic() + 60 * minutes
    while time.monotonic() < until:
        yield secrets.randbelow(SEED_MAX)


def _many(
    run: partial[Result],
    seeds: Iterator[int],
    faults: str,
    broken: frozenset[str],
    failures: Path | None,
    *,
    rules: Path | None,
    jobs: int,
) -> int:
    """Run many seeds, in *jobs* processes, and print those that fail. Return the exit status."""
    ran = failed = ops = given_up = 0
    used: Counter[str] = Counter()
    reached: Counter[str] = Counter()
    begun = told = time.monotonic()
    for result in in_parallel(run, seeds, jobs, ahead=AHEAD_COUNT):
        ran += 1
        ops += result.ops
        used.update(result.excused)
        reached.update(result.reached)
        given_up += len(result.unchecked)
        for line in unchecked(result):
            click.echo(line)
        if result.violation is not None:
            failed += 1
            click.echo(f"{last_line(result)} {result.violation.detail[:200]}")
            click.echo(f"replay: {replay(result, faults=faults, bugs=broken)}")
            _keep(result, failures)
        if time.monotonic() - told > TELL_S:
            told = time.monotonic()
            click.echo(f"sim: seeds={ran} failed={failed} seconds={told - begun:.0f}", err=True)
    if rules is not None:
        coverage.save(rules, reached)
    click.echo(coverage.summary(reached))
    click.echo(excused(used))
    state = "ok" if not failed else "failed"
    seconds = time.monotonic() - begun
    click.echo(f"sim: {state} seeds={ran} failed={failed} ops={ops} seconds={seconds:.0f} unchecked={given_up}")
    return FAILED if failed else Exit.DONE


def _check_rules(path: Path) -> int:
    """Print the rules that a file of ``--rules`` lacks. Return the exit status."""
    runs = coverage.load(path)
    missing = coverage.unreached(runs)
    for name in missing:
        click.echo(f"no seed or schedule has reached the rule {name}")
    click.echo(coverage.summary(runs))
    return FAILED if missing else Exit.DONE


def _play(names: Sequence[str], broken: frozenset[str], html: Path | None) -> int:
    """Play scenarios and print a line for each. Return the exit status."""
    failed = 0
    for name in names:
        if html is not None and scenarios()[name].cluster_type.workload == "dynamodb":
            raise click.UsageError(f"--html shows a cluster, and the scenario {name} runs without one")
        recorder = None if html is None else Recorder()
        violation, digest = play(name, bugs=broken, recorder=recorder)
        _show(
            recorder, html, f"Scenario {name}", broken, violation, command_line("dynafast", "sim", "--scenario", name)
        )
        if violation is None:
            click.echo(f"sim: ok scenario={name} digest={digest}")
        else:
            failed += 1
            for line in violation.history.lines if violation.history is not None else []:
                click.echo(f"  {line}")
            click.echo(f"sim: failed scenario={name} {violation}")
    return FAILED if failed else Exit.DONE


def _hunt(names: Sequence[str]) -> int:
    """Print for each bug whether its scenario fails with it and passes without. Return the exit status."""
    missed = 0
    for name in names:
        violation, scenario = catch(name), bugs()[name].scenario
        if violation is not None and play(scenario)[0] is None:
            click.echo(f"{name} caught scenario={scenario} invariant={violation.invariant}")
        else:
            missed += 1
            click.echo(f"{name} not caught by scenario={scenario}")
    return FAILED if missed else Exit.DONE


def _keep(result: Result, failures: Path | None) -> None:
    if failures is not None and result.violation is not None:
        failures.parent.mkdir(parents=True, exist_ok=True)
        with failures.open("a", encoding="utf-8") as file:
            file.write(f"{result.seed} {result.violation.invariant}\n")
