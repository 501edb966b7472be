"""`DevCluster`: what ``dynafast dev`` runs. It is a `Cluster` on the usual ports, with all the servers around it."""

import fcntl
import json
import os
import signal
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple, Self

from dynafast.client.blocking import Client
from dynafast.errors import ConfigError
from dynafast.protocol.address import parse_address
from dynafast.system.children import python_command
from dynafast.system.files import private
from dynafast.testing.cluster import Cluster
from dynafast.testing.ports import HOST, Claims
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
        nodes: how many have been given a name.
        regions: their names.
        ports: those of the nodes that have joined so far; 0 for one that has left or was removed.
        primary: the region in which atomic keys vote; None: all do.
    """

    nodes: int
    regions: list[str]
    ports: list[int]
    primary: str | None = None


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
        options: further flags for every node.
        primary: the region in which atomic keys vote; None: as in *data*, or else all regions vote.

    Attributes:
        dashboard, gateway: these servers; None if their packages are not installed.
        taken_ports: those of *ports* that other programs use. Free ports have replaced them.
        claims: the ports that it has.
        failures: a sentence about each server that has failed and was not started again, by its name.

    Raises:
        ConfigError: *data* holds something else or a cluster of another shape, or is in use.
    """

    def __init__(
        self,
        nodes: int | None,
        regions: Sequence[str],
        data: Path | None,
        ports: Ports,
        options: Sequence[str] = (),
        primary: str | None = None,
    ) -> None:
        self._shape = shape = _choose_shape(nodes, list(regions), primary, data)
        options = ["--feed", FEED, "--if-removed", "halt", *options]
        super().__init__(shape.nodes, regions=shape.regions, primary=shape.primary, options=options, folder=data)
        self.dashboard: Dashboard | None = None
        self.gateway: Gateway | None = None
        self.taken_ports: list[int] = []
        self.claims = Claims()
        self.failures: dict[str, str] = {}
        self._wanted = nodes
        self._ports = ports
        self._lock = ExitStack()

    def __enter__(self) -> Self:
        """Start the cluster. If a node turns out to be no member any more, start again without it."""
        while True:
            former_count = self._shape.ports.count(0)
            try:
                return super().__enter__()
            except ClusterError:
                if self._shape.ports.count(0) == former_count:
                    raise

    @property
    def servers(self) -> list[Server]:
        """The nodes, the dashboard and the gateway."""
        return list(self._started)

    @property
    def local_addresses(self) -> list[str]:
        """The addresses for a client. With regions, it belongs to that of the first node."""
        return [node.address for node in self.nodes if self.region_of(node) == self.region_of(self.nodes[0])]

    def region_of(self, node: Node) -> str | None:
        """Return the region of a node; None in a cluster without regions."""
        return self._region_of(node)

    def is_in_primary(self, node: Node) -> bool:
        """Whether a node is in the primary region. If regions were added later, that is the first."""
        primary = self._shape.primary if self._shape.regions else next(iter(self._regions), None)
        return primary is not None and self.region_of(node) == primary

    def named(self, name: str) -> list[Node]:
        """Return the node with this name, or those of this region. Raises ConfigError if there are none."""
        if nodes := [node for node in self.nodes if name in (node.name, self.region_of(node))]:
            return nodes
        known = [*(node.name for node in self.nodes), *dict.fromkeys(filter(None, map(self.region_of, self.nodes)))]
        raise ConfigError(f"{name!r} is not part of this cluster: choose from {', '.join(known)}")

    def exits(self) -> Iterator[str]:
        """Yield a sentence about each server that has ended by itself since the last call."""
        for server in self._started:
            if server._process is None or server.running:
                continue
            status = server.wait()
            if status in (0, os.EX_CONFIG):
                sentence = f"{server.name} has left the cluster, or was stopped"
            else:
                sentence = self.failures[server.name] = f"{server.name} has exited with status {status}"
                sentence += f". Its log is {server._log_path}"
            yield sentence + (". Redis clients have no port without it" if server is self.nodes[0] else "")

    def _start(self) -> None:
        self.taken_ports.clear()
        self.failures.clear()
        if self._kept is not None:
            self._occupy(self._kept)
        super()._start()
        for server in (self.dashboard, self.gateway):
            if server is not None:
                server.await_ready()
        joined = [parse_address(node.address).port for node in self.nodes if _index(node) >= len(self._shape.ports)]
        self._remember(self._shape._replace(ports=[*self._shape.ports, *joined]))

    def _remember(self, shape: Shape) -> None:
        self._shape = shape
        if self._kept is not None:
            _save_shape(self._kept, shape)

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
        if not self.nodes:
            options = [*options, "--redis", f"{HOST}:{self._claim(self._ports.redis)}"]
        usual = self._ports.first_node and self._ports.first_node + len(self.nodes)
        node = super()._new_node(options, replace)
        if _index(node) < len(self._shape.ports):
            # Its peers find it soonest at its old port. In any case, the next nodes must know its address at once.
            self._shape.ports[_index(node)] = port = self._claim(usual, self._shape.ports[_index(node)])
            node.address = f"{HOST}:{port}"
        else:
            node._first_port = self._claim(usual)
        return node

    def _claim(self, usual: int, former: int = 0) -> int:
        port = self.claims.claim(usual, former)
        if usual not in (0, port):
            self.taken_ports.append(usual)
        return port

    def _start_servers(self) -> None:
        if self._shape.ports:
            self._resume()
        else:
            super()._start_servers()
        self._grow()
        self._launch_web_servers()

    def _needs_init(self) -> bool:
        """Without it, a single node would stop if the nodes of another project still looked for theirs at its port."""
        return self._size == 1 or super()._needs_init()

    def _resume(self) -> None:
        """Start the members of the last run. They must start together, since a node that restarts waits for peers."""
        for port in self._shape.ports:
            if port:
                self._new_node(())
            else:
                self._count += 1
        self._start_together(self.nodes)
        self.wait_until_up()

    def _grow(self) -> None:
        """Add the nodes that were asked for, now or in a run that ended before they had joined."""
        present = len(self.nodes) + self._shape.nodes - self._count
        missing = (self._wanted or present) - present
        if missing < 0:
            raise ConfigError(
                f"the cluster in {self._kept} has {present} nodes: leave out --nodes, or choose another directory"
            )
        self._remember(self._shape._replace(nodes=self._shape.nodes + missing))
        self._start_together([self._new_node(()) for _ in range(self._shape.nodes - self._count)])

    def _differs(self, client: Client, running: list[Node]) -> str | None:
        for node in self.nodes:
            if not node.running:
                raise node._error(f"exited with status {node.exit_status} while the cluster started")
        return super()._differs(client, running)

    def _launch_web_servers(self) -> None:
        """Launch the dashboard and the gateway, which then start while the nodes settle."""
        at = ["--at", ",".join(self.local_addresses)]
        if all(map(find_spec, DASHBOARD_PACKAGES)):
            self.dashboard = Dashboard(self, "dashboard", at, folder="dashboard")
            self._launch(self.dashboard, self._ports.dashboard)
        if all(map(find_spec, GATEWAY_PACKAGES)):
            self.gateway = Gateway(self, "gateway", at, ca=None, access_key="unused")
            self._launch(self.gateway, self._ports.gateway)

    def _launch(self, server: Server, port: int) -> None:
        server._first_port = self._claim(port)
        self._started.append(server)
        server.launch()

    def _end(self) -> None:
        with ExitStack() as last:
            last.push(self._lock)
            last.callback(self.claims.release)
            last.callback(super()._end)
            if self._kept is not None:
                self._stop_cleanly()
                self._forget_former_members()

    def _stop_cleanly(self) -> None:
        """Let all nodes close their stores at the same time. One that takes too long is killed afterwards."""
        running = [node for node in self.nodes if node.running]
        for node in running:
            node.resume()
            node._signal(signal.SIGTERM)
        for node in running:
            try:
                # A node that is still starting dies of the signal.
                is_clean = node.wait() in (0, os.EX_CONFIG, -signal.SIGTERM)
            except ClusterError:
                is_clean = False
            if not is_clean:
                self.failures[node.name] = f"{node.name} did not stop cleanly. Its log is {node._log_path}"

    def _forget_former_members(self) -> None:
        if former := {_index(node) for node in self.nodes if is_former(node)}:
            ports = [0 if index in former else port for index, port in enumerate(self._shape.ports)]
            self._remember(self._shape._replace(ports=ports))


