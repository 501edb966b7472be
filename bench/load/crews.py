"""Runs a cluster of several machines with several workers each (``dynafast serve --workers``), all on this machine."""

import os
import re
import selectors
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.machine import children
from dynafast import Client
from dynafast.errors import DynafastError
from dynafast.load.errors import LoadError
from dynafast.testing import COMMAND

START_S = 60.0
STOP_S = 30.0
POLL_S = 0.05
READY = re.compile(rb"^ready \S+ (\S+) \S+(?: resp=(\S+))?\n", re.MULTILINE)


@dataclass(frozen=True, slots=True, kw_only=True)
class Crews:
    """All workers: their addresses, those for redis clients, and the ids of all processes."""

    addresses: tuple[str, ...]
    resp: tuple[str, ...]
    pids: tuple[int, ...]


@contextmanager
def crews(machines: int, *, workers: int, founding: Sequence[str], options: Sequence[str]) -> Iterator[Crews]:
    """Run the cluster for the length of a ``with`` statement.

    Args:
        machines: the number of machines. Each is one ``dynafast serve``.
        workers: the number of workers of each machine.
        founding: options for the first machine, which creates the cluster: ``--replicas`` and so on.
        options: options for all machines.

    Raises:
        LoadError: the workers were not ready in time, or their replicas did not agree in time.
    """
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-", ignore_cleanup_errors=True)))
        addresses: list[str] = []
        resp: list[str] = []
        pids: list[int] = []
        for number in range(machines):
            name = f"m{number}"
            where = ["--data", str(folder / name), "--name", name, "--listen", "127.0.0.1:0", "--workers", str(workers)]
            join = ["--join", addresses[0]] if addresses else founding
            with (folder / f"{name}.log").open("wb") as log:
                process = subprocess.Popen(
                    [*COMMAND, *where, *join, *options], stdout=subprocess.PIPE, stderr=log, start_new_session=True
                )
            stack.callback(_end, process)
            ready = _ready(process, folder / f"{name}.log")
            addresses += ready[1].decode().split(",")
            resp += ready[2].decode().split(",") if ready[2] else []
            pids += [process.pid, *children(process.pid)]
        _wait_until_clean(addresses)
        yield Crews(addresses=tuple(addresses), resp=tuple(resp), pids=tuple(pids))


def _ready(process: subprocess.Popen[bytes], log: Path) -> re.Match[bytes]:
    """Wait for the line that says that all workers are ready, and return it with their addresses."""
    deadline = time.monotonic() + START_S
    said = b""
    with selectors.DefaultSelector() as selector:
        selector.register(process.stdout, selectors.EVENT_READ)  # type: ignore[arg-type]
        while (ready := READY.search(said)) is None:
            piece = b""
            if selector.select(max(0.0, deadline - time.monotonic())):
                piece = os.read(process.stdout.fileno(), 4096)  # type: ignore[union-attr]
            if not piece:
                raise LoadError(f"the workers were not ready: {log.read_text(errors='replace').splitlines()[-5:]}")
            said += piece
    return ready


def _wait_until_clean(addresses: Sequence[str]) -> None:
    """Return when all replicas are complete and agree."""
    deadline = time.monotonic() + START_S
    found: object = None
    with Client(list(addresses)) as client:
        while time.monotonic() < deadline:
            try:
                found = client.check()
            except DynafastError as error:
                found = error
            else:
                if not (found["divergent"] or found["unreachable"]):
                    return
            time.sleep(POLL_S)
    raise LoadError(f"the workers did not agree within {START_S:.0f} s: {found}")


def _end(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    try:
        process.wait(STOP_S)
    except subprocess.TimeoutExpired:
        process.kill()  # its workers notice that, and end too
        process.wait()
    if process.stdout is not None:
        process.stdout.close()
