"""Starts and ends the servers that are compared. They run on this machine, each with new data in a temporary folder."""

import json
import shutil
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.load import LoadError, Target, Workload, atomic, etcd, native, nats, resp
from dynafast.config import ClusterConfig
from dynafast.testing import Cluster

START_S = 30.0
STOP_S = 10.0
POLL_S = 0.05
BUCKET = "bench"
QUIET_ETCD = ("--logger", "zap", "--log-level", "error")  # the default logger of 3.4 would log every slow request
SOON = ("--repl-diskless-sync-delay", "0")  # replicas get the data at once, not after 5 s; matters only at the start


@dataclass(frozen=True, slots=True, kw_only=True)
class Running:
    """A running store.

    Attributes:
        pids: the ids of all its processes.
        target: returns the store as the target of the load generator, for a workload.
        resp: HOST:PORT for redis-benchmark; None: the store cannot be measured with that.
        mset: whether it takes an MSET of many keys, which fills it with fewer syncs.
        http: HOST:PORT of its HTTP API, if it has one.
    """

    pids: tuple[int, ...]
    target: Callable[[Workload], Target]
    resp: str | None = None
    mset: bool = False
    http: str | None = None


class Processes:
    """Server processes that are ended together, and their temporary folder."""

    def __init__(self, stack: ExitStack) -> None:
        self.folder = Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-", ignore_cleanup_errors=True))
        )
        self.pids: list[int] = []
        self._stack = stack

    def start(self, *command: object, stop_s: float = STOP_S) -> None:
        """Start a server. In the end it gets *stop_s* seconds to stop, and is then killed."""
        if shutil.which(str(command[0])) is None:
            raise LoadError(f"{command[0]} is not installed: see bench/peers/README.md")
        with (self.folder / "log").open("ab") as log:
            process = subprocess.Popen([str(word) for word in command], stdout=log, stderr=log, cwd=self.folder)
        self._stack.callback(_end, process, stop_s)
        self.pids.append(process.pid)

    def wait(self, ready: Callable[[], Any], what: str) -> Any:
        """Call *ready* until it returns something true, and return that. An error of a connection means "not yet"."""
        deadline = time.monotonic() + START_S
        while True:
            with suppress(OSError, ValueError, KeyError):
                found = ready()
                if found:
                    return found
            if time.monotonic() > deadline:
                last = (self.folder / "log").read_text(errors="replace").splitlines()[-5:]
                raise LoadError(f"{what} was not ready within {START_S:.0f} s: {last}")
            time.sleep(POLL_S)


def _end(process: subprocess.Popen[bytes], stop_s: float) -> None:
    process.terminate()
    try:
        process.wait(stop_s)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


def free_ports(count: int) -> list[int]:
    """Return different ports of this machine on which nobody listens."""
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [sock.getsockname()[1] for sock in sockets]


