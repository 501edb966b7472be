"""Judges mutants on a snapshot of the package. It keeps the outcome of each run, and so never repeats one."""

import hashlib
import json
import math
import shutil
import tempfile
import threading
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import closing
from dataclasses import asdict, dataclass, replace
from enum import Enum
from pathlib import Path

import click

from tests.corpus.table import Run
from tests.mutants.mutations import Mutant, SourceFile
from tests.mutants.runs import Candidate, most_promising_first
from tests.mutants.trees import BrokenTreeError, Outcome, Worker, changed_tree, copy_package, fingerprint

SURVEY_LIMIT_S = 600
# A mutant hangs if its run takes this much longer than without it. A cluster that fails to converge needs some of that.
HANG_FACTOR = 5
HANG_MARGIN_S = 20
# In the place of a run's arguments, the journal has this if the mutant does not compile or import.
BUILD = "build"
DETAIL_MAX = 2000


class Status(Enum):
    """What the runs have shown of a mutant."""

    FOUND = "found"
    CHANGED = "survived with changed digests"
    UNCHANGED = "survived with unchanged digests"
    UNREACHED = "unreached"
    INVALID = "does not compile or import"
    UNTRIED = "not run"


@dataclass(frozen=True, slots=True)
class Judgement:
    """The status of a mutant after *tried* of the *reaching* runs. A found or invalid one has a *failure*."""

    mutant: Mutant
    status: Status
    reaching: int
    tried: int = 0
    changed: int = 0
    cpu_s: float = 0.0
    failed_run: str | None = None
    failure: Outcome | None = None


