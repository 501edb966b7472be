"""Makes tombstones, and looks whether they were collected."""

from xxhash import xxh3_64_intdigest

from dynafast.protocol import Op
from dynafast.storage.interface import object_key
from tests.core.harness import Cluster, Member, Pipe
from tests.core.requests import CONTEXT, W1, W2, pipe, stored

KEY = object_key(xxh3_64_intdigest(b"k"), b"k")
LONG_MS = 60_000


def delete(cluster: Cluster, key: bytes = b"k", via: int = 0, *, write_id: bytes = W2) -> None:
    client = pipe(cluster.members[via])
    context = client.ask(Op.GET, key, {"r": 3})[CONTEXT]
    assert client.ask(Op.PUT, key, None, context, write_id, {"w": 3})[0] == Op.WRITTEN


def put_and_delete(cluster: Cluster, key: bytes = b"k") -> None:
    assert pipe(cluster.members[0]).ask(Op.PUT, key, b"v", None, W1, {"w": 3})[0] == Op.WRITTEN
    delete(cluster, key)


def nowhere(cluster: Cluster, key: bytes = b"k") -> bool:
    return all(stored(member, key) is None for member in cluster.members if member.up)


def pipe_of_peer(sender: Member, to: Member) -> Pipe:
    peer = Pipe(to)
    own = sender.node.cluster.own
    peer.hello(
        role="peer",
        cluster=sender.node.cluster.facts.cluster,
        node=own.id,
        to=to.node.cluster.own.id,
        name=own.name,
        **own.start.to_wire(),
    )
    return peer
