"""Reads the table of fixed runs, and splits it into single seeds and batches of schedules."""

from collections import defaultdict
from collections.abc import Iterator
from itertools import chain, zip_longest
from pathlib import Path
from typing import NamedTuple

from click import ClickException

from dynafast.sim.explore.search import batches
from tests.sources import ROOT

TABLE = ROOT / ".ci/simulator-runs"
FIRST_RUNS = ROOT / ".ci/first-runs"


class Run(NamedTuple):
    """The arguments of one ``dynafast sim``, and the *row* of the table from which they come."""

    arguments: str
    row: int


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


def first_runs() -> list[Run]:
    """Return the runs of the table that CI never leaves out, in the order in which it starts them."""
    runs = {run.arguments: run for run in read_table(TABLE)}
    return [runs[line] for line in FIRST_RUNS.read_text("utf-8").splitlines() if line in runs]


def in_turns(runs: list[Run]) -> list[Run]:
    """Order runs so that their rows take turns, since each row is there for rules that the others miss."""
    rows = defaultdict(list)
    for run in runs:
        rows[run.row].append(run)
    return [run for run in chain.from_iterable(zip_longest(*rows.values())) if run is not None]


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
