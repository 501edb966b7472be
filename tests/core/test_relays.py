"""The rules that the relays of gets, puts, changes and ranges share."""

from typing import Any
from unittest.mock import patch

import pytest

from dynafast._ext.codec import FrameReader, frame
from dynafast._ext.keys import item_key, position_of
from dynafast.protocol import ATOMIC_PREFIX, Op
from tests.core.harness import MS, Cluster, Member, Pipe
from tests.core.stories import member_of, run_ms

every_relay = pytest.mark.parametrize("op", [Op.GET, Op.PUT, Op.CHANGE, Op.RANGE], ids=lambda op: op.name)


def request(op: Op, **options: Any) -> list[Any]:
    """Return the fields of a request about the key ``k``, which a node that is no replica may not coordinate."""
    if op in (Op.GET, Op.PUT):
        options["sloppy"] = False
    between = {Op.PUT: [b"v", None, bytes(16)], Op.CHANGE: ["set", b"v", bytes(16)]}
    return [b"k", *between.get(op, []), options]


def replicas_and_client(cluster: Cluster, op: Op) -> tuple[list[Member], Pipe]:
    """Return the replicas of the key of `request`, and a client of a node that is none of them."""
    stored = {Op.CHANGE: ATOMIC_PREFIX + b"k", Op.RANGE: item_key(b"k", b"")}.get(op, b"k")
    partition = position_of(stored) * cluster.facts.partitions >> 64
    replicas = [member_of(cluster, peer.name) for peer in cluster.members[0].node.cluster.view.holders[partition]]
    outsider = next(number for number, member in enumerate(cluster.members) if member not in replicas)
    return replicas, cluster.client(outsider)


@every_relay
def test_a_response_of_the_wrong_kind_is_not_passed_on(op: Op) -> None:
    cluster = Cluster(2, replicas=1, r=1, w=1)
    _, client = replicas_and_client(cluster, op)
    [peer] = client.member.node.cluster.linked_peers()
    link = peer.link
    sent: list[bytes] = []
    with patch.dict(client.member.ends, {link: sent.append}):
        client.send([op, 1, *request(op)])
    [(_, id, *_)] = FrameReader().feed(b"".join(sent))
    link.feed(frame([Op.STORED.value, id, 1, 0]))
    cluster.pump(client.member)
    assert peer.link is not link

    # The relay of a change retries it once the link is back.
    run_ms(cluster, 2_000)
    assert [response[0] for response in client.answers()] == [Op.OK if op == Op.CHANGE else Op.ERROR]


@every_relay
def test_a_request_with_the_shortest_timeout_is_relayed(op: Op) -> None:
    cluster = Cluster(2, replicas=1, r=1, w=1, group=False)
    _, client = replicas_and_client(cluster, op)
    [peer] = client.member.node.cluster.linked_peers()
    sent: list[bytes] = []
    with patch.dict(client.member.ends, {peer.link: sent.append}):
        client.send([op, 1, *request(op, timeout=1)])
    [(sent_op, *_, options)] = FrameReader().feed(b"".join(sent))
    assert (sent_op, options["timeout"]) == (op, 1)


@pytest.mark.parametrize("op", [Op.GET, Op.PUT, Op.RANGE], ids=lambda op: op.name)
def test_the_client_gets_the_last_refusal_if_no_other_replica_can_be_reached(op: Op) -> None:
    cluster = Cluster(3, replicas=2, r=1, w=1)
    (first, second), client = replicas_and_client(cluster, op)
    first.node.coordinator.draining = True
    cluster.hold(first, client.member)
    client.send([op, 1, *request(op)])
    cluster.kill(second)
    cluster.release(first, client.member)
    assert [response[2] for response in client.answers()] == ["stopping"]


@every_relay
def test_every_relay_times_its_request_but_only_gets_and_puts_time_the_replica(op: Op) -> None:
    cluster = Cluster(2, replicas=1, r=1, w=1)
    [replica], client = replicas_and_client(cluster, op)
    [peer] = client.member.node.cluster.linked_peers()
    cluster.delays[replica.name, client.member.name] = 20 * MS
    assert client.ask(op, *request(op))[0] != Op.ERROR
    [[took_ns]] = client.member.node.coordinator.take_latencies().values()
    assert took_ns >= 20 * MS
    assert peer.latency_ns == (took_ns if op in (Op.GET, Op.PUT) else 0)
