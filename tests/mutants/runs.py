"""The order in which a mutant gets its runs."""

import math
from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from tests.corpus.table import Run


class Candidate(NamedTuple):
    """A run in which a mutant would take effect, with the number of times that it would, and the run's cost."""

    run: Run
    hits: int
    cpu_s: float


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
