"""Memory of the request path: connection and coordinator among three nodes, requests of every kind and outcome."""

from collections import Counter
from itertools import count

import cbor2
import pytest

from dynafast._ext.data.record import Record
from dynafast._ext.keys import item_key, position_of
from dynafast._ext.wire.connection import Connection
from dynafast.protocol import Op
from dynafast.storage.interface import object_key
from tests.core.harness import Cluster, framed
from tests.core.stories import holders
from tests.ext.leaks import assert_cluster_leaks_nothing

W1 = b"1" * 16
HELLO = [0, 0, {"version": 1, "role": "client"}]
KEYS = [b"key %d" % number for number in range(20)]


def pack(message: object) -> bytes:
    return framed(cbor2.dumps(message))


def requests(key: bytes) -> bytes:
    """Return 25 frames: most are answered by three nodes, some are refused at the door."""
    short = {"timeout": 100}
    served = [
        [3, 1, key, b"v" * 300, None, W1, short],
        [3, 2, key, b"w" * 300, None, b"2" * 16, {"overwrite": True, **short}],
        [3, 3, key, b"x", None, b"3" * 16, {"w": 3, "return": True, **short}],
        [3, 4, key, b"v" * 300, None, b"4" * 16, {"overwrite": True, **short}],
        [2, 5, key, short],
        [2, 6, key, {"r": 3, **short}],
        [2, 7, b"not there", {"r": 1}],
    ]
    refused = [[2, 8, b"", {}], [3, 9, key, b"v", b"no context", W1, {}], [7, 10], [1, 11], [2, 12, key, {"what": 1}]]
    odd = framed(b"\x9f\x18\x02\x0d\x5f\x41k\xff\xbf\xff\xff") + framed(b"\xff")
    return b"".join(map(pack, served)) * 3 + b"".join(map(pack, refused)) + odd


@pytest.mark.slow
def test_requests_of_every_kind_leak_nothing() -> None:
    """Counted by frames: a client's request makes about three more between the nodes. Clients come and go."""
    cluster = Cluster(3, partitions=8)
    frames = [requests(key) for key in KEYS]
    hello = pack(HELLO)
    answered = 0

    def turn(i: int) -> None:
        nonlocal answered
        member = cluster.members[i % 3]
        client: Connection = member.node.accept()
        taken: list[bytes] = []
        member.ends[client] = taken.append
        cluster.enter(member)
        client.feed(hello + frames[i % len(frames)])
        cluster.pump(member)
        for _ in range(2):
            cluster.step()
        answered += len(taken)
        if i % 3:
            client.feed(frames[0][:50])  # gone in mid-request
        client.drop()
        del member.ends[client]
        if i % 50 == 0:
            for _ in range(30):
                cluster.step()  # what has a deadline reaches it

    assert_cluster_leaks_nothing(cluster, turn, per_turn=80, settle_ms=12_000)  # until samples expire
    assert answered > 2_000


@pytest.mark.slow
def test_ranges_leak_nothing() -> None:
    """Counted by frames. One of four nodes must relay, and one replica has an item that the others lack."""
    cluster = Cluster(4, partitions=2)
    writer = cluster.client(0)
    for number, name in enumerate((b"a", b"b", b"c")):
        id = b"%016d" % number
        assert writer.ask(Op.PUT, item_key(b"cart", name), b"v" * 300, None, id, {"w": 3})[0] == Op.WRITTEN
        assert writer.ask(Op.CHANGE, item_key(b"cart", name), "set", b"v", id, {})[0] == Op.OK
    ahead = holders(cluster, item_key(b"cart", b""))[0].node.cluster.replica
    extra = item_key(b"cart", b"d")
    cursor = writer.ask(Op.RANGE, b"cart", {"limit": 1})[2][1]
    served = [None, {"limit": 1, "cursor": cursor}, {"prefix": b"\xff", "reverse": True}, {"atomic": True}, {"r": 3}]
    refused = [{"limit": 0}, {"what": 1}, {"cursor": b"wrong"}, {"start": b"b", "stop": b"a"}]
    requests = [[Op.RANGE.value, id, b"cart", options] for id, options in enumerate(served + refused)]
    requests.append([Op.SLOPPY_RANGE.value, len(requests), b"cart", None])
    frames = b"".join(map(pack, requests)) * 10
    pipes = [cluster.client(number) for number in range(4)]
    responses: Counter[int] = Counter()
    counters = count(1)

    def turn(i: int) -> None:
        pipe = pipes[i % 4]
        # Repair spreads each version, so the item gets a new one.
        dot = 1, next(counters), 1
        ahead.merge(object_key(position_of(extra), extra), Record([dot], [(*dot, b"%016d" % dot[1], b"v")]))
        pipe.send_raw(frames)
        cluster.step()
        responses.update(response[0] for response in pipe.answers())

    assert_cluster_leaks_nothing(cluster, turn, per_turn=350, settle_ms=12_000)
    assert responses[Op.OK] > responses[Op.ERROR] > 20_000
