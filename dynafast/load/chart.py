"""Line charts of latency as inline SVG. The classes that they use are styled by `dynafast.load.page`."""

from collections.abc import Iterable, Mapping, Sequence
from html import escape
from math import ceil, floor, log10

from dynafast.load.sla import ms_text

WIDTH, HEIGHT = 860, 300
LEFT, RIGHT, TOP, BOTTOM = 80, 830, 14, 270  # of the plot
SHORTEST_MS = 0.001

Line = Sequence[tuple[float, float]]  # x, milliseconds


class Chart:
    """A chart with a logarithmic axis of latency.

    Args:
        lines: the lines by their names.
        x_max: the right end of the other axis, which begins at 0.
        limits: latencies to mark with dashed lines, by their labels.
    """

    def __init__(self, lines: Mapping[str, Line], x_max: float, limits: Mapping[str, float]) -> None:
        self._lines, self._x_max, self._limits = lines, x_max, limits
        values = [*(ms for line in lines.values() for _, ms in line), *limits.values()] or [1.0]
        self._low = floor(log10(max(min(values), SHORTEST_MS)))
        self._high = max(ceil(log10(max(*values, SHORTEST_MS) * 1.2)), self._low + 1)

    def html(self, title: str, labels: Mapping[float, str], failures: Iterable[tuple[float, float]] = ()) -> str:
        """Return the chart with a heading and a legend. *labels* go on the x axis, and *failures* are shaded spans."""
        legend = [
            f'<span class="line{number}">&#9632; {escape(name)}</span>' for number, name in enumerate(self._lines)
        ]
        parts = [
            f'<path class="failures" d="M{self._x(start)} {TOP}V{BOTTOM}H{self._x(end)}V{TOP}z"/>'
            for start, end in failures
        ]
        if parts:
            legend.append('<span class="missed">shaded: failures, or no responses</span>')
        for power in range(self._low, self._high + 1):
            y = self._y(10**power)
            parts.append(f'<path class="grid" d="M{LEFT} {y}H{RIGHT}"/>')
            parts.append(_text(LEFT - 8, y + 4, "end", f"{10**power:,g} ms"))
        for x, label in labels.items():
            parts.append(f'<path class="grid" d="M{self._x(x)} {TOP}V{BOTTOM}"/>')
            parts.append(_text(self._x(x), BOTTOM + 20, "middle", label))
        for label, ms in self._limits.items():
            parts.append(f'<path class="limit" d="M{LEFT} {self._y(ms)}H{RIGHT}"/>')
            parts.append(_text(LEFT + 6, self._y(ms) - 5, "start", label))
        parts += [self._line(number, line) for number, line in enumerate(self._lines.values())]
        return (
            f'<h2>{escape(title)}</h2><p class="legend">{"".join(legend)}</p><figure>'
            f'<svg viewBox="0 0 {WIDTH} {HEIGHT}" role="img" aria-label="{escape(title)}">'
            f"{''.join(parts)}</svg></figure>"
        )

    def _line(self, number: int, line: Line) -> str:
        points = " ".join(f"{self._x(x)},{self._y(ms)}" for x, ms in line)
        dots = "".join(
            f'<circle cx="{self._x(x)}" cy="{self._y(ms)}" r="2"><title>{ms_text(ms)} ms</title></circle>'
            for x, ms in line
        )
        return f'<g class="line{number}"><polyline points="{points}"/>{dots}</g>'

    def _x(self, x: float) -> float:
        return round(LEFT + (RIGHT - LEFT) * x / self._x_max, 1)

    def _y(self, ms: float) -> float:
        return round(BOTTOM - (BOTTOM - TOP) * (log10(max(ms, SHORTEST_MS)) - self._low) / (self._high - self._low), 1)


def _text(x: float, y: float, anchor: str, text: str) -> str:
    return f'<text x="{x:g}" y="{y:g}" text-anchor="{anchor}">{escape(text)}</text>'


def round_steps(x_max: float) -> list[float]:
    """Return up to nine round numbers from 0 to *x_max*."""
    unit = 10.0 ** floor(log10(x_max / 8))
    step = next(factor * unit for factor in (1, 2, 5, 10, 20) if x_max <= 8 * factor * unit)
    return [number * step for number in range(floor(x_max / step) + 1)]
