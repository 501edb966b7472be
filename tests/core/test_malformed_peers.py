"""Messages that no correct peer sends must not stop a node."""

from unittest.mock import patch

import pytest

from dynafast._ext.codec import FrameReader, frame, loads
from dynafast._ext.data.atomic import Register, accepted_record
from dynafast._ext.data.record import Record
from dynafast.protocol import ATOMIC_PREFIX, Op
from tests.core.harness import Cluster
from tests.core.redis import RedisPipe
from tests.core.stories import okey, partition_of
from tests.core.wire_examples import as_peer

KEY = ATOMIC_PREFIX + b"key"


@pytest.mark.parametrize("versions", [[], [(7, 1, 1, bytes(16), b"of another actor")]])
def test_a_promise_over_a_ballot_without_its_state(versions):
    peer = as_peer(Cluster(2))
    record = Record([(1, 256, 1), (2, 257, 1), (7, 1, 1)], versions)
    assert peer.ask(Op.STORE, KEY, None, 0, 0, loads(record.encode()))[0] == Op.STORED
    assert peer.ask(Op.PREPARE, KEY, 0, 512)[0] == Op.FETCHED


def test_a_proposal_cannot_lower_the_promise():
    peer = as_peer(Cluster(2))
    peer.ask(Op.PREPARE, KEY, 0, 512)
    context, versions = loads(accepted_record(Register(b"value"), 513).encode())
    context[0][1] = 256
    assert peer.ask(Op.ACCEPT, KEY, 0, [context, versions])[2] == "bad-request"


def test_the_ballots_of_a_single_node_do_not_wrap_around():
    cluster = Cluster(1)
    client = cluster.client(0)
    cluster.members[0].node.cluster.replica.merge(okey(KEY), accepted_record(Register(b"value"), 2**64 - 1))
    client.ask(Op.PUT, b"syncs the record", b"", None, bytes(16), None)
    assert client.ask(Op.CHANGE, b"key", "set", b"new", bytes(16), {"timeout": 100})[0] == Op.ERROR


def test_a_relayed_page_with_a_number_as_its_prefix():
    assert as_peer(Cluster(2)).ask(Op.PAGE, b"", None, None, False, [1])[2] == "bad-request"


@pytest.mark.parametrize("fields", [[], [1, "a number as its code", {}]])
def test_a_malformed_error_closes_the_link(fields):
    cluster = Cluster(2)
    [peer] = cluster.members[0].node.cluster.linked_peers()
    link = peer.link
    link.feed(frame([Op.ERROR.value, 1, *fields]))
    cluster.pump(cluster.members[0])
    assert peer.link is not link


@pytest.mark.parametrize("fields", [[], [None], [[1, 1, 0, 1]], [[[1], 1, 0, -1]]])
def test_a_redis_client_gets_a_reply_after_a_malformed_result_of_a_relayed_change(fields):
    cluster = Cluster(2, replicas=1, r=1, w=1)
    relay = next(one for one in cluster.members if not one.node.cluster.view.own[partition_of(cluster, KEY)])
    [peer] = relay.node.cluster.linked_peers()
    sent, client = [], RedisPipe(relay, all_atomic=True)
    with patch.dict(relay.ends, {peer.link: sent.append}):
        client.send(b"INCR", b"key")
    [(_, id, *_)] = FrameReader().feed(b"".join(sent))
    peer.link.feed(frame([Op.OK.value, id, *fields]))
    cluster.pump(relay)
    assert client.wait(1)
