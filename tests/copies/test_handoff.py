"""Exports wait for hints, and say what they may lack."""

from contextlib import ExitStack

import pytest

from dynafast.copies.archive import ArchiveReader
from dynafast.copies.exporting import export
from dynafast.copies.pipeline import Meter
from dynafast.dynamodb.requests import tables
from dynafast.errors import RefusedError
from dynafast.protocol import Op
from dynafast.sim.dynamodb import workload
from dynafast.sim.dynamodb.restore_scenarios import _do
from dynafast.sim.machines.world import SECOND
from dynafast.sim.scenarios.cluster import KEY, shaped
from dynafast.sim.scenarios.complete_copies import _hinted_delete, write_at_one_replica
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
            results.append(JobProcess(job, pair.source, pair.source).wait("backups-work").result)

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


@pytest.mark.parametrize("outdated", [0, 1, 3])
def test_an_export_has_a_write_whose_fallback_is_down_unless_no_replica_is_upgraded(tmp_path, outdated):
    results = []

    def refuse(_connection, _id, _fields):
        raise RefusedError("no such operation for this role", code="unknown-op")

    @shaped(nodes=4)
    def scenario(pair):
        replicas = pair.holders(KEY)
        with write_at_one_replica(pair):
            for host in replicas[3 - outdated :]:
                host.node.runner._handlers[Op.WIDE_PAGE] = refuse
            job = export(tmp_path / "all.dyn", b"", Meter(), lines=False)
            results.append(JobProcess(job, pair.source, pair.source).wait("backups-work").result)

    Pair.play(scenario, None)
    ((keys, gaps),) = results
    if outdated == 3:
        assert "cannot be asked for hints" in gaps[0]
    else:
        assert (keys, gaps) == (1, [])


def test_an_export_is_incomplete_if_a_table_is_deleted_meanwhile(tmp_path):
    results = []

    @shaped(build_count=2)
    def scenario(pair):
        pair.fill(40)
        _do(pair.source, workload.create_table)
        meter = Meter(rate=2)
        process = JobProcess(export(tmp_path / "all.dyn", b"", meter, lines=False), pair.source, pair.source)
        pair.until(lambda: meter.keys, "the export has begun")
        _do(pair.source, lambda context: tables.delete_table(context, {"TableName": workload.TABLE}))
        results.append(process.wait("backups-work").result)

    Pair.play(scenario, None)
    assert results[0].gaps == [f"the table {workload.TABLE!r} was created or deleted meanwhile"]
