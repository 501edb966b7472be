"""``python -m tests.mutants``: measures which bugs of one line the simulator's drawn runs find."""

import os
from pathlib import Path

import click

from tests.corpus.table import first_runs, read_table
from tests.mutants import catalog, report
from tests.mutants.mutations import OPERATORS
from tests.mutants.study import Study, take_snapshot
from tests.sources import ROOT

FILE = click.Path(exists=True, dir_okay=False, path_type=Path)


@click.command()
@click.option("--seed", type=click.IntRange(0), default=1, show_default=True, help="Draws the sample.")
@click.option("--count", type=click.IntRange(1), default=40, show_default=True, help="The size of the sample.")
@click.option("--operator", "operators", type=click.Choice(OPERATORS), multiple=True, help="Draw only these mutants.")
@click.option("--files", "patterns", metavar="GLOB", multiple=True, help="Draw from these files instead.")
@click.option("--named", "names", metavar="NAME|ID|all", multiple=True, help="Judge these mutants, and draw none.")
@click.option("--runs", "runs_max", type=click.IntRange(0), help="Give a mutant at most this many runs.")
@click.option("--table", type=FILE, help="The runs. Default: those that CI never leaves out.")
@click.option("--verdicts", "verdicts_path", type=FILE, default=catalog.VERDICTS, help="Another file of verdicts.")
@click.option("--trust-verdicts", is_flag=True, help="Do not run the mutants that are judged harmless or redundant.")
@click.option("--list", "lists", is_flag=True, help="Print the mutants, and run nothing.")
@click.option("--report", "only_reports", is_flag=True, help="Print the results so far, and run nothing.")
@click.option("--snapshot", metavar="NAME", help="Continue with this snapshot, although the source has changed.")
@click.option(
    "--directory",
    type=click.Path(file_okay=False, resolve_path=True, path_type=Path),
    default=ROOT / "build/mutants",
    help="Keeps snapshots and results. Default: build/mutants.",
)
@click.option("--jobs", type=click.IntRange(1), default=os.cpu_count() or 1, help="Default: one for each core.")
def main(
    *,
    seed: int,
    count: int,
    operators: tuple[str, ...],
    patterns: tuple[str, ...],
    names: tuple[str, ...],
    runs_max: int | None,
    table: Path | None,
    verdicts_path: Path,
    trust_verdicts: bool,
    lists: bool,
    only_reports: bool,
    snapshot: str | None,
    directory: Path,
    jobs: int,
) -> None:
    """Draw mutants, and report which of them the seeds and schedules of CI find.

    The same command continues after an interruption, as does one with a higher --count or --runs.
    """
    runs = read_table(table) if table else first_runs()
    verdicts = catalog.read_verdicts(verdicts_path)
    study_directory = directory / snapshot if snapshot else take_snapshot(ROOT, directory)
    package = study_directory / "package"
    if not package.is_dir():
        raise click.UsageError(f"{directory} has no snapshot {snapshot}: pass the name that an earlier run has printed")
    click.echo(f"snapshot: {study_directory.name}")
    files = catalog.source_files(package, patterns)
    if names:
        mutants = catalog.named_mutants(package, files, names)
    else:
        possible = [one for file in files.values() for one in file.mutants if one.operator in (operators or OPERATORS)]
        mutants = catalog.draw(possible, seed, count)
        click.echo(f"sample: seed {seed}, {len(mutants)} of {len(possible)} mutants in {len(files)} files")
    if lists:
        click.echo("\n".join(line for mutant in mutants for line in report.describe(mutant)))
        return
    study = Study(study_directory, files, runs, jobs)
    if not only_reports:
        excused = {id for id, verdict in verdicts.items() if trust_verdicts and verdict.excuses}
        study.survey()
        study.judge(
            [mutant for mutant in mutants if mutant.id not in excused],
            runs_max,
            lambda judgement: click.echo(report.progress(judgement), err=True),
        )
    click.echo("\n".join(report.survey_lines(study.surveyed, len(runs))))
    click.echo("\n".join(report.lines([study.judgement(mutant) for mutant in mutants], verdicts)))


if __name__ == "__main__":
    main()
