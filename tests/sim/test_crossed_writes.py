"""A write that is acknowledged after an overwrite survives an update that was shown only that overwrite."""

import pytest

from dynafast._ext.clock import from_ms
from dynafast.protocol import Op
from dynafast.sim.faults.operators import told
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster


def stamp(host, ahead_ms=0):
    host.running.at()
    return from_ms(host.node.cluster.clock.steady_ms + ahead_ms)


@pytest.mark.parametrize("coordinator", range(3))
def test_a_put_after_an_overwrite_from_the_future_is_not_lost_unseen(coordinator):
    stage = ScenarioCluster(nodes=3)
    stage.begin()
    stage.wait(5)
    hosts = stage.holders(KEY)
    overwrite = {"overwrite": True, "time": stamp(hosts[2], ahead_ms=200)}
    assert told(stage.ask(hosts[2], Op.PUT, KEY, b"overwrite", None, b"1" * 16, overwrite)) == "ok"
    context = stage.ask(hosts[0], Op.GET, KEY, None)[3]

    put = (hosts[coordinator], Op.PUT, KEY, b"put", None, b"2" * 16)
    refusal = stage.ask(*put, {"time": stamp(hosts[coordinator])})
    assert told(refusal) == "late"
    assert told(stage.ask(*put, {"time": refusal[4]["time"]})) == "ok"
    assert told(stage.ask(hosts[0], Op.PUT, KEY, b"update", context, b"3" * 16, None)) == "ok"

    stage.wait(1)
    assert sorted(row[4] for row in stage.ask(hosts[0], Op.GET, KEY, {"r": 3})[2]) == [b"put", b"update"]
