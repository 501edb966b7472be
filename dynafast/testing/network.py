"""The network of a test cluster that can be split and delayed. It controls the process in `relay`."""

import json
import socket
import subprocess
import sys
import threading
from collections.abc import Iterable, Sequence
from pathlib import Path

from dynafast.protocol.address import RELAY_VARIABLE, parse_address
from dynafast.testing.ports import HOST, Claims
from dynafast.testing.processes import ClusterError, Node

Group = Node | Iterable[Node]

ROUTE_S = 30.0  # for the relay to name a port
OWN_ADDRESSES = ("--listen", "--advertise", "--workers")


def place_of(node: Node) -> str:
    """Return the relay's name for a node. A replacement has the name of its predecessor, so that will not do."""
    return f"{node.name}@{id(node):x}"


def as_nodes(group: Group, known: Sequence[Node]) -> list[Node]:
    """Return the nodes of a group. Raises ClusterError unless it has some, and all are among those *known*."""
    nodes = list(group) if isinstance(group, Iterable) else [group]
    if not nodes or not all(node in known for node in nodes):
        raise ClusterError(
            f"a group must be one or more of cluster.nodes, such as cluster.nodes[:2], got {group!r:.80}"
        )
    return nodes


def numbered(groups: Sequence[Group], known: Sequence[Node]) -> dict[str, int]:
    """Return the number of each place's group. Raises ClusterError unless the *known* nodes fall into several."""
    numbers: dict[str, int] = {}
    for number, group in enumerate(groups):
        for node in as_nodes(group, known):
            if numbers.setdefault(place_of(node), number) != number:
                raise ClusterError(f"{node.name} is in two groups: name each node once")
    if len({numbers.get(place_of(node)) for node in known}) < 2:
        raise ClusterError("that leaves all nodes in one group: name only some of them, such as cluster.nodes[:2]")
    return numbers


class Route:
    """Tells a client at a *place* where to dial each node. It asks the relay's *port*, so it works in any process.

    With the *request* ``front``, it gives the fronts of the node at that place instead.
    """

    def __init__(self, port: int, place: str, request: str = "route") -> None:
        self._request = request
        self._port = port
        self._place = place
        self._known: dict[str, str] = {}

    def __call__(self, address: str) -> str:
        """Return the address that leads to the node with this *address*."""
        if address not in self._known:
            host, port = parse_address(address)
            with socket.create_connection(("127.0.0.1", self._port), ROUTE_S) as relay, relay.makefile() as lines:
                relay.sendall(f"{self._place} {host} {port} {self._request}\n".encode())
                self._known[address] = f"127.0.0.1:{int(lines.readline())}"
        return self._known[address]


class Network:
    """A relay process, and the faults that it has been told. Call `apply` after you change these.

    Attributes:
        sides, regions: the groups between which nothing flows, and between which bytes take *delay_s*.
        hidden: the places that no client reaches.
        was_disturbed: whether there has ever been a fault.
    """

    def __init__(self) -> None:
        self.sides: dict[str, int] = {}
        self.regions: dict[str, int] = {}
        self.hidden: list[str] = []
        self.delay_s = 0.0
        self.was_disturbed = False
        self._lock = threading.Lock()
        self._claims = Claims()
        self.process = subprocess.Popen(  # noqa: S603 - a fixed program
            [sys.executable, "-I", "-S", str(Path(__file__).with_name("relay.py"))],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        self._port = self._read()

    def close(self) -> None:
        """End the process."""
        with self.process:
            self.process.kill()
        self._claims.release()

    def variables(self, node: Node) -> dict[str, str]:
        """Return the environment variables that make a node dial its peers through the relay."""
        return {RELAY_VARIABLE: f"{self._port} {place_of(node)}"}

    def put_in_front(self, node: Node) -> None:
        """Let all clients of a new node reach it through the relay. Raises ClusterError if its options prevent that."""
        for option in map(str, node.options):
            if option.startswith(OWN_ADDRESSES):
                raise ClusterError(f"client_faults gives each node one port of its own: leave out {option}")
        listen = f"{HOST}:{self._claims.claim()}"
        node._front_of = Route(self._port, place_of(node), "front")
        node._addressing = ("--listen", listen, "--advertise", node._front_of(listen))

    def route(self, place: str) -> Route:
        """Return the route of a client at a *place*."""
        return Route(self._port, place)

    def apply(self, places: dict[str, str]) -> None:
        """Put the faults into effect. *places* has the place of each address."""
        self.was_disturbed = True
        ports = {str(parse_address(address).port): place for address, place in places.items()}
        faults = {"sides": self.sides, "hidden": self.hidden, "regions": self.regions, "delay_s": self.delay_s}
        self._ask({"places": ports, **faults})

    def crossed_bytes(self) -> int:
        """Return how many bytes have passed between the groups of a delay, in both directions."""
        return self._ask({"count": True})

    def _ask(self, command: dict[str, object]) -> int:
        with self._lock:
            print(json.dumps(command), file=self.process.stdin, flush=True)
            return self._read()

    def _read(self) -> int:
        line = self.process.stdout.readline() if self.process.stdout else ""
        if not line:
            raise ClusterError("the process that relays the cluster's connections has ended")
        return int(line)