class Journal:
    """A file with one line for each run that has ended. A line that an interruption has cut short is ignored."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lock = threading.Lock()
        self._outcomes: dict[str, dict[str, Outcome]] = {}
        for line in path.read_text("utf-8").splitlines() if path.exists() else ():
            try:
                subject, arguments, outcome = json.loads(line)
            except json.JSONDecodeError:
                continue
            self.of(subject)[arguments] = Outcome(**outcome)

    def of(self, subject: str) -> dict[str, Outcome]:
        """Return the outcomes of one version of the source, by the arguments of their runs."""
        return self._outcomes.setdefault(subject, {})

    def add(self, subject: str, arguments: str, outcome: Outcome) -> None:
        """Keep an outcome."""
        outcome = replace(outcome, detail=outcome.detail and outcome.detail[:DETAIL_MAX])
        with self._lock, self._path.open("a", encoding="utf-8") as file:
            # The line break comes first, so that this line does not continue one that was cut short.
            file.write("\n" + json.dumps([subject, arguments, asdict(outcome)], separators=(",", ":")))
            self.of(subject)[arguments] = outcome


def take_snapshot(root: Path, directory: Path) -> Path:
    """Return the directory of the study of the package as it is now. The checkout may change from then on."""
    study = directory / fingerprint(root)
    if not study.exists():
        directory.mkdir(parents=True, exist_ok=True)
        unfinished = Path(tempfile.mkdtemp(prefix="snapshot-", dir=directory))
        try:
            copy_package(root, unfinished / "package")
            unfinished.rename(study)
        finally:
            shutil.rmtree(unfinished, ignore_errors=True)
    return study


class Study:
    """The snapshot in *directory*, with probes in some *files*, under some *runs*."""

    def __init__(self, directory: Path, files: dict[str, SourceFile], runs: Sequence[Run], jobs: int) -> None:
        self._package = directory / "package"
        self._cache = directory.parent / "modules"
        self._files = files
        self._runs = runs
        self._jobs = jobs
        self._journal = Journal(directory / "journal.jsonl")
        self._probed_sources = {path: file.with_probes() for path, file in sorted(files.items())}
        self._survey_subject = _subject(self._probed_sources)
        self._survey = self._journal.of(self._survey_subject)
        self._is_stopping = False

    @property
    def surveyed(self) -> dict[str, Outcome]:
        """The outcomes without a mutant, of those runs of the table that have one."""
        return {run.arguments: self._survey[run.arguments] for run in self._runs if run.arguments in self._survey}

    def survey(self) -> None:
        """Record for each run which probes it hits, what it costs, and its digest."""
        missing = [run for run in self._runs if run.arguments not in self._survey]
        if not missing:
            return
        click.echo(f"Surveying {len(missing)} runs, with probes in {len(self._files)} files.", err=True)
        with changed_tree(self._package, self._probed_sources, self._cache) as tree:
            with closing(Worker(self._package)) as worker:
                control = worker.run(missing[0].arguments, SURVEY_LIMIT_S)
            queue = iter(missing)

            def work(_job: int) -> None:
                with closing(Worker(tree, probed=self._files.values())) as worker:
                    while not self._is_stopping and (run := next(queue, None)):
                        outcome = worker.run(run.arguments, SURVEY_LIMIT_S)
                        if run is missing[0] and outcome.digest != control.digest:
                            raise click.ClickException(
                                f"the probes change the course of dynafast sim {run.arguments}. If make build does"
                                " not help, they have a bug, or the simulator is not deterministic"
                            )
                        self._journal.add(self._survey_subject, run.arguments, outcome)

            self._in_parallel(work, range(min(self._jobs, len(missing))))

    def judge(self, mutants: Iterable[Mutant], runs_max: int | None, tell: Callable[[Judgement], None]) -> None:
        """Give each mutant its runs, until one fails or it has had *runs_max*. Call *tell* after each mutant."""

        def work(mutant: Mutant) -> None:
            self._try(mutant, self._reaching(mutant)[:runs_max])
            if not self._is_stopping:
                tell(self.judgement(mutant))

        self._in_parallel(work, mutants)

    def judgement(self, mutant: Mutant) -> Judgement:
        """Return what is known of a mutant so far."""
        outcomes = self._journal.of(_subject(self._mutated(mutant)))
        reaching = self._reaching(mutant)
        tried = {run.arguments: outcomes[run.arguments] for run in reaching if run.arguments in outcomes}
        changed = sum(outcome.digest != self._survey[arguments].digest for arguments, outcome in tried.items())
        cpu_s = sum(outcome.cpu_s for outcome in tried.values())
        known = Judgement(mutant, Status.UNTRIED, len(reaching), len(tried), changed, cpu_s)
        if BUILD in outcomes and not tried:
            return replace(known, status=Status.INVALID, failure=outcomes[BUILD])
        for arguments, outcome in tried.items():
            if outcome.invariant is not None:
                return replace(known, status=Status.FOUND, failed_run=arguments, failure=outcome)
        if tried:
            return replace(known, status=Status.CHANGED if changed else Status.UNCHANGED)
        if not reaching and len(self.surveyed) == len(self._runs):
            return replace(known, status=Status.UNREACHED)
        return known

    def _reaching(self, mutant: Mutant) -> list[Run]:
        """Return the runs that hit a mutant's probe. One that fails without a mutant could prove nothing."""
        candidates = []
        for run in self._runs:
            outcome = self._survey.get(run.arguments)
            if outcome is not None and outcome.invariant is None and (hits := outcome.hits[mutant.path][mutant.probe]):
                candidates.append(Candidate(run, hits, outcome.cpu_s))
        return most_promising_first(candidates)

    def _mutated(self, mutant: Mutant) -> dict[str, str]:
        return {mutant.path: mutant.apply(self._files[mutant.path].source)}

    def _try(self, mutant: Mutant, runs: list[Run]) -> None:
        sources = self._mutated(mutant)
        subject = _subject(sources)
        missing = [run for run in runs if run.arguments not in self._journal.of(subject)]
        # An invalid mutant is tried again, because a full disk may have been the cause.
        if not missing or self.judgement(mutant).status is Status.FOUND:
            return
        try:
            with changed_tree(self._package, sources, self._cache) as tree, closing(Worker(tree, sources)) as worker:
                for run in missing:
                    limit_s = math.ceil(HANG_FACTOR * self._survey[run.arguments].cpu_s + HANG_MARGIN_S)
                    outcome = worker.run(run.arguments, limit_s)
                    self._journal.add(subject, run.arguments, outcome)
                    if outcome.invariant is not None or self._is_stopping:
                        break
        except BrokenTreeError as error:
            self._journal.add(subject, BUILD, Outcome(cpu_s=0.0, detail=error.message))

    def _in_parallel[Item](self, work: Callable[[Item], None], items: Iterable[Item]) -> None:
        """Do the work in threads, each of which waits for a process. An error or Ctrl-C stops all after their run."""
        pool = ThreadPoolExecutor(self._jobs)
        try:
            for future in as_completed([pool.submit(work, item) for item in items]):
                future.result()
        except BaseException:
            self._is_stopping = True
            raise
        finally:
            pool.shutdown(cancel_futures=True)


def _subject(sources: dict[str, str]) -> str:
    """Return the journal's name for the snapshot with these changed files."""
    return hashlib.sha256(json.dumps(sources).encode()).hexdigest()[:16]
