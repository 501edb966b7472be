"""Seeds let GC wait, and idle nodes sleep, as servers do."""

import pytest

from dynafast.core.gc.by_page import PageCollection
from dynafast.core.repair.trees import Scrub
from dynafast.protocol.limits import TIMEOUT_MAX_MS
from dynafast.shell.tick_schedule import TICK_NS
from dynafast.sim.bugs.patches import applied, around, nothing
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.draw import draw
from dynafast.sim.machines.world import MS, World
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster, shaped


def cluster_with_clients(**options):
    stage = ScenarioCluster(nodes=3, clients=3, keys=20, ops=400, **options)
    stage.begin()
    return stage.sim


def test_ordinary_seeds_draw_both_waiting_times():
    drawn = [draw(World(seed), nodes=5, ops=1, faults=None) for seed in range(1, 101)]
    assert {options.gc_wait_ms for options in drawn} == {0, TIMEOUT_MAX_MS}


def test_gc_waits_for_a_minute_and_then_meets_clients():
    reaps = []

    def note(reap, *given):
        reaps.append((sim.world.now, sim.may_continue() and not sim.is_lull))
        return reap(*given)

    with applied(around(PageCollection, "_reap", note)):
        sim = cluster_with_clients(gc_wait_ms=TIMEOUT_MAX_MS)
        began_ns = sim.world.now
        sim.safety()
    first_ns, amid_calls = reaps[0]
    assert first_ns >= began_ns + TIMEOUT_MAX_MS * MS
    assert amid_calls


def test_a_tombstone_that_stays_is_noticed(monkeypatch):
    @shaped(nodes=1, gc_wait_ms=TIMEOUT_MAX_MS)
    def delete(stage):
        stage.put(stage.hosts[0], KEY, None, stage.put(stage.hosts[0], KEY, b"value"))
        stage.wait(TIMEOUT_MAX_MS / 1000 + 1)

    ScenarioCluster.play(delete, None)
    monkeypatch.setattr(PageCollection, "tick", nothing)
    with pytest.raises(ViolationError, match="garbage-goes"):
        ScenarioCluster.play(delete, None)


def test_an_idle_node_sleeps_until_a_request_comes():
    stage = ScenarioCluster(nodes=1)
    stage.begin()
    stage.hosts[0].node.runner.component(Scrub).slot_ns = 3_600_000 * MS  # the simulator may have hurried it
    process = stage.hosts[0].running
    stage.as_soon_as(lambda: process._tick_ns > stage.world.now + 200 * MS, "the node sleeps")
    stage.put(stage.hosts[0], KEY, b"value")
    assert process._tick_ns <= stage.world.now + TICK_NS
    stage.wait(0.1)
    assert process._schedule.is_asleep
