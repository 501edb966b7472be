"""``dynafast dev`` with real processes, always on free ports."""

import os
import select
import signal
import socket
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from unittest.mock import Mock
from urllib.request import ProxyHandler, build_opener

import boto3
import pytest
import redis

from dynafast.errors import ConfigError, NotReachedError
from dynafast.protocol.address import parse_address
from dynafast.testing import dev as library
from dynafast.testing import remote
from dynafast.testing.dev import DevCluster, Ports
from dynafast.testing.ports import Claims
from tests.cli.dev import dev
from tests.cluster.load import eventually


def fetch(url):
    with build_opener(ProxyHandler({})).open(url, timeout=30) as response:
        return response.read()


def test_a_write_outlives_a_killed_node_and_ctrl_c_leaves_nothing(run, monkeypatch):
    with dev() as cluster:
        monkeypatch.setenv("DYNAFAST_AT", cluster.at)
        assert list(cluster.rows) == ["n1", "n2", "n3", "dashboard", "Redis", "DynamoDB", "data"]
        assert all("127.0.0.1:" in text for name, text in cluster.rows.items() if name != "data")
        assert run("put", "cart", "milk").status == 0
        count = len(cluster.children())
        assert run("dev", "kill", "n1").out == b"n1 is dead\n"
        assert len(cluster.children()) == count - 1
        assert run("get", "cart").out == b"milk"
        refused = run("dev", "freeze", "n1")
        assert (refused.status, "n1 is dead" in refused.err) == (4, True)
        assert run("dev", "start", "n1").out == b"n1 is running\n"

        # The Redis port is back at the same address.
        with redis.Redis(*parse_address(cluster.rows["Redis"])) as client:
            assert client.ping()
        assert fetch(f"{cluster.rows['dashboard']}/keys/cart") == b"milk"
        keys = {"aws_access_key_id": "unused", "aws_secret_access_key": "unused"}
        with closing(boto3.client("dynamodb", "us-east-1", endpoint_url=cluster.rows["DynamoDB"], **keys)) as gateway:
            assert gateway.list_tables()["TableNames"] == []

        wrong = run("dev", "kill", "n2", "n9")
        assert (wrong.status, wrong.err) == (2, "dynafast: 'n9' is not part of this cluster: choose from n1, n2, n3\n")
        assert run("dev", "freeze", "n3").out == b"n3 is frozen\n"
        assert run("status", "--at", cluster.rows["n3"], "--timeout", "0.3").status == 6
        assert cluster.end(signal.SIGINT) == 0
        assert cluster.process.stderr.read() == ""
        assert not os.path.exists(cluster.rows["data"])
    gone = run("dev", "kill", "n2")
    assert gone.status == 6
    assert "no dynafast dev responds" in gone.err


def test_a_data_directory_keeps_the_data_and_the_shape(run, tmp_path):
    data = str(tmp_path / "data")
    with dev("--data", data, "--regions", "us,eu", "--primary", "eu", "--nodes", "2") as cluster:
        assert "Region eu, the primary, is ready" in run("status", "--at", cluster.at).out.decode()
        assert cluster.at == cluster.rows["n1"], "a client belongs to one region"
        assert run("put", "cart", "milk", "--at", cluster.at).status == 0
        assert "another dynafast dev is using" in run("dev", "--free-ports", "--data", data).err
        assert run("dev", "freeze", "us", "--at", cluster.at).out == b"n2 is frozen\n"
        assert cluster.end(signal.SIGTERM, to_all=True) == 0
    with dev("--data", data) as cluster:
        assert [name for name in cluster.rows if name.startswith("n")] == ["n1", "n2"]
        assert run("get", "cart", "--at", cluster.at).out == b"milk"
        assert cluster.end(signal.SIGKILL) == -signal.SIGKILL
    assert "has 2 nodes" in run("dev", "--free-ports", "--data", data, "--nodes", "1").err
    assert "has the regions us,eu" in run("dev", "--free-ports", "--data", data, "--regions", "a,b").err
    assert "began with the primary eu" in run("dev", "--free-ports", "--data", data, "--primary", "us").err


