"""Seeds switch the data format and let GC wait, and idle nodes sleep, as servers do."""

from collections import Counter

import pytest

from dynafast.core.formats.switch import FormatSwitch
from dynafast.core.gc.by_page import PageCollection
from dynafast.core.repair.trees import Scrub
from dynafast.limits import NEWEST_FORMAT, TIMEOUT_MAX_MS
from dynafast.shell.tick_schedule import TICK_NS
from dynafast.sim.bugs.patches import applied, around, nothing
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.draw import draw
from dynafast.sim.explore.trial import Rig
from dynafast.sim.machines.world import MS, World
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster, shaped


def formats(machines):
    return {machine.node.runner.component(FormatSwitch).stage.enabled for machine in machines}


def cluster_with_clients(**options):
    stage = ScenarioCluster(nodes=3, clients=3, keys=20, ops=400, **options)
    stage.begin()
    return stage.sim


def test_ordinary_seeds_draw_every_format_and_both_waiting_times():
    drawn = [draw(World(seed), nodes=5, ops=1, faults=None) for seed in range(1, 101)]
    counts = Counter(options.format for options in drawn)
    assert sorted(counts) == list(range(2, NEWEST_FORMAT + 1))
    assert counts[NEWEST_FORMAT] > 70
    assert {options.gc_wait_ms for options in drawn} == {0, TIMEOUT_MAX_MS}


def test_scenarios_and_the_explorer_run_the_current_format():
    assert formats(cluster_with_clients().hosts) == {NEWEST_FORMAT}
    assert formats(Rig(3).cluster.machines) == {NEWEST_FORMAT}


@pytest.mark.parametrize("first", range(2, NEWEST_FORMAT))
def test_the_format_is_switched_while_clients_work(first):
    sim = cluster_with_clients(format=first)
    assert formats(sim.hosts) == {first}
    sim.safety()
    assert sim.outcomes["upgrade amid calls"] == 1
    assert formats(sim.hosts) == {NEWEST_FORMAT}
    sim.liveness()


def test_a_node_that_has_missed_the_switch_is_noticed():
    sim = cluster_with_clients(format=4)
    sim.hosts[1].node.runner.component(FormatSwitch)._advance = nothing
    sim.safety()
    with pytest.raises(ViolationError, match="n1 still writes format 4"):
        sim.wait(sim.unrest, 1000 * MS)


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
