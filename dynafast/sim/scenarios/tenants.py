"""Scenarios with limits on prefixes."""

from functools import partial

from dynafast.client.calls import Call
from dynafast.sim.scenarios.cluster import ScenarioCluster
from dynafast.sim.workloads.programs import Program
from dynafast.sim.workloads.tenants import Tenants


def transaction_of_a_read_only_tenant(cluster: ScenarioCluster) -> None:
    """A limit refuses a Redis transaction before any of its commands has run."""
    tenants = Tenants(cluster.sim, 0)
    program = Program(cluster.sim, "tenant")
    program.call(partial(Call.set_limit, prefix="tenant/*/", read_only=True))
    task = program.spawn(tenants.transact(program, b"tenant/0/key"))
    cluster.wait(1.0)
    cluster.expect(task.done and tenants.refusals == 1, "the transaction is refused")
    tenants.check()
