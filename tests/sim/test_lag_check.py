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
