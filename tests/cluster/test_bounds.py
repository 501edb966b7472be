"""Real nodes that are asked for too much: memory, file descriptors and time stay bounded, and others are served."""

import contextlib
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import cbor2
import pytest

from dynafast import Client
from dynafast.errors import DynafastError
from dynafast.protocol import Op
from dynafast.testing import COMMAND, Cluster, Node
from tests.cluster.load import eventually
from tests.core.harness import framed
from tests.oracle import resp

MIB = 1024 * 1024
OPEN_FILES = 256


def connect(address: str) -> socket.socket:
    host, port = address.rsplit(":", 1)
    return socket.create_connection((host, int(port)), 10.0)


def peak_bytes(node: Node) -> int:
    """The most memory that a node has had."""
    with open(f"/proc/{node.pid}/status") as status:
        return next(int(line.split()[1]) * 1024 for line in status if line.startswith("VmHWM"))


@pytest.mark.parametrize("protocol", ["native", "redis"])
def test_answers_that_nobody_reads_take_bounded_memory_and_hold_up_nobody(protocol: str) -> None:
    """20 connections ask for 50 times 4 MiB each: 4 GB."""
    with Cluster(1, partitions=8, options=["--resp", "127.0.0.1:0"]) as cluster, contextlib.ExitStack() as held:
        node = cluster.nodes[0]
        client = held.enter_context(Client([node.address]))
        client.put(b"big", b"v" * (4 * MIB))
        before = peak_bytes(node)
        for _ in range(20):
            if protocol == "redis":
                asking = held.enter_context(connect(str(node.resp)))
                asking.sendall(resp.command(b"GET", b"big") * 50)
            else:
                asking = held.enter_context(connect(node.address))
                messages = [[0, 0, {"version": 1, "role": "client"}]]
                messages += [[int(Op.GET), 1 + number, b"big", None] for number in range(50)]
                asking.sendall(b"".join(framed(cbor2.dumps(message)) for message in messages))
        for number in range(50):
            client.put(b"small %d" % number, b"v")
            assert client.get(b"small %d" % number).value == b"v"
        assert client.get(b"big").value == b"v" * (4 * MIB)
        assert peak_bytes(node) - before < 400 * MIB


@pytest.mark.parametrize("protocol", ["native", "redis"])
def test_many_large_values_that_come_at_once_take_bounded_memory(protocol: str) -> None:
    """100 clients write 4 MiB each. All of them get through, though the node has room for a part of them at a time."""
    value = b"v" * (4 * MIB)

    def write(number: int) -> None:
        key = b"%d" % number
        if protocol == "native":
            with Client([node.address], timeout=60.0) as other:
                other.put(key, value)
        else:
            with connect(str(node.resp)) as sock:
                sock.settimeout(60.0)
                sock.sendall(resp.command(b"SET", key, value))
                assert sock.recv(100) == b"+OK\r\n"

    options = ["--resp", "127.0.0.1:0", "--memory", "128"]  # the values fill the budget, which counts below
    with Cluster(1, partitions=8, options=options) as cluster, ThreadPoolExecutor(100) as pool:
        node = cluster.nodes[0]
        with Client([node.address]) as client:
            client.put(b"before", value)
            before = peak_bytes(node)
            list(pool.map(write, range(100)))
            assert peak_bytes(node) - before < 250 * MIB
            for number in range(100):
                assert client.get(b"%d" % number).value == value


@contextlib.contextmanager
def few_files() -> Iterator[Cluster]:
    """One node that may have few descriptors."""
    cluster = Cluster(1, partitions=8)
    cluster.command = ("sh", "-c", f'ulimit -n {OPEN_FILES}; exec "$0" "$@"', *COMMAND)  # type: ignore[assignment]
    with cluster:
        yield cluster


def test_many_idle_connections_leave_the_store_its_files() -> None:
    """Writes go on meanwhile; once connections have gone, others come in."""
    with few_files() as cluster, Client(cluster.addresses) as client:
        client.put(b"before", b"v")
        with contextlib.ExitStack() as held:
            for _ in range(OPEN_FILES + 50):
                held.enter_context(connect(cluster.addresses[0]))
            for number in range(60):  # so much that the store opens new files
                client.put(b"%d" % number, bytes(MIB))
            eventually(lambda: "connections.refused" in cluster.nodes[0].log, "refused connections are logged")
            assert cluster.nodes[0].log.count("connections.refused") <= 2
            assert 0 < int(cluster.nodes[0].log.partition(" most=")[2].split()[0]) < OPEN_FILES
        deadline = time.monotonic() + 20
        while True:
            with contextlib.suppress(DynafastError), Client(cluster.addresses, timeout=1.0) as newcomer:
                assert newcomer.get(b"before").value == b"v"
                break
            assert time.monotonic() < deadline, "nobody comes in any more"


def test_a_plan_holds_up_nobody() -> None:
    with Cluster(1, partitions=1024) as cluster, connect(cluster.addresses[0]) as asking, cluster.client() as other:
        hello = [0, 0, {"version": 1, "role": "client"}]
        plan = [int(Op.PLAN), 1, {"change": "join", "weight": 1}]
        other.get(b"k")
        asking.sendall(framed(cbor2.dumps(hello)) + framed(cbor2.dumps(plan)) * 10)
        waits = []
        for _ in range(100):
            start = time.monotonic()
            other.get(b"k")
            waits.append(time.monotonic() - start)
        assert sorted(waits)[-5] < 0.5  # it took seconds; a busy machine may hold up a few
