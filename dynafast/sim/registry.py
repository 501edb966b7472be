"""Finds all scenarios and injected bugs, plays the former and injects the latter.

A *scenario* is a public function in a module whose name contains ``scenarios``. Its one argument is annotated with
the class that plays it, such as `ScenarioCluster`. The *bugs* are in the ``BUGS`` tables of `dynafast.sim.bugs`,
which only a checkout has. Both are loaded on first use, and those of the gateway only with the extra ``dynamodb``.

The shipped modules have no bugs. Those of compiled code exist only in the copy of the package that ``tests/bugs``
builds, which has the module `SWITCHES` in addition.
"""

import pkgutil
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache
from importlib import import_module
from importlib.util import find_spec
from inspect import isfunction
from types import ModuleType
from typing import Any, NamedTuple

from dynafast._ext.invariants import enforce
from dynafast.errors import ConfigError, InvariantViolation
from dynafast.sim.bugs.patches import ACTIVE, Bug, applied
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.recorder import Recorder

HAS_GATEWAY = all(map(find_spec, ("botocore", "lark", "orjson")))
SWITCHES = "dynafast._ext.switches"
HAS_COMPILED_BUGS = find_spec(SWITCHES) is not None

if HAS_COMPILED_BUGS:
    import_module(SWITCHES).follow(ACTIVE)


class Scenario(NamedTuple):
    """A scripted run, and the class that plays it. That has a class method ``play`` and names a ``workload``."""

    function: Callable[[Any], None]
    cluster_type: Any


def _modules(word: str) -> Iterator[ModuleType]:
    for package in ("scenarios", "bugs", *["dynamodb"] * HAS_GATEWAY):
        for found in pkgutil.iter_modules(import_module(f"dynafast.sim.{package}").__path__, f"{package}."):
            if word in found.name and (HAS_GATEWAY or "dynamodb" not in found.name):
                yield import_module(f"dynafast.sim.{found.name}")


def _by_name(pairs: Iterable[tuple[str, Any]]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for name, value in pairs:
        if found.setdefault(name, value) is not value:
            raise ValueError(f"the simulator defines {name} twice")
    return found


@cache
def scenarios() -> dict[str, Scenario]:
    """Return the scenarios by name, which is that of the function with dashes for underscores."""
    return _by_name(
        (name.replace("_", "-"), Scenario(function, cluster_type))
        for module in _modules("scenarios")
        for name, function in vars(module).items()
        if isfunction(function) and function.__module__ == module.__name__ and not name.startswith("_")
        for cluster_type in function.__annotations__.values()
        if function.__code__.co_argcount == 1 and hasattr(cluster_type, "play")
    )


@cache
def bugs() -> dict[str, Bug]:
    """Return the injected bugs by name."""
    return _by_name(pair for module in _modules("bugs") for pair in getattr(module, "BUGS", {}).items())


def lacking(names: Iterable[str]) -> list[str]:
    """Return those of some bugs that this process cannot inject, because they are in compiled code."""
    return sorted(name for name in names if bugs()[name].is_compiled and not HAS_COMPILED_BUGS)


@contextmanager
def injected(names: Iterable[str]) -> Iterator[None]:
    """Inject bugs for a ``with`` block. Create the nodes inside it, since they bind some methods when they start.

    Raises:
        ConfigError: this process lacks one of the bugs.
    """
    added = sorted(set(names) - ACTIVE)
    if absent := lacking(added):
        raise ConfigError(
            f"{absent[0]} is a bug in compiled code: in a checkout, run this with python -m tests.bugs in the place of"
            " python, and give a test the mark compiled_bugs"
        )
    with ExitStack() as stack:
        for name in added:
            ACTIVE.add(name)
            stack.callback(ACTIVE.discard, name)
            for one in bugs()[name].patches:
                stack.enter_context(applied(one))
        stack.callback(enforce, enforce(all(bugs()[name].stops_node for name in ACTIVE)))
        yield


def play(name: str, *, bugs: Iterable[str] = (), recorder: Recorder | None = None) -> tuple[ViolationError | None, str]:
    """Play a scenario. Return the violation that ended it, or else None and the digest of the run."""
    function, cluster_type = scenarios()[name]
    try:
        with injected(bugs):
            return None, cluster_type.play(function, recorder)
    except ViolationError as violation:
        return violation, ""
    except InvariantViolation as error:
        return ViolationError("core-raises-nothing", str(error)), ""


def catch(name: str) -> ViolationError | None:
    """Play the scenario of a bug with that bug. Return the violation, if it is one that the bug can cause."""
    bug = bugs()[name]
    violation, _ = play(bug.scenario, bugs=[name])
    return violation if violation is not None and bug.explains(violation) else None
