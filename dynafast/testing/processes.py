"""The processes of a test cluster: nodes and gateways."""

import os
import selectors
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Protocol

from dynafast.errors import DynafastError
from dynafast.system.children import python_command
from dynafast.system.node_python import node_command
from dynafast.testing.deadline import Deadline
from dynafast.testing.disk import SlowDisk
from dynafast.testing.reaper import signals_delayed

STOP_TIMEOUT_S = 15.0
DISK_DELAY_MAX_S = 10.0
LAST_WORDS_LINES = 20
OWN_SERVE = (*python_command("dynafast"), "serve")


class ClusterError(DynafastError):
    """A node or the cluster did not do what it was told, or not in time. The message may end with a node's log."""


class _Owner(Protocol):
    """What a process needs of its `Cluster`."""

    command: tuple[str, ...]
    start_timeout_s: float

    @property
    def folder(self) -> Path: ...
    def tell_reaper(self, line: str) -> None: ...
    def _deadline(self) -> Deadline: ...


class Server:
    """A process of a `Cluster` that prints a line when it is ready, and keeps its address over restarts."""

    def __init__(self, cluster: _Owner, name: str, options: Sequence[str], *, folder: str) -> None:
        self.name = name
        self.folder = cluster.folder / folder
        self._log_path = self.folder / "log"
        self.address = ""
        self._cluster = cluster
        self.options = tuple(options)
        self._first_port = 0  # any free port
        self._signalled = False
        self._last_status: int | None = None
        self._variables: dict[str, str] = {}  # of its environment
        self._process: subprocess.Popen[bytes] | None = None

    def _command(self) -> list[str]:
        """Return the command line, up to its options."""
        raise NotImplementedError

    def _own_options(self) -> list[str]:
        """Return the options that the server has unless `options` give them other values."""
        return ["--listen", self.address or f"127.0.0.1:{self._first_port}"]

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
    def exit_status(self) -> int | None:
        """The exit status of the node's last process; None while one runs, or if there was none."""
        return self._last_status if self._process is None else self._process.poll()

    @property
    def log(self) -> str:
        """Everything that the node has written to stderr, from all its starts."""
        return self._log_path.read_text(errors="replace") if self._log_path.exists() else ""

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
        self._spawn(self._command())

    def _spawn(self, program: Sequence[str]) -> None:
        """Start *program* with the server's options."""
        self.folder.mkdir(parents=True, exist_ok=True)
        command = [*program, *without_overridden([*self._own_options(), *self.options])]
        with self._log_path.open("ab") as log, signals_delayed():
            self._process = subprocess.Popen(  # noqa: S603 - the command of dynafast
                command,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=log,
                env={name: value for name, value in os.environ.items() if not name.startswith("DYNAFAST_")}
                | self._variables,
                start_new_session=True,  # Ctrl-C reaches only the test, which then ends its nodes
            )
            self._cluster.tell_reaper(f"+{self._process.pid}\n")

    def await_ready(self) -> None:
        """Return when the node is ready, or refused as an old copy. Raises `ClusterError` as `start` does."""
        process = self._process
        if process is None or process.stdout is None:
            raise ClusterError(f"{self.name} was not started")
        deadline = self._cluster._deadline()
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
                while not selector.select(left_s := deadline.left_s()):
                    if not left_s:
                        raise self._error(f"was not ready {deadline}")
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
            self._signalled = True
            os.killpg(self._process.pid, number)

    def _reap(self) -> None:
        if self._process is not None:
            self._last_status = self._process.wait()
            if self._process.stdout is not None:
                self._process.stdout.close()
            self._cluster.tell_reaper(f"-{self._process.pid}\n")
            self._process = None

    def _error(self, what: str) -> ClusterError:
        last_words = "\n".join(self.log.splitlines()[-LAST_WORDS_LINES:])
        return ClusterError(f"{self.name} {what}; the end of its log:\n{last_words or '(nothing)'}")


