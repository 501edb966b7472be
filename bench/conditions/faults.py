"""Faults for benchmarks: processes that stall, packets that are lost, links that are narrow, disks that are full.

Each fault lasts for a ``with`` block. Those of networks and disks need root, iproute2 and nftables. Call `isolate`
first, so that they affect no other program, and leave nothing behind if the benchmark is killed.
"""

import errno
import os
import shutil
import signal
import subprocess
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path

from bench.load import LoadError
from dynafast.load.watch import repeating

STARVED_RUNS_S, STARVED_WAITS_S = 0.03, 0.37
REFILL_S = 0.1

_table_numbers = count()


def isolate() -> None:
    """Give this thread, and the threads and processes that it starts, their own network and their own mounts."""
    if os.geteuid() != 0 or not all(map(shutil.which, ("ip", "tc", "nft"))):
        raise LoadError("injecting faults needs root, and the packages iproute2 and nftables")
    try:
        os.unshare(os.CLONE_NEWNS | os.CLONE_NEWNET)
    except OSError as error:
        raise LoadError(f"cannot create namespaces ({error.strerror}): a container must be privileged") from error
    _run("mount", "--make-rprivate", "/")
    _run("mount", "--mkdir", "-t", "tmpfs", "none", "/run/netns")  # the names of `ip netns`
    _run("ip", "link", "set", "lo", "up")


def processes_in(namespace: str) -> list[int]:
    """Return the ids of the processes in a named network namespace."""
    return [int(pid) for pid in _run("ip", "netns", "pids", namespace).split()]


@contextmanager
def frozen(pids: Sequence[int]) -> Iterator[None]:
    """Stop processes. Their connections stay open."""
    _signal(pids, signal.SIGSTOP)
    try:
        yield
    finally:
        _signal(pids, signal.SIGCONT)


@contextmanager
def starved(pids: Sequence[int]) -> Iterator[None]:
    """Let processes run for 30 ms of every 400, as a tight CPU quota does."""
    over = threading.Event()

    def stall() -> None:
        with frozen(pids):
            over.wait(STARVED_WAITS_S)

    with repeating(stall, STARVED_RUNS_S, over):
        yield


@contextmanager
def dropped(*matches: str, percent: int = 100, namespace: str | None = None) -> Iterator[None]:
    """Drop a share of the arriving packets that meet one of the *matches* of nftables, such as ``tcp dport 7411``."""
    rules = "".join(f"{match} numgen random mod 100 <= {percent - 1} drop; " for match in matches)
    with _firewall("input", rules, namespace):
        yield


@contextmanager
def sent_by(group: int) -> Iterator[str]:
    """Yield a match for `dropped`: what a Unix group's processes send over loopback, also where they have dialled."""
    with _firewall("output", f"meta skgid {group} meta mark set {group}; "):
        yield f"meta mark {group}"


@contextmanager
def _firewall(hook: str, rules: str, namespace: str | None = None) -> Iterator[None]:
    table = f"inet bench{next(_table_numbers)}"
    chain = f"chain faults {{ type filter hook {hook} priority 0; {rules}}}"
    _run("nft", f"table {table} {{ {chain}; }}", namespace=namespace)
    try:
        yield
    finally:
        _run("nft", f"delete table {table}", namespace=namespace)


@contextmanager
def narrowed(device: str, kbit_per_s: int, *, namespace: str | None = None) -> Iterator[None]:
    """Limit the rate at which a network device sends. Its queue holds 200 ms of packets."""
    limit = ("tbf", "rate", f"{kbit_per_s}kbit", "burst", "4k", "latency", "200ms")
    _run("tc", "qdisc", "add", "dev", device, "root", *limit, namespace=namespace)
    try:
        yield
    finally:
        _run("tc", "qdisc", "del", "dev", device, "root", namespace=namespace)


@contextmanager
def small_disk(directory: Path, mib: int = 200) -> Iterator[None]:
    """Mount a disk for `filled`, before a server starts on it. It is in memory, so its syncs take no time."""
    _run("mount", "--mkdir", "-t", "tmpfs", "-o", f"size={mib}m", "none", str(directory))
    try:
        yield
    finally:
        _run("umount", "--lazy", str(directory))


@contextmanager
def filled(directory: Path) -> Iterator[None]:
    """Fill a `small_disk`, and keep taking whatever becomes free, as another program's runaway log does."""
    if not directory.is_mount():
        raise LoadError(f"{directory} shares its disk with other files: mount a small disk there first")
    path = directory / "filler"
    over = threading.Event()

    def fill() -> None:
        try:
            while not over.is_set():
                file.write(bytes(1 << 20))
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise

    try:
        with path.open("wb", buffering=0) as file, repeating(fill, REFILL_S, over):
            yield
    finally:
        path.unlink()


def _signal(pids: Sequence[int], number: int) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


def _run(*command: str, namespace: str | None = None) -> str:
    if namespace is not None:
        command = ("ip", "netns", "exec", namespace, *command)
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise LoadError(f"`{' '.join(command)}` failed: {done.stderr.strip()}")
    return done.stdout
