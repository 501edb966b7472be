"""The saved results of ``python -m bench sla``, as tables, missed targets and plots."""

from collections.abc import Iterator, Mapping
from math import nan
from pathlib import Path
from typing import Any

from bench.output import table
from bench.sla import cells, goodput, sick
from bench.sla.load import LIMIT_MS, failures
from dynafast.testing import LoadResult

PLOT = "sla.svg"
PLOT_TITLE = "Latency while nodes fail and join"
# The name of the method that makes an event -> its label in the plot.
EVENTS = {"kill": "node killed", "start": "restarted", "add_node": "new node joins"}
LINES = {"max_ms": "slowest request", "p99_ms": "p99", "p50_ms": "median"}

Found = Mapping[str, Any]  # the content of a results file


def summarize(result: LoadResult) -> dict[str, Any]:
    """Return what is saved of the load during which nodes come and go."""
    timeline = []
    for from_s, requests, latency in result._timeline():
        point = {"from_s": from_s, "failed": requests - len(latency)}
        if latency:
            point |= {"p50_ms": latency.ms(50), "p99_ms": latency.ms(99), "max_ms": latency.max_ms}
        timeline.append(point)
    return {**failures(result), "events": result.events, "latency": result.latency.json(), "timeline": timeline}


def counts(found: Found) -> tuple[int, int]:
    """Return the number of requests, and how many of them failed."""
    return found["latency"]["count"] + found["failed"], found["failed"]


def missed_targets(found: Found) -> Iterator[str]:
    """Yield a line for each target that was missed."""
    if "latency" in found:
        _, failed = counts(found)
        if failed:
            yield f"nodes come and go: {failed:,} failed; the target is none"
        if (tail_ms := found["latency"]["p99.9_ms"]) > LIMIT_MS:
            yield f"nodes come and go: p99.9 is {tail_ms:,.0f} ms; the target is at most {LIMIT_MS:.0f} ms"
    yield from sick.missed_targets(found.get("sick", ()))
    if "matrix" in found:
        yield from cells.missed_targets(found["matrix"])
    if "goodput" in found:
        yield from goodput.missed_targets(found["goodput"])


def tables(found: Found) -> str:
    """Return the results as Markdown, for a page of the reference."""
    parts = []
    if matrix := found.get("matrix"):
        parts.append(f"{cells.summary(matrix)} {cells.legend(matrix)}")
        parts.append(f"![{cells.PLOT_TITLE}](../../bench/results/{cells.PLOT})")
    if latency := found.get("latency"):
        row = [*counts(found), *(latency[f"{name}_ms"] for name in ("p50", "p99", "p99.9", "max"))]
        parts.append(table(["requests", "failed", "p50 ms", "p99", "p99.9", "max"], [row]))
    if "timeline" in found:
        parts.append(f"![{PLOT_TITLE}](../../bench/results/{PLOT})")
    if "sick" in found:
        parts += [sick.LEGEND, sick.as_table(found["sick"])]
    if "goodput" in found:
        parts += [goodput.text(found["goodput"]), f"![{goodput.PLOT_TITLE}](../../bench/results/{goodput.PLOT})"]
    return "\n\n".join(parts)


def draw(directory: Path, found: Found) -> None:
    """Write the plots of the parts that were measured."""
    if "matrix" in found:
        cells.draw(directory, found["matrix"])
    if "timeline" in found:
        _draw_timeline(directory, found)
    if "goodput" in found:
        goodput.draw(directory, found["goodput"])


def _draw_timeline(directory: Path, found: Found) -> None:
    """Plot the latency over time. A period in which no request succeeded is a gap in the lines."""
    from bench import plot  # matplotlib is slow to import

    points = found["timeline"]
    requests, failed = counts(found)
    plot.timeline(
        directory / PLOT,
        {label: [(point["from_s"], point.get(name, nan)) for point in points] for name, label in LINES.items()},
        end_s=requests / found["rate"],
        events=[(at_s, EVENTS[name.rpartition(".")[2]]) for at_s, name in found["events"]],
        limit_ms=found["limit_ms"],
        title=f"{PLOT_TITLE}: {failed:,} of {requests:,} requests failed",
    )
