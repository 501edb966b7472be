"""Seeds draw their features independently, aim faults at steps of protocols, and take the safety nets away."""

from io import StringIO
from itertools import combinations, islice
from random import Random

import pytest

from dynafast.protocol import Op
from dynafast.sim import coverage
from dynafast.sim.draw import draw
from dynafast.sim.faults.aimed import STEPS
from dynafast.sim.faults.interruptions import HOUR_NS
from dynafast.sim.faults.registry import FAULTS
from dynafast.sim.features import FEATURES, draws
from dynafast.sim.machines.world import SECOND, World
from dynafast.sim.nets import without_repair
from dynafast.sim.run import simulate
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster
from tests.sim.seeds import seeds_that_draw


def test_each_pair_is_drawn_about_as_often_as_independent_coins_would():
    count = 6000
    seeds = {name: {seed for seed in range(count) if draws(seed, name)} for name in FEATURES}
    for one, other in combinations(FEATURES, 2):
        expected = count / FEATURES[one].one_in / FEATURES[other].one_in
        assert abs(len(seeds[one] & seeds[other]) - expected) < 4 * expected**0.5, (one, other)


def test_a_run_reports_the_pairs_that_have_occurred_and_ci_needs_all():
    seed = next(seeds_that_draw(lambda options: options.visitors and options.client_distance_ms))
    reached = simulate(seed, ops=20).reached
    assert "distant-clients+sessions" in reached
    assert "regions+sessions" in coverage.unreached(reached)


def test_users_are_drawn_beside_regions_and_workloads():
    drawn = [draw(World(seed), nodes=5, ops=1, faults=None, regions=2, workloads=["feed"]) for seed in range(40)]
    assert all(any(getattr(one, users) for one in drawn) for users in ("visitors", "counter_users", "pipeline_users"))


def test_named_faults_are_the_only_ones():
    for seed in range(40):
        options = draw(World(seed), nodes=5, ops=1, faults={"kill"})
        assert options.weights.keys() <= {"kill"}
        assert (options.single_faults, options.aims, options.repairs) == ((), (), True)


def test_every_request_and_response_is_a_step():
    assert {"GIVE", "GIVE response", "GC_BARRIER response", "leader-yields"} <= set(STEPS)
    assert len(STEPS) > 2 * sum(bool(op.roles) for op in Op)


def test_faults_strike_after_the_steps_that_the_seed_has_drawn():
    for seed in islice(seeds_that_draw(lambda options: "STORE response" in options.aims), 5):
        result = simulate(seed, ops=200, file=(trace := StringIO()))
        struck = [line.partition(" after ")[2] for line in trace.getvalue().splitlines() if " fault aimed " in line]
        assert result.violation is None
        assert set(struck) <= set(result.options.aims)
        if "STORE response" in struck:
            break
    assert "STORE response" in struck


def test_without_repair_a_replica_stays_behind():
    stage = ScenarioCluster(nodes=3)
    stage.begin()
    first, _, behind = stage.holders(KEY)
    with without_repair():
        stage.take_down(behind)
        stage.put(first, KEY, b"value")
        for host in stage.sim.running:
            hints = host.node.cluster.replica.hints
            hints.end(behind.id, stage.stored(KEY), host.node.cluster.replica.read(stage.stored(KEY)).digest())
        stage.start(behind)
        stage.settle()
        stage.get(first, KEY, r=3)
        stage.wait(20)
        assert not stage.stores(behind, KEY)
    stage.until(lambda: stage.stores(behind, KEY), "anti-entropy repairs it")


@pytest.mark.parametrize(("ttl_ms", "values"), [(1800_000, ()), (40 * 3600_000, (b"value",))])
def test_idle_hours_pass_for_every_clock(ttl_ms, values):
    stage = ScenarioCluster(nodes=3)
    stage.begin()
    stage.put(stage.hosts[0], KEY, b"value", ttl=ttl_ms)
    began_ns, events = stage.world.now, stage.world.events
    FAULTS["idle"](stage.sim, Random(1))
    stage.wait(15)
    assert stage.world.now >= began_ns + HOUR_NS + 15 * SECOND
    assert stage.world.events < events + 20_000
    assert stage.get(stage.hosts[1], KEY).values == values
