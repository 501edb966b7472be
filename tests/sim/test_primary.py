"""Seeds with a primary region: what they draw, what their plans do, and that their checks can fail."""

from dataclasses import replace
from io import StringIO
from itertools import islice

import pytest

from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.regions import RegionWatch
from dynafast.sim.draw import draw
from dynafast.sim.machines.world import World
from dynafast.sim.nets import without_repair
from dynafast.sim.registry import bugs, injected
from dynafast.sim.report import replay
from dynafast.sim.run import simulate
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster


def options_of(seed, regions=2, faults=None):
    return draw(World(seed), nodes=5, ops=1, faults=faults, regions=regions, primary=True)


def seeds_with(wanted, faults=None):
    return (seed for seed in range(1, 500) if wanted(options_of(seed, faults=faults)))


def test_seeds_draw_every_plan_and_every_primary():
    drawn = [options_of(seed, regions=3) for seed in range(100)]
    assert {(one.added_regions, one.moves_votes) for one in drawn} == {(n, m) for n in range(3) for m in (False, True)}
    assert {one.primary for one in drawn} == {"east", "west", "south"}
    assert not any(one.primary in one.later_regions for one in drawn)


def test_a_primary_changes_no_other_option():
    for seed in range(20):
        usual = draw(World(seed), nodes=5, ops=1, faults=None, regions=2)
        plain = {"primary": None, "added_regions": 0, "moves_votes": False, "partitions": usual.partitions}
        assert replace(options_of(seed), **plain) == usual


def test_no_call_fails_while_a_region_is_added():
    seed = next(seeds_with(lambda options: options.added_regions and options.replicas == 3, faults=()))
    result = simulate(seed, regions=2, primary=True, ops=100, faults=frozenset(), file=(trace := StringIO()))
    assert result.violation is None
    before, _, after = trace.getvalue().partition("regions.added")
    assert "put ok" in before
    assert "put ok" in after.rpartition("seats.taken")[2]
    assert "--regions 2 --primary" in replay(result, faults="none")


def test_clients_work_while_the_voting_seats_move_away_and_back():
    faults = frozenset({"delay"})
    seed = next(seeds_with(lambda options: options.moves_votes and options.replicas == 3, faults))
    result = simulate(seed, regions=2, primary=True, ops=100, faults=faults, file=(trace := StringIO()))
    assert result.violation is None
    *_, reopening = trace.getvalue().partition("faults end")[0].split(" left\n", 3)
    assert reopening.count("join.admitted") >= 3
    assert "get ok" in reopening


@pytest.mark.parametrize(
    "bug", ["majority-of-all-seats", pytest.param("push-before-chosen", marks=pytest.mark.compiled_bugs)]
)
def test_drawn_seeds_find(bug):
    seeds = islice(seeds_with(lambda options: options.replicas > 1 and not options.added_regions), 8)
    violations = (simulate(seed, regions=2, primary=True, ops=300, bugs=[bug]).violation for seed in seeds)
    assert bugs()[bug].explains(next(filter(None, violations)))


def miss_a_push():
    stage = ScenarioCluster(nodes=4, regions=2, primary="east", partitions=4)
    stage.sim.watch_margin()
    stage.begin()
    stage.wait(10)
    RegionWatch(stage.sim, stage.sim._pushes).watch()
    east = [host for host in stage.hosts if host.region == 0]
    with without_repair():
        stage.cut_off(east)
        stage.change(east[0], KEY, "set", b"value")
        stage.unite()
        stage.wait(10)


def test_the_lag_must_cover_an_atomic_state():
    miss_a_push()
    with injected(["lag-ignores-missed-writes"]), pytest.raises(ViolationError, match=r"lag-is-bound.*version"):
        miss_a_push()
