"""The declared types of messages: they match the table of operations, and refuse exactly what they should."""

import subprocess
import sys

import pytest

from dynafast.errors import PeerProtocolError
from dynafast.protocol import ATOMIC_PREFIX, Op, messages
from tests.core.harness import Cluster, Pipe
from tests.core.wire_examples import as_peer, examples, spoiled

KINDS = {kind.op: kind for kind in vars(messages).values() if isinstance(kind, type) and hasattr(kind, "op")}
NAMES_ON_THE_WIRE = {"epoch": "round", "size": "bytes"}
KEY = bytes(9)


def connect(cluster, op):
    if op is not Op.JOIN:
        return as_peer(cluster)
    pipe = Pipe(cluster.members[0])
    assert pipe.hello(role="peer", cluster=None, node=b"newcomer", to=None, name="new", generation=1)[0] == Op.HELLO
    return pipe


def test_each_request_with_a_handler_has_a_type_and_an_example():
    cluster = Cluster(2)
    assert set(cluster.members[0].node.runner._handlers) == set(KINDS) == {op for op, _ in examples(cluster)}


@pytest.mark.parametrize("op", KINDS, ids=lambda op: op.name)
def test_a_type_has_the_fields_of_its_row(op):
    assert [NAMES_ON_THE_WIRE.get(name, name) for name in KINDS[op].__struct_fields__] == op.fields


@pytest.mark.parametrize("op", KINDS, ids=lambda op: op.name)
def test_a_response_has_its_declared_type(op):
    cluster = Cluster(2, partitions=2)
    pipe = connect(cluster, op)
    for fields in (fields for other, fields in examples(cluster) if other is op):
        response = pipe.ask(op, *fields)
        if response[0] == Op.OK:
            messages.decode(fields, KINDS[op], op.name).decode_response(response[2])
        else:
            assert response[2] in ("unknown-node", "alive", "no-feed", "superseded", "change-in-progress")


@pytest.mark.parametrize("op", KINDS, ids=lambda op: op.name)
def test_a_spoiled_request_gets_a_response_and_is_refused_unless_it_fits(op):
    cluster = Cluster(2, partitions=2)
    pipe = connect(cluster, op)
    for fields in (fields for other, fields in examples(cluster) if other is op):
        for change, other in spoiled(fields):
            response = pipe.ask(op, *other)
            assert messages.fits(other, KINDS[op]) or response[2] == "bad-request", change


@pytest.mark.parametrize(
    ("kind", "accepted", "refused"),
    [
        (messages.UInt, [0, 2**64 - 1], [-1, -(2**64), True, 1.0, "1", None]),
        (messages.UInt63, [2**63 - 1], [2**63]),
        (messages.ObjectKey, [KEY, bytes(5000)], [bytes(8), "YSBrZXkgaW4gYmFzZTY0", list(KEY)]),
        (messages.Label, ["a", "a" * 64], ["", "a" * 65, "a\n", "a b", b"a"]),
        (messages.Root, [[None, 0]], [[None], [None, 0, 0], [0, None], b"ab"]),
        (messages.ReapFields, [{"keys": [], "later": 1}, {"keys": [], 1: 1}], [{}, {"keys": None}, []]),
        (messages.Scan, [[None], [{}]], [[{"later": 1}], [{1: 1}], [{"values": 1}], [{"items": None}]]),
        (messages.HealthReport, [[1, [], {}], [1, [], {}, 0, {}, "later"]], [[1, []]]),
    ],
)
def test_what_a_type_accepts(kind, accepted, refused):
    assert [item for item in [*accepted, *refused] if messages.fits(item, kind)] == accepted


def test_a_malformed_field_of_a_heartbeat_counts_as_missing():
    assert messages.Ping().decode_response({"keys": 1, "bytes": -1, "health": [], "later": 1}) == {"keys": 1}
    with pytest.raises(PeerProtocolError):
        messages.Ping().decode_response([])


@pytest.mark.parametrize("result", [None, [], [[1, 1], [1, 1]], [[1, True]]])
def test_a_malformed_response_is_the_error_of_its_call(result):
    cluster, heard = Cluster(2), []
    asker, asked = (member.node for member in cluster.members)
    asked.runner._handlers[Op.ROOTS] = lambda connection, id, _fields: connection.reply(id, result)
    peer = asker.cluster.peers[asked.cluster.own.id]
    asker.runner.call(peer, messages.Roots([0]), 1000, lambda *given: heard.append(given))
    cluster.run_until(lambda: heard)
    [(response, error)] = heard
    assert (response, type(error)) == (None, PeerProtocolError)


def test_the_flags_of_a_state_may_not_be_a_float():
    state = [ATOMIC_PREFIX + b"key", [[b"value", 0]], 1, 1, 1.0]
    assert Cluster(1).client(0).ask(Op.APPLY, [None, 2, 2, 0], [state])[2] == "bad-request"


@pytest.mark.slow
def test_only_nodes_load_msgspec():
    modules = "dynafast.client.blocking, dynafast.client.aio, dynafast.cli.main, dynafast.core.redis.steps"
    subprocess.run([sys.executable, "-c", f"import sys, {modules}; assert 'msgspec' not in sys.modules"], check=True)
