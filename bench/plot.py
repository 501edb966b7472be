"""Draws the results of benchmarks as SVG files. The same numbers always make the same file."""

from collections.abc import Mapping, Sequence
from pathlib import Path

import matplotlib as mpl

mpl.use("svg")
mpl.rcParams.update({"svg.hashsalt": "dynafast", "svg.fonttype": "none", "font.size": 9, "axes.grid": True})
mpl.rcParams.update({"grid.alpha": 0.3, "figure.figsize": (7, 4), "lines.markersize": 4})

from hdrh.histogram import HdrHistogram  # noqa: E402
from matplotlib import pyplot  # noqa: E402 - must come after `mpl.use`
from matplotlib.axes import Axes  # noqa: E402
from matplotlib.patches import Rectangle  # noqa: E402

from dynafast.load.histogram import Histogram  # noqa: E402

NINES = (0, 50, 90, 99, 99.9, 99.99)

# Label of a line -> its points, each (x, y).
Lines = Mapping[str, Sequence[tuple[float, float]]]


def decode(hdr: str) -> Histogram:
    """Return the histogram for the text that `Histogram.json` has returned under "hdr"."""
    cells = HdrHistogram.decode(hdr).get_recorded_iterator()
    return Histogram((cell.value_iterated_to, cell.count_added_in_this_iter_step) for cell in cells)


def curves(path: Path, lines: Lines, *, x: str, y: str, title: str, log_x: bool = False, log_y: bool = True) -> None:
    """Draw lines over a common x axis, for example latency against load."""
    _, axes = pyplot.subplots()
    for label, points in lines.items():
        axes.plot([a for a, _ in points], [b for _, b in points], marker="o", label=label)
    if log_x:
        axes.set_xscale("log")
    if log_y:
        axes.set_yscale("log")
    else:
        axes.set_ylim(bottom=0)
    _finish(path, axes, x=x, y=y, title=title)


def timeline(
    path: Path, lines: Lines, *, end_s: float, events: Sequence[tuple[float, str]], limit_ms: float, title: str
) -> None:
    """Draw latencies over time, with the events and the limit of an SLA. Each point holds until the next one."""
    _, axes = pyplot.subplots(figsize=(8, 3))
    for label, points in lines.items():
        axes.stairs([ms for _, ms in points], [*(at_s for at_s, _ in points), end_s], baseline=None, label=label)
    axes.axhline(limit_ms, color="tab:red", linestyle="--", linewidth=1, label=f"SLA: {limit_ms:g} ms")
    for at_s, label in events:
        axes.axvline(at_s, color="black", linestyle=":", linewidth=1)
        axes.text(at_s + end_s / 200, 0.96, label, transform=axes.get_xaxis_transform(), verticalalignment="top")
    axes.set_yscale("log")
    axes.yaxis.set_major_formatter("{x:g}")
    axes.set_xlim(0, end_s)
    lowest, highest = axes.get_ylim()
    axes.set_ylim(min(lowest, 1), 2.5 * max(highest, limit_ms))  # leaves space for the labels of the events
    axes.legend(loc="upper left", bbox_to_anchor=(1, 1), frameon=False)
    _finish(path, axes, x="seconds", y="ms", title=title)


def percentiles(path: Path, histograms: Mapping[str, Histogram], *, title: str) -> None:
    """Draw latency by percentile, as is usual for HdrHistogram: a step to the right is a ten times rarer latency."""
    _, axes = pyplot.subplots()
    for label, histogram in histograms.items():
        total, seen, points = len(histogram), 0, []
        for ms, count in histogram.cells():
            points.append((total / (total - seen), ms))
            seen += count
        axes.plot([a for a, _ in points], [b for _, b in points], label=label)
    axes.set_xscale("log")
    axes.set_yscale("log")
    axes.set_xticks([100 / (100 - nine) for nine in NINES], [f"{nine:g} %" for nine in NINES])
    axes.minorticks_off()
    _finish(path, axes, x="requests that took no longer", y="ms", title=title)


def histogram(path: Path, histograms: Mapping[str, Histogram], *, title: str, bins_per_decade: int = 20) -> None:
    """Draw how many requests took how long. Each bin is wider than the one before by the same factor."""
    _, axes = pyplot.subplots()
    for label, one in histograms.items():
        cells = [(ms, count) for ms, count in one.cells() if ms > 0]
        low = min((ms for ms, _ in cells), default=1.0)
        steps = range(round(bins_per_decade * 6))
        edges = [low * 0.99 * 10 ** (step / bins_per_decade) for step in steps]
        last = next((i for i, edge in enumerate(edges) if not cells or edge > cells[-1][0]), len(edges) - 1)
        axes.hist(
            [ms for ms, _ in cells],
            bins=edges[: last + 1] if last else edges[:2],
            weights=[count for _, count in cells],
            histtype="step",
            label=label,
        )
    axes.set_xscale("log")
    axes.set_yscale("log")
    _finish(path, axes, x="ms", y="requests", title=title)


def grid(
    path: Path,
    columns: Sequence[str],
    rows: Mapping[str, Sequence[tuple[str, str]]],
    *,
    title: str,
    notes: Sequence[str],
) -> None:
    """Draw a table whose cells have a text and a colour each, with some lines of *notes* below it."""
    _, axes = pyplot.subplots(figsize=(1.2 * len(columns), 0.22 * len(rows)))
    for y, cells in enumerate(rows.values()):
        for x, (text, color) in enumerate(cells):
            axes.add_patch(Rectangle((x - 0.5, y - 0.5), 1, 1, facecolor=color, edgecolor="white"))
            axes.text(x, y, text, horizontalalignment="center", verticalalignment="center", fontsize=8)
    axes.set_xticks(range(len(columns)), columns)
    axes.set_yticks(range(len(rows)), list(rows))
    axes.set_xlim(-0.5, len(columns) - 0.5)
    axes.set_ylim(len(rows) - 0.5, -0.5)
    axes.xaxis.tick_top()
    axes.tick_params(length=0)
    axes.grid(visible=False)
    axes.spines[:].set_visible(False)
    axes.text(-0.5, len(rows), "\n".join(notes), verticalalignment="top", fontsize=8)
    _finish(path, axes, x="", y="", title=title)


def _finish(path: Path, axes: Axes, *, x: str, y: str, title: str) -> None:
    axes.set_xlabel(x)
    axes.set_ylabel(y)
    axes.set_title(title)
    if axes.get_legend() is None and axes.get_legend_handles_labels()[1]:
        axes.legend()
    path.parent.mkdir(parents=True, exist_ok=True)
    axes.figure.savefig(path, format="svg", bbox_inches="tight", metadata={"Date": None})
    pyplot.close(axes.figure)
