"""Seeds and schedules of clusters with regions. Their scenarios run with all others."""

import json
import shlex
from random import Random

import pytest
from click.testing import CliRunner

from dynafast.cli.sim import sim
from dynafast.sim.explore.search import explore
from dynafast.sim.faults.registry import FAULTS
from dynafast.sim.registry import play
from dynafast.sim.run import simulate
from dynafast.sim.scenarios.cluster import ScenarioCluster


def call(*words):
    return CliRunner().invoke(sim, list(words))


@pytest.mark.parametrize(
    ("scenario", "bug", "expectation"),
    [
        ("region-is-cut-off", "drop-hint", "hint"),
        ("logout-at-the-start-of-a-cut", "sweep-while-split", ""),
    ],
)
@pytest.mark.compiled_bugs
def test_the_rules_that_regions_share_with_partitions_are_checked_there_too(scenario, bug, expectation):
    violation, _ = play(scenario, bugs=[bug])
    assert violation is not None
    assert expectation in str(violation)


def test_seeded_schedules_keep_the_guarantees():
    """The simulator's fixed runs have those with two regions."""
    tally = explore(range(200), regions=3)
    assert tally.failed == 0, tally.findings


def test_the_explorer_is_strict_within_a_region_and_replays_what_it_finds():
    found = call(
        "--explore", "--regions", "2", "--seed", "1", "--count", "400", "--break", "count-remote-seats", "--json"
    )
    failures = json.loads(found.output)["failures"]
    assert failures
    for name, failure in failures.items():
        assert f"{name}: {failure['detail']}" in call(*shlex.split(failure["replay"])[2:]).output


def test_the_replay_of_a_seed_names_its_regions():
    first = json.loads(call("--seed", "1", "--regions", "2", "--nodes", "2", "--ops", "30", "--json").output)
    assert "--regions 2" in first["replay"]
    assert json.loads(call(*first["replay"].split()[2:], "--json").output)["digest"] == first["digest"]


def test_each_region_needs_a_node():
    assert "needs at least as many --nodes" in call("--regions", "3", "--nodes", "2").output


def test_copies_of_a_cluster_with_regions_equal_it():
    result = simulate(1, nodes=4, regions=2, ops=100, faults=["cut_region"], workloads=["feed", "standby", "backup"])
    assert result.violation is None


def test_the_operator_closes_a_region_and_opens_it_again():
    cluster = ScenarioCluster(nodes=4, regions=2, replicas=2, distance_ms=2)
    cluster.begin()
    cluster.fill(8)
    cluster.sim.faulty = True
    zone = FAULTS["close_region"](cluster.sim, Random(1))
    cluster.until(lambda: all(host.zone != zone for host in cluster.hosts), "the region is closed")
    cluster.rest()
    assert [host.name for host in cluster.hosts if host.zone == zone] == ["n4", "n5"]
    cluster.finish()
