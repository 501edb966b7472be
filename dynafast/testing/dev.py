"""`DevCluster`: what ``dynafast dev`` runs. It is a `Cluster` on the usual ports, with all the servers around it."""

import fcntl
import json
import os
import signal
import socket
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple

from dynafast.address import parse_address
from dynafast.children import python_command
from dynafast.errors import ConfigError
from dynafast.testing.cluster import Cluster
from dynafast.testing.processes import ClusterError, Gateway, Node, Server

NODES_PER_REGION = 3
SHAPE_FILE = "dev.json"

# The change feed lets `dynafast watch`, incremental backups and DynamoDB Streams work.
FEED = "1h"

# The packages of the extras ``web`` and ``dynamodb``.
DASHBOARD_PACKAGES = ("prometheus_client", "starlette", "uvicorn")
GATEWAY_PACKAGES = ("botocore", "httptools", "lark", "orjson", "uvloop")


class Ports(NamedTuple):
    """The ports to use if they are free. The nodes count up from *first_node*. 0 means any free port."""

    first_node: int = 0
    redis: int = 0
    dashboard: int = 0
    gateway: int = 0


class Shape(NamedTuple):
    """What a data directory remembers of its cluster.

    Attributes:
        nodes: their number.
        regions: their names.
        ports: those of the nodes that have joined so far.
    """

    nodes: int
    regions: list[str]
    ports: list[int]


class Dashboard(Server):
    """A process of ``dynafast web``."""

    def _command(self) -> list[str]:
        return [*python_command("dynafast"), "web"]

    def _hear(self, words: list[str]) -> None:
        self.address = words[1].partition("://")[2]


class DevCluster(Cluster):
    """A local cluster whose first node serves Redis clients. Use it in a ``with`` statement.

    Args:
        nodes: their number; None: as many as *data* has, or else three for each region.
        regions: their names; none: those that *data* has, if any.
        data: a directory that keeps the cluster from one run to the next; None: a temporary one.
        ports: where the servers listen.

    Attributes:
        dashboard, gateway: these servers; None if their packages are not installed.
        taken_ports: those of *ports* that other programs use. Free ports have replaced them.

    Raises:
        ConfigError: *data* holds something else or a cluster of another shape, or is in use.
    """

    def __init__(self, nodes: int | None, regions: Sequence[str], data: Path | None, ports: Ports) -> None:
        self._shape = _choose_shape(nodes, list(regions), data)
        super().__init__(self._shape.nodes, regions=self._shape.regions, options=["--feed", FEED], folder=data)
        self.dashboard: Dashboard | None = None
        self.gateway: Gateway | None = None
        self.taken_ports: list[int] = []
        self._ports = ports
        self._lock = ExitStack()

    @property
    def servers(self) -> list[Server]:
        """The nodes, the dashboard and the gateway."""
        return list(self._started)

    @property
    def local_addresses(self) -> list[str]:
        """The addresses for a client. With regions, it belongs to the first."""
        nodes = self.region(self._regions[0]) if self._regions else self.nodes
        return [node.address for node in nodes]

    def region_of(self, node: Node) -> str | None:
        """Return the region of a node; None in a cluster without regions."""
        return self._zones.get(node.name)

    def named(self, names: Sequence[str]) -> list[Node]:
        """Return the nodes with these names, or in these regions. Raises ConfigError for any other name."""
        known = [*(node.name for node in self.nodes), *self._regions]
        for name in names:
            if name not in known:
                raise ConfigError(f"{name!r} is not part of this cluster: choose from {', '.join(known)}")
        return [node for node in self.nodes if node.name in names or self.region_of(node) in names]

    def _start(self) -> None:
        if self._kept is not None:
            self._occupy(self._kept)
        super()._start()
        for server in (self.dashboard, self.gateway):
            if server is not None:
                server.await_ready()
        if self._kept is not None:
            ports = [parse_address(address).port for address in self.addresses]
            _save_shape(self._kept, self._shape._replace(ports=ports))

    def _occupy(self, data: Path) -> None:
        """Lock the data directory, and mark it as ours."""
        try:
            data.mkdir(parents=True, exist_ok=True)
            descriptor = os.open(data, os.O_RDONLY)
            self._lock.callback(os.close, descriptor)
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            _save_shape(data, self._shape)
        except BlockingIOError:
            raise ConfigError(f"another dynafast dev is using {data}: stop it, or choose another directory") from None
        except OSError as error:
            raise ConfigError(f"--data {data}: {error.strerror}") from error

    def _new_node(self, options: Sequence[str], replace: str | None = None) -> Node:
        index = len(self.nodes)
        if index == 0:
            options = [*options, "--redis", f"127.0.0.1:{self._port_for(self._ports.redis)}"]
        node = super()._new_node(options, replace)
        port = self._port_for(self._ports.first_node + index) if self._ports.first_node else 0
        if index < len(self._shape.ports):
            # Its peers find it soonest at its old port. In any case, the next nodes must know its address at once.
            port = port or _bindable(self._shape.ports[index]) or _bindable(0)
            node.address = f"127.0.0.1:{port}"
        node._first_port = port
        return node

    def _start_servers(self) -> None:
        if self._shape.ports:
            # A node that restarts waits for its peers, so those of the last run must start together.
            self._start_together(len(self._shape.ports))
            self._start_together(self._size - len(self.nodes))
        else:
            super()._start_servers()
        self._pin_redis_port()
        self._launch_web_servers()

    def _pin_redis_port(self) -> None:
        """Let a restart of the first node bring back the same Redis port, even if the system has chosen it."""
        first = self.nodes[0]
        options = list(first.options)
        options[options.index("--redis") + 1] = str(first.redis)
        first.options = tuple(options)

    def _launch_web_servers(self) -> None:
        """Launch the dashboard and the gateway, which then start while the nodes settle."""
        if all(map(find_spec, DASHBOARD_PACKAGES)):
            self.dashboard = Dashboard(self, "dashboard", ["--at", ",".join(self.addresses)], folder="dashboard")
            self._launch(self.dashboard, self._ports.dashboard)
        if all(map(find_spec, GATEWAY_PACKAGES)):
            at = ["--at", ",".join(self.local_addresses)]
            self.gateway = Gateway(self, "gateway", at, ca=None, access_key="unused")
            self._launch(self.gateway, self._ports.gateway)

    def _launch(self, server: Server, port: int) -> None:
        server._first_port = self._port_for(port)
        self._started.append(server)
        server.launch()

    def _port_for(self, wanted: int) -> int:
        """Return the port *wanted* if it is free, or else 0, for which the system chooses one."""
        if wanted and not _bindable(wanted):
            self.taken_ports.append(wanted)
            return 0
        return wanted

    def _end(self) -> None:
        try:
            if self._kept is not None:
                self._stop_cleanly()
        finally:
            super()._end()
            self._lock.close()

    def _stop_cleanly(self) -> None:
        """Let all nodes close their stores at the same time. One that takes too long is killed afterwards."""
        running = [node for node in self.nodes if node.running]
        for node in running:
            node.resume()
            node._signal(signal.SIGTERM)
        with suppress(ClusterError):
            for node in running:
                node.wait()


