"""Machines for a comparison: network namespaces of this one, joined by a bridge, between which links can be cut."""

import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from bench.load import LoadError
from dynafast.system.children import python_command

FIRST_NETWORK = 77  # lab number k has the addresses 10.213.(77 + k).0/24
START_S = 60.0
STOP_S = 15.0
POLL_S = 0.1


def _ip(*words: object) -> None:
    subprocess.run(["ip", *map(str, words)], check=True, capture_output=True)


class Machine:
    """One machine: its address, its folder, and the servers on it."""

    def __init__(self, name: str, address: str, folder: Path) -> None:
        self.name = name
        self.address = address
        self.folder = folder / self.name
        self.folder.mkdir()
        self.commands: list[list[str]] = []
        self._processes: list[subprocess.Popen[bytes]] = []
        self._log_start = 0

    def start(self) -> None:
        """Start all servers of the machine."""
        with (self.folder / "log").open("ab") as log:
            self._log_start = log.tell()
            for command in self.commands:
                whole = ["ip", "netns", "exec", self.name, *command]
                self._processes.append(subprocess.Popen(whole, stdout=log, stderr=log, cwd=self.folder))

    def create_cluster(self, options: list[str]) -> None:
        """Run ``dynafast init`` in the machine's directory."""
        subprocess.run(
            [*python_command("dynafast"), "init", *options], capture_output=True, check=True, cwd=self.folder
        )

    def output(self) -> bytes:
        """Return what the servers have printed since their last start."""
        return (self.folder / "log").read_bytes()[self._log_start :]

    def kill(self) -> None:
        """End all servers at once, as a crash does."""
        for process in self._processes:
            process.kill()
        self._reap()

    def stop(self) -> None:
        """Ask all servers to end, and wait for that."""
        for process in self._processes:
            process.terminate()
        self._reap()

    def _reap(self) -> None:
        for process in self._processes:
            try:
                process.wait(STOP_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        self._processes.clear()


class Lab:
    """Some machines. Clients run outside of them, and reach them all."""

    def __init__(self, machines: list[Machine]) -> None:
        self.machines = machines

    def cut(self, machine: Machine, *, whole: bool = False) -> None:
        """Cut a machine off from the others; clients still reach it. *whole*: make it whole again."""
        for other in self.machines:
            if other is not machine:
                for near, far in ((machine, other), (other, machine)):
                    change = "del" if whole else "add"
                    _ip("-n", near.name, "route", change, "blackhole", f"{far.address}/32")


@contextmanager
def lab(count: int, index: int = 0) -> Iterator[Lab]:
    """Make *count* machines, without servers. Labs that exist at once differ in *index*. Needs root and iproute2."""
    if os.geteuid() != 0 or shutil.which("ip") is None:
        raise LoadError("this benchmark cuts machines off: it needs root, and ip of the package iproute2")
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-", ignore_cleanup_errors=True)))
        bridge, network = f"benchbridge{index}", f"10.213.{FIRST_NETWORK + index}"
        _ip("link", "add", bridge, "type", "bridge")
        stack.callback(_ip, "link", "del", bridge)
        _ip("addr", "add", f"{network}.254/24", "dev", bridge)
        _ip("link", "set", bridge, "up")
        machines = []
        for number in range(count):
            machine = Machine(f"bench{index}-{number}", f"{network}.{number + 1}", folder)
            _ip("netns", "add", machine.name)
            stack.callback(_ip, "netns", "del", machine.name)
            _ip("link", "add", f"{machine.name}v", "type", "veth", "peer", "name", "eth0", "netns", machine.name)
            stack.callback(_ip, "link", "del", f"{machine.name}v")
            _ip("link", "set", f"{machine.name}v", "master", bridge, "up")
            _ip("-n", machine.name, "addr", "add", f"{machine.address}/24", "dev", "eth0")
            for device in ("lo", "eth0"):
                _ip("-n", machine.name, "link", "set", device, "up")
            stack.callback(machine.kill)
            machines.append(machine)
        yield Lab(machines)


def wait_for(ready: Callable[[], Any], what: str) -> Any:
    """Call *ready* until it returns something true, and return that. An error means "not yet"."""
    deadline = time.monotonic() + START_S
    while True:
        with suppress(Exception):
            if found := ready():
                return found
        if time.monotonic() > deadline:
            raise LoadError(f"{what} was not ready within {START_S:.0f} s")
        time.sleep(POLL_S)
