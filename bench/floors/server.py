"""Compiles and runs ``server.c``, which makes only the sends and fsyncs that SET and GET need."""

import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from bench.machine import compile_c


class Servers(NamedTuple):
    """The address of the process that takes requests, and the ids of all processes."""

    address: str
    pids: Sequence[int]


@contextmanager
def running(count: int) -> Iterator[Servers]:
    """Run a leader with *count* - 1 followers during a ``with`` statement. Raises LoadError."""
    with TemporaryDirectory() as directory, ExitStack() as stack:
        program = Path(directory, "server")
        compile_c(Path(__file__).with_name("server.c"), program)
        pids: list[int] = []

        def start(followers: Sequence[socket.socket]) -> tuple[str, int]:
            listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            descriptors = [one.fileno() for one in (listener, *followers)]
            log = Path(directory, f"{len(pids)}.log")
            process = stack.enter_context(
                subprocess.Popen([program, log, *map(str, descriptors)], pass_fds=descriptors)
            )
            stack.callback(process.kill)
            pids.append(process.pid)
            host, port = listener.getsockname()
            return host, port

        links = [stack.enter_context(socket.create_connection(start([]))) for _ in range(count - 1)]
        host, port = start(links)
        yield Servers(f"{host}:{port}", pids)
