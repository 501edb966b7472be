"""What ``dynafast sim`` prints, and how it ends."""

import json
from collections import Counter
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from dynafast.cli.sim import sim
from dynafast.sim import run
from dynafast.sim.checks.history import KeyHistory, ViolationError
from dynafast.sim.draw import draw_workloads


def call(*arguments: str) -> Result:
    return CliRunner().invoke(sim, list(arguments))


def test_a_run_ends_with_one_line_that_says_how_it_went() -> None:
    result = call("--seed", "3", "--ops", "100", "--faults", "none")
    assert result.exit_code == 0
    lines = result.output.splitlines()
    assert lines[-1].startswith("sim: ok seed=3 ops=1")
    assert "digest=" in lines[-1]
    assert {"nodes=5", "ops=100", "faults=none"} <= set(lines)


def test_json_is_one_object() -> None:
    result = call("--seed", "3", "--ops", "100", "--json", "--faults", "network")
    found = json.loads(result.output)
    assert found["ok"] is True
    assert (found["seed"], found["invariant"]) == (3, None)
    assert found["replay"] == "dynafast sim --seed 3 --nodes 5 --ops 100 --faults network"


def test_excuses_are_counted_for_each_seed_and_summed_over_many() -> None:
    small = ("--ops", "150", "--nodes", "3", "--faults", "none")
    counts = [Counter(json.loads(call("--seed", seed, "--json", *small).output)["excused"]) for seed in "23"]
    label, *words = call("--seed", "2", "--count", "2", "--jobs", "1", *small).output.splitlines()[-2].split()
    assert all(counts)
    assert label == "excused:"
    assert words == [f"{name}={count}" for name, count in sorted((counts[0] + counts[1]).items())]


def test_trace_is_what_the_digest_is_of(tmp_path: Path) -> None:
    import hashlib

    path = tmp_path / "trace"
    result = call("--seed", "3", "--ops", "50", "--trace", str(path))
    assert f"digest={hashlib.sha256(path.read_bytes()).hexdigest()}" in result.output


def test_a_failure_names_seed_invariant_history_and_replay(monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(sim: run.Simulation) -> None:
        history: KeyHistory = max(sim.histories, key=lambda history: len(history.lines))
        raise ViolationError("no-write-lost", "acknowledged {w0} gone", history)

    monkeypatch.setattr("dynafast.sim.checks.invariants.check_histories", broken)
    result = call("--seed", "3", "--ops", "100", "--faults", "none")
    assert result.exit_code == 1
    assert "seed 3" in result.output
    assert "invariant no-write-lost: acknowledged {w0} gone" in result.output
    assert "history of key-" in result.output
    assert "replay: dynafast sim --seed 3 --nodes 5 --ops 100 --faults none" in result.output
    assert result.output.splitlines()[-1].startswith("sim: failed invariant=no-write-lost seed=3")


def test_an_unknown_fault_is_refused() -> None:
    result = call("--faults", "earthquake")
    assert result.exit_code != 0
    assert "earthquake" in str(result.exception)


def test_an_unknown_bug_is_refused() -> None:
    result = call("--break", "nonsense")
    assert result.exit_code != 0
    assert "nonsense" in str(result.exception)


@pytest.mark.parametrize("flags", [["--feed"], []])
def test_the_command_names_the_scenario_that_catches_a_bug(flags: list[str]) -> None:
    result = call(*flags, "--injected-bugs", "--break", "ignore-lost-logs")
    assert result.exit_code == 0
    assert result.output == "ignore-lost-logs caught scenario=logs-trimmed invariant=feed-complete\n"


@pytest.mark.compiled_bugs
def test_a_scenario_that_fails_without_the_bug_is_no_catch(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dynafast.cli.sim.play", lambda _name: (ViolationError("story", "it always fails"), ""))
    result = call("--injected-bugs", "--break", "ack-before-w")
    assert (result.exit_code, result.output) == (1, "ack-before-w not caught by scenario=lost-clock\n")


def test_the_replay_names_the_workloads_that_the_seed_has_drawn() -> None:
    seed = next(seed for seed in range(1000) if draw_workloads(seed, always=False) == ("feed",))
    drawn = json.loads(call("--seed", str(seed), "--ops", "20", "--nodes", "3", "--json").output)
    assert drawn["replay"].startswith("dynafast sim --feed --seed")
    assert json.loads(call(*drawn["replay"].split()[2:], "--json").output)["digest"] == drawn["digest"]
