"""Runs the micro benchmarks and prints the results: ``python -m bench micro``."""

import json
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import Any

import pytest

HERE = Path(__file__).parent

# The results of pytest-benchmark: case -> side -> for each turn, the seconds of one call.
Times = Mapping[str, Mapping[str, Sequence[float]]]


def run(arguments: list[str]) -> int:
    """Time every case, print the table, and return pytest's exit status. *arguments* are passed to pytest.

    With ``--benchmark-disable`` the cases are only verified and run once, and no table is printed. With ``--gate`` the
    status is also 1 if a ratio is below its floor. Both sides of a ratio are measured in the same run, so the speed of
    the machine hardly matters.
    """
    gate = "--gate" in arguments
    arguments = [argument for argument in arguments if argument != "--gate"]
    options = ["-q", "--no-header", str(HERE / "test_micro.py"), *arguments]
    # After `make wheels`, the checkout's metadata lists this package. pytest would rewrite it, but it is imported.
    options += ["-W", "ignore::pytest.PytestAssertRewriteWarning"]
    if "--benchmark-disable" in arguments:
        return int(pytest.main(options))
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "found.json"
        options += ["--benchmark-enable", "--benchmark-quiet", f"--benchmark-json={path}", "--benchmark-disable-gc"]
        # Measure processor time: on a busy machine, the slower side would be interrupted more often.
        options += ["--benchmark-timer=time.thread_time"]
        status = int(pytest.main(options))
        if path.exists() and path.stat().st_size:
            times = _times(json.loads(path.read_text(encoding="utf-8")))
            print(table(times))
            slower = regressions(times) if gate else []
            print(*slower, sep="\n", end="\n" * bool(slower))
            status = status or bool(slower)
    return int(status)


def _times(found: Mapping[str, Any]) -> Times:
    return {
        row["extra_info"]["name"]: {"ours": row["stats"]["data"], "baseline": row["extra_info"]["baseline"]}
        for row in found["benchmarks"]
    }


def _ratio(sides: Mapping[str, Sequence[float]]) -> float:
    return median(b / o for o, b in zip(sides["ours"], sides["baseline"], strict=True))


def regressions(times: Times) -> list[str]:
    """Return a sentence for each case whose ratio to the baseline is below its floor."""
    from bench.micro.test_micro import CASES  # here, for the same reason as in `table`

    found = ((name, _ratio(sides), CASES[name].floor) for name, sides in times.items())
    return [
        f"{name}: {ratio:.1f}x the baseline, must be at least {floor:g}x"
        for name, ratio, floor in found
        if floor is not None and ratio < floor
    ]


def table(times: Times) -> str:
    """Return a table of all cases: nanoseconds per operation, and how many times faster the compiled module is.

    Both sides of a ratio were measured right after each other. All numbers are medians over the turns.
    """
    from bench.micro.test_micro import CASES  # here: pytest must import it first, to rewrite its asserts

    lines = [f"{'':36}{'ours':>11}{'baseline':>12}{'ratio':>8}{'aim':>6}  baseline", "-" * 88]
    for name, sides in times.items():
        case = CASES[name]
        ours, baseline = sides["ours"], sides["baseline"]
        ours_ns, baseline_ns = (f"{1e9 * median(side) / case.calls:,.0f} ns" for side in (ours, baseline))
        ratio = f"{_ratio(sides):.1f}x"
        aim = "" if case.aim is None else f"{case.aim:g}x"
        lines.append(f"{name:36}{ours_ns:>11}{baseline_ns:>12}{ratio:>8}{aim:>6}  {case.against}")
    return "\n".join(lines)
