"""``python -m bench dynamodb``: one gateway and one node against dynalite and moto.

Each system gets a table of 1,000 items of about 300 bytes, ten under each partition key. A closed loop of ready-made
requests then runs on 16 connections, and checks every response. boto3 is not used: it needs more CPU time for a request
than the servers do. The node has its default settings, and syncs every write; the other two keep their data in memory.
The systems take turns, and ratios are taken within a round. `make test-slow` installs dynalite and moto.
Then PutItem is measured with the change feed and with a stream, and so is the delay of stream records.
"""

import argparse
import json
import random
import select
import socket
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from importlib import metadata
from importlib.util import find_spec
from itertools import cycle
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

import httptools

from bench.load import LoadError
from bench.machine import cpu_s, peak_mb
from bench.output import save, table
from bench.peers.servers import Processes, free_ports
from dynafast.address import parse_address
from dynafast.errors import DynafastError
from dynafast.testing import Cluster

DYNALITE = Path(sys.prefix) / "dynalite/node_modules/dynalite"
OURS = "dynafast"
PARTITIONS, PER_PARTITION = 100, 10
CONNECTIONS = 16
RESPONSE_S = 30.0
GATEWAY_MB_MAX = 150
# Operation -> system -> the least ratio of our rate to its rate.
TARGETS = {
    "GetItem": {"dynalite": 1.0, "moto": 10.0},
    "Query": {"dynalite": 1.0, "moto": 10.0},
    "PutItem": {"dynalite": 0.5, "moto": 10.0},
}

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


def _loads() -> dict[str, list[Request]]:
    """Return the requests of each operation, in a random order."""
    loads: dict[str, list[Request]] = {operation: [] for operation in TARGETS}
    for partition in range(PARTITIONS):
        user, note = {"S": f"user-{partition}"}, f"note-{partition}-".ljust(200, "x")
        query = {"KeyConditionExpression": "pk = :user", "ExpressionAttributeValues": {":user": user}}
        loads["Query"].append(request("Query", {"TableName": "bench", **query}, note, PER_PARTITION))
        for number in range(PER_PARTITION):
            key = {"pk": user, "sk": {"N": str(number)}}
            item = {**key, "note": {"S": note}, "total": {"N": "19.95"}, "tags": {"SS": ["new", "paid"]}}
            item["address"] = {"M": {"city": {"S": "Oslo"}, "verified": {"BOOL": True}}}
            loads["PutItem"].append(request("PutItem", {"TableName": "bench", "Item": item}, "{"))
            loads["GetItem"].append(request("GetItem", {"TableName": "bench", "Key": key}, note))
    for requests in loads.values():
        random.Random(0).shuffle(requests)
    return loads


class _Connection:
    """Has one request in flight, and reconnects if the server does not keep connections alive."""

    def __init__(self, port: int) -> None:
        self._port = port
        self.socket: socket.socket | None = None

    def send(self, request: Request) -> int:
        """Send a request with an invocation id of its own; return the file descriptor to wait for."""
        if self.socket is None:
            self.socket = socket.create_connection(("127.0.0.1", self._port))
            self._parser = httptools.HttpResponseParser(self)
        self._request, self._body, self._complete = request, b"", False
        self.socket.sendall(request.data.replace(b"#" * 36, b"%036x" % random.getrandbits(128), 1))
        return self.socket.fileno()

    def receive(self) -> bool:
        """Read what has arrived; return whether the response is complete. Raises `LoadError` if it is wrong."""
        assert self.socket is not None
        if not (data := self.socket.recv(65536)):
            raise LoadError("the server closed the connection before it responded")
        self._parser.feed_data(data)
        if self._complete:
            if self._parser.get_status_code() != 200 or self._body.count(self._request.expected) < self._request.times:
                raise LoadError(f"wrong response: {self._body[:300]!r}")
            if not self._keep_alive:
                self.close()
        return self._complete

    def close(self) -> None:
        if self.socket is not None:
            self.socket.close()
            self.socket = None

    def on_body(self, body: bytes) -> None:
        self._body += body

    def on_message_complete(self) -> None:
        self._complete, self._keep_alive = True, self._parser.should_keep_alive()


def send_all(port: int, requests: Iterator[Request], until: float = float("inf")) -> int:
    """Send requests until they run out or `time.monotonic` reaches *until*; return how many were answered."""
    idle = [_Connection(port) for _ in range(CONNECTIONS)]
    busy: dict[int, _Connection] = {}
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


@contextmanager
def _other(*command: object) -> Iterator[Server]:
    with ExitStack() as stack:
        processes, [port] = Processes(stack), free_ports(1)
        processes.start(*command, "--host", "127.0.0.1", "--port", port)
        processes.wait(lambda: send_all(port, iter([request("ListTables", {}, "TableNames")])), str(command[1]))
        yield Server(port, processes.pids)


