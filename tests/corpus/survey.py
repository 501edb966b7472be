"""Runs the simulator, and records what each run reaches and costs."""

import io
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext, redirect_stdout
from functools import partial
from pathlib import Path
from types import CodeType
from typing import NamedTuple

import dynafast
from dynafast.cli.main import main
from dynafast.sim import coverage
from dynafast.sim.parallel import in_parallel

PACKAGE = f"{Path(dynafast.__file__).parent}/"
# A process may be this many runs ahead of the slowest, since some runs take twenty times as long as others.
AHEAD_COUNT = 16


class Reach(NamedTuple):
    """What ``dynafast sim`` has reached with some *arguments*. If the run has failed, *failure* is its output."""

    arguments: str
    rules: frozenset[str]
    branches: frozenset[str]
    cpu_s: float
    failure: str | None


def survey(runs: Sequence[str], jobs: int, *, with_branches: bool = False, ahead: int = AHEAD_COUNT) -> Iterator[Reach]:
    """Yield what each run reaches, in order."""
    return in_parallel(partial(_reach_of, runs, with_branches), range(len(runs)), jobs, ahead=ahead)


def _reach_of(runs: Sequence[str], with_branches: bool, index: int) -> Reach:
    # This loads the injected bugs and the scenarios, which must not count as the work of the first run.
    coverage.rules()
    branches: set[str] = set()
    began_s = time.process_time()
    with tempfile.TemporaryDirectory() as directory, redirect_stdout(io.StringIO()) as printed:
        file = Path(directory, "rules.txt")
        file.touch()
        with _recording(branches) if with_branches else nullcontext():
            status = main(["sim", *runs[index].split(), "--jobs", "1", "--rules", str(file)])
        rules = frozenset(coverage.load(file))
    failure = f"{printed.getvalue()}exit status {status}" if status else None
    return Reach(runs[index], rules, frozenset(branches), time.process_time() - began_s, failure)


@contextmanager
def _recording(branches: set[str]) -> Iterator[None]:
    """Add the package's functions that are called, and each way that their branches take. Each costs time only once."""
    monitoring = sys.monitoring
    tool = monitoring.COVERAGE_ID
    events = [monitoring.events.PY_START, monitoring.events.BRANCH_LEFT, monitoring.events.BRANCH_RIGHT]

    def note(code: CodeType, *offsets: int) -> object:
        if code.co_filename.startswith(PACKAGE) and code.co_name != "<module>":
            branches.add(f"{code.co_filename.removeprefix(PACKAGE)}:{code.co_firstlineno}:{offsets}")
        return monitoring.DISABLE

    monitoring.use_tool_id(tool, __name__)
    try:
        for event in events:
            monitoring.register_callback(tool, event, note)
        monitoring.set_events(tool, sum(events))
        monitoring.restart_events()
        yield
    finally:
        monitoring.free_tool_id(tool)
