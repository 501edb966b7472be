"""Tells which rules of the product a run has reached, as FoundationDB's code probes do.

A checker cannot find the fault in a rule that no run reaches. Three kinds of place count as rules:

- A *probe* is a call of `reached` in the branch in which a rule takes effect. `PROBES` lists them.
- A function that an injected bug replaces has the name of that bug. It is reached when it is called.
- So has the place of a bug in compiled code. Only the copy that has those bugs reports it, and counts it as a rule.

Each pair of `FEATURES` counts as a rule too. It is reached when both occur in one run.

The last two kinds come with each injected bug. Add a probe where such a place is passed often, but the rule seldom
applies.
"""

import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from inspect import getattr_static, isbuiltin, isfunction
from pathlib import Path
from types import CodeType, ModuleType

from dynafast._ext.probes import watch
from dynafast.errors import ConfigError
from dynafast.sim.bugs.patches import Function, Patch, applied
from dynafast.sim.features import FEATURES, pairs_of
from dynafast.sim.probes import PROBES
from dynafast.sim.registry import HAS_COMPILED_BUGS, bugs

TOOL_ID = 4  # for `sys.monitoring`. Debuggers, coverage tools and profilers have lower ones.


@cache
def rules() -> frozenset[str]:
    """Return the names of all rules."""
    compiled = {name for name, bug in bugs().items() if bug.is_compiled and HAS_COMPILED_BUGS}
    functions = {name for names in _functions().values() for name in names}
    return frozenset({*PROBES, *compiled, *functions, *pairs_of(FEATURES)})


@cache
def _functions() -> dict[tuple[object, str], list[str]]:
    """Return the product's functions that injected bugs replace, each with the names of those bugs."""
    found: dict[tuple[object, str], list[str]] = {}
    for name, bug in bugs().items():
        for patch in filter(_replaces_product_function, bug.patches):
            found.setdefault((patch.owner, patch.name), []).append(name)
    return found


def _replaces_product_function(patch: Patch) -> bool:
    module = patch.owner.__name__ if isinstance(patch.owner, ModuleType) else patch.owner.__module__
    replaced = getattr_static(patch.owner, patch.name)
    return not module.startswith("dynafast.sim.") and (isfunction(replaced) or isbuiltin(replaced))


@contextmanager
def _monitoring(seen: set[str], methods: dict[CodeType, list[str]], *, once: bool) -> Iterator[None]:
    """Add to *seen* the names of each of the *methods* that is called during a ``with`` block.

    This patches no class. CPython stops optimising a class that has changed a thousand times, as in a long search.
    """
    monitoring = sys.monitoring
    # Hashing a code object would take longer than most of the methods do.
    names = {id(code): of_code for code, of_code in methods.items()}

    def started(code: CodeType, _offset: int) -> object:
        seen.update(names[id(code)])
        return monitoring.DISABLE if once else None

    monitoring.use_tool_id(TOOL_ID, "dynafast sim")
    try:
        monitoring.register_callback(TOOL_ID, monitoring.events.PY_START, started)
        for code in methods:
            monitoring.set_local_events(TOOL_ID, code, monitoring.events.PY_START)
        yield
    finally:
        for code in methods:
            monitoring.set_local_events(TOOL_ID, code, monitoring.events.NO_EVENTS)
        monitoring.register_callback(TOOL_ID, monitoring.events.PY_START, None)
        monitoring.free_tool_id(TOOL_ID)


def _observed(seen: set[str], owner: object, name: str, function: Function, *, once: bool) -> Function:
    names = _functions()[owner, name]

    def call(*given: object, **named: object) -> object:
        seen.update(names)
        if once and getattr(owner, name) is call:  # otherwise it is gone already, or an injected bug wraps it
            setattr(owner, name, function)
        return function(*given, **named)

    return call


@contextmanager
def watching(seen: set[str], *, once: bool = False) -> Iterator[None]:
    """Add to *seen* the rules that are reached during a ``with`` block. Create the nodes inside it.

    With *once*, a function is watched only until its first call. That is faster, but *seen* must not be cleared.
    """
    with ExitStack() as stack:
        methods: dict[CodeType, list[str]] = {}
        for (owner, name), names in _functions().items():
            if isinstance(owner, type) and isfunction(method := vars(owner).get(name)):
                methods.setdefault(method.__code__, []).extend(names)
            else:
                # A bug may replace a function for only one of the modules that import it.
                stack.enter_context(applied(Patch(owner, name, partial(_observed, seen, owner, name, once=once))))
        stack.enter_context(_monitoring(seen, methods, once=once))
        watch(seen)
        stack.callback(watch, None)
        yield


def unreached(runs: Iterable[str]) -> list[str]:
    """Return the rules that are not among those that some *runs* have reached."""
    return sorted(rules().difference(runs))


def summary(runs: Iterable[str]) -> str:
    """Return the line that says how many rules were reached."""
    return f"reached: {len(rules()) - len(unreached(runs))} of {len(rules())} rules"


def save(path: Path, runs: Counter[str]) -> None:
    """Append to a file how many *runs* have reached each rule."""
    with path.open("a", encoding="utf-8") as file:
        file.writelines(f"{name} {count}\n" for name, count in sorted(runs.items()))


def load(path: Path) -> Counter[str]:
    """Return the sums of what `save` has appended to a file. Raises ConfigError."""
    runs: Counter[str] = Counter()
    for number, line in enumerate(path.read_text("utf-8", "replace").splitlines(), 1):
        name, _, count = line.partition(" ")
        if not count.isdecimal():
            raise ConfigError(f"{path}, line {number}, is not a rule with a count: pass a file of --rules")
        runs[name] += int(count)
    return runs
