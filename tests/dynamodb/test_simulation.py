"""The gateway's rules hold in the simulator, and the simulator notices when one is left out."""

import pytest
from click.testing import CliRunner

from dynafast.cli.sim import sim
from dynafast.sim.registry import bugs, catch, play, scenarios
from dynafast.sim.run import simulate

NAMES = [name for name, scenario in scenarios().items() if scenario.cluster_type.workload == "dynamodb"]


@pytest.mark.parametrize("name", NAMES)
def test_scenario_passes_wherever_its_requests_stall(name: str) -> None:
    assert play(name)[0] is None


@pytest.mark.parametrize("name", [name for name, bug in bugs().items() if bug.scenario in NAMES])
def test_injected_bug_is_caught(name: str) -> None:
    assert catch(name) is not None


def test_a_seed_passes_while_gateways_and_nodes_die_and_repeats_exactly() -> None:
    result = simulate(1, nodes=3, ops=100, faults=frozenset({"kill", "power"}), workloads=["dynamodb"])
    assert result.violation is None
    assert {"gateway_dies", "gateway_stalls", "gateway_clock_steps", "response_lost", "kill"} <= result.faults.keys()
    assert result.outcomes["transact ok"] > 5
    assert (
        simulate(1, nodes=3, ops=100, faults=frozenset({"kill", "power"}), workloads=["dynamodb"]).digest
        == result.digest
    )


def test_the_command_finds_an_injected_bug_on_a_cluster_and_says_how_to_repeat_it() -> None:
    options = [
        "--dynamodb",
        "--seed",
        "2",
        "--nodes",
        "3",
        "--ops",
        "60",
        "--faults",
        "none",
        "--break",
        "blind-write",
    ]
    result = CliRunner().invoke(sim, options)
    assert result.exit_code == 1
    assert "invariant serializable" in result.output
    assert f"replay: dynafast sim {' '.join(options)}\n" in result.output
