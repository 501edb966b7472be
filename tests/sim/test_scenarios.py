"""Every scenario passes, and fails with each bug that names it. Those of the gateway are in tests/dynamodb."""

import pickle
from importlib import import_module

import pytest

from dynafast._ext.clock import Clock, from_ms
from dynafast.sim.bugs import CATALOG
from dynafast.sim.bugs.patches import ACTIVE, Bug
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.registry import bugs, catch, injected, play, scenarios
from dynafast.sim.run import simulate
from tests.sim.seeds import seeds_that_draw

NAMES = [name for name, scenario in scenarios().items() if scenario.cluster_type.workload != "dynamodb"]


@pytest.mark.parametrize("name", NAMES)
def test_scenario_passes(name):
    violation, _ = play(name)
    assert violation is None, f"dynafast sim --scenario {name}: {violation}"


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=[pytest.mark.compiled_bugs] if bug.is_compiled else [])
        for name, bug in bugs().items()
        if bug.scenario in NAMES
    ],
)
def test_injected_bug_is_caught_by_its_scenario(name):
    assert catch(name) is not None, f"dynafast sim --scenario {bugs()[name].scenario} --break {name}"


def test_every_bug_names_a_scenario_and_none_is_lost():
    assert {bug.scenario for bug in bugs().values()} <= scenarios().keys()
    modules = [import_module(f"dynafast.sim.bugs.{path.stem}") for path in CATALOG.glob("*.py")]
    assert sorted(bugs()) == sorted(name for module in modules for name in module.BUGS) != []


@pytest.mark.parametrize("name", ["ack-before-w", "counter-from-context", "lww-merge", "new-version-only"])
@pytest.mark.compiled_bugs
def test_random_runs_catch_a_bug_without_its_scenario(name):
    runs = (simulate(seed, ops=400, bugs=[name]) for seed in range(1, 30))
    caught = next(run for run in runs if run.violation is not None and bugs()[name].explains(run.violation))
    assert simulate(caught.seed, ops=400).violation is None


def test_drawn_seeds_find_that_weights_outrank_zones():
    """CI runs the first hundred seeds, of which some spread five machines over three distant zones."""
    seed = next(seeds_that_draw(lambda options: options.distance_ms and options.replicas == 3))
    assert seed <= 100
    assert simulate(seed, ops=300, bugs=["weights-outrank-zones"]).violation.invariant == "zone-margin"


@pytest.mark.compiled_bugs
def test_a_failed_run_is_handed_to_another_process_with_its_history():
    violation = catch("lww-merge")
    there = pickle.loads(pickle.dumps(violation))
    assert there.history.lines == violation.history.lines != []


@pytest.mark.compiled_bugs
def test_bugs_are_removed_even_if_the_run_raises():
    patched = [(one.owner, one.name) for bug in bugs().values() for one in bug.patches]
    before = [getattr(*place) for place in patched]
    clock = Clock(saved=0, steady_ms=1, store=lambda *_: None)
    far = from_ms(10**9)

    def run():
        with injected(bugs()):
            with injected(["epoch-as-time"]):
                pass
            assert clock.floor(far) == far
            assert all(getattr(*place) is not original for place, original in zip(patched, before, strict=True))
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        run()
    assert [getattr(*place) for place in patched] == before
    assert clock.floor(far) == 0
    assert not ACTIVE


def test_only_what_can_come_of_the_missing_safeguard_counts():
    bug = Bug("any", ("dots-unique", "comes-to-rest: differ"))
    assert bug.explains(ViolationError("dots-unique", "dot 1,1 is of w1 and of w2"))
    assert bug.explains(ViolationError("comes-to-rest", "not within 120 s: replicas of partition 3 differ: n1 n2"))
    assert not bug.explains(ViolationError("comes-to-rest", "not within 120 s: a machine is down"))
    assert not bug.explains(ViolationError("no-write-lost", "acknowledged {w0} gone"))
