"""A real redis-server and a node in memory, behind the same interface. Replies keep their RESP types."""

import contextlib
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from io import BytesIO
from pathlib import Path
from typing import IO, Any, NamedTuple

from dynafast._ext.codec import dumps, loads
from dynafast.core.redis.steps import Run
from dynafast.scripts.lua import run_script
from tests.core.harness import EPOCH_MS, MS, Cluster
from tests.core.redis import RedisPipe
from tests.oracle.resp import command


class Reply(NamedTuple):
    """The first byte of a reply, and its text or its items; None for a null."""

    mark: str
    value: Any


def read(stream: IO[bytes]) -> Reply:
    line = stream.readline()
    assert line.endswith(b"\r\n"), line
    mark, text = chr(line[0]), line[1:-2]
    if mark in "+-:,_#(":
        return Reply(mark, text)
    if text == b"-1":
        return Reply(mark, None)
    if mark in "$=":
        return Reply(mark, stream.read(int(text) + 2)[:-2])
    return Reply(mark, [read(stream) for _ in range(int(text) * (2 if mark == "%" else 1))])


class Real:
    """A connection to redis-server."""

    def __init__(self, path: Path) -> None:
        self._socket = socket.socket(socket.AF_UNIX)
        self._socket.settimeout(60)
        self._socket.connect(str(path))
        self._stream = self._socket.makefile("rb")

    def ask(self, *words: bytes) -> Reply:
        self._socket.sendall(command(*words))
        return read(self._stream)

    def close(self) -> None:
        self._stream.close()
        self._socket.close()


@contextlib.contextmanager
def redis_server(directory: Path) -> Iterator[Path]:
    """Run redis-server; yield the path of its socket."""
    path = directory / "redis"
    arguments = ["redis-server", "--port", "0", "--unixsocket", str(path), "--save", "", "--dir", str(directory)]
    with subprocess.Popen(arguments, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            assert any("ready to accept" in line.lower() for line in process.stdout), "redis-server did not start"
            yield path
        finally:
            process.kill()


class InlineScripts:
    """Runs scripts at once, in this process, through the encoding that the pipe to the real one uses."""

    def run(self, script: Run, now: int, done: Callable[[Any], None]) -> None:
        done(loads(dumps(run_script(Run(*loads(dumps(list(script)))), now))))


def lone_node() -> Cluster:
    """Return a cluster of one node, whose wall clock shows the real time."""
    cluster = Cluster(1, partitions=1, replicas=1, r=1, w=1, group=False, script_runner=InlineScripts())
    cluster.now_ns = time.time_ns() - EPOCH_MS * MS
    return cluster


class Ours(RedisPipe):
    """A connection to the ``--redis`` port of a node."""

    def reply(self, *words: bytes) -> Reply:
        self.send(*words)
        self.member.cluster.run_until(lambda: bool(self.received))
        stream, self.received = BytesIO(self.received), b""
        found = read(stream)
        assert not stream.read()
        return found
