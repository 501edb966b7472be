"""The rules of standbys hold in the simulator, and the simulator notices when one is left out."""

import pytest
from click.testing import CliRunner

from dynafast.cli.sim import sim
from dynafast.sim.standby.bugs import BUGS
from dynafast.sim.standby.run import simulate
from dynafast.sim.standby.scenarios import SCENARIOS, play

FAULTS = frozenset({"kill", "pause", "partition"})


@pytest.mark.parametrize("name", SCENARIOS)
def test_scenario_passes(name):
    assert play(name) is None


@pytest.mark.parametrize("name", BUGS)
def test_injected_bug_is_caught(name):
    violation = play(BUGS[name].scenario, frozenset({name}))
    assert violation is not None
    assert violation.invariant in ("standby-equals-source", "story")


def test_a_seed_passes_with_faults_and_repeats_exactly():
    result = simulate(3, nodes=3, ops=200, faults=FAULTS)
    assert result.violation is None
    assert result.faults
    assert result.outcomes["standby compared"]
    assert simulate(3, nodes=3, ops=200, faults=FAULTS).digest == result.digest


def test_the_command_names_the_scenario_that_catches_a_bug():
    result = CliRunner().invoke(sim, ["--standby", "--injected-bugs", "--break", "skip-expired"])
    assert result.exit_code == 0
    assert result.output == "skip-expired caught scenario=state-has-expired invariant=standby-equals-source\n"
