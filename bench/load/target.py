"""The targets of the benchmarks' loads: dynafast, and the stores that it is compared with."""

import time
from array import array
from collections.abc import Sequence
from dataclasses import replace

from dynafast import Client
from dynafast._ext.client.ring import RingMap
from dynafast._ext.load.keys import Keys
from dynafast.load.errors import LoadError
from dynafast.load.target import Endpoint, Target, atomic_target, ordinary_target, resolve
from dynafast.load.workload import Workload
from dynafast.protocol import ATOMIC_PREFIX

INSERTS = 200_000  # new records for which `owners` looks up the node beforehand
RING_S = 20.0  # a node learns by gossip who has taken over a seat, so a ring can lack nodes for some seconds
POLL_S = 0.05
ETCD = "bench._ext.etcd:CODEC"


def _nodes(addresses: Sequence[str]) -> tuple[Endpoint, ...]:
    return tuple(map(resolve, addresses))


def native(addresses: Sequence[str], *, owners: bytes = b"", overwrite: bool = True, **options: int | bool) -> Target:
    """Return dynafast nodes as a target, with dynafast's own protocol.

    Args:
        addresses: HOST:PORT of each node.
        owners: the result of `owners`: each request goes to a node that serves its key (client-driven coordination).
            Empty: requests go to any node.
        overwrite: whether an update replaces all values of its key, as a SET in Redis does. Else it adds a version.
            (A change, which reads first, always replaces what it has read.)
        options: options of the requests, as in docs/reference/protocol.md: r, pr; w, pw, dw, ttl; sloppy, timeout.
    """
    return replace(ordinary_target(_nodes(addresses), options, overwrite=overwrite), owners=owners)


def atomic(addresses: Sequence[str], workload: Workload) -> Target:
    """Return the atomic keys of dynafast nodes as a target. As with the client library, each key has its node."""
    return replace(atomic_target(_nodes(addresses), {}), owners=owners(addresses, workload, prefix=ATOMIC_PREFIX))


def owners(addresses: Sequence[str], workload: Workload, *, prefix: bytes = b"") -> bytes:
    """Return for each record the index of the first node that serves its key; also for some new records.

    *prefix*: what nodes put before the keys when they store them.

    Raises:
        LoadError: for `RING_S` seconds, the ring has named no node for some keys.
    """
    keys = Keys("uniform", workload.records)
    every = [prefix + keys.key(record) for record in range(workload.records + (INSERTS if workload.inserts else 0))]
    index = {address: number for number, address in enumerate(addresses)}
    deadline = time.monotonic() + RING_S
    with Client(list(addresses)) as client:
        while time.monotonic() < deadline:
            ring = RingMap(client.ring())
            serving = [ring.serving(key) for key in every]
            if all(serving):
                return array("H", (index[nodes[0]] for nodes in serving)).tobytes()
            time.sleep(POLL_S)
    raise LoadError(f"after {RING_S:.0f} s the ring still names no node for some keys: `dynafast status` tells why")


def resp(addresses: Sequence[str], *, wait: int = 0) -> Target:
    """Return servers with Redis's protocol as a target. *wait*: replicas that must have a write before it counts."""
    tail = b"*3\r\n$4\r\nWAIT\r\n$1\r\n%d\r\n$4\r\n5000\r\n" % wait if wait else b""
    return Target(codec="bench._ext.resp:CODEC", nodes=_nodes(addresses), put_tail=tail, need=wait)


def nats(addresses: Sequence[str], *, bucket: str) -> Target:
    """Return a key-value bucket of NATS JetStream as a target."""
    options = b'{"verbose":false,"pedantic":false,"headers":true,"no_responders":true,"lang":"bench","version":"1"}'
    return Target(
        codec="bench._ext.nats:CODEC",
        nodes=_nodes(addresses),
        greeting=b"CONNECT " + options + b"\r\n",
        get_tail=f"$JS.API.DIRECT.GET.KV_{bucket}.$KV.{bucket}.".encode(),
        put_tail=f"$KV.{bucket}.".encode(),
    )


def etcd(addresses: Sequence[str], *, timeout_ms: int | None = None) -> Target:
    """Return etcd servers as a target, with version 3 of their API. Reads are linearizable.

    *timeout_ms* is the gRPC deadline of each call, after which the server may drop it.
    """
    window = 0x7FFFFFFF
    # HTTP/2 settings: no server push, and a large window for each stream; then a large window for the connection.
    setting = b"\x00\x02" + (0).to_bytes(4, "big") + b"\x00\x04" + window.to_bytes(4, "big")
    greeting = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + len(setting).to_bytes(3, "big") + b"\x04\x00" + bytes(4) + setting
    greeting += b"\x00\x00\x04\x08\x00" + bytes(4) + (window - 65535).to_bytes(4, "big")
    return Target(
        codec=ETCD,
        nodes=_nodes(addresses),
        greeting=greeting,
        get_tail=_header_block("Range", timeout_ms),
        put_tail=_header_block("Put", timeout_ms),
    )


def _header_block(method: str, timeout_ms: int | None) -> bytes:
    """Return the HTTP/2 header block (RFC 7541) of a call: fields of the static table, and literals not indexed."""

    def literal(name: bytes, value: str) -> bytes:
        return name + len(value).to_bytes(1, "big") + value.encode()

    post, http = b"\x83", b"\x86"
    path = literal(b"\x04", f"/etcdserverpb.KV/{method}")
    content = literal(b"\x0f\x10", "application/grpc")
    deadline = b"" if timeout_ms is None else literal(b"\x00\x0cgrpc-timeout", f"{timeout_ms}m")
    return post + http + path + literal(b"\x01", "bench") + content + literal(b"\x00\x02te", "trailers") + deadline
