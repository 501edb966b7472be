"""Runs report the rules that they reach, and the users who were added to reach them notice injected bugs."""

import re
from itertools import islice
from unittest.mock import MagicMock

import pytest
from click.testing import CliRunner

from dynafast.cli.sim import sim
from dynafast.core.health.doubt import Doubt
from dynafast.sim import coverage
from dynafast.sim.checks.atomic import AtomicHistory, Operation
from dynafast.sim.checks.clocks import ClockWatch
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.world import MS, World
from dynafast.sim.probes import PROBES
from dynafast.sim.registry import bugs
from dynafast.sim.run import simulate
from tests.sim.seeds import seeds_that_draw
from tests.sources import ROOT


def test_every_probe_is_listed_and_every_listed_probe_exists():
    sources = [*(ROOT / "_ext").rglob("*.p[xy][xi]"), *(ROOT / "dynafast").rglob("*.py")]
    product = [path for path in sources if not path.is_relative_to(ROOT / "dynafast/sim")]
    calls = [call for path in product for call in re.findall(r'(?m)^ +reached\(".*', path.read_text())]
    assert {name for call in calls for name in re.findall(r'"([a-z-]+)"', call)} == PROBES.keys()
    assert PROBES.keys().isdisjoint(bugs())


@pytest.mark.compiled_bugs
def test_a_run_reports_each_kind_of_rule_that_it_reaches_and_no_other():
    hot = simulate(next(seeds_that_draw(lambda options: options.hot_users)), ops=300).reached
    quiet = simulate(1, ops=30, faults=frozenset()).reached
    assert {"key-is-busy", "ack-before-w", "give-to-unaware"} <= hot  # a probe, a compiled bug and a function
    assert "ack-before-w" in quiet
    assert quiet.isdisjoint({"key-is-busy", "discard-early"})


@pytest.mark.parametrize("once", [True, False])
def test_each_watch_sees_a_method_and_leaves_its_class_alone(once):
    method = Doubt.is_settled
    names = {
        name for name, bug in bugs().items() for one in bug.patches if (one.owner, one.name) == (Doubt, "is_settled")
    }
    assert names
    for _ in range(2):
        seen = set()
        with coverage.watching(seen, once=once):
            assert Doubt.is_settled is method
            method(MagicMock())
            assert seen == names
            seen.clear()
            method(MagicMock())
        assert seen == (set() if once else names)


def test_the_check_names_what_no_run_has_reached(tmp_path):
    file = tmp_path / "rules.txt"
    for words in (["--ops", "30", "--faults", "none"], ["--explore", "--count", "20"]):
        assert CliRunner().invoke(sim, ["--seed", "1", "--rules", str(file), *words]).exit_code == 0
    missed = CliRunner().invoke(sim, ["--check-rules", str(file)])
    assert missed.exit_code == 1
    assert "the rule discard-early\n" in missed.output
    assert "the rule skip-repair\n" not in missed.output
    file.write_text("".join(f"{name} 1\n" for name in coverage.rules()))
    assert CliRunner().invoke(sim, ["--check-rules", str(file)]).exit_code == 0


def test_scenarios_do_not_count(tmp_path):
    refused = CliRunner().invoke(sim, ["--scenario", "all", "--rules", str(tmp_path / "rules.txt")])
    assert refused.exit_code == 2
    assert "leave it out for scenarios" in refused.output


@pytest.mark.parametrize(
    ("users", "bug", "invariant"),
    [
        pytest.param("hot_users", "nameless-change", "linearizable", marks=pytest.mark.compiled_bugs),
        ("visitors", "session-last-write-wins", "logout-holds"),
        ("visitors", "logout-misses-new-id", "logout-holds"),
        ("counter_users", "reset-by-an-increment", "counted-once"),
    ],
)
def test_users_with_keys_of_their_own_notice_a_bug(users, bug, invariant):
    seeds = islice(seeds_that_draw(lambda options: getattr(options, users)), 30)
    violations = (simulate(seed, ops=600, bugs=[bug]).violation for seed in seeds)
    assert any(violation is not None and violation.invariant == invariant for violation in violations)


def test_a_long_history_is_shown_up_to_its_first_impossible_response():
    history = AtomicHistory(b"counter", ClockWatch(World(1)), counts=True)
    for number in range(1, 301):
        result = number if number < 200 else number + 1
        history.begin(Operation("add", number * MS, b"1", ended_ns=number * MS + 1, outcome="ok", result=result))
    with pytest.raises(ViolationError, match=r"has shown by 200\.000: 151\.000-.* ok 201$"):
        history.check(400 * MS)
