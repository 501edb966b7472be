"""The outcome of a benchmark as one HTML page, which has no scripts and loads nothing."""

from collections.abc import Iterable
from html import escape
from math import ceil, log10

from dynafast.load.chart import Chart, Line, round_steps
from dynafast.load.histogram import Histogram
from dynafast.load.outcome import HEADER, Outcome, Trial

STYLE = """
:root { color-scheme: light dark; font: 15px/1.5 system-ui, sans-serif }
body { max-width: 860px; margin: 2rem auto; padding: 0 1rem; overflow-wrap: break-word }
h1 { font-size: 1.5rem; margin: 0 } h2 { font-size: 1.1rem; margin: 2rem 0 .3rem }
figure { margin: 0; overflow-x: auto } svg { min-width: 600px }
table { border-collapse: collapse; width: 100%; font-variant-numeric: tabular-nums }
th, td { padding: .3rem .5rem; text-align: right; border-bottom: 1px solid #8884 }
th:first-child, td:first-child { text-align: left }
p.met, p.missed { padding: .6rem .9rem; border-left: 4px solid; font-weight: 600 }
p.met { border-color: #2a9d55; background: #2a9d5520 } p.missed { border-color: #e0443e; background: #e0443e20 }
.legend { margin: 0 } .legend span { margin-right: 1.2rem } span.missed { color: #e0443e }
.line0 { color: #2f7fd6 } .line1 { color: #cf7a0c } .line2 { color: #9a63d0 }
polyline { fill: none; stroke: currentColor; stroke-width: 1.6 } circle, text { fill: currentColor; font-size: 12px }
.grid { stroke: #8883 } .limit { stroke: #e0443e; stroke-dasharray: 6 4 } .failures { fill: #e0443e28 }
"""


def render(outcome: Outcome, description: str) -> str:
    """Return the page. *description* says what was measured."""
    trial = outcome.main
    limits = {f"SLA {sla}": sla.limit_ms for sla in outcome.settings.slas}
    rows = [_elements("th", HEADER), *(_elements("td", row) for row in trial.rows())]
    parts = [
        '<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">',
        f'<title>dynafast bench</title><link rel="icon" href="data:,"><style>{STYLE}</style><h1>dynafast bench</h1>',
        _elements("p", [description]),
        *(f'<p class="{"met" if met else "missed"}">{escape(text)}</p>' for met, text in outcome.verdicts()),
        _elements("h2", [trial.summary]),
        f"<figure><table><tr>{'<tr>'.join(rows)}</table></figure>",
        _elements("p", outcome.notes()),
        _over_time(trial, limits),
        _by_percentile(trial, limits),
    ]
    if outcome.settings.find_rate:
        parts.append(f"<h2>The search</h2><ol>{_elements('li', (one.step for one in outcome.trials))}</ol>")
    return "\n".join([*parts, "</html>\n"])


def _elements(tag: str, texts: Iterable[str]) -> str:
    return "".join(f"<{tag}>{escape(text)}</{tag}>" for text in texts)


def _over_time(trial: Trial, limits: dict[str, float]) -> str:
    served = [point for point in trial.timeline if point.done]
    lines = {
        "p50": [(point.at_s, point.p50_ms) for point in served],
        "p99": [(point.at_s, point.p99_ms) for point in served],
        "max": [(point.at_s, point.max_ms) for point in served],
    }
    starts = [0.0, *(point.at_s for point in trial.timeline)]
    spans = zip(starts, trial.timeline, strict=False)
    failures = [(start, point.at_s) for start, point in spans if point.failed or not point.done]
    seconds = max(trial.result.seconds, 0.1)
    labels = {x: f"{x:g} s" for x in round_steps(seconds)}
    return Chart(lines, seconds, limits).html("Latency over time", labels, failures)


def _by_percentile(trial: Trial, limits: dict[str, float]) -> str:
    """The x axis counts nines: 1 is p90, 2 is p99, and so on."""
    lines = {kind: _percentiles(histogram) for kind, histogram in trial.kinds().items()}
    nines = ceil(max([1, *(line[-1][0] for line in lines.values())]))
    labels = {x: f"p{_percentile(x):.12g}" for x in (log10(2), *range(1, nines + 1))}
    return Chart(lines, nines, limits).html("Latency by percentile", labels)


def _percentiles(histogram: Histogram) -> Line:
    steps = ceil(10 * log10(len(histogram)))
    return [(step / 10, histogram.ms(_percentile(step / 10))) for step in range(steps + 1)]


def _percentile(nines: float) -> float:
    return round(100 - 100 * 10**-nines, 10)