def _get(url: str, body: dict[str, Any] | None = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(urllib.request.Request(url, data), timeout=2) as answer:
        return json.loads(answer.read())


# ---- dynafast


@contextmanager
def dynafast(*, nodes: int, port: str, interval: bool) -> Iterator[Running]:
    """Run a cluster with default settings, in which every node holds all data.

    Args:
        nodes: its size.
        port: what is measured: "--redis", "--resp", "native", or "native, atomic keys".
        interval: whether to use ``--durability interval`` instead of the default.
    """
    options = [port, "127.0.0.1:0"] if port.startswith("--") else []
    durability = "interval" if interval else "group"
    with Cluster(nodes, durability=durability, partitions=ClusterConfig().partitions, options=options) as cluster:
        doors = [node.redis if port == "--redis" else node.resp for node in cluster.nodes] if options else []

        def target(workload: Workload) -> Target:
            if doors:
                return resp(doors)
            return native(cluster.addresses) if port == "native" else atomic(cluster.addresses, workload)

        pids = tuple(node.pid for node in cluster.nodes if node.pid)
        yield Running(pids=pids, target=target, resp=doors[0] if doors else None)


# ---- Redis, Valkey and Kvrocks


def _redis_says(port: int, command: bytes) -> bytes:
    with socket.create_connection(("127.0.0.1", port), timeout=1) as connection:
        connection.sendall(command + b"\r\n")
        return connection.recv(65536)


@contextmanager
def redis(*, fsync: str | None, replicas: int = 0, program: str = "redis-server") -> Iterator[Running]:
    """Run a Redis server and its replicas. If there are replicas, a write waits for one of them.

    Args:
        fsync: the setting ``appendfsync``, "everysec" or "always"; None: the server writes no file.
        replicas: the number of replicas. They have the same settings.
        program: the server, "redis-server" or "valkey-server".
    """
    keep = ["--appendonly", "yes", "--appendfsync", fsync] if fsync else ["--appendonly", "no"]
    with ExitStack() as stack:
        processes = Processes(stack)
        ports = free_ports(1 + replicas)
        for number, port in enumerate(ports):
            folder = processes.folder / str(number)
            folder.mkdir()
            follow = ["--replicaof", "127.0.0.1", ports[0]] if number else []
            where = ["--port", port, "--bind", "127.0.0.1", "--dir", folder]
            processes.start(program, *where, "--save", "", "--daemonize", "no", *keep, *follow, *SOON)
        for port in ports:
            processes.wait(lambda port=port: _redis_says(port, b"PING") == b"+PONG\r\n", program)
        online = b"state=online"
        processes.wait(
            lambda: _redis_says(ports[0], b"INFO replication").count(online) == replicas or not replicas, "WAIT"
        )
        address = f"127.0.0.1:{ports[0]}"
        wait = 1 if replicas else 0
        door = None if replicas else address
        yield Running(pids=tuple(processes.pids), target=lambda _: resp([address], wait=wait), resp=door, mset=True)


@contextmanager
def kvrocks(*, sync: bool) -> Iterator[Running]:
    """Run a Kvrocks server for one core.

    A worker waits for the fsync of its write, so with *sync* it has eight, which share one. Otherwise they would only
    compete for the core, and it has one.
    """
    with ExitStack() as stack:
        processes = Processes(stack)
        [port] = free_ports(1)
        where = ["--bind", "127.0.0.1", "--port", port, "--dir", processes.folder / "data"]
        settings = ["--workers", 8, "--rocksdb.write_options.sync", "yes"] if sync else ["--workers", 1]
        processes.start("kvrocks", *where, *settings)
        processes.wait(lambda: _redis_says(port, b"PING") == b"+PONG\r\n", "kvrocks")
        address = f"127.0.0.1:{port}"
        yield Running(pids=tuple(processes.pids), target=lambda _: resp([address]), resp=address, mset=True)


# ---- etcd


@contextmanager
def etcd_nodes(count: int) -> Iterator[Running]:
    """Run an etcd cluster. The client asks the leader, so that no request must be passed on."""
    with ExitStack() as stack:
        processes = Processes(stack)
        ports = free_ports(2 * count)
        clients, peers = ports[:count], ports[count:]
        members = ",".join(f"n{number}=http://127.0.0.1:{port}" for number, port in enumerate(peers))
        for number, (client, peer) in enumerate(zip(clients, peers, strict=True)):
            urls = [f"http://127.0.0.1:{client}", f"http://127.0.0.1:{peer}"]
            where = ["--listen-client-urls", urls[0], "--advertise-client-urls", urls[0], "--listen-peer-urls", urls[1]]
            where += ["--initial-advertise-peer-urls", urls[1], "--initial-cluster", members]
            name = f"n{number}"
            where += ["--name", name, "--data-dir", str(processes.folder / name)]
            # A leader that stops last would try for seconds to hand its role over.
            processes.start("etcd", *where, *QUIET_ETCD, stop_s=0)
        leader = processes.wait(lambda: _etcd_leader(clients), "etcd")
        address = f"127.0.0.1:{leader}"
        yield Running(pids=tuple(processes.pids), target=lambda _: etcd([address]), http=address)


def _etcd_leader(ports: Sequence[int]) -> int | None:
    """Return the port of the leader; None while the servers do not agree on one."""
    said = {port: _get(f"http://127.0.0.1:{port}/v3/maintenance/status", {}) for port in ports}
    leaders = {status["leader"] for status in said.values()}
    if len(leaders) != 1:
        return None
    return next((port for port, status in said.items() if status["header"]["member_id"] in leaders), None)


# ---- NATS


@contextmanager
def nats_nodes(count: int) -> Iterator[Running]:
    """Run NATS JetStream with a key-value bucket in files. The client asks the leader of the bucket."""
    with ExitStack() as stack:
        processes = Processes(stack)
        ports = free_ports(2 * count)
        clients, routes = ports[:count], ports[count:]
        for number, (client, route) in enumerate(zip(clients, routes, strict=True)):
            config = processes.folder / f"n{number}.conf"
            others = ", ".join(f'"nats://127.0.0.1:{port}"' for port in routes)
            cluster = (
                f'cluster {{ name: "bench", listen: "127.0.0.1:{route}", routes: [{others}] }}' if count > 1 else ""
            )
            store = processes.folder / f"n{number}"
            listen = f'server_name: "n{number}"\nlisten: "127.0.0.1:{client}"\n'
            config.write_text(f'{listen}jetstream {{ store_dir: "{store}" }}\n{cluster}\n')
            processes.start("nats-server", "-c", config)
        leader = processes.wait(lambda: _nats_bucket(clients, count), "nats-server")
        yield Running(pids=tuple(processes.pids), target=lambda _: nats([f"127.0.0.1:{leader}"], bucket=BUCKET))


def _nats_bucket(ports: Sequence[int], replicas: int) -> int:
    """Create the bucket as the clients of NATS do, and return the port of its leader. Raises ValueError: not yet."""
    stream = {
        "name": f"KV_{BUCKET}",
        "subjects": [f"$KV.{BUCKET}.>"],
        "num_replicas": replicas,
        "storage": "file",
        "retention": "limits",
        "discard": "new",
        "max_msgs_per_subject": 1,
        "max_bytes": -1,
        "max_age": 0,
        "duplicate_window": 120 * 10**9,
        "allow_rollup_hdrs": True,
        "deny_delete": True,
        "allow_direct": True,
    }
    answer = _nats_ask(ports[0], f"$JS.API.STREAM.CREATE.KV_{BUCKET}", json.dumps(stream).encode())
    if "error" in answer:
        raise ValueError(answer["error"]["description"])
    info = _nats_ask(ports[0], f"$JS.API.STREAM.INFO.KV_{BUCKET}", b"")
    leader = info["cluster"].get("leader", "") if replicas > 1 else "n0"
    return ports[int(leader.removeprefix("n"))]


def _nats_ask(port: int, subject: str, body: bytes) -> dict[str, Any]:
    with socket.create_connection(("127.0.0.1", port), timeout=5) as connection, connection.makefile("rb") as lines:
        hello = b'CONNECT {"verbose":false,"headers":false}\r\nSUB _INBOX.ask 1\r\n'
        connection.sendall(hello + f"PUB {subject} _INBOX.ask {len(body)}\r\n".encode() + body + b"\r\n")
        for line in lines:
            words = line.split()
            if words and words[0] == b"MSG":
                return dict(json.loads(lines.read(int(words[-1]))))
    raise ValueError("no answer")
