"""The load generator of ``python -m bench dynamodb``: ready-made HTTP requests in a closed loop."""

import json
import random
import select
import socket
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from statistics import median
from typing import Any, NamedTuple

import httptools

from bench.load import LoadError
from bench.machine import cpu_s
from dynafast.protocol.address import parse_address
from dynafast.testing import Cluster

PARTITIONS, PER_PARTITION = 100, 10
CONNECTIONS = 16
RESPONSE_S = 30.0

Sample = Mapping[str, float]


class Server(NamedTuple):
    """A running system: its port on loopback, and its processes, of which the first serves HTTP."""

    port: int
    pids: Sequence[int]


class Request(NamedTuple):
    """An HTTP request, and what the body of its response must contain *times* times."""

    data: bytes
    expected: bytes
    times: int = 1


def request(operation: str, body: object, expected: str, times: int = 1) -> Request:
    """Return the HTTP request for an operation."""
    content = json.dumps(body)
    head = (
        f"POST / HTTP/1.1\r\nHost: 127.0.0.1\r\nX-Amz-Target: DynamoDB_20120810.{operation}\r\n"
        "Content-Type: application/x-amz-json-1.0\r\nX-Amz-Date: 20260101T000000Z\r\n"
        "Authorization: AWS4-HMAC-SHA256 Credential=unused/20260101/us-east-1/dynamodb/aws4_request, "
        f"SignedHeaders=content-type;host;x-amz-date;x-amz-target, Signature={'0' * 64}\r\n"
        f"amz-sdk-invocation-id: {'#' * 36}\r\nContent-Length: {len(content)}\r\n\r\n"
    )
    return Request((head + content).encode(), expected.encode(), times)


class Connection:
    """Has one request in flight, and reconnects if the server does not keep connections alive.

    Attributes:
        body: that of the last response.
    """

    def __init__(self, port: int) -> None:
        self._port = port
        self.socket: socket.socket | None = None

    def send(self, request: Request) -> int:
        """Send a request with an invocation id of its own; return the file descriptor to wait for."""
        if self.socket is None:
            self.socket = socket.create_connection(("127.0.0.1", self._port))
            self._parser = httptools.HttpResponseParser(self)
        self._request, self.body, self._complete = request, b"", False
        self.socket.sendall(request.data.replace(b"#" * 36, b"%036x" % random.getrandbits(128), 1))
        return self.socket.fileno()

    def receive(self) -> bool:
        """Read what has arrived; return whether the response is complete. Raises `LoadError` if it is wrong."""
        assert self.socket is not None
        if not (data := self.socket.recv(65536)):
            raise LoadError("the server closed the connection before it responded")
        self._parser.feed_data(data)
        if self._complete:
            is_ok = 200 <= self._parser.get_status_code() < 300
            if not is_ok or self.body.count(self._request.expected) < self._request.times:
                raise LoadError(f"wrong response: {self.body[:300]!r}")
            if not self._keep_alive:
                self.close()
        return self._complete

    def close(self) -> None:
        """Close the socket. The next request opens another."""
        if self.socket is not None:
            self.socket.close()
            self.socket = None

    def on_body(self, body: bytes) -> None:
        """The parser calls this."""
        self.body += body

    def on_message_complete(self) -> None:
        """The parser calls this."""
        self._complete, self._keep_alive = True, self._parser.should_keep_alive()


def send_all(port: int, requests: Iterator[Request], until: float = float("inf")) -> int:
    """Send requests until they run out or `time.monotonic` reaches *until*; return how many were answered."""
    idle = [Connection(port) for _ in range(CONNECTIONS)]
    busy: dict[int, Connection] = {}
    poller, done = select.poll(), 0
    try:
        while True:
            while idle and time.monotonic() < until and (following := next(requests, None)):
                number = idle[-1].send(following)
                busy[number] = idle.pop()
                poller.register(number, select.POLLIN)
            if not busy:
                return done
            if not (events := poller.poll(RESPONSE_S * 1000)):
                raise LoadError(f"no response within {RESPONSE_S:.0f} s")
            for number, _ in events:
                if busy[number].receive():
                    poller.unregister(number)
                    idle.append(busy.pop(number))
                    done += 1
    finally:
        for connection in (*idle, *busy.values()):
            connection.close()


@contextmanager
def ours(*options: str) -> Iterator[Server]:
    """Run a gateway, and a node with these options."""
    with Cluster(1, options=options) as cluster:
        gateway = cluster.dynamodb()
        yield Server(parse_address(gateway.address).port, [gateway.pid or 0, cluster.nodes[0].pid or 0])


def definition(name: str) -> dict[str, Any]:
    """Return the CreateTable request."""
    return {
        "TableName": name,
        "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": "sk", "KeyType": "RANGE"}],
        "AttributeDefinitions": [
            {"AttributeName": "pk", "AttributeType": "S"},
            {"AttributeName": "sk", "AttributeType": "N"},
        ],
        "BillingMode": "PAY_PER_REQUEST",
    }


def measure(server: Server, requests: Iterator[Request], seconds: float) -> Sample:
    """Run a load for some time."""
    begun, own, used = time.monotonic(), time.process_time(), cpu_s(server.pids)
    done = send_all(server.port, requests, begun + seconds)
    took = time.monotonic() - begun
    return {
        "rate": done / took,
        "server_us": (cpu_s(server.pids) - used) / done * 1e6,
        "client_cores": (time.process_time() - own) / took,
    }


def cell(rounds: Sequence[Sample]) -> str:
    """Return the median rate and CPU time of some rounds."""
    return f"{median(one['rate'] for one in rounds):,.0f} ({median(one['server_us'] for one in rounds):,.0f} µs)"