def _bindable(port: int) -> int:
    """Return *port* if a server could listen on it now, and else 0. For port 0, return any such port."""
    try:
        with socket.create_server(("127.0.0.1", port)) as server:
            return int(server.getsockname()[1])
    except OSError:
        return 0


def _save_shape(data: Path, shape: Shape) -> None:
    unfinished = data / f"{SHAPE_FILE}.new"
    unfinished.write_text(json.dumps(shape._asdict()) + "\n")
    unfinished.replace(data / SHAPE_FILE)


def _choose_shape(nodes: int | None, regions: list[str], data: Path | None) -> Shape:
    """Return the shape that was asked for. A cluster that exists may grow, but cannot change otherwise."""
    saved = None if data is None else _saved_shape(data)
    if saved is None:
        shape = Shape(nodes or NODES_PER_REGION * max(1, len(regions)), regions, [])
        if shape.nodes < len(regions):
            raise ConfigError(f"each region needs a node: pass --nodes {len(regions)} or more")
        return shape
    if regions and regions != saved.regions:
        has = f"the regions {','.join(saved.regions)}" if saved.regions else "no regions"
        raise ConfigError(f"the cluster in {data} has {has}: leave out --regions, or choose another directory")
    if nodes is not None and nodes < saved.nodes:
        raise ConfigError(
            f"the cluster in {data} has {saved.nodes} nodes: leave out --nodes, or choose another directory"
        )
    return saved._replace(nodes=nodes or saved.nodes)


def _saved_shape(data: Path) -> Shape | None:
    """Return the shape of the cluster in a directory; None if the directory is empty or does not exist."""
    try:
        if not data.exists() or not any(data.iterdir()):
            return None
        return Shape(**json.loads((data / SHAPE_FILE).read_text()))
    except (FileNotFoundError, ValueError, TypeError):
        raise ConfigError(f"{data} is not a directory of dynafast dev: choose a new or empty one") from None
    except OSError as error:
        raise ConfigError(f"--data {data}: {error.strerror}") from error
