"""Between nodes, the small messages of requests pass large ones. All other messages keep their order."""

import pytest

from dynafast._ext.codec import FrameReader
from dynafast.protocol import Op
from tests.core.harness import Cluster
from tests.core.redis import RedisPipe

PART = 64 * 1024


@pytest.fixture
def cluster():
    return Cluster(2, replicas=2)


def link_of(cluster):
    near, far = cluster.members
    return near.node.cluster.peers[far.node.cluster.own.id].link


def put(cluster, key, size):
    """Let the first node replicate a put, whose output nobody takes yet."""
    near = cluster.members[0]
    cluster.enter(near)
    near.node.next_round()
    RedisPipe(near).connection.feed(
        b"*3\r\n$3\r\nSET\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n" % (len(key), key, size, bytes(size))
    )
    near.node.take_dirty()


def arrivals(link, reader):
    """Take all output, and return each message's operation and key, in the order in which they are complete."""
    messages = []
    while link.unsent:
        messages += reader.feed(link.take())
    return [(Op(message[0]).name if message[0] == Op.PING else message[2]) for message in messages]


def test_a_small_write_waits_for_one_part_of_a_large_one_at_most(cluster):
    link, reader = link_of(cluster), FrameReader()
    put(cluster, b"large", 8 << 20)
    first = link.take()
    assert PART < len(first) < PART + 100
    assert reader.feed(first) == []
    put(cluster, b"small", 100)
    assert [message[2] for message in reader.feed(link.take())] == [b"small"]
    assert arrivals(link, reader) == [b"large"]


def test_large_writes_and_heartbeats_keep_their_order(cluster):
    link = link_of(cluster)
    put(cluster, b"first", 1 << 20)
    link.request(Op.PING, 1 << 40, [])
    put(cluster, b"second", 2 * PART)
    put(cluster, b"small", PART // 2)
    assert arrivals(link, FrameReader()) == [b"small", b"first", "PING", b"second"]


def test_without_a_large_message_nothing_passes_a_heartbeat(cluster):
    link = link_of(cluster)
    link.request(Op.PING, 1 << 40, [])
    put(cluster, b"small", 100)
    assert arrivals(link, FrameReader()) == ["PING", b"small"]


def test_clients_get_large_values_in_one_frame(cluster):
    pipe = cluster.client(0)
    assert pipe.ask(Op.PUT, b"key", bytes(1 << 20), None, b"w" * 16, {})[0] == Op.WRITTEN
    assert len(pipe.ask(Op.GET, b"key", {})[2][0][4]) == 1 << 20
