"""The change feed's rules hold in the simulator, and the simulator notices when one is left out."""

import pytest
from click.testing import CliRunner

from dynafast.cli.sim import sim
from dynafast.sim.feed.bugs import BUGS
from dynafast.sim.feed.run import simulate
from dynafast.sim.feed.scenarios import SCENARIOS, play

FAULTS = frozenset({"kill", "power", "partition"})


@pytest.mark.parametrize("name", SCENARIOS)
def test_scenario_passes(name):
    assert play(name) is None


@pytest.mark.parametrize("name", BUGS)
def test_injected_bug_is_caught(name):
    violation = play(BUGS[name].scenario, frozenset({name}))
    assert violation is not None
    assert violation.invariant in ("feed-complete", "feed-in-order", "feed-no-needless-gap", "no-value-back", "story")


def test_a_seed_passes_with_faults_and_repeats_exactly():
    result = simulate(2, nodes=3, ops=200, faults=FAULTS)
    assert result.violation is None
    assert result.faults
    assert result.outcomes["feed change"] > 10
    assert simulate(2, nodes=3, ops=200, faults=FAULTS).digest == result.digest


def test_the_command_names_the_scenario_that_catches_a_bug():
    result = CliRunner().invoke(sim, ["--feed", "--injected-bugs", "--break", "ignore-lost-logs"])
    assert result.exit_code == 0
    assert result.output == "ignore-lost-logs caught scenario=logs-trimmed invariant=feed-complete\n"
