"""A real cluster for your own tests: node processes on this machine, with their data in a temporary folder.

    from dynafast.testing import Cluster

    with Cluster(nodes=3) as cluster, cluster.client() as client:
        client.put(b"cart", b"milk")
        cluster.nodes[0].kill()
        assert client.get(b"cart").value == b"milk"

In pytest, the fixture ``dynafast_cluster`` gives a test such a cluster of three nodes, and ``dynafast_dynamodb`` an
endpoint for boto3.

All processes and folders are removed at the end, even if the test process is killed. For that, a small extra process,
the reaper, reads from a pipe that the test process holds. When the test process dies, the pipe closes, and the reaper
kills the nodes and removes the folder. (Linux can also send a signal to a child whose parent dies. But that signal is
sent as soon as the thread ends that started the child.)
"""

import contextlib
import os
import selectors
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from array import array
from collections.abc import Iterator, Sequence
from datetime import timedelta
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from dynafast.children import python_command
from dynafast.client.blocking import Client
from dynafast.client.results import Resolver
from dynafast.errors import DynafastError

try:
    import pytest
except ImportError:  # without pytest, nothing needs the fixture
    pytest = None  # type: ignore[assignment]

COMMAND = (*python_command("dynafast"), "serve")
STOP_TIMEOUT_S = 15.0
POLL_S = 0.02
LAST_WORDS_LINES = 20

_REAPER = """
import os, shutil, signal, sys
groups = set()
for line in sys.stdin:
    (groups.add if line[0] == "+" else groups.discard)(int(line[1:]))
for group in groups:
    try:
        os.killpg(group, signal.SIGKILL)
    except ProcessLookupError:
        pass
shutil.rmtree(sys.argv[1], ignore_errors=True)
"""


class ClusterError(DynafastError):
    """A node or the cluster did not do what it was told, or not in time. The message may end with a node's log."""


