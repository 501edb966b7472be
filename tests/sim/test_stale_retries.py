"""The client doubts a retried put only if its own time was behind when it first sent the put."""

from functools import partial

import pytest

from dynafast.client.calls import Call
from dynafast.errors import WriteUncertainError
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster
from dynafast.sim.workloads.programs import Program


def retried(*, step_ms=0, outage_s=0, **options):
    """Return the error of a put whose first attempt is lost, after the client has missed a step of the time."""
    stage = ScenarioCluster(nodes=1)
    stage.begin()
    [host], program = stage.hosts, Program(stage.sim, "program", timeout_ms=30_000)
    for _ in range(2):
        program.call(partial(Call.get, key=KEY))
    host.set_clock(step_ms)
    stage.wait(1)
    task = program.spawn(program.calling(partial(Call.put, key=KEY, value=b"new", **options)))
    stage.world.run(stage.world.now + 1)
    host.kill()
    stage.wait(outage_s)
    host.start()
    stage.until(lambda: task.done, "the put ends")
    assert program.call(partial(Call.get, key=KEY)).value == b"new"
    return task.error


@pytest.mark.parametrize("overwrite", [False, True])
def test_a_retry_with_a_stale_stamp_is_uncertain(overwrite):
    error = retried(step_ms=20_000, overwrite=overwrite)
    assert isinstance(error, WriteUncertainError)
    assert "step of the cluster's time" in str(error)


@pytest.mark.parametrize("case", [{"outage_s": 20}, {"step_ms": 3000}], ids=str)
def test_other_retries_succeed(case):
    assert retried(**case) is None
