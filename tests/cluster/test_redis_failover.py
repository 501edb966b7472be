"""Unmodified Sentinel clients leave a node that has lost all its peers."""

import asyncio
from contextlib import ExitStack, suppress

import redis
import redis.asyncio.sentinel
import redis.sentinel

from dynafast.testing import Cluster
from tests.cluster.load import eventually

PORTS = ["--redis", "127.0.0.1:0", "--resp", "127.0.0.1:0"]


def test_blocking_and_async_clients_of_both_ports_move_to_the_next_sentinel():
    """A firewall needs root. So the node's peers are frozen, and a second cluster stands for the far side."""
    with (
        Cluster(3, partitions=8, options=PORTS) as near,
        Cluster(1, partitions=8, options=PORTS) as far,
        asyncio.Runner() as loop,
        ExitStack() as stack,
    ):
        clients = []
        for port in ("redis", "resp"):
            nodes = [tuple(getattr(cluster.nodes[0], port).split(":")) for cluster in (near, far)]
            for module in (redis.sentinel, redis.asyncio.sentinel):
                sentinel = module.Sentinel(nodes, socket_timeout=10)
                clients.append(sentinel.master_for("mymaster"))
                for client in (clients[-1], *sentinel.sentinels):
                    if module is redis.sentinel:
                        stack.callback(client.close)
                    else:
                        stack.callback(loop.run, client.aclose())

        def writes(client):
            with suppress(redis.RedisError):
                reply = client.set("cart", "milk")
                return loop.run(reply) if asyncio.iscoroutine(reply) else reply
            return False

        assert all(map(writes, clients))
        for node in near.nodes[1:]:
            node.pause()
            stack.callback(node.kill)
        eventually(lambda: all(map(writes, clients)), "every client writes again")
        with far.client() as native:
            assert native.get("cart").value == native.atomic.get("cart").value == b"milk"
