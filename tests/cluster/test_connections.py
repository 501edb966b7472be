"""Real nodes that many callers connect to at once, and whose callers vanish."""

import contextlib
import socket
import struct
import sys
from pathlib import Path

import cbor2
import pytest

from dynafast.http.listener import Listener
from dynafast.protocol import Op
from dynafast.protocol.access import Level
from dynafast.protocol.address import Address, parse_address
from dynafast.security.credentials import NodeCredentials
from dynafast.security.tls import Tls, dialling_context
from dynafast.system.keepalive import IDLE_S
from dynafast.testing import Cluster
from tests.cluster.load import eventually
from tests.core.harness import framed

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs the kernel's timestamps and /proc/net")

SO_TIMESTAMPNS = 35
STORM = 240


class Caller:
    """A TLS connection whose steps the test takes one by one."""

    def __init__(self, held: contextlib.ExitStack, address: str, tls: Tls) -> None:
        self.socket = held.enter_context(socket.create_connection(parse_address(address), 30))
        self.socket.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
        self.tls = tls
        tls.open(b"")

    def send(self, *messages: list[object]) -> None:
        self.socket.sendall(self.tls.seal(b"".join(framed(cbor2.dumps(message)) for message in messages)))

    def arrival(self) -> tuple[int, ...]:
        """Wait for bytes, and return when the kernel got them."""
        _, [(_, _, stamp)], _, _ = self.socket.recvmsg(1, 64, socket.MSG_PEEK)
        return struct.unpack("ll", stamp)

    def receive(self) -> bytes:
        data = self.socket.recv(65536)
        assert data, "the node closed the connection"
        return self.tls.open(data)

    def log_in(self, token: str) -> None:
        while not self.tls.ready:
            self.receive()
        self.send([int(Op.HELLO), 0, {"version": 1, "role": "client", "token": token}])
        while not (response := self.receive()):
            pass
        assert cbor2.loads(response[4:])[0] == Op.HELLO


@pytest.mark.parametrize("kind", ["reactor", "streams"])
def test_established_clients_and_peers_come_before_a_storm_of_handshakes(kind: str) -> None:
    with Cluster(1, partitions=8, keys=True, options=["--sockets", kind]) as cluster, contextlib.ExitStack() as held:
        node, token = cluster.nodes[0], cluster.authority.token("shop", Level.READ)
        context = dialling_context(cluster.authority.folder / "authority.crt")
        *storm, steady = [Caller(held, node.address, Tls(context, accepted=False)) for _ in range(STORM + 1)]
        peer = Caller(held, node.address, NodeCredentials(cluster.authority.node("other"), trusted=False).dial())
        steady.send()
        steady.log_in(token)
        node.pause()  # so that everything arrives at once
        for caller in storm[: STORM // 2]:
            caller.send()
        steady.send([int(Op.PING), 1])
        peer.send()
        for caller in storm[STORM // 2 :]:
            caller.send()
        node.resume()
        arrivals = sorted(caller.arrival() for caller in storm)
        assert steady.arrival() < arrivals[STORM * 2 // 5]
        assert peer.arrival() < arrivals[STORM * 2 // 5]
        for caller in storm:
            caller.log_in(token)
        assert "connection.closed" not in node.log


def test_a_client_hello_may_come_in_pieces_and_a_malformed_one_is_refused_at_once() -> None:
    with Cluster(1, partitions=8, keys=True) as cluster, contextlib.ExitStack() as held:
        context = dialling_context(cluster.authority.folder / "authority.crt")
        address, token = cluster.nodes[0].address, cluster.authority.token("shop", Level.READ)
        caller = Caller(held, address, Tls(context, accepted=False))
        caller.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        hello = caller.tls.seal()
        for piece, malformed in ((hello[:3], b"\x16 no TLS"), (hello[3:99], b"\x16\x03\x01\x00\x04\x09\0\0\0")):
            caller.socket.sendall(piece)
            stranger = held.enter_context(socket.create_connection(parse_address(address), 20))
            stranger.sendall(malformed)
            while stranger.recv(100):
                pass
        caller.socket.sendall(hello[99:])
        caller.log_in(token)


def keepalive_s(caller: socket.socket) -> float | None:
    """Return in how many seconds the server's end of a connection sends a keepalive probe; None: never."""
    ports = [f"{end[1]:04X}" for end in (caller.getpeername(), caller.getsockname())]
    for row in map(str.split, Path("/proc/net/tcp").read_text().splitlines()[1:]):
        if [row[1][-4:], row[2][-4:]] == ports and row[5].startswith("02:"):
            return int(row[5][3:], 16) / 100
    return None


@pytest.mark.parametrize("kind", ["reactor", "streams"])
def test_all_ports_of_a_node_probe_silent_callers(kind: str) -> None:
    options = ["--sockets", kind, "--redis", "127.0.0.1:0", "--resp", "127.0.0.1:0"]
    with Cluster(1, partitions=8, options=options) as cluster:
        node = cluster.nodes[0]
        for address in (node.address, node.redis, node.resp):
            with socket.create_connection(parse_address(str(address)), 20) as caller:
                eventually(lambda: 0 < (keepalive_s(caller) or 0) <= IDLE_S, f"{address} has a keepalive timer")


def test_the_ports_of_http_servers_probe_silent_callers() -> None:
    with Listener(Address("127.0.0.1", 0), ca=None, certs=None, trusted=False) as listener:
        listener.socket.listen()
        with socket.create_connection(listener.address, 20) as caller:
            eventually(lambda: 0 < (keepalive_s(caller) or 0) <= IDLE_S, "the connection has a keepalive timer")
