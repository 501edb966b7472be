"""docs/internals/simulation.md names the seed or story that catches each broken rule, as the code does."""

import re
from pathlib import Path

from dynafast.sim.broken_rules import BROKEN_RULES

TEXT = (Path(__file__).parents[2] / "docs/internals/simulation.md").read_text(encoding="utf-8")
RULES = re.findall(r"^\| `([\w-]+)` \| `?([\w-]+)`? \| `([\w-]+)` \|$", TEXT.partition("\n## Broken rules\n")[2], re.M)


def test_each_broken_rule_is_listed_with_the_seed_or_story_that_is_tried_first() -> None:
    assert {name: first for name, first, _ in RULES} == {name: str(rule.first) for name, rule in BROKEN_RULES.items()}


def test_each_broken_rule_is_listed_with_an_invariant_that_it_can_break() -> None:
    signs = {name: {sign.partition(":")[0] for sign in rule.signs} for name, rule in BROKEN_RULES.items()}
    assert [name for name, _, invariant in RULES if invariant not in signs[name]] == []
