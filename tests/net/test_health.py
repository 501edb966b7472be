"""``--health``: the probes of a node. tests/packaging/test_kubernetes.py shows what they mean in a cluster."""

import socket
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import httpx
import pytest

from dynafast.config import load
from dynafast.net.health import CONNECTIONS_MAX, REQUEST_MAX
from dynafast.protocol.address import Address, parse_address
from tests.cluster.load import eventually, free_address
from tests.packaging.deployed import DEADLINE_S, running


@pytest.fixture(scope="module")
def health(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Address]:
    folder, address = tmp_path_factory.mktemp("health"), free_address()
    words = ["serve", "--data", str(folder / "data"), "--listen", "127.0.0.1:0", "--partitions", "8"]
    with running([*words, "--health", address], {}, folder / "log"):
        eventually(lambda: "\nready " in (folder / "log").read_text(), "the node is ready", within_s=DEADLINE_S)
        yield parse_address(address)


def ask(health: Address, path: str, method: str = "GET") -> tuple[int, str]:
    response = httpx.request(method, f"http://{health}{path}", timeout=DEADLINE_S, trust_env=False)
    return response.status_code, response.text


def test_a_lone_node_is_live_and_ready_and_serves_nothing_else(health: Address) -> None:
    assert ask(health, "/live") == (200, "live\n")
    assert ask(health, "/ready?verbose") == (200, "ready\n")
    assert ask(health, "/ready", "HEAD") == (200, "")
    assert ask(health, "/keys/cart")[0] == ask(health, "/ready", "POST")[0] == 404


def test_idle_and_malformed_requests_make_no_probe_fail(health: Address) -> None:
    with ExitStack() as stack:
        idle = [stack.enter_context(socket.create_connection(health, DEADLINE_S)) for _ in range(2 * CONNECTIONS_MAX)]
        for data in (b"", b"\x16\x03\x01\xff\n\n", b"x" * 4 * REQUEST_MAX):
            with socket.create_connection(health, DEADLINE_S) as caller, suppress(ConnectionError):
                caller.sendall(data)
        assert ask(health, "/ready")[0] == 200
        assert idle[0].recv(1) == b""


def test_workers_have_consecutive_ports(tmp_path: Path) -> None:
    settings = load({"data": str(tmp_path), "workers": "2", "health": "127.0.0.1:7500"}, environ={})
    assert settings.for_worker(1, name="m", host="m").node.health == Address("127.0.0.1", 7501)
