"""Copies of a cluster with a primary region, beyond the scenarios of `dynafast.sim.scenarios.primary_copies`."""

import pytest

from dynafast.copies.exporting import export
from dynafast.copies.pipeline import Meter
from dynafast.sim.scenarios.cluster import ScenarioCluster
from dynafast.sim.scenarios.primary_copies import EAST, _west, _write_in_a_cut, with_primary
from dynafast.sim.workloads.programs import JobProcess

pytestmark = pytest.mark.slow


def test_an_export_has_the_writes_of_other_regions_or_is_incomplete(tmp_path):
    @with_primary
    def scenario(cluster):
        def exported(name):
            job = export(tmp_path / name, b"", Meter(), lines=False)
            return JobProcess(job, cluster.sim, cluster.sim, region=EAST).wait("backups-work").result

        cluster.source = cluster.sim
        _write_in_a_cut(cluster, b"paid")
        keys, [gap] = exported("in a cut")
        assert (keys, "region west is cut off" in gap) == (0, True)
        cluster.unite()
        cluster.settle()
        assert exported("after the cut") == (1, [])

        # Only anti-entropy can vouch for the writes of a host that is down.
        cluster.wait(60)
        cluster.take_down(_west(cluster)[0])
        assert exported("without one host") == (1, [])

    ScenarioCluster.play(scenario, None)
