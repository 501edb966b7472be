"""The result of an exploration, as data for ``--json`` and as lines."""

from collections.abc import Collection, Iterator
from typing import Any

from dynafast.sim import coverage
from dynafast.sim.explore.oracle import EXCEPTIONS
from dynafast.sim.explore.search import Example, Tally, shrunk
from dynafast.text.advice import command_line

OUTCOMES = ("ok", "uncertain", "refused")
COLUMNS = {"without_faults": False, "with_faults": True}


def summary(tally: Tally, *, seed: int, faults: str, bugs: Collection[str]) -> dict[str, Any]:
    """Return the result as data. This shrinks one schedule for each kind of failure, which takes seconds."""
    kinds = sorted({kind for kind, _, _ in tally.outcomes if not kind.endswith("get")})
    writes = {kind: _outcomes(tally, [kind]) for kind in kinds} | {"all": _outcomes(tally, kinds)}
    totals = writes["all"].values()
    return {
        "seed": seed,
        "schedules": tally.schedules,
        "failed": tally.failed,
        "collected": tally.collected,
        "cpu_seconds": round(tally.cpu_s, 1),
        "uncertain": sum(one["uncertain"] for one in totals) / max(1, sum(sum(one.values()) for one in totals)),
        "writes": writes,
        "exceptions": {name: tally.findings[name] for name in EXCEPTIONS},
        "reached": {name: tally.reached[name] for name in sorted(coverage.rules() & tally.reached.keys())},
        "failures": {
            name: {"schedules": tally.findings[name], **_failure(example, faults, bugs)}
            for name, example in sorted(tally.examples.items())
            if name not in EXCEPTIONS
        },
    }


def _outcomes(tally: Tally, kinds: list[str]) -> dict[str, dict[str, int]]:
    return {
        column: {outcome: sum(tally.outcomes[kind, faulty, outcome] for kind in kinds) for outcome in OUTCOMES}
        for column, faulty in COLUMNS.items()
    }


def _failure(example: Example, faults: str, bugs: Collection[str]) -> dict[str, Any]:
    words = ["dynafast", "sim", "--explore"]
    for bug in sorted(bugs):
        words += ["--break", bug]
    if small := shrunk(example, bugs):
        words += ["--replay", str(small.schedule)]
    else:
        words += ["--faults", faults, "--seed", str(example.seeds.start), "--count", str(len(example.seeds))]
        words += ["--regions", str(regions)] if (regions := example.schedule.setup.regions) else []
        words += ["--primary"] if example.schedule.setup.primary else []
    return {"seed": example.seeds[-1], "detail": (small or example).finding.detail, "replay": command_line(*words)}


def lines(result: dict[str, Any]) -> Iterator[str]:
    """Yield the lines for a `summary`."""
    yield f"{'':14}{'without faults':>32}{'with faults':>32}"
    yield f"{'write':14}" + f"{'calls':>12}{'uncertain':>11}{'refused':>9}" * len(COLUMNS)
    for kind, columns in result["writes"].items():
        yield f"{kind:14}" + "".join(map(_cells, columns.values()))
    yield "documented exceptions: " + " ".join(f"{name}={count}" for name, count in result["exceptions"].items())
    yield coverage.summary(result["reached"])
    for name, failure in result["failures"].items():
        yield f"{name}: schedules={failure['schedules']} seed={failure['seed']}: {failure['detail']}"
        yield f"replay: {failure['replay']}"
    counts = " ".join(f"{name}={result[name]}" for name in ("seed", "schedules", "failed", "collected", "cpu_seconds"))
    yield f"explore: {'failed' if result['failed'] else 'ok'} {counts} uncertain={result['uncertain']:.3%}"


def _cells(outcomes: dict[str, int]) -> str:
    calls = sum(outcomes.values())
    uncertain, refused = (
        f"{outcomes[name] / calls:.3%}" if outcomes[name] else "0" for name in ("uncertain", "refused")
    )
    return f"{calls:12}{uncertain:>11}{refused:>9}"
