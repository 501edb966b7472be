"""`Cluster`: starts nodes and gateways, waits until they agree, and ends them."""

import shutil
import sys
import tempfile
import time
from array import array
from collections.abc import Callable, Sequence
from datetime import timedelta
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, Self, Unpack

import dynafast
from dynafast.client.blocking import Client
from dynafast.client.maps.options import Quorums
from dynafast.client.results import Resolver
from dynafast.errors import DynafastError
from dynafast.system.files import private
from dynafast.testing.deadline import Deadline
from dynafast.testing.disk import LIBRARY, SlowDisk
from dynafast.testing.network import Group, Network, as_nodes, numbered, place_of
from dynafast.testing.processes import ClusterError, Gateway, Node, Server, serve_command
from dynafast.testing.reaper import Reaper, signals_delayed
from dynafast.testing.relay import CONTROL

POLL_S = 0.02
POLL_MAX_S = 0.2
POLL_SHARE = 0.1  # of the time that a wait has taken so far
DELAY_MAX_S = 10.0


class Cluster:
    """A cluster of real node processes on this machine. Use it in a ``with`` statement, which starts and ends it.

    The nodes run on the Python that the variable ``DYNAFAST_NODE_PYTHON`` names, or else on this one.

    Args:
        nodes: the number of nodes at the start. They are called n1, n2, ...
        replicas: N of the cluster: replicas of each key.
        partitions: Q of the cluster; the default is small, so that the cluster starts quickly.
        r, w: replicas that must respond to a get, and that must store a put; None: a majority of N.
        durability: "group" (a write counts once it is synced to disk) or "interval" (synced once a second).
        options: more arguments of ``dynafast serve``, for all nodes.
        start_timeout_s: seconds for one node to become ready, and for all nodes to see each other. If a start or a join
            has made progress meanwhile, the wait is repeated, for ten times as long in all.
        folder: a directory for data and logs, which stays; None: a temporary directory, which is removed at the end.
        keys: whether the nodes use TLS, so that all connections are encrypted and clients need a token.
        network_faults: whether `split` and `delay` work. The nodes then reach each other through a relay process, which
            needs no root, but slows them down.
        client_faults: whether `cut_off` can part a node from its clients. It implies *network_faults*, and puts the
            relay in front of each node's address and Redis ports. Nodes then cannot have workers.
        disk_faults: whether `Node.slow_disk` works, which needs Linux.
        regions: the names of two or three regions, which the nodes join in turns. N, R and W then apply to each.
        primary: the one of them in which atomic keys vote, and which gets the first node; None: all regions vote.

    Attributes:
        nodes: the present nodes, a list of `Node`.
        authority: with *keys*: what makes further tokens (`dynafast.security.authority.Authority`).

    Raises:
        ConfigError: that variable names no program, or it is not set and this Python cannot run nodes.
        ClusterError: the ``with`` statement could not start the cluster. Its processes have ended.
    """

    def __init__(
        self,
        nodes: int = 3,
        *,
        replicas: int = 3,
        partitions: int = 64,
        r: int | None = None,
        w: int | None = None,
        durability: str = "group",
        options: Sequence[str] = (),
        start_timeout_s: float = 30.0,
        folder: Path | None = None,
        keys: bool = False,
        network_faults: bool = False,
        client_faults: bool = False,
        disk_faults: bool = False,
        regions: Sequence[str] = (),
        primary: str | None = None,
    ) -> None:
        self.nodes: list[Node] = []
        self.start_timeout_s = start_timeout_s
        self.command = serve_command()  # of new nodes
        self._size = nodes
        self._count = 0  # nodes that were given a name so far
        self._started: list[Server] = []  # gateways and nodes, including those that were replaced
        self._common = ["--durability", durability, *options]
        self._creation = ["--replicas", str(replicas), "--partitions", str(partitions)]
        for name, value in (("--r", r), ("--w", w)):
            if value is not None:
                self._creation += [name, str(value)]
        names = regions.split(",") if isinstance(regions, str) else list(regions)
        self._creation += ["--regions", ",".join(names)] if names else []
        self._creation += [] if primary is None else ["--primary", primary]
        # New nodes take turns among these. The primary comes first, since it serves from its first host only then.
        self._turns = sorted(names, key=lambda name: name != primary)
        self._regions = list(self._turns)  # with those that were added later
        self._zones: dict[str, str] = {}  # of the nodes that were given one, by name
        self._kept = folder
        self._folder: Path | None = None
        self._keys = keys
        self.authority: Any = None  # of a type whose module only clusters with keys need
        self._token = ""
        self._reaper: Reaper | None = None
        self._has_network = network_faults or client_faults
        self._has_fronts = client_faults
        self._has_slow_disks = disk_faults
        self._network: Network | None = None

    def __enter__(self) -> Self:
        try:
            self._start()
        except BaseException:
            self._end()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._end()

    @property
    def folder(self) -> Path:
        """The directory in which the nodes keep their data and logs."""
        if self._folder is None:
            raise ClusterError("the cluster was not started: use it in a with statement")
        return self._folder

    @property
    def addresses(self) -> list[str]:
        """The addresses of all nodes that have been ready once, whether they run now or not."""
        return [node.address for node in self.nodes if node.address]

    def region(self, name: str) -> list[Node]:
        """Return the nodes of a region, as `client`, `split` and `delay` take them."""
        if name not in self._regions:
            self._learn_regions()
        if name not in self._regions:
            raise ClusterError(f"the cluster has no region {name!r}: create it with regions=[...]")
        return [node for node in self.nodes if self._region_of(node) == name]

    def _region_of(self, node: Node) -> str | None:
        """Return the region of a node. One that is older than the regions belongs to the first."""
        zone = self._zones.get(node.name, "")
        return next((name for name in self._regions if zone.startswith(name)), next(iter(self._regions), None))

    def _learn_regions(self) -> None:
        """Ask a running node for the regions that were added since the start."""
        if addresses := [node.address for node in self.nodes if node.address and node.running]:
            with self._client_of(addresses) as client:
                self._note_regions(client.status())

    def _note_regions(self, status: dict[str, Any]) -> None:
        self._regions += [row["name"] for row in status.get("regions", ()) if row["name"] not in self._regions]

    def client(
        self,
        *,
        timeout: float | timedelta = 5.0,
        resolver: Resolver | None = None,
        token: str | None = None,
        side: Group | None = None,
        **defaults: Unpack[Quorums],
    ) -> Client:
        """Return a blocking client that knows all nodes; use it in a ``with`` statement, or close it after use.

        If the nodes use TLS, the client has *token*; None: one with all rights. *defaults* are its quorums.

        With *side*, a node or a list of nodes, the client runs beside the first of them: each `split` and `delay`
        applies to it as to that node. Otherwise it reaches every node directly. With regions, the client belongs to
        the region of *side*, or else to that of the first node.
        """
        return self._client_on(side, Client, timeout=timeout, resolver=resolver, token=token, **defaults)

    def async_client(
        self,
        *,
        timeout: float | timedelta = 5.0,
        resolver: Resolver | None = None,
        token: str | None = None,
        side: Group | None = None,
        **defaults: Unpack[Quorums],
    ) -> dynafast.AsyncClient:
        """Do as `client`, for an `AsyncClient`. Use it in an ``async with`` statement."""
        return self._client_on(side, dynafast.AsyncClient, timeout=timeout, resolver=resolver, token=token, **defaults)

    def _client_on[ClientT: (Client, dynafast.AsyncClient)](
        self, side: Group | None, kind: type[ClientT], **options: Any
    ) -> ClientT:
        if self._regions and (side is None or not self._has_network):
            local = self.region(self._regions[0]) if side is None else as_nodes(side, self.nodes)
            return self._new_client(kind, [node.address for node in local if node.address], **options)
        if side is None:
            return self._new_client(kind, self.addresses, **options)
        network, nodes = self._relayed(), as_nodes(side, self.nodes)
        client = self._new_client(kind, [node.address for node in nodes], **options)
        client._core.route = route = network.route(place_of(nodes[0]))
        for address in self.addresses:  # now, so that no call waits for the relay
            route(address)
        return client

    def _client_of(self, addresses: Sequence[str], **options: Any) -> Client:
        """Return a client for the cluster's own requests, which no fault of the network applies to."""
        client = self._new_client(Client, addresses, **options)
        if self._has_fronts:
            client._core.route = self._relayed().route(CONTROL)
        return client

    def _new_client[ClientT: (Client, dynafast.AsyncClient)](
        self, kind: type[ClientT], addresses: Sequence[str], *, token: str | None = None, **options: Any
    ) -> ClientT:
        if not self._keys:
            return kind(addresses, **options)
        options |= {"ca": self.authority.folder / "authority.crt", "token": token or self._token}
        return kind([f"tls://{address}" for address in addresses], **options)

    def split(self, *groups: Group, wait: bool = True) -> None:
        """Cut the network between groups of nodes, in place of any earlier split. It needs *network_faults*.

        Each group is a node or a list of nodes, and the remaining nodes form one more. Connections between groups fall
        silent, as they do when packets are lost. With *wait*, this returns once all running nodes have noticed.

        Raises:
            ClusterError: the groups are wrong, or the nodes have not noticed within `start_timeout_s` seconds.
        """
        network = self._relayed()
        network.sides = numbered(groups, self.nodes)
        network.apply(self._places())
        if wait:
            self._wait("the split was not noticed", partial(self._unaware, network.sides))

    def cut_off(self, nodes: Group, *, peers: bool = True, clients: bool = True, wait: bool = True) -> None:
        """Cut a node or a list of nodes off from their *peers*, their *clients* or both, until `heal`.

        It replaces any earlier cut or split, and *wait* is as for `split`. Cutting *clients* off needs *client_faults*.
        It applies to all of them, including gateways and Redis clients.

        Raises:
            ClusterError: the arguments are wrong, or the nodes have not noticed within `start_timeout_s` seconds.
        """
        if not (peers or clients):
            raise ClusterError("that cuts nothing: leave peers or clients true, or call heal()")
        if clients and not self._has_fronts:
            raise ClusterError("clients reach these nodes directly: create the cluster with client_faults=True")
        network = self._relayed()
        cut = as_nodes(nodes, self.nodes)
        network.sides = numbered([cut], self.nodes) if peers else {}
        network.hidden = [place_of(node) for node in cut] if clients else []
        network.apply(self._places())
        if wait and peers:
            self._wait("the cut was not noticed", partial(self._unaware, network.sides))

    def delay(self, seconds: float, *groups: Group) -> None:
        """Let bytes take so many *seconds* each way between groups of nodes, in place of any earlier delay.

        The groups are as for `split`, and the two faults can be combined.
        """
        network = self._relayed()
        if not 0 <= seconds <= DELAY_MAX_S:
            raise ClusterError(f"a delay must be from 0 to {DELAY_MAX_S:g} seconds, got {seconds}")
        network.regions, network.delay_s = numbered(groups, self.nodes), seconds
        network.apply(self._places())

    def heal(self, *, wait: bool = True) -> None:
        """End the split, cut and delay. With *wait*, do as `wait_until_up`; `wait_until_clean` waits for the data."""
        network = self._relayed()
        network.sides, network.regions = {}, {}
        network.hidden = []
        network.apply({})
        if wait:
            self.wait_until_up()

    def _relayed(self) -> Network:
        if not self._has_network:
            raise ClusterError("this cluster's nodes are connected directly: create it with network_faults=True")
        if self._network is None:
            raise ClusterError("the cluster was not started: use it in a with statement")
        return self._network

    def _places(self) -> dict[str, str]:
        """Return the place of each address. Only the cluster knows those of further workers."""
        places = {node.address: place_of(node) for node in self.nodes if node.address}
        if any(option.startswith("--workers") for node in self.nodes for option in node.options):
            by_name = {node.name: place_of(node) for node in self.nodes}
            with self.client() as client:
                members = client.status()["members"]
            places |= {one["address"]: by_name[one["host"]] for one in members if one["host"] in by_name}
        return places

    def _unaware(self, sides: dict[str, int], client: Client, running: list[Node]) -> str | None:
        """Name a node that still sees one on another side as alive, or return None."""
        for node in running:
            beyond = {one.address for one in self.nodes if sides.get(place_of(one)) != sides.get(place_of(node))}
            try:
                members = client.status(at=node.address)["members"]
            except DynafastError as error:
                return f"{node.name}: {error}"
            if seen := [member["name"] for member in members if member["alive"] and member["address"] in beyond]:
                return f"{node.name} still sees {', '.join(seen)}"
        return None

    def make_keys(self) -> None:
        """Give a cluster without TLS a CA. Nodes use TLS once they start with the options of `keys_of`."""
        from dynafast.protocol.access import Level  # here: most tests need no keys
        from dynafast.security.authority import Authority

        self.authority = Authority.create(self.folder / "keys")
        self._token = self.authority.token("tests", Level.ADMIN)
        self._keys = True

    def keys_of(self, name: str) -> tuple[str, str]:
        """Return the arguments of ``dynafast serve`` that give the node *name* a new certificate."""
        return "--certs", str(self.authority.node(name))

    def add_node(self, *options: str, replace: str | None = None) -> Node:
        """Start one more node, let it join the cluster, and return it when all running nodes see it as up.

        Args:
            options: more arguments of ``dynafast serve`` for this node.
            replace: the name of a node that has stopped. The new node starts with an empty directory and
                takes the name and the place of that node, also in `nodes`.

        Raises:
            ClusterError: the new node was not ready in time, or the node to replace is unknown or still runs.
        """
        node = self.launch_node(*options, replace=replace)
        node.await_ready()
        self.wait_until_up()
        return node

    def launch_node(self, *options: str, replace: str | None = None) -> Node:
        """Start the process of one more node as `add_node` does, but return at once."""
        node = self._new_node(options, replace)
        node.launch()
        return node

    def dynamodb(self, *options: str) -> Gateway:
        """Start a gateway for DynamoDB's API, which ends with the cluster. It needs the extra ``dynamodb``.

        *options* are more arguments of ``dynafast dynamodb``. If the nodes use TLS, so does the gateway, and its
        `Gateway.boto3_options` have a token with all rights. For streams, the cluster needs the option ``--feed``.

        Raises:
            ClusterError: the gateway was not ready in time.
        """
        name, ca = f"gateway-{len(self._started)}", None
        arguments = [f"--at={'tls://' if self._keys else ''}{address}" for address in self.addresses]
        if self._keys:
            ca, certs = self.authority.folder / "authority.crt", self.authority.node(name, serves_web=True)
            with open(certs / "token", "w", opener=private) as file:
                file.write(self._token)
            arguments += [f"--ca={ca}", f"--certs={certs}", f"--token=@{certs / 'token'}"]
        gateway = Gateway(self, name, [*arguments, *options], ca=ca, access_key=self._token or "unused")
        self._started.append(gateway)
        gateway.start()
        return gateway

    def wait_until_clean(self, timeout_s: float | None = None) -> dict[str, Any]:
        """Return when all replicas agree, all members answer and no hint waits: the result of `dynafast.Client.check`.

        Raises:
            ClusterError: that was not so within *timeout_s* seconds (None: `start_timeout_s`).
        """
        limit_s = self.start_timeout_s if timeout_s is None else timeout_s
        deadline = time.monotonic() + limit_s
        found: object = None
        with self._client_of([node.address for node in self.nodes if node.running]) as client:
            while True:
                try:
                    check = client.check()
                except DynafastError as error:
                    found = error
                else:
                    found = check
                    if not (check["divergent"] or check["unreachable"] or check["hints"]):
                        return check
                if time.monotonic() > deadline:
                    raise ClusterError(f"the cluster was not clean within {limit_s:.0f} s: {found}")
                time.sleep(POLL_S)

    def wait_until_up(self) -> None:
        """Return when all running nodes see each other as up, and agree on which nodes serve which partitions.

        Raises:
            ClusterError: that was not so in time: see `start_timeout_s`.
        """
        self._wait("the cluster was not up", self._differs)

    def _deadline(self) -> Deadline:
        return Deadline(self.folder, self.start_timeout_s)

    def _wait(self, failure: str, obstacle: Callable[[Client, list[Node]], str | None]) -> None:
        """Return once ``obstacle(client, running nodes)`` returns None. Raises ClusterError with *failure*."""
        began_s, deadline = time.monotonic(), self._deadline()
        running = [node for node in self.nodes if node.running]
        with self._client_of([node.address for node in running], timeout=2.0) as client:
            while True:
                found = obstacle(client, running)
                if found is None:
                    return
                if not deadline.left_s():
                    raise ClusterError(f"{failure} {deadline}: {found}")
                # A long wait polls less often, since each poll makes all nodes work.
                time.sleep(min(max(POLL_S, POLL_SHARE * (time.monotonic() - began_s)), POLL_MAX_S))

    def tell_reaper(self, line: str) -> None:
        """Tell the reaper to end a process group if this process dies ("+ID" and a line end), or not to ("-ID")."""
        if self._reaper is not None:
            self._reaper.tell(line)

    def _differs(self, client: Client, running: list[Node]) -> str | None:
        """Return in what the nodes' views of the cluster still differ; None if they agree."""
        names = {node.name for node in running}
        first: dict[object, tuple[Node, list[str | None]]] = {}  # of each region: a node, and the owners that it sees
        for node in running:
            try:
                status = client.status(at=node.address)
                ring = client.ring(at=node.address)
            except DynafastError as error:
                return f"{node.name}: {error}"
            self._note_regions(status)
            up = {member["name"] for member in status["members"] if member["status"] == "up" and member["alive"]}
            if not names <= up:
                return f"{node.name} does not see {', '.join(sorted(names - up))} up"
            other, owners = first.setdefault(status["cluster"].get("region"), (node, _owners(ring)))
            if owners != _owners(ring):
                return f"{node.name} and {other.name} see different owners"
        return None

    def _start(self) -> None:
        if self._folder is not None:
            raise ClusterError("the cluster is already running")
        if self._has_slow_disks and not LIBRARY.exists():
            raise ClusterError(f"disk_faults needs Linux, where the package's build makes {LIBRARY}")
        with signals_delayed():
            self._folder = self._kept or Path(tempfile.mkdtemp(prefix="dynafast-"))
            self._reaper = Reaper(None if self._kept else self._folder)
            if self._has_network:
                self._network = Network()
                self.tell_reaper(f"+{self._network.process.pid}\n")
        if self._keys:
            self.make_keys()
        self._start_servers()
        self.wait_until_up()

    def _start_servers(self) -> None:
        first = self._new_node(self._creation)
        if self._needs_init():
            first._init()
        first.start()
        self._start_together([self._new_node(()) for _ in range(self._size - 1)])

    def _needs_init(self) -> bool:
        """Whether the first node may be off loopback. Otherwise it creates the cluster itself, which is faster."""
        return any(str(option).startswith(("--listen", "--advertise")) for option in self._common)

    def _start_together(self, nodes: list[Node]) -> None:
        """Start nodes at the same time, and return when they are ready."""
        for node in nodes:
            node.launch()
        for node in nodes:
            node.await_ready()

    def _new_node(self, options: Sequence[str], replace: str | None = None) -> Node:
        self._count += 1
        name = directory = f"n{self._count}"
        if replace is not None:
            self.nodes.remove(self._dead(replace))
            name, directory = replace, f"{replace}-{self._count}"
            options = [*options, "--replace", replace]
        options = self._with_zone(name, options)
        if self._keys:
            options = [*options, *self.keys_of(name)]
        seeds = [part for node in self.nodes if node.address for part in ("--join", node.address)]
        node = Node(self, name, [*self._common, *options, *seeds], folder=directory)
        if self._network is not None:
            node._variables = self._network.variables(node)
        if self._has_fronts:
            self._relayed().put_in_front(node)
        if self._has_slow_disks:
            node._disk = SlowDisk(node._log_path.with_name("delays"))
            node._variables |= node._disk.variables()
        self.nodes.append(node)
        self._started.append(node)
        return node

    def _with_zone(self, name: str, options: Sequence[str]) -> list[str]:
        """Return the options of a new node with a zone: its own, that of its predecessor, or the next region."""
        if "--zone" in options[:-1]:
            self._zones[name] = options[options.index("--zone") + 1]
            return list(options)
        if not self._turns:
            return list(options)
        return [*options, "--zone", self._zones.setdefault(name, self._turns[(self._count - 1) % len(self._turns)])]

    def _dead(self, name: str) -> Node:
        """Return the node of that name. Raises `ClusterError` if there is none or it runs."""
        node = next((node for node in self.nodes if node.name == name), None)
        if node is None or node.running:
            raise ClusterError(f"{name} cannot be replaced: it {'is not a node' if node is None else 'is running'}")
        return node

    def _end(self) -> None:
        # A forked child that exits passes through its parent's ``with`` statement. The cluster is not its to end.
        if self._reaper is not None and self._reaper.is_inherited:
            return
        with signals_delayed():
            for server in self._started:
                server.kill()
            if self._network is not None:
                self._network.close()
                self.tell_reaper(f"-{self._network.process.pid}\n")
                self._network = None
            if self._folder is not None and self._kept is None:
                shutil.rmtree(self._folder, ignore_errors=True)
            if self._reaper is not None:
                self._reaper.dismiss()
        self.nodes, self._started, self._count, self._folder, self._reaper = [], [], 0, None, None
        self._regions = list(self._turns)


def _owners(ring: dict[str, Any]) -> list[str | None]:
    """Return the name of the node in every place of a ring's table; None: there is none.

    The table has indexes into the list of nodes beside it, and these differ from node to node. Names do not.
    """
    names = [str(node["name"]) for node in ring["nodes"]]
    indexes = array("H", ring["table"])
    if sys.byteorder == "little":
        indexes.byteswap()
    return [names[index] if index < len(names) else None for index in indexes]