def is_former(node: Node) -> bool:
    """Whether a node has said that it has left or was removed. That is the exit status of ``--if-removed halt``."""
    return node.exit_status == os.EX_CONFIG


def _index(node: Node) -> int:
    """Return the place of a node in `Shape.ports`."""
    return int(node.name.removeprefix("n")) - 1


def _save_shape(data: Path, shape: Shape) -> None:
    unfinished = data / f"{SHAPE_FILE}.new"
    with open(unfinished, "w", opener=private) as file:
        fields = {name: value for name, value in shape._asdict().items() if value is not None}
        file.write(json.dumps(fields) + "\n")
    unfinished.replace(data / SHAPE_FILE)


def _choose_shape(nodes: int | None, regions: list[str], primary: str | None, data: Path | None) -> Shape:
    """Return the shape of the cluster that exists, or else the one that was asked for."""
    saved = None if data is None else _saved_shape(data)
    if saved is None:
        shape = Shape(nodes or NODES_PER_REGION * max(1, len(regions)), regions, [], primary)
        if primary not in (None, *regions):
            raise ConfigError(f"--primary must be one of the regions, as in --regions {primary},NAME")
        if shape.nodes < len(regions):
            raise ConfigError(f"each region needs a node: pass --nodes {len(regions)} or more")
        return shape
    if regions and regions != saved.regions:
        has = f"the regions {','.join(saved.regions)}" if saved.regions else "no regions"
        raise ConfigError(f"the cluster in {data} has {has}: leave out --regions, or choose another directory")
    if primary not in (None, saved.primary):
        has = f"the primary {saved.primary}" if saved.primary else "no primary"
        raise ConfigError(f"the cluster in {data} began with {has}: leave out --primary, or choose another directory")
    return saved


def _saved_shape(data: Path) -> Shape | None:
    """Return the shape of the cluster in a directory; None if the directory is empty or does not exist."""
    try:
        if not data.exists() or not any(data.iterdir()):
            return None
        return Shape(**json.loads((data / SHAPE_FILE).read_text()))
    except FileNotFoundError, ValueError, TypeError:
        raise ConfigError(f"{data} is not a directory of dynafast dev: choose a new or empty one") from None
    except OSError as error:
        raise ConfigError(f"--data {data}: {error.strerror}") from error