class Node(Server):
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

    def __init__(self, cluster: _Owner, name: str, options: Sequence[str], *, folder: str) -> None:
        super().__init__(cluster, name, options, folder=folder)
        self.redis: str | None = None
        self.resp: str | None = None
        self.command = cluster.command
        self._disk: SlowDisk | None = None
        self._addressing: tuple[str, ...] = ()  # options that put the relay in front of the node
        self._front_of: Callable[[str], str] = str  # returns the address at which clients reach one of its ports

    def slow_disk(self, seconds: float, *, read_s: float = 0.0) -> None:
        """Let each fsync take so many *seconds* longer, and each read of a block *read_s*, until `heal_disk`.

        It needs *disk_faults*, and lasts through restarts.

        Raises:
            ClusterError: the cluster lacks that option, or a delay is not from 0 to 10 seconds.
        """
        if self._disk is None:
            raise ClusterError("this cluster's disks cannot be slowed: create it with disk_faults=True")
        for delay_s in (seconds, read_s):
            if not 0 <= delay_s <= DISK_DELAY_MAX_S:
                raise ClusterError(f"a disk's delay must be from 0 to {DISK_DELAY_MAX_S:g} seconds, got {delay_s}")
        if self.address and not self._disk.is_attached:
            raise self._error("has not loaded the library that slows its disk: its command must keep LD_PRELOAD")
        self._signalled = True
        self._disk.delay(seconds, read_s)

    def heal_disk(self) -> None:
        """End `slow_disk`. An fsync that has begun still takes its time."""
        self.slow_disk(0)

    def wipe(self) -> None:
        """Delete all data of the node, as if its disk were lost. Raises `ClusterError` if the node runs."""
        if self.running:
            raise ClusterError(f"{self.name} is running")
        shutil.rmtree(self.folder / "data", ignore_errors=True)

    def _init(self) -> None:
        """Run ``dynafast init`` with the node's options, unless it has data. Raises `ClusterError`."""
        if (self.folder / "data").exists():
            return
        self._spawn([*node_command(), "init"])
        if status := self.wait(self._cluster.start_timeout_s):
            raise self._error(f"could not create the cluster, and exited with status {status}")

    def _command(self) -> list[str]:
        return list(self.command)

    def _own_options(self) -> list[str]:
        return ["--data", str(self.folder / "data"), "--name", self.name, *super()._own_options(), *self._addressing]

    def _hear(self, words: list[str]) -> None:
        self.address = words[2]
        told = dict(word.partition("=")[::2] for word in words[3:])
        self.redis, self.resp = (self._front_of(told[name]) if name in told else None for name in ("redis", "resp"))


class Gateway(Server):
    """A process of ``dynafast dynamodb``, from `Cluster.dynamodb`. It is started, stopped and killed as a `Node` is.

    Attributes:
        endpoint: the URL for SDKs.
        boto3_options: arguments for ``boto3.client("dynamodb", ...)``: the endpoint, a region and credentials.
        environment: the same as environment variables, for code that makes its own clients.
    """

    def __init__(self, cluster: _Owner, name: str, options: Sequence[str], *, ca: Path | None, access_key: str) -> None:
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


def serve_command() -> tuple[str, ...]:
    """Return the command of new nodes. One that a program has put in ``COMMAND`` wins over the nodes' Python."""
    command: tuple[str, ...] = sys.modules["dynafast.testing"].COMMAND
    return (*node_command(), "serve") if command == OWN_SERVE else command


def without_overridden(words: Sequence[str]) -> list[str]:
    """Return arguments with only the last value of each option, so that a test's options win over our own.

    The command itself refuses two values, unless it can use both.
    """
    groups: list[list[str]] = []
    for word in map(str, words):
        if word.startswith("--") or not groups:
            groups.append([])
        groups[-1].append(word)
    kept: dict[object, list[str]] = {}
    for index, group in enumerate(groups):
        name = group[0].partition("=")[0]
        kept[index if name in ("--at", "--join") else name] = group
    return [word for group in kept.values() for word in group]
