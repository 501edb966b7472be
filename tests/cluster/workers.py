"""Runs ``serve --workers`` and reads its output."""

import contextlib
import os
import re
import selectors
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from dynafast.testing import COMMAND

DEADLINE_S = 60.0


class Crew:
    """One ``serve --workers``, or without *workers* a plain node: its process, and what it has said."""

    def __init__(self, folder: Path, *options: str, name: str = "crew", workers: int | None = 2) -> None:
        self.folder, self.name = folder / name, name
        self._log_path = folder / f"{name}.log"
        self.command = COMMAND
        self.options = ["--name", name, *options]
        if "--listen" not in options:
            self.options += ["--listen", "127.0.0.1:0"]
        if workers is not None:
            self.options += ["--workers", str(workers)]
        self.process: subprocess.Popen[bytes]
        self.addresses: list[str] = []
        self.resp: list[str] = []
        self.redis: list[str] = []

    def launch(self) -> None:
        with self._log_path.open("ab") as log:
            self.process = subprocess.Popen(
                [*self.command, "--data", str(self.folder), *self.options], stdout=subprocess.PIPE, stderr=log
            )

    def await_ready(self) -> None:
        assert self.process.stdout is not None
        deadline = time.monotonic() + DEADLINE_S
        said = b""
        with selectors.DefaultSelector() as selector:
            selector.register(self.process.stdout, selectors.EVENT_READ)
            while (ready := re.search(rb"^ready (.*)\n", said, re.M)) is None:
                assert selector.select(deadline - time.monotonic()), self.log
                piece = os.read(self.process.stdout.fileno(), 4096)
                assert piece, self.log
                said += piece
        _, addresses, _, *more = ready[1].decode().split()
        self.addresses = addresses.split(",")
        ports = {name: listed.split(",") for name, listed in (word.split("=") for word in more)}
        self.resp, self.redis = ports.get("resp", []), ports.get("redis", [])

    def start(self) -> None:
        self.launch()
        self.await_ready()

    @property
    def log(self) -> str:
        return self._log_path.read_text()

    def pids(self, worker: int) -> list[int]:
        """The processes that a worker has had."""
        started = re.findall(rf"worker={self.name}-{worker} event=worker\.started pid=(\d+)", self.log)
        return [int(pid) for pid in started]

    def alive(self) -> list[int]:
        """The processes of workers that have not ended."""
        numbers = {int(pid) for pid in re.findall(r"event=worker\.started pid=(\d+)", self.log)}
        return [pid for pid in numbers if self._is_worker(pid) and not is_zombie(pid)]

    def _is_worker(self, pid: int) -> bool:
        """Whether a process writes to this log. In a long test, the id of a dead worker may be used again."""
        try:
            return self._log_path.samefile(f"/proc/{pid}/fd/2")
        except OSError:
            return False

    def stop(self) -> int:
        self.process.send_signal(signal.SIGTERM)
        with self.process:  # which closes its pipe
            return self.process.wait(DEADLINE_S)

    def end(self) -> None:
        """Leave nothing behind."""
        with self.process:
            self.process.kill()
        for pid in self.alive():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)


def is_zombie(pid: int) -> bool:
    """Whether a process has ended, and nobody has asked how: its parent, perhaps, is gone too."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except OSError:
        return True


@contextlib.contextmanager
def running(folder: Path, *options: str, name: str = "crew", workers: int = 2) -> Iterator[Crew]:
    crew = Crew(folder, *options, name=name, workers=workers)
    try:
        crew.start()
        yield crew
    finally:
        crew.end()
