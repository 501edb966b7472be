"""APPLY and STANDBY at a node: malformed requests and rights."""

import pytest

from dynafast.protocol import ATOMIC_PREFIX, RESERVED_PREFIX, Op, Role
from dynafast.protocol.access import Level
from dynafast.protocol.limits import APPLY_MAX_COUNT
from dynafast.protocol.standby import ClusterRole, Phase
from tests.core.access import Caller, connect
from tests.core.harness import Cluster

WRITER = [None, 7, 2, 0]
STATE = [b"key", [[b"value", 0]], 0, 0, 0]
STANDBY = ClusterRole(1, Phase.STANDBY.value)._asdict()


@pytest.mark.parametrize(
    ("writer", "states"),
    [
        ([None, 7, 0, 0], [STATE]),
        ([None, 7, 2**63, 0], [STATE]),
        ([["term", 1], 7, 2, 0], [STATE]),
        (WRITER, [STATE, STATE]),
        (WRITER, [[b"%d" % number, *STATE[1:]] for number in range(APPLY_MAX_COUNT + 1)]),
        (WRITER, [[b"", *STATE[1:]]]),
        (WRITER, [[RESERVED_PREFIX + b"x", *STATE[1:]]]),
        (WRITER, [[b"key", [["text", 0]], 0, 0, 0]]),
        (WRITER, [[b"key", [[b"value", 2**63]], 0, 0, 0]]),
        (WRITER, [[ATOMIC_PREFIX + b"key", [[b"value", 2**64 - 1]], 0, 0, 0]]),
        (WRITER, [[b"key", [], 0, 0, 1]]),
        (WRITER, [[ATOMIC_PREFIX + b"key", [], 0, 0, 4]]),
        (WRITER, [[ATOMIC_PREFIX + b"key", [[b"one", 0], [b"two", 0]], 0, 0, 0]]),
    ],
)
def test_a_malformed_apply_is_refused(writer, states):
    assert connect(Caller(Role.CLIENT, Level.ADMIN)).ask(Op.APPLY, writer, states)[2] == "bad-request"


@pytest.mark.parametrize("role", [{}, {**STANDBY, "phase": 3}, {**STANDBY, "cursor": 1}, {**STANDBY, "term": True}])
def test_a_malformed_role_is_refused(role):
    assert connect(Caller(Role.CLIENT, Level.ADMIN)).ask(Op.STANDBY, "all", role)[2] == "bad-request"


def test_only_an_admin_may_write_as_a_mirror_or_give_a_version_from_the_future():
    pipe = connect(Caller(Role.CLIENT, Level.WRITE))
    assert pipe.ask(Op.APPLY, [[1, 1], 7, 2, 0], [STATE])[2] == "forbidden"
    assert pipe.ask(Op.APPLY, WRITER, [[ATOMIC_PREFIX + b"key", [], 2**61, 0, 0]])[2] == "forbidden"


def test_a_single_node_responds_to_an_apply_whose_agreement_times_out():
    cluster = Cluster(1, replicas=1, r=1, w=1)
    client = cluster.client(0)
    time = client.ask(Op.APPLY, WRITER, [])[2]["time"]
    cluster.members[0].syncing = False
    response = client.ask(Op.APPLY, [None, 7, 2, time], [[ATOMIC_PREFIX + b"key", *STATE[1:]]])
    assert response[2]["applied"] == [False]


def test_a_cluster_is_pristine_until_it_has_a_record():
    cluster = Cluster(1, replicas=1, r=1, w=1)
    client = cluster.client(0)
    probe = client.ask(Op.APPLY, WRITER, [])[2]
    assert probe["pristine"]
    assert client.ask(Op.APPLY, [None, 7, 2, probe["time"], True], [[b"key", [], 0, 0, 0]])[2]["applied"] == [True]
    assert not client.ask(Op.APPLY, WRITER, [])[2]["pristine"]
