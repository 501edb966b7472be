"""Which writes the lag of a region must cover."""

import pytest

from dynafast.core.health.region_lag import RegionLag
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.regions import RegionWatch
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster

LAG_S = 10.0


def understates(monkeypatch, **options):
    """Whether a lag of `LAG_S` is too low, if a cut-off region lacks old writes with *options*, and a new one."""
    stage = ScenarioCluster(nodes=6, regions=2)
    stage.begin()
    east, west = ([host for host in stage.hosts if host.region == region] for region in range(2))
    stage.cut_off(west)
    RegionWatch(stage.sim).watch()
    for _ in range(10):  # so often that the record is never swept
        stage.put(east[0], KEY, b"old", **options)
        stage.wait(2)
    stage.put(east[0], KEY, b"new")

    row = RegionLag._row
    monkeypatch.setattr(RegionLag, "_row", lambda *given: {**row(*given), "lag_seconds": LAG_S})
    try:
        stage.wait(1)
    except ViolationError as violation:
        return violation.invariant == "lag-is-bound"
    return False


@pytest.mark.parametrize(("options", "expected"), [({}, True), ({"ttl": 60_000}, True), ({"ttl": 1000}, False)])
def test_a_later_write_of_the_key_does_not_make_an_expired_one_due_again(monkeypatch, options, expected):
    assert understates(monkeypatch, **options) == expected


def test_a_region_that_was_closed_and_opened_unseen_passes_its_lag_to_the_others(monkeypatch):
    stage = ScenarioCluster(nodes=6, regions=3, partitions=4)
    stage.begin()
    stage.wait(20)
    east, west, south = ([host for host in stage.hosts if host.region == region] for region in range(3))
    stage.cut_off(east)
    stage.wait(20)
    lag = south[0].node.runner.component(RegionLag)
    of_east, of_west = (lag._arrivals[hosts[0].region] for hosts in (east, west))
    stale_ns = of_east.complete_ns
    assert of_west.complete_ns > stale_ns

    # One gossip replaces all members of the east. The west may have taken over their writes.
    peers = lag._peers
    monkeypatch.setattr(lag, "_peers", lambda region: peers(west[0].region if region == east[0].region else region))
    lag.changed(set())
    assert of_west.complete_ns <= stale_ns
