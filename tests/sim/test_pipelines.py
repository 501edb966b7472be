"""The crowd of Redis pipelines, and its check of their order."""

import pytest

from dynafast.sim.checks.history import ViolationError
from dynafast.sim.scenarios.cluster import ScenarioCluster
from dynafast.sim.workloads.pipelines import PipelineUsers, check_order

REPLIES = {"ok": b"+OK\r\n", "nil": b"$-1\r\n", "error": b"-ERR\r\n", "1": b":1\r\n"}


def judged(pipeline, *, quorums_meet):
    """Judge a pipeline such as ``SET a ok, GET a``, in which the last word of each command is its reply."""
    rows = [command.split() for command in pipeline.split(", ")]
    commands = [(row[0].encode(), b"key", *map(str.encode, row[1:-1])) for row in rows]
    replies = [REPLIES.get(row[-1], b"$1\r\n%b\r\n" % row[-1].encode()) for row in rows]
    return check_order(commands, replies, quorums_meet=quorums_meet)


@pytest.mark.parametrize(
    ("pipeline", "quorums_meet", "outcomes"),
    [
        ("GET nil, SET a ok, GET a, SET b ok", True, {b"b"}),
        ("SET a ok, DEL 1, GET nil", True, {None}),
        ("SET a error, GET nil, SET b ok, GET a", True, {b"a", b"b"}),
        ("SET a ok, GET nil, SET b ok, GET a, GET error", False, {b"a", b"b"}),
    ],
)
def test_a_pipeline_in_order_passes(pipeline, quorums_meet, outcomes):
    assert judged(pipeline, quorums_meet=quorums_meet) == outcomes


@pytest.mark.parametrize(
    ("pipeline", "quorums_meet"),
    [
        ("GET a, SET a ok", False),
        ("GET a, SET a error", True),
        ("SET a ok, GET nil", True),
        ("SET a ok, SET b ok, GET a", True),
        ("SET a ok, DEL 1, GET a", True),
    ],
)
def test_a_pipeline_out_of_order_fails(pipeline, quorums_meet):
    with pytest.raises(ViolationError, match="in the pipeline"):
        judged(pipeline, quorums_meet=quorums_meet)


def test_the_crowd_checks_what_its_pipelines_have_left():
    cluster = ScenarioCluster(nodes=4)
    cluster.begin()
    crowd = PipelineUsers(cluster.sim, 3)
    cluster.wait(4)
    crowd.check()

    key = next(key for key, possible in crowd._outcomes.items() if None not in possible)
    cluster.put(cluster.hosts[0], key, b"other", overwrite=True)
    with pytest.raises(ViolationError, match="ends with"):
        crowd.check()