def _start(stack: ExitStack, names: Sequence[str]) -> tuple[dict[str, Server], list[str]]:
    """Start dynafast and those of the other systems that are installed; also return their versions."""
    servers, versions = {OURS: stack.enter_context(ours())}, []
    for name in names:
        if name == "dynalite" and DYNALITE.exists():
            command: list[object] = ["node", DYNALITE / "cli.js", "--createTableMs", 0]
            versions.append(f"dynalite {json.loads((DYNALITE / 'package.json').read_text())['version']}")
        elif name == "moto" and find_spec("moto"):
            command = ["env", "AWS_EC2_METADATA_DISABLED=true", sys.executable, "-m", "moto.server"]
            versions.append(f"moto {metadata.version('moto')}")
        else:
            print(f"{name} is not installed, and is left out: make test-slow installs it", file=sys.stderr)
            continue
        servers[name] = stack.enter_context(_other(*command))
    return servers, versions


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


def _fill(server: Server, puts: Sequence[Request]) -> None:
    send_all(server.port, iter([request("CreateTable", definition("bench"), "TableDescription")]))
    time.sleep(0.2)  # dynalite activates a table by a timer
    send_all(server.port, iter(puts))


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


def _text(samples: Mapping[str, Mapping[str, Sequence[Sample]]], memory: Mapping[str, Sequence[float]]) -> str:
    rows = [[operation, *(cell(system[operation]) for system in samples.values())] for operation in TARGETS]
    rows.append(["peak memory, MB", *(" + ".join(f"{mb:.0f}" for mb in each) for each in memory.values())])
    cores = max(one["client_cores"] for system in samples.values() for rounds in system.values() for one in rounds)
    return (
        f"{table(['requests/s (CPU time each)', *samples], rows)}\n\n"
        f"dynafast's figures are those of gateway + node. The load generator used at most {cores:.2f} cores."
    )


def targets(samples: Mapping[str, Mapping[str, Sequence[Sample]]], gateway_mb: float) -> list[list[Any]]:
    """Return a row for each target: what, the measured figure, the target, and "met" or "missed"."""
    rows: list[list[Any]] = []
    for operation, others in TARGETS.items():
        for name in others.keys() & samples.keys():
            pairs = zip(samples[OURS][operation], samples[name][operation], strict=True)
            ratio = median(ours["rate"] / theirs["rate"] for ours, theirs in pairs)
            rows.append([f"{operation} against {name}", ratio, others[name], ratio >= others[name]])
    rows = [*sorted(rows), ["gateway's memory, MB", gateway_mb, GATEWAY_MB_MAX, gateway_mb < GATEWAY_MB_MAX]]
    return [[*row[:3], "met" if row[3] else "missed"] for row in rows]


def run(arguments: Sequence[str]) -> int:
    """Run the command; its status is 1 if a target is missed."""
    from bench import dynamodb_streams  # which imports this module

    parser = argparse.ArgumentParser(prog="python -m bench dynamodb", description=__doc__)
    parser.add_argument("--against", nargs="*", choices=["dynalite", "moto"], default=["dynalite", "moto"])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2.0, help="of each load; default 2")
    parser.add_argument("--quick", action="store_true", help="one round with loads of 0.3 s")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    rounds, seconds = (1, 0.3) if options.quick else (options.rounds, options.seconds)
    loads = _loads()
    try:
        with ExitStack() as stack:
            servers, versions = _start(stack, options.against)
            samples: dict[str, dict[str, list[Sample]]] = {name: {each: [] for each in loads} for name in servers}
            for server in servers.values():
                _fill(server, loads["PutItem"])
            for _ in range(rounds):
                for operation, requests in loads.items():
                    for name, server in servers.items():
                        measure(server, cycle(requests), seconds / 4)  # warms up caches, and the JIT of Node.js
                        samples[name][operation].append(measure(server, cycle(requests), seconds))
            memory = {name: [peak_mb(pid) for pid in server.pids] for name, server in servers.items()}
            streams = dynamodb_streams.measure(servers[OURS], rounds, seconds)
    except DynafastError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    text = _text(samples, memory) + (f" Versions: {', '.join(versions)}." if versions else "")
    text += f"\n\n{dynamodb_streams.text(streams)}"
    verdicts = targets(samples, memory[OURS][0]) + dynamodb_streams.targets(streams, timed=not options.quick)
    print(text, table(["", "measured", "target", ""], verdicts), sep="\n\n")
    save(options.json, "dynamodb", arguments, samples=samples, memory_mb=memory, streams=streams, text=text)
    return int(any(row[3] == "missed" for row in verdicts))