class _Server:
    """A process of a `Cluster` that prints a line when it is ready, and keeps its address over restarts."""

    def __init__(self, cluster: "Cluster", name: str, options: Sequence[str], *, folder: str) -> None:
        self.name = name
        self.folder = cluster.folder / folder
        self.address = ""
        self._cluster = cluster
        self.options = tuple(options)
        self._process: subprocess.Popen[bytes] | None = None

    def _command(self) -> list[str]:
        """Return the command line, without ``--listen`` and the options."""
        raise NotImplementedError

    def _hear(self, words: list[str]) -> None:
        """Take the address from the line that says "ready"."""
        raise NotImplementedError

    @property
    def pid(self) -> int | None:
        """The id of the node's process; None while none runs."""
        return self._process.pid if self.running and self._process is not None else None

    @property
    def running(self) -> bool:
        """Whether the node's process runs. A paused one counts as running."""
        return self._process is not None and self._process.poll() is None

    @property
    def log(self) -> str:
        """Everything that the node has written to stderr, from all its starts."""
        path = self.folder / "log"
        return path.read_text(errors="replace") if path.exists() else ""

    def start(self) -> None:
        """Start the node, for the first time or again, and return when it is ready.

        The other nodes refuse a node whose directory is an old copy. This method returns in that case too, so that a
        test can start such a copy. The process then ends by itself: see `running` and `wait`.

        Raises:
            ClusterError: the node runs already, its process ended, or it was not ready in time.
        """
        self.launch()
        self.await_ready()

    def launch(self) -> None:
        """Start the node's process and return at once. `await_ready` waits until the node is ready."""
        if self.running:
            raise ClusterError(f"{self.name} is already running")
        self._reap()
        self.folder.mkdir(parents=True, exist_ok=True)
        with (self.folder / "log").open("ab") as log, _interrupt_waits():
            self._process = subprocess.Popen(  # noqa: S603 - the command of dynafast
                [*self._command(), "--listen", self.address or "127.0.0.1:0", *self.options],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=log,
                env={name: value for name, value in os.environ.items() if not name.startswith("DYNAFAST_")},
                start_new_session=True,  # Ctrl-C reaches only the test, which then ends its nodes
            )
            self._cluster.tell_reaper(f"+{self._process.pid}\n")

    def await_ready(self) -> None:
        """Return when the node is ready, or refused as an old copy. Raises `ClusterError` as `start` does."""
        process = self._process
        if process is None or process.stdout is None:
            raise ClusterError(f"{self.name} was not started")
        deadline = time.monotonic() + self._cluster.start_timeout_s
        said = b""
        with selectors.DefaultSelector() as selector:
            selector.register(process.stdout, selectors.EVENT_READ)
            while True:
                *lines, _ = said.split(b"\n")
                for line in lines:
                    if line.startswith(b"ready "):
                        self._hear(line.decode().split())
                        return
                    if line.startswith(b"refused "):
                        return
                if not selector.select(max(0.0, deadline - time.monotonic())):
                    raise self._error(f"was not ready within {self._cluster.start_timeout_s:.0f} s")
                piece = os.read(process.stdout.fileno(), 4096)
                if not piece:
                    raise self._error(f"exited with status {process.wait()} before it was ready")
                said += piece

    def stop(self) -> None:
        """End the node cleanly (SIGTERM): it answers the requests in progress and flushes its store.

        Raises:
            ClusterError: the node did not end in time and was killed.
        """
        if self._process is not None and self.running:
            self._signal(signal.SIGCONT)
            self._signal(signal.SIGTERM)
            try:
                self._process.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                self.kill()
                raise self._error(f"did not stop within {STOP_TIMEOUT_S:.0f} s") from None
        self._reap()

    def wait(self, timeout_s: float = STOP_TIMEOUT_S) -> int:
        """Wait for a node that ends by itself, as one that leaves the cluster does, and return its exit status.

        Raises:
            ClusterError: the node was not started, or still runs after *timeout_s* seconds.
        """
        if self._process is None:
            raise ClusterError(f"{self.name} was not started")
        try:
            status = self._process.wait(timeout_s)
        except subprocess.TimeoutExpired:
            raise self._error(f"did not exit within {timeout_s:.0f} s") from None
        self._reap()
        return status

    def kill(self) -> None:
        """End the node at once (SIGKILL), as a crash does."""
        self._signal(signal.SIGKILL)
        self._reap()

    def reload(self) -> None:
        """Let the node reload its certificates (SIGHUP)."""
        self._signal(signal.SIGHUP)

    def pause(self) -> None:
        """Freeze the node (SIGSTOP): its connections stay open, but it answers nothing until `resume`."""
        self._signal(signal.SIGSTOP)

    def resume(self) -> None:
        """Let a paused node continue (SIGCONT)."""
        self._signal(signal.SIGCONT)

    def _signal(self, number: signal.Signals) -> None:
        if self._process is not None and self.running:
            os.killpg(self._process.pid, number)

    def _reap(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            process.wait()
            if process.stdout is not None:
                process.stdout.close()
            self._cluster.tell_reaper(f"-{process.pid}\n")

    def _error(self, what: str) -> ClusterError:
        last_words = "\n".join(self.log.splitlines()[-LAST_WORDS_LINES:])
        return ClusterError(f"{self.name} {what}; the end of its log:\n{last_words or '(nothing)'}")


class Node(_Server):
    """One node of a `Cluster`. Its process can be started and ended; data and address stay the same over restarts.

    Attributes:
        name: the node's name in the cluster.
        address: "HOST:PORT" for clients; empty until the node has been ready once.
        redis: "HOST:PORT" for Redis clients, if the node runs with the option ``--redis``; else None.
        resp: "HOST:PORT" for Redis clients, if the node runs with the option ``--resp``; else None.
        folder: the directory with the node's data and its log.
        options: more arguments of ``dynafast serve``, from the next start on.
        command: the program of the node with its first arguments, from the next start on.
    """

    def __init__(self, cluster: "Cluster", name: str, options: Sequence[str], *, folder: str) -> None:
        super().__init__(cluster, name, options, folder=folder)
        self.redis: str | None = None
        self.resp: str | None = None
        self.command = cluster.command

    def wipe(self) -> None:
        """Delete all data of the node, as if its disk were lost. Raises `ClusterError` if the node runs."""
        if self.running:
            raise ClusterError(f"{self.name} is running")
        shutil.rmtree(self.folder / "data", ignore_errors=True)

    def _command(self) -> list[str]:
        return [*self.command, "--data", str(self.folder / "data"), "--name", self.name]

    def _hear(self, words: list[str]) -> None:
        self.address = words[2]
        told = dict(word.partition("=")[::2] for word in words[3:])
        self.redis, self.resp = told.get("redis"), told.get("resp")


class Gateway(_Server):
    """A process of ``dynafast dynamodb``, from `Cluster.dynamodb`. It is started, stopped and killed as a `Node` is.

    Attributes:
        endpoint: the URL for SDKs.
        boto3_options: arguments for ``boto3.client("dynamodb", ...)``: the endpoint, a region and credentials.
        environment: the same as environment variables, for code that makes its own clients.
    """

    def __init__(
        self, cluster: "Cluster", name: str, options: Sequence[str], *, ca: Path | None, access_key: str
    ) -> None:
        super().__init__(cluster, name, options, folder=name)
        self.endpoint = ""
        self.boto3_options: dict[str, Any] = {
            "region_name": "us-east-1",
            "aws_access_key_id": access_key,
            "aws_secret_access_key": "unused",
        }
        self.environment = {
            "AWS_DEFAULT_REGION": "us-east-1",
            "AWS_ACCESS_KEY_ID": access_key,
            "AWS_SECRET_ACCESS_KEY": "unused",
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        if ca is not None:
            self.boto3_options["verify"] = self.environment["AWS_CA_BUNDLE"] = str(ca)

    def _command(self) -> list[str]:
        return [*python_command("dynafast"), "dynamodb"]

    def _hear(self, words: list[str]) -> None:
        self.endpoint = self.boto3_options["endpoint_url"] = self.environment["AWS_ENDPOINT_URL_DYNAMODB"] = words[1]
        self.environment["AWS_ENDPOINT_URL_DYNAMODB_STREAMS"] = self.endpoint
        self.address = self.endpoint.partition("://")[2]


class Cluster:
    """A cluster of real node processes on this machine. Use it in a ``with`` statement, which starts and ends it.

    Args:
        nodes: the number of nodes at the start. They are called n1, n2, ...
        replicas: N of the cluster: replicas of each key.
        partitions: Q of the cluster; the default is small, so that the cluster starts quickly.
        r, w: replicas that must respond to a get, and that must store a put; None: a majority of N.
        durability: "group" (a write counts once it is synced to disk) or "interval" (synced once a second).
        options: more arguments of ``dynafast serve``, for all nodes.
        start_timeout_s: seconds for one node to become ready, and for all nodes to see each other.
        folder: a directory for data and logs, which stays; None: a temporary directory, which is removed at the end.
        keys: whether the nodes use TLS, so that all connections are encrypted and clients need a token.

    Attributes:
        nodes: the present nodes, a list of `Node`.
        authority: with *keys*: what makes further tokens (`dynafast.security.authority.Authority`).

    Raises:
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
    ) -> None:
        self.nodes: list[Node] = []
        self.start_timeout_s = start_timeout_s
        self.command: tuple[str, ...] = COMMAND  # of new nodes
        self._size = nodes
        self._count = 0  # nodes that were given a name so far
        self._started: list[_Server] = []  # gateways and nodes, including those that were replaced
        self._common = ["--durability", durability, *options]
        self._creation = ["--replicas", str(replicas), "--partitions", str(partitions)]
        for name, value in (("--r", r), ("--w", w)):
            if value is not None:
                self._creation += [name, str(value)]
        self._kept = folder
        self._folder: Path | None = None
        self._keys = keys
        self.authority: Any = None  # of a type whose module only clusters with keys need
        self._token = ""
        self._reaper: subprocess.Popen[bytes] | None = None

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

    def client(
        self, *, timeout: float | timedelta = 5.0, resolver: Resolver | None = None, token: str | None = None
    ) -> Client:
        """Return a blocking client that knows all nodes; use it in a ``with`` statement, or close it after use.

        If the nodes use TLS, the client has *token*; None: one with all rights.
        """
        return self._client_of(self.addresses, timeout=timeout, resolver=resolver, token=token)

    def _client_of(self, addresses: Sequence[str], *, token: str | None = None, **options: Any) -> Client:
        if not self._keys:
            return Client(addresses, **options)
        options |= {"ca": self.authority.folder / "authority.crt", "token": token or self._token}
        return Client([f"tls://{address}" for address in addresses], **options)

    def make_keys(self) -> None:
        """Make the keys of a cluster that has none. Nodes use them once they start with the options of `keys_of`."""
        from dynafast.access import Level  # here: most tests need no keys
        from dynafast.security.authority import Authority

        self.authority = Authority.create(self.folder / "keys")
        self._token = self.authority.token("tests", Level.ADMIN)
        self._keys = True

    def keys_of(self, name: str) -> tuple[str, str]:
        """Return the arguments of ``dynafast serve`` that give the node *name* new keys."""
        return "--keys", str(self.authority.node(name))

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
            (certs / "token").write_text(self._token)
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
            ClusterError: that was not so within `start_timeout_s` seconds.
        """
        deadline = time.monotonic() + self.start_timeout_s
        running = [node for node in self.nodes if node.running]
        with self._client_of([node.address for node in running], timeout=2.0) as client:
            while True:
                differs = self._differs(client, running)
                if differs is None:
                    return
                if time.monotonic() > deadline:
                    raise ClusterError(f"the cluster was not up within {self.start_timeout_s:.0f} s: {differs}")
                time.sleep(POLL_S)

    def tell_reaper(self, line: str) -> None:
        """Tell the reaper to end a process group if this process dies ("+ID" and a line end), or not to ("-ID")."""
        if self._reaper is not None and self._reaper.stdin is not None:
            self._reaper.stdin.write(line.encode())
            self._reaper.stdin.flush()

    def _differs(self, client: Client, running: list[Node]) -> str | None:
        """Return in what the nodes' views of the cluster still differ; None if they agree."""
        names = {node.name for node in running}
        owners = None
        for node in running:
            try:
                members = client.status(at=node.address)["members"]
                ring = client.ring(at=node.address)
            except DynafastError as error:
                return f"{node.name}: {error}"
            up = {member["name"] for member in members if member["status"] == "up" and member["alive"]}
            if not names <= up:
                return f"{node.name} does not see {', '.join(sorted(names - up))} up"
            if owners is None:
                owners = _owners(ring)
            elif owners != _owners(ring):
                return f"{node.name} and {running[0].name} see different owners"
        return None

    def _start(self) -> None:
        if self._folder is not None:
            raise ClusterError("the cluster is already running")
        with _interrupt_waits():
            self._folder = self._kept or Path(tempfile.mkdtemp(prefix="dynafast-"))
            self._reaper = subprocess.Popen(  # noqa: S603 - a fixed program
                [sys.executable, "-I", "-S", "-c", _REAPER, "" if self._kept else str(self._folder)],
                stdin=subprocess.PIPE,
                start_new_session=True,
            )
        if self._keys:
            self.make_keys()
        self._new_node(self._creation).start()
        others = [self._new_node(()) for _ in range(self._size - 1)]
        for node in others:
            node.launch()
        for node in others:
            node.await_ready()
        self.wait_until_up()

    def _new_node(self, options: Sequence[str], replace: str | None = None) -> Node:
        self._count += 1
        name = folder = f"n{self._count}"
        if replace is not None:
            self.nodes.remove(self._dead(replace))
            name, folder = replace, f"{replace}-{self._count}"
            options = [*options, "--replace", replace]
        if self._keys:
            options = [*options, *self.keys_of(name)]
        seeds = [part for node in self.nodes if node.address for part in ("--join", node.address)]
        node = Node(self, name, [*self._common, *options, *seeds], folder=folder)
        self.nodes.append(node)
        self._started.append(node)
        return node

    def _dead(self, name: str) -> Node:
        """Return the node of that name. Raises `ClusterError` if there is none or it runs."""
        node = next((node for node in self.nodes if node.name == name), None)
        if node is None or node.running:
            raise ClusterError(f"{name} cannot be replaced: it {'is not a node' if node is None else 'is running'}")
        return node

    def _end(self) -> None:
        for node in self._started:
            node.kill()
        if self._reaper is not None and self._reaper.stdin is not None:
            self._reaper.stdin.close()
            self._reaper.wait()
        if self._folder is not None and self._kept is None:
            shutil.rmtree(self._folder, ignore_errors=True)
        self.nodes, self._started, self._count, self._folder, self._reaper = [], [], 0, None, None


@contextlib.contextmanager
def _interrupt_waits() -> Iterator[None]:
    """Delay Ctrl-C. While a process is being started, it could leave a process that nothing ends."""
    handler = signal.getsignal(signal.SIGINT)
    if not callable(handler) or threading.current_thread() is not threading.main_thread():
        yield
        return
    interrupts: list[int] = []
    signal.signal(signal.SIGINT, lambda number, _: interrupts.append(number))
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, handler)
        if interrupts:
            signal.raise_signal(signal.SIGINT)


def _owners(ring: dict[str, Any]) -> list[str | None]:
    """Return the name of the node in every place of a ring's table; None: there is none.

    The table has indexes into the list of nodes beside it, and these differ from node to node. Names do not.
    """
    names = [str(node["name"]) for node in ring["nodes"]]
    indexes = array("H", ring["table"])
    if sys.byteorder == "little":
        indexes.byteswap()
    return [names[index] if index < len(names) else None for index in indexes]


if pytest is not None:

    @pytest.fixture
    def dynafast_cluster() -> Iterator[Cluster]:
        """A cluster of three nodes, for one test."""
        with Cluster() as cluster:
            yield cluster

    @pytest.fixture
    def dynafast_dynamodb(monkeypatch: pytest.MonkeyPatch) -> Iterator[Gateway]:
        """An empty DynamoDB endpoint on one node, for one test. The environment points boto3 at it."""
        with Cluster(1, durability="interval", options=["--feed", "1h"]) as cluster:
            gateway = cluster.dynamodb()
            for name, value in gateway.environment.items():
                monkeypatch.setenv(name, value)
            yield gateway
