"""Requests that plan and change the members of a cluster."""

from typing import Any

from dynafast.protocol import Op
from tests.core.harness import Cluster
from tests.core.load import Load


def ask(cluster: Cluster, number: int, op: Op, *fields: Any) -> list[Any]:
    """Ask a member for a change; the answer comes within five seconds."""
    return cluster.client(number).ask(op, *fields, wait_ms=5_000)


def filled(count: int, keys: int = 200) -> tuple[Cluster, Load]:
    cluster = Cluster(count)
    load = Load(cluster)
    load.fill(keys)
    return cluster, load


def plan(cluster: Cluster, **change: Any) -> Any:
    answer = cluster.client(0).ask(Op.PLAN, change)
    assert answer[0] == Op.OK, answer
    return answer[2]


def seats(cluster: Cluster) -> dict[str, set[int]]:
    return {member.name: {seat.partition for seat in member.node.cluster.own_seats()} for member in cluster.members}
