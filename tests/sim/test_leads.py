"""The lead by which a distant client ranks its puts above its own time."""

import pytest

from dynafast._ext.clock import from_ms
from dynafast.protocol.limits import STAMP_LEAD_MAX_MS
from dynafast.sim.checks.invariants import merged_record
from dynafast.sim.machines.world import EPOCH_MS, MS
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster
from dynafast.sim.workloads.programs import Program, Sleep


def connected(away_ms):
    cluster = ScenarioCluster(nodes=3, distance_ms=0)
    cluster.begin()
    program = Program(cluster.sim, "program")
    cluster.sim.network.lag_ns[program.place] = away_ms * MS
    program.call(lambda call: call.get(KEY))
    cluster.wait(1)
    return cluster, program


def true_time(cluster):
    return from_ms(EPOCH_MS + cluster.world.now // MS)


def rank(cluster):
    return merged_record(cluster.sim, KEY).top_stamp()


@pytest.mark.parametrize("away_ms", [0, 5, 40, STAMP_LEAD_MAX_MS // 2])
def test_a_put_ranks_between_the_start_and_the_end_of_its_call(away_ms):
    cluster, program = connected(away_ms)
    began = true_time(cluster)
    program.call(lambda call: call.put(KEY, b"value"))
    assert began - from_ms(2) <= rank(cluster) <= true_time(cluster)


def test_a_put_returns_only_after_its_rank_if_the_network_has_become_faster():
    cluster, program = connected(100)
    cluster.sim.network.lag_ns.clear()
    began = true_time(cluster)
    program.call(lambda call: call.put(KEY, b"value"))
    assert began + from_ms(50) < rank(cluster) <= true_time(cluster) + from_ms(1)

    began = true_time(cluster)
    program.call(lambda call: call.put(b"next", b"value"))
    assert true_time(cluster) < began + from_ms(20)


def test_puts_rank_in_their_order_while_the_lead_shrinks():
    cluster, program = connected(100)
    cluster.sim.network.lag_ns.clear()

    def second():
        yield Sleep(20 * MS)
        yield from program.calling(lambda call: call.put(KEY, b"second"))

    program.spawn(program.calling(lambda call: call.put(KEY, b"first")))
    program.spawn(second())
    cluster.wait(1)
    record = merged_record(cluster.sim, KEY)
    ranks = {version[4]: marks[0] for version, marks in zip(record.versions, record.marks, strict=True)}
    assert ranks[b"first"] < ranks[b"second"]
