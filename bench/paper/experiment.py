"""What all experiments have in common: how they are measured, and how their results are compared with the paper's."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from bench import load
from bench.load import Histogram, Result, Target, Workload
from bench.output import progress, table

Found = Mapping[str, Any]  # the results of an experiment, as JSON objects


@dataclass(frozen=True, slots=True)
class Claim:
    """A claim of the paper.

    Attributes:
        what: the claim.
        paper: the numbers of the paper.
        ours: the numbers that were measured here.
        same: whether they support the claim.
    """

    what: str
    paper: str
    ours: str
    same: bool


class Measure(Protocol):
    """A function that runs an experiment. *quick*: only a short one on little data, to see that it works."""

    def __call__(self, *, quick: bool) -> Found: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Experiment:
    """One figure, table or section of the paper.

    Attributes:
        title: the figure, table or section, and its subject.
        setting: how the experiment is done here, for readers of the results.
        measure: runs the experiment and returns its results.
        claims: returns the claims of the paper with the numbers for them.
        tables: returns all results as tables.
        plots: draws the results into a folder. Takes the folder, the beginning of the file names and the results;
            returns the files.
    """

    title: str
    setting: str
    measure: Measure
    claims: Callable[[Found], Sequence[Claim]]
    tables: Callable[[Found], str]
    plots: Callable[[Path, str, Found], list[Path]]

    def text(self, found: Found) -> str:
        """Return the setting, the claims, and the results behind them."""
        rows = [[one.what, one.paper, one.ours, "yes" if one.same else "no"] for one in self.claims(found)]
        claims = table(["", "the paper", "here", "same conclusion"], rows)
        return f"{self.setting}\n\n{claims}\n\n{self.tables(found)}"


def percentile_plots(title: str) -> Callable[[Path, str, Found], list[Path]]:
    """Return a function for `Experiment.plots` that draws a line for each of the histograms ``found["hdr"]``."""

    def plots(folder: Path, name: str, found: Found) -> list[Path]:
        from bench import plot  # here, as in all experiments, since matplotlib is slow to import

        path = folder / f"{name}.svg"
        plot.percentiles(path, {line: plot.decode(hdr) for line, hdr in found["hdr"].items()}, title=title)
        return [path]

    return plots


def give(
    target: Target,
    workload: Workload,
    what: str,
    *,
    quick: bool,
    seconds: float,
    rate: float = 0.0,
    may_fail: bool = False,
) -> Result:
    """Run one load: an open loop if there is a *rate*, else a closed loop.

    Raises:
        LoadError: an answer was wrong, or a request failed although *may_fail* is not set.
    """
    with progress(what, seconds) as on_tick:
        result = load.run(
            target,
            workload,
            connections=48,
            seconds=seconds,
            warmup=0.1 if quick else 0.5,
            paces=[(seconds, rate)] if rate else [],
            on_tick=on_tick,
        )
    return result if may_fail and not result.wrong else result.must_be_right(what=what)


def summary(histogram: Histogram) -> dict[str, float]:
    """Return the mean and the percentiles that the paper gives, in milliseconds."""
    return {"mean": histogram.mean_ms, "p50": histogram.ms(50), "p99": histogram.ms(99), "p99.9": histogram.ms(99.9)}
