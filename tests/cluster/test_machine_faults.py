"""`dynafast.testing` cuts a node off from its peers or its clients, and slows its disk."""

import socket
import time

import pytest

from dynafast import Client, DynafastError
from dynafast.protocol.address import parse_address
from dynafast.testing import Cluster, ClusterError

SILENCE_S = 0.3


@pytest.fixture(scope="module")
def cluster():
    options = ["--redis", "127.0.0.1:0", "--resp", "127.0.0.1:0"]
    with Cluster(3, partitions=8, client_faults=True, disk_faults=True, options=options) as cluster:
        yield cluster


def alive_at(client, node):
    return {member["name"] for member in client.status(at=node.address)["members"] if member["alive"]}


@pytest.mark.parametrize(("peers", "seen"), [(False, {"n1", "n2", "n3"}), (True, {"n2", "n3"})])
def test_no_client_reaches_a_node_that_is_cut_off_until_that_heals(cluster, peers, seen):
    node, other, _ = cluster.nodes
    cluster.cut_off(node, peers=peers)
    with Client(other.address) as client, Client(node.address, timeout=SILENCE_S) as cut:
        assert alive_at(client, other) == seen
        assert node.address in {member["address"] for member in client.status()["members"]}
        with pytest.raises(DynafastError):
            cut.status()
    connections = [socket.create_connection(parse_address(port), SILENCE_S) for port in (node.redis, node.resp)]
    for connection in connections:
        connection.sendall(b"PING\r\n")
        with pytest.raises(TimeoutError):
            connection.recv(100)
        connection.close()
    cluster.heal()
    with Client(node.address) as client, socket.create_connection(parse_address(node.resp), 30) as connection:
        assert len(alive_at(client, node)) == 3
        connection.sendall(b"PING\r\n")
        assert connection.recv(100) == b"+PONG\r\n"


def test_clients_still_reach_a_node_that_is_cut_off_from_its_peers(cluster):
    node = cluster.nodes[1]
    cluster.cut_off(node, clients=False)
    with cluster.client() as client:
        assert alive_at(client, node) == {"n2"}
    cluster.heal()


def test_a_slow_disk_delays_the_writes_that_need_it_at_a_restarted_node(cluster):
    node = cluster.nodes[2]
    address = node.address
    node.kill()
    node.start()
    cluster.wait_until_up()
    assert node.address == address

    def took_s():
        began = time.monotonic()
        client.put("cart", "milk", overwrite=True, w=3, dw=3)
        return time.monotonic() - began

    with cluster.client(timeout=30) as client:
        node.slow_disk(1)
        assert took_s() >= 1
        node.heal_disk()
        assert any(took_s() < 1 for _ in range(10))


def test_wrong_arguments_name_their_remedy(cluster):
    node = cluster.nodes[0]
    for call, remedy in [
        (lambda: cluster.cut_off(node, peers=False, clients=False), "cuts nothing"),
        (lambda: cluster.cut_off("n1"), "one or more of cluster.nodes"),
        (lambda: cluster.add_node("--workers=2"), "leave out --workers"),
        (lambda: Cluster(network_faults=True).cut_off(node), "client_faults=True"),
        (lambda: node.slow_disk(400), "from 0 to 10 seconds"),
        (lambda: node.slow_disk(0, read_s=float("nan")), "from 0 to 10 seconds"),
    ]:
        with pytest.raises(ClusterError, match=remedy):
            call()


@pytest.mark.parametrize(("disk_faults", "remedy"), [(False, "disk_faults=True"), (True, "must keep LD_PRELOAD")])
def test_a_disk_that_cannot_be_slowed_says_so(disk_faults, remedy):
    cluster = Cluster(1, partitions=8, disk_faults=disk_faults)
    cluster.command = ("env", "LD_PRELOAD=", *cluster.command)
    with cluster, pytest.raises(ClusterError, match=remedy):
        cluster.nodes[0].slow_disk(1)
