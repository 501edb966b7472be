"""The features of a run. A seed draws each by a coin of its own, since most faults lie where two features meet.

A run reports the pairs that have occurred in it as rules, such as ``regions+sessions``. So CI fails if its runs
together miss a pair (`dynafast.sim.coverage`).
"""

from collections.abc import Callable, Collection
from itertools import combinations
from typing import NamedTuple

from dynafast.sim.machines.world import World
from dynafast.sim.options import Options


class Feature(NamedTuple):
    """One seed of *one_in* draws a feature. *occurs* gets a run's options, and the names of the faults that struck."""

    one_in: int
    occurs: Callable[[Options, Collection[str]], object]


def _workload(name: str, one_in: int) -> Feature:
    return Feature(one_in, lambda options, _struck: name in options.workloads)


# The rarer ones cost more: a run with gateways takes as long as four others.
FEATURES = {
    "regions": Feature(5, lambda options, _struck: options.regions),
    # Only seeds with a primary region toss these two coins.
    "added-regions": Feature(2, lambda options, _struck: options.added_regions),
    "moved-votes": Feature(2, lambda options, _struck: options.moves_votes),
    "feed": _workload("feed", 12),
    "standby": _workload("standby", 20),
    "dynamodb": _workload("dynamodb", 30),
    "backup": _workload("backup", 20),
    "sessions": Feature(4, lambda options, _struck: options.visitors),
    "counters": Feature(4, lambda options, _struck: options.counter_users),
    "pipelines": Feature(4, lambda options, _struck: options.pipeline_users),
    "hedges": Feature(3, lambda _options, struck: "hiccup" in struck),
    "distant-clients": Feature(4, lambda options, _struck: options.client_distance_ms),
    "region-restarts": Feature(4, lambda _options, struck: "restart_region" in struck or "restart_all" in struck),
    "idle-hours": Feature(5, lambda _options, struck: "idle" in struck),
}


def draws(seed: int, feature: str) -> bool:
    """Toss a seed's coin for one feature."""
    return not World(seed).random(f"feature/{feature}").randrange(FEATURES[feature].one_in)


def pairs_of(names: Collection[str]) -> set[str]:
    """Return the names of all pairs of some features."""
    return {f"{one}+{other}" for one, other in combinations(sorted(names), 2)}


def occurred(options: Options, struck: Collection[str]) -> set[str]:
    """Return the pairs of features that have occurred in a run, in which the faults *struck* have struck."""
    return pairs_of([name for name, feature in FEATURES.items() if feature.occurs(options, struck)])
