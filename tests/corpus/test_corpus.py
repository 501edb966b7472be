"""CI leaves out only runs that repeat others, and fails if a run fails or no run reaches a rule."""

import pytest
from click import ClickException
from click.testing import CliRunner

from tests.corpus import __main__ as command
from tests.corpus.choice import choose
from tests.corpus.survey import Reach, survey
from tests.corpus.table import FIRST_RUNS, Run, first_runs, read_table


def test_rows_become_seeds_and_batches(tmp_path):
    table = tmp_path / "table"
    table.write_text("# A comment.\n--seed 4 --count 2 --ops 9\n\n--explore --count 1500 --seed 1\n")
    assert read_table(table) == [
        Run("--ops 9 --seed 4", 2),
        Run("--ops 9 --seed 5", 2),
        Run("--explore --seed 1 --count 1000", 4),
        Run("--explore --seed 1001 --count 500", 4),
    ]
    table.write_text("--count 2\n")
    with pytest.raises(ClickException, match="line 1: a row must have --seed N and --count N"):
        read_table(table)


@pytest.mark.skipif(not FIRST_RUNS.exists(), reason="a source distribution has no CI")
def test_the_first_runs_are_in_the_table():
    assert [run.arguments for run in first_runs()] == FIRST_RUNS.read_text().splitlines() != []


def reach(name, rules="", branches="", cpu_s=1.0, failure=None):
    return Reach(name, frozenset(rules), frozenset(branches), cpu_s, failure)


def test_a_survey_tells_what_a_run_reaches_and_how_it_fails():
    short = "--seed 1 --nodes 3 --ops 20 --faults none"
    passed, failed = survey([short, f"{short} --standby --break standby-takes-writes"], jobs=1, with_branches=True)
    assert passed.failure is None
    assert "standby-is-read-only" in failed.failure
    assert "skip-repair" in passed.rules
    assert "discard-early" not in passed.rules
    assert any(branch.startswith("core/node.py:") for branch in passed.branches & failed.branches)
    assert not any("standby.py" in branch for branch in passed.branches if branch.startswith("sim/workloads"))


def test_the_choice_prefers_what_is_new_and_cheap_but_has_every_rule():
    runs = [
        reach("cheap", "a", "123"),
        reach("the same", "a", "123", cpu_s=1.1),
        reach("other branches", "a", "45"),
        reach("rare rule", "b", cpu_s=100),
    ]
    assert {run.arguments for run in choose(runs, budget_s=102)} == {"cheap", "other branches", "rare rule"}
    assert {run.arguments for run in choose(runs, budget_s=0)} == {"cheap", "rare rule"}


@pytest.mark.parametrize(
    ("rules", "failing", "options", "status", "ran", "said"),
    [
        ("a", None, [], 0, "12", "reached: 1 of 1 rules, in 2 runs"),
        ("ab", None, [], 0, "123", "reached: 2 of 2 rules, in 3 runs"),
        ("abc", None, [], 1, "1234", "has reached the rule c"),
        ("a", "2", [], 1, "12", "dynafast sim 2 has failed"),
        ("a", "4", ["--all"], 1, "1234", "dynafast sim 4 has failed"),
    ],
)
def test_further_runs_follow_only_while_a_rule_is_missing(monkeypatch, rules, failing, options, status, ran, said):
    table = [Run(name, 1) for name in "1234"]
    started = []

    def pretend(runs, _jobs, **_options):
        for name in runs:
            started.append(name)
            yield reach(name, "ab" if name == "3" else "a", failure="why" if name == failing else None)

    monkeypatch.setattr(command, "survey", pretend)
    monkeypatch.setattr(command, "read_table", lambda _path: table)
    monkeypatch.setattr(command, "first_runs", lambda: table[:2])
    monkeypatch.setattr(command.coverage, "rules", lambda: frozenset(rules))
    result = CliRunner().invoke(command.main, ["check", *options])
    assert (result.exit_code, "".join(started)) == (status, ran)
    assert said in result.output
