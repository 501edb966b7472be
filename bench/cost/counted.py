"""The command ``dynafast`` with counters: `bench.cost.account` and `bench.floors` run their nodes with this program.

A signal asks a node for a report, which it writes into the cluster's directory. SIGUSR1 starts a count of its Python
calls, and SIGUSR2 ends and reports it. SIGRTMAX reports the node's work so far.
"""

import cProfile
import json
import os
import signal
import socket
import struct
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from types import CodeType
from typing import Any

from dynafast.cli.main import main
from dynafast.core.node import Node
from dynafast.errors import DynafastError
from dynafast.net.server import _Server
from dynafast.testing import Cluster

WAIT_S = 30.0
# The fields tcpi_data_segs_out and tcpi_bytes_sent of Linux's struct tcp_info.
TCP_INFO = struct.Struct("156xI40xQ")

_profile = cProfile.Profile()
_spent: Counter[str] = Counter()


def command(python: str = sys.executable) -> tuple[str, ...]:
    """Return the `Cluster.command` of counted nodes that the interpreter *python* runs."""
    return python, "-P", __file__, "serve"


def python_calls_in(profile: cProfile.Profile) -> int:
    """Return the calls of Python functions in a profile. It has those of compiled ones too, whatever its options."""
    return sum(entry.callcount for entry in profile.getstats() if isinstance(entry.code, CodeType))


@contextmanager
def python_calls(pids: Sequence[int], directory: Path) -> Iterator[list[int]]:
    """Count during a ``with`` statement. The list that it yields has each node's count afterwards."""
    counts: list[int] = []
    for pid in pids:
        os.kill(pid, signal.SIGUSR1)
    yield counts
    counts += _reports(pids, directory, signal.SIGUSR2)


@contextmanager
def work_of(cluster: Cluster) -> Iterator[Counter[str]]:
    """Count what all nodes do during a ``with`` statement, in which none may stop. `_work` names the counts."""

    def total() -> Counter[str]:
        found: Counter[str] = Counter()
        for report in _reports([node.pid for node in cluster.nodes if node.pid], cluster.folder, signal.SIGRTMAX):
            found.update(report)
        return found

    work: Counter[str] = Counter()
    work.subtract(total())
    yield work
    work.update(total())


def _reports(pids: Sequence[int], directory: Path, request: signal.Signals) -> list[Any]:
    deadline = time.monotonic() + WAIT_S
    reports = []
    for pid in pids:
        os.kill(pid, request)
    for path in (directory / f"{pid}.json" for pid in pids):
        while not (path.exists() and (text := path.read_text())):
            if time.monotonic() > deadline:
                raise DynafastError(f"a node did not write {path} within {WAIT_S:.0f} s")
            time.sleep(0.01)
        reports.append(json.loads(text))
        path.unlink()
    return reports


# ---- in a node


def _report(found: object) -> None:
    data = Path(sys.argv[sys.argv.index("--data") + 1])
    (data.parents[1] / f"{os.getpid()}.json").write_text(json.dumps(found))


def _report_calls(*_: object) -> None:
    _profile.disable()
    count = python_calls_in(_profile)
    _profile.clear()
    _report(count)


def _fsyncs() -> int:
    """Return the number of the log's fsyncs. Their thread reports each with one write, and Linux counts those."""
    count = 0
    for thread in Path("/proc/self/task").iterdir():
        with suppress(OSError):  # it has ended
            if thread.name != str(os.getpid()) and not (thread / "comm").read_text().startswith("rocksdb"):
                count += int((thread / "io").read_text().partition("syscw:")[2].split()[0])
    return count


def _traffic() -> Counter[str]:
    """Return what the open TCP connections have sent."""
    sent: Counter[str] = Counter()
    for descriptor in Path("/proc/self/fd").iterdir():
        with suppress(OSError):  # it is closed, or it is another kind of socket
            if descriptor.readlink().name.startswith("socket:"):
                with socket.fromfd(int(descriptor.name), socket.AF_INET, socket.SOCK_STREAM) as one:
                    packets, size = TCP_INFO.unpack(one.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO.size))
                sent.update({"packets": packets, "bytes sent": size})
    return sent


def _work(node: Any) -> dict[str, int]:
    store = node.cluster.store
    return {
        **_traffic(),
        **_spent,
        "fsyncs": _fsyncs(),
        "bytes stored": store.accepted_bytes,
        # RocksDB numbers its puts and deletes.
        "records written": store._database.latest_sequence_number(),
        # These two concern background work alone.
        "records read": node.cluster.replica.records_read,
        "background ns": node.runner.admission._used_cpu_ns,
    }


def _time_ticks() -> None:
    tick = _Server._tick

    def timed_tick(server: _Server) -> int | None:
        begun_ns = time.thread_time_ns()
        wait_ns = tick(server)
        _spent["tick ns"] += time.thread_time_ns() - begun_ns
        return wait_ns

    _Server._tick = timed_tick  # type: ignore[method-assign, assignment]


def _handle_signals() -> None:
    initialise = Node.__init__

    def initialise_counted(node: Node, **arguments: Any) -> None:
        initialise(node, **arguments)
        signal.signal(signal.SIGRTMAX, lambda *_: _report(_work(node)))

    Node.__init__ = initialise_counted  # type: ignore[method-assign, assignment]
    signal.signal(signal.SIGUSR1, lambda *_: _profile.enable())
    signal.signal(signal.SIGUSR2, _report_calls)


if __name__ == "__main__":
    _time_ticks()
    _handle_signals()
    sys.exit(main())
