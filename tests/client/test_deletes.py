"""Deletes that reach none of a key's replicas. The simulator's scenarios cover those that must succeed."""

import pytest

from dynafast.core.formats.stages import FormatStage
from dynafast.core.formats.switch import FormatSwitch
from dynafast.errors import UnavailableError
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster
from dynafast.sim.workloads.programs import Program


def test_before_format_4_such_a_delete_fails_since_its_tombstone_would_hide_nothing():
    cluster = ScenarioCluster()
    cluster.begin()
    cluster.take_down(*cluster.holders(KEY))
    for host in cluster.sim.running:
        host.node.runner.component(FormatSwitch)._enter(FormatStage.ENABLED)
    program, failed = Program(cluster.sim, "shop"), {}
    with pytest.raises(UnavailableError, match=r"none of the key's own replicas can be reached$"):
        program.call(lambda call: call.delete(KEY))
    program.call(lambda call: call.delete_many([KEY], failed))
    assert isinstance(failed[KEY], UnavailableError)
    assert not any(cluster.stores(host, KEY) for host in cluster.sim.running)
