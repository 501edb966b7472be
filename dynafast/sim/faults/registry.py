"""The faults by name and by group; `fault` adds one. Another order of the faults changes the run of every seed."""

from collections.abc import Callable
from enum import Enum, auto
from random import Random

from dynafast.sim.machines.cluster import SimulatedCluster

Fault = Callable[[SimulatedCluster, Random], str]


class Frequency(Enum):
    """In which runs a fault can strike, besides those whose profile or command names it."""

    OFTEN = auto()  # in half of the runs without a profile. One more such fault changes every seed
    SELDOM = auto()  # in one of six of those runs
    ONLY_NAMED = auto()  # in no other run


FAULTS: dict[str, Fault] = {}
FREQUENCIES: dict[str, Frequency] = {}
GROUPS: dict[str, list[str]] = {}


def fault(group: str, frequency: Frequency = Frequency.OFTEN) -> Callable[[Fault], Fault]:
    """Register a function as a fault of *group*, under the function's name."""

    def register(function: Fault) -> Fault:
        FAULTS[function.__name__] = function
        FREQUENCIES[function.__name__] = frequency
        GROUPS.setdefault(group, []).append(function.__name__)
        return function

    return register


class CannotStrike(Exception):
    """A fault is not possible or not permitted now."""


def assume(condition: object) -> None:
    """Give up a fault, before it has changed anything, unless *condition* is true."""
    if not condition:
        raise CannotStrike
