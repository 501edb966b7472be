"""Exports wait for hints. They write real files, so they have no scenario in the simulator, as backups do."""

from contextlib import ExitStack

import pytest

from dynafast.copies.archive import ArchiveReader
from dynafast.copies.exporting import export
from dynafast.copies.pipeline import Meter
from dynafast.sim.machines.world import SECOND
from dynafast.sim.scenarios.cluster import shaped
from dynafast.sim.scenarios.complete_copies import _hinted_delete
from dynafast.sim.scenarios.standby import Pair
from dynafast.sim.workloads.programs import JobProcess

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("is_stuck", [False, True])
def test_an_export_has_a_hinted_delete_or_is_incomplete(tmp_path, is_stuck):
    results = []

    @shaped(nodes=5)
    def scenario(pair):
        with ExitStack() as handoff:
            handoff.enter_context(_hinted_delete(pair))
            if not is_stuck:
                pair.world.after(5 * SECOND, handoff.close)
            job = export(tmp_path / "all.dyn", b"", Meter(), lines=False)
            results.append(JobProcess(job, pair.source, pair.source).wait("story").result)

    Pair.play(scenario, None)
    ((keys, gaps),) = results
    if is_stuck:
        assert "still waits for" in gaps[0]
    else:
        assert (keys, gaps) == (0, [])
    with (tmp_path / "all.dyn").open("rb") as file:
        reader = ArchiveReader(file)
        assert sum(map(len, reader.pages())) == keys
    assert (reader.complete, reader.has_gaps) == (True, is_stuck)
