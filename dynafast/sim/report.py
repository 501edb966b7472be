"""Reports a run: as lines for people, or as one JSON object."""

from dynafast._ext.keys import position_of
from dynafast.protocol import partition_at
from dynafast.sim.run import Result
from dynafast.sim.workloads.ranges import label
from dynafast.text.advice import command_line

HISTORY_LINES = 60  # the last lines of a key's history that a report shows: things go wrong at the end


def replay(result: Result, *, faults: str, bugs: frozenset[str] = frozenset()) -> str:
    """Return the command that repeats a run."""
    options = result.options
    words: list[object] = ["dynafast", "sim", *(f"--{name}" for name in options.workloads)]
    words += ["--regions", options.regions] if options.regions else []
    words += ["--primary"] if options.primary else []
    words += ["--seed", result.seed]
    if options.drill_events:
        words += ["--drill", "--faults", ",".join(options.drill_events)]
    elif options.sla_fault:
        words += ["--nodes", options.nodes, "--sla", "--faults", options.sla_fault]
    else:
        words += ["--nodes", options.nodes, "--ops", options.ops, "--faults", faults]
    for name in sorted(bugs):
        words += ["--break", name]
    return command_line(*words)


def last_line(result: Result) -> str:
    """Return the line that a run ends with."""
    summary = f"seed={result.seed} ops={result.ops} events={result.events} digest={result.digest}"
    if result.unchecked:
        summary += f" unchecked={len(result.unchecked)}"
    if result.violation is None:
        return f"sim: ok {summary}"
    return f"sim: failed invariant={result.violation.invariant} {summary}"


def unchecked(result: Result) -> list[str]:
    """Return a line for each history that has neither passed nor failed."""
    return [f"unchecked: seed={result.seed} the linearizability search gave up on {one}" for one in result.unchecked]


def excused(counts: dict[str, int]) -> str:
    """Return the line that says how often the checkers have used each excuse."""
    return "excused: " + (" ".join(f"{name}={count}" for name, count in sorted(counts.items())) or "nothing")


def failure(result: Result, command: str) -> list[str]:
    """Return the lines that a failed run prints before its last line; none if the run passed."""
    violation = result.violation
    if violation is None:
        return []
    lines = [f"seed {result.seed}", f"invariant {violation.invariant}: {violation.detail}"]
    if violation.history is not None:
        key, story = violation.history.key, violation.history.lines
        partition = partition_at(position_of(key), result.options.partitions)
        lines.append(f"history of {label(key)} ({violation.history.kind.value}, partition {partition}):")
        if len(story) > HISTORY_LINES:
            lines.append(f"  ... {len(story) - HISTORY_LINES} lines before")
        lines += [f"  {line}" for line in story[-HISTORY_LINES:]]
    return [*lines, f"replay: {command}"]


def as_json(result: Result, command: str) -> dict[str, object]:
    """Return a run as one JSON object."""
    violation = result.violation
    return {
        "ok": violation is None,
        "seed": result.seed,
        "ops": result.ops,
        "events": result.events,
        "digest": result.digest,
        "virtual_s": result.virtual_s,
        "options": result.options.lines(),
        "outcomes": dict(sorted(result.outcomes.items())),
        "faults": dict(sorted(result.faults.items())),
        "excused": dict(sorted(result.excused.items())),
        "reached": sorted(result.reached),
        "unchecked": list(result.unchecked),
        "invariant": None if violation is None else violation.invariant,
        "detail": None if violation is None else violation.detail,
        "history": [] if violation is None or violation.history is None else violation.history.lines,
        "replay": command,
    }
