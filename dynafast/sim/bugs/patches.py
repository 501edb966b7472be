"""What an injected bug is, and the patches with which one replaces a safeguard in Python from outside."""

from collections.abc import Callable, Generator
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Any, NamedTuple
from unittest.mock import patch

from dynafast.core.background.runner import BackgroundRunner
from dynafast.sim.checks.history import ViolationError

Function = Callable[..., Any]

ACTIVE: set[str] = set()  # the bugs that are injected now


class Patch(NamedTuple):
    """The attribute *name* of *owner* becomes ``change(attribute)``."""

    owner: object
    name: str
    change: Callable[[Any], object]


class Bug:
    """One safeguard that can be left out.

    Args:
        scenario: passes without the bug, and fails with it.
        signs: the violations that can follow: names of invariants, some as ``invariant: part of the detail``. No other
            one counts, since a bug also changes the course of a run, which may then meet another bug.
        patches: what it replaces in Python.
        compiled: whether ``tests/bugs`` patches it into compiled code. By default that is so if it has no *patches*.
    """

    def __init__(self, scenario: str, signs: tuple[str, ...], *patches: Patch, compiled: bool | None = None) -> None:
        self.scenario = scenario
        self.signs = signs
        self.patches = patches
        self.is_compiled = not patches if compiled is None else compiled

    @property
    def stops_node(self) -> bool:
        """Whether a node's own invariants catch it. They are off for other bugs, to test the simulator's checks."""
        return any(sign.startswith("core-raises-nothing") for sign in self.signs)

    def explains(self, violation: ViolationError) -> bool:
        """Whether *violation* can follow from the missing safeguard."""
        signs = (sign.partition(": ") for sign in self.signs)
        return any(invariant == violation.invariant and part in violation.detail for invariant, _, part in signs)


def expecting(*parts: str) -> tuple[str, ...]:
    """Return the signs of a bug that fails an expectation of its scenario, whose text has one of these *parts*."""
    return tuple(f"story: {part}" for part in parts)


def showing(*signs: str) -> Callable[..., Bug]:
    """Return a constructor of bugs that all have these *signs*."""
    return lambda scenario, *patches: Bug(scenario, signs, *patches)


def instead(owner: object, name: str, replacement: object) -> Patch:
    """Replace a function or a constant."""
    return Patch(owner, name, lambda _original: replacement)


def around(owner: object, name: str, wrapper: Function) -> Patch:
    """Wrap a function: *wrapper* gets the original, followed by the arguments."""
    return Patch(owner, name, lambda original: lambda *given, **named: wrapper(original, *given, **named))


def amended(owner: object, name: str, **fields: object) -> Patch:
    """Change some fields of the dataclass that a function returns."""
    return around(owner, name, lambda original, *given: replace(original(*given), **fields))


def during(owner: object, name: str, inner: Patch) -> Patch:
    """Apply *inner* only while one function runs."""

    def wrapper(original: Function, *given: object) -> object:
        with applied(inner):
            return original(*given)

    return around(owner, name, wrapper)


def applied(one: Patch) -> AbstractContextManager[object]:
    """Apply a patch for a ``with`` block."""
    return patch.object(one.owner, one.name, one.change(getattr(one.owner, one.name)))


def nothing(*_given: object, **_named: object) -> None:
    """Do nothing, in the place of any function."""


def skipped(result: object = None) -> Function:
    """Return a generator function that takes no step, and returns *result*."""

    def steps(*_given: object, **_named: object) -> Generator[Any, Any, object]:
        yield from ()
        return result

    return steps


WITHOUT_SYNC = instead(BackgroundRunner, "after_sync", lambda _runner, done: done())
