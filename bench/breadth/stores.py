"""Starts the servers of a group of operations. They end with the stack that they are given."""

import socket
import sys
from contextlib import ExitStack
from typing import NamedTuple

from bench import dynamodb
from bench.peers import servers
from dynafast.config import ClusterConfig
from dynafast.protocol.address import parse_address
from dynafast.protocol.limits import LIMIT_RATE_MAX
from dynafast.testing import Cluster

DYNAFAST = (sys.executable, "-m", "dynafast")


class Store(NamedTuple):
    """A running store.

    Attributes:
        pids: the ids of its processes.
        ports: those on loopback that the operations use.
        cluster: None for another store than dynafast.
        warm_up: how many turns' worth of CPU time an operation gets before it is measured.
    """

    pids: list[int]
    ports: list[int]
    cluster: Cluster | None = None
    warm_up: float = 0.5


def nodes(stack: ExitStack, count: int, *options: str) -> Store:
    """Start a cluster with a Redis port, which takes commands on several keys."""
    options = ("--redis", "127.0.0.1:0", "--redis-key-by-key", *options)
    cluster = stack.enter_context(Cluster(count, partitions=ClusterConfig().partitions, options=options))
    ports = [parse_address(node.redis).port for node in cluster.nodes]
    return Store([node.pid for node in cluster.nodes], ports, cluster)


def nodes_with_feed(stack: ExitStack, count: int) -> Store:
    return nodes(stack, count, "--feed", "1h")


def nodes_with_limits(stack: ExitStack, count: int) -> Store:
    """Start a cluster in which the first part of each key names a tenant, whose limit is too high to refuse it."""
    store = nodes(stack, count)
    with store.cluster.client() as client:
        client.set_limit("*:", reads=LIMIT_RATE_MAX, writes=LIMIT_RATE_MAX)
    return store


def gateway(stack: ExitStack, count: int) -> Store:
    behind = nodes_with_feed(stack, count)
    front = behind.cluster.dynamodb()
    return Store([front.pid, *behind.pids], [parse_address(front.address).port], behind.cluster)


def web(stack: ExitStack, count: int) -> Store:
    behind = nodes(stack, count)
    front = servers.Processes(stack)
    [port] = servers.free_ports(1)
    front.start(*DYNAFAST, "web", "--at", behind.cluster.addresses[0], "--listen", f"127.0.0.1:{port}")
    front.wait(lambda: socket.create_connection(("127.0.0.1", port)), "dynafast web").close()
    return Store([*front.pids, *behind.pids], [port], behind.cluster)


def kvrocks(stack: ExitStack) -> Store:
    running = stack.enter_context(servers.kvrocks(sync=True))
    return Store(list(running.pids), [parse_address(running.resp).port])


def etcd(stack: ExitStack) -> Store:
    running = stack.enter_context(servers.etcd_nodes(1))
    return Store(list(running.pids), [parse_address(running.http).port])


def dynalite(stack: ExitStack) -> Store:
    server = stack.enter_context(dynamodb.other(*dynamodb.DYNALITE_COMMAND))
    # Node.js compiles only the code that has run often.
    return Store(list(server.pids), [server.port], warm_up=10)
