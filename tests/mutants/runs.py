"""The runs that judge a mutant: CI's table, split into single seeds and batches of schedules."""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from click import ClickException

from dynafast.sim.explore.search import batches


class Run(NamedTuple):
    """The arguments of one ``dynafast sim``, and the *row* of the table from which they come."""

    arguments: str
    row: int


class Candidate(NamedTuple):
    """A run in which a mutant would take effect, with the number of times that it would, and the run's cost."""

    run: Run
    hits: int
    cpu_s: float


def read_table(path: Path) -> list[Run]:
    """Return the runs of a table such as ``.ci/simulator-runs``."""
    runs: dict[str, Run] = {}
    for number, line in enumerate(path.read_text("utf-8").splitlines(), 1):
        if line.strip() and not line.startswith("#"):
            try:
                for arguments in _split(line.split()):
                    runs.setdefault(arguments, Run(arguments, number))
            except ValueError, IndexError:
                raise ClickException(f"{path}, line {number}: a row must have --seed N and --count N") from None
    return list(runs.values())


def most_promising_first(candidates: Iterable[Candidate]) -> list[Run]:
    """Order runs by their chance to find the mutant for each second that they cost.

    The chance grows with the hits, but slowly. It falls with each run of the same row that has passed, because a row's
    runs are alike: otherwise all batches of the explorer would come before the first seed.
    """
    rows: dict[int, list[tuple[float, Run]]] = defaultdict(list)
    for run, hits, cpu_s in candidates:
        rows[run.row].append((math.log1p(hits) / cpu_s, run))
    ranked = [
        (promise / place, run)
        for row in rows.values()
        for place, (promise, run) in enumerate(sorted(row, reverse=True), 1)
    ]
    return [run for _, run in sorted(ranked, reverse=True)]


def _split(words: list[str]) -> Iterator[str]:
    first = _take(words, "--seed")
    count = _take(words, "--count")
    if "--explore" in words:
        # The schedules of a batch share clusters, so only whole batches repeat what CI does.
        for batch in batches(first, count, None):
            yield " ".join([*words, "--seed", str(batch.start), "--count", str(len(batch))])
    else:
        for seed in range(first, first + count):
            yield " ".join([*words, "--seed", str(seed)])


def _take(words: list[str], flag: str) -> int:
    """Remove a flag and its number from *words*, and return the number."""
    index = words.index(flag)
    number = int(words[index + 1])
    del words[index : index + 2]
    return number