def test_a_taken_port_is_replaced_and_missing_extras_are_left_out(monkeypatch):
    monkeypatch.setattr(library, "find_spec", lambda _: None)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        with socket.create_server(("127.0.0.1", 0)) as free:
            ports = Ports(first_node=free.getsockname()[1], redis=taken.getsockname()[1])
        with DevCluster(1, [], None, ports) as cluster:
            assert cluster.taken_ports == [ports.redis]
            assert cluster.addresses == [f"127.0.0.1:{ports.first_node}"]
            assert parse_address(cluster.nodes[0].redis).port != ports.redis
            assert cluster.servers == cluster.nodes


@pytest.fixture(params=["abstract sockets", "socket files"])
def any_system(request, monkeypatch):
    with tempfile.TemporaryDirectory() as directory:
        monkeypatch.setattr(tempfile, "tempdir", directory)
        monkeypatch.setattr("dynafast.testing.ports.IS_LINUX", request.param == "abstract sockets")
        yield


@pytest.mark.usefixtures("any_system")
def test_a_request_reaches_the_cluster_that_has_claimed_the_port():
    claims = Claims()
    address = f"127.0.0.1:{claims.claim()}"
    cluster = Mock(claims=claims, nodes=[], exits=Mock(side_effect=[[], KeyboardInterrupt]))
    with ThreadPoolExecutor() as pool:
        requested = pool.submit(remote.request, [address], "kill", [])
        select.select(claims.listeners, [], [], 30)
        with pytest.raises(KeyboardInterrupt):
            remote.serve(cluster, print)
        assert requested.result() == []
    claims.release()
    with pytest.raises(NotReachedError):
        remote.request([address], "kill", [])


@pytest.mark.usefixtures("any_system")
def test_a_dead_node_keeps_its_ports_from_another_cluster(monkeypatch):
    monkeypatch.setattr(library, "find_spec", lambda _: None)
    with DevCluster(1, [], None, Ports()) as first:
        (node,) = first.nodes
        ports = Ports(first_node=parse_address(node.address).port, redis=parse_address(node.redis).port)
        node.kill()
        with DevCluster(1, [], None, ports) as second:
            assert second.taken_ports == [ports.redis, ports.first_node]
            node.start()


def test_members_that_have_left_or_were_removed_stay_out(run, tmp_path):
    data = str(tmp_path / "data")
    with dev("--data", data, "--nodes", "5") as cluster:
        at = ("--at", cluster.rows["n2"])
        assert run("put", "cart", "milk", *at).status == 0
        assert run("leave", "n1", "--wait", *at).status == 0
        assert "n1 has left the cluster" in cluster.process.stderr.readline()
        again = run("dev", "start", "n1", *at)
        assert (again.status, "n1 is no member any more" in again.err) == (4, True)
        assert run("dev", "kill", "n3", *at).status == 0
        eventually(lambda: run("remove", "n3", *at).status == 0, "n3 is removed")
        assert cluster.end(signal.SIGINT) == 0
    with dev("--data", data, "--nodes", "4") as cluster:
        assert [name for name in cluster.rows if name.startswith("n")] == ["n2", "n4", "n5", "n6"]
        assert run("get", "cart", "--at", cluster.at).out == b"milk"
        with redis.Redis(*parse_address(cluster.rows["Redis"])) as client:
            assert client.ping()

        # A server that fails by itself decides the exit status.
        os.kill(cluster.children()[-1], signal.SIGKILL)
        assert "has exited with status -9" in cluster.process.stderr.readline()
        assert cluster.end(signal.SIGINT) == 4


def test_a_directory_with_other_files_is_refused(tmp_path):
    (tmp_path / "notes.txt").touch()
    with pytest.raises(ConfigError, match="choose a new or empty one"):
        DevCluster(None, [], tmp_path, Ports())


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        (["--regions", "eu"], "such as eu,us"),
        (["--regions", "eu,us", "--nodes", "1"], "each region needs a node"),
        (["--primary", "eu"], "must be one of the regions"),
        (["--nodes", "2", "kill", "n1"], "finds one by --at"),
    ],
)
def test_a_wrong_shape_is_refused(run, words, advice):
    done = run("dev", "--free-ports", *words)
    assert done.status == 2
    assert advice in done.err
