"""Picks the runs that reach the most for their CPU time, as a fuzzer minimises its corpus."""

from collections import Counter
from collections.abc import Iterable

from tests.corpus.survey import Reach

# A rule is worth as much as this many branches.
RULE_WORTH = 20
# What a run reaches keeps this share of its worth for the next. So a rare rule gets a second run, in case the first
# takes another course after a change.
KEPT_WORTH = 1 / 3


def choose(runs: Iterable[Reach], budget_s: float) -> list[Reach]:
    """Return runs that reach all the rules that any does, and then more while they fit the budget. Long ones lead."""
    left = list(runs)
    missing = {rule for run in left for rule in run.rules}
    chosen: list[Reach] = []
    reached: Counter[str] = Counter()

    def worth_per_second(run: Reach) -> float:
        rules = sum(KEPT_WORTH ** reached[rule] for rule in run.rules)
        branches = sum(KEPT_WORTH ** reached[branch] for branch in run.branches)
        return (RULE_WORTH * rules + branches) / run.cpu_s

    while candidates := [run for run in left if (run.rules & missing if missing else run.cpu_s <= budget_s)]:
        best = max(candidates, key=worth_per_second)
        left.remove(best)
        chosen.append(best)
        reached.update(best.rules | best.branches)
        missing -= best.rules
        budget_s -= best.cpu_s
    return sorted(chosen, key=lambda run: -run.cpu_s)
