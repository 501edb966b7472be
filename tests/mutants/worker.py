"""Runs the simulator of the tree in the current directory. Each line of stdin and stdout is a JSON object.

The first line names the modules to import and the probes to read, and the response says that the imports have worked.
Each further line asks for a run. That gets a forked process: it starts at once, is bounded by its CPU time whatever the
machine's load, and leaves nothing behind if it crashes.
"""

import contextlib
import gc
import hashlib
import io
import json
import os
import resource
import signal
import sys
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Any
from unittest.mock import patch

MEMORY_MAX = 4 << 30
# A run that blocks uses no CPU time, so it also ends after this many times its limit.
WALL_FACTOR = 20
HANGS = {signal.SIGXCPU, signal.SIGALRM}
CRASHES = {signal.SIGSEGV, signal.SIGBUS, signal.SIGABRT, signal.SIGFPE, signal.SIGILL}

Counters = dict[str, Callable[[], list[int]]]


def main() -> None:
    """Respond to each request until stdin ends."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    start = json.loads(sys.stdin.readline())
    for name in ["dynafast.cli.sim", *start["modules"]]:
        if not Path(import_module(name).__file__).is_relative_to(Path.cwd()):
            sys.exit(f"{name} was not imported from {Path.cwd()}")
    # This loads the injected bugs and the scenarios, which each run would otherwise do.
    import_module("dynafast.sim.coverage").rules()
    counters = {path: getattr(sys.modules[module], name) for path, (module, name) in start["counters"].items()}
    gc.freeze()
    print("{}", flush=True)
    for line in sys.stdin:
        request = json.loads(line)
        print(json.dumps(_in_child(request["arguments"].split(), request["limit_s"], counters)), flush=True)


def _in_child(arguments: list[str], limit_s: int, counters: Counters) -> dict[str, Any]:
    reading, writing = os.pipe()
    child = os.fork()
    if child == 0:
        try:
            _limit(limit_s)
            with open(writing, "w") as pipe:
                json.dump({**_simulate(arguments), "hits": _hits(counters)}, pipe)
        finally:
            os._exit(0)
    os.close(writing)
    with open(reading) as pipe:
        text = pipe.read()
    _, status, usage = os.wait4(child, 0)
    cpu_s = round(usage.ru_utime + usage.ru_stime, 3)
    if not os.WIFSIGNALED(status):
        return {**json.loads(text), "cpu_s": cpu_s}
    ending = signal.Signals(os.WTERMSIG(status))
    if ending not in HANGS | CRASHES:
        # Somebody has ended the run, which says nothing about the mutant.
        sys.exit(f"a run was ended by {ending.name}")
    return {"invariant": "hang" if ending in HANGS else "crash", "detail": ending.name, "cpu_s": cpu_s}


def _limit(limit_s: int) -> None:
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    resource.setrlimit(resource.RLIMIT_CPU, (limit_s, limit_s + 1))
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_MAX, MEMORY_MAX))
    signal.alarm(WALL_FACTOR * limit_s)


def _simulate(arguments: list[str]) -> dict[str, Any]:
    """Run the command that CI runs, and return the invariant that has failed, if any, and a digest of the run."""
    printed = io.StringIO()
    errors = io.StringIO()
    # To shrink a failing schedule would take longer than to find it.
    no_shrinking = patch("dynafast.sim.explore.report.shrunk", return_value=None)
    with contextlib.redirect_stdout(printed), contextlib.redirect_stderr(errors), no_shrinking:
        status = import_module("dynafast.cli.main").main(["sim", *arguments, "--jobs", "1", "--json"])
    if status not in (0, 1):
        return {"invariant": "crash", "detail": errors.getvalue().strip().rpartition("\n")[2]}
    result = json.loads(printed.getvalue())
    if "--explore" not in arguments:
        return {"invariant": result["invariant"], "detail": result["detail"], "digest": result["digest"]}
    for name, failure in result["failures"].items():
        return {"invariant": name, "detail": failure["detail"]}
    # Schedules have no trace. The counts of their outcomes and of the rules that they reach stand in for it.
    del result["cpu_seconds"]
    return {"digest": hashlib.sha256(json.dumps(result, sort_keys=True).encode()).hexdigest()}


def _hits(counters: Counters) -> dict[str, list[int]]:
    return {path: read() for path, read in counters.items()}


if __name__ == "__main__":
    main()
