"""Types the commands of a page in one shell, and runs its programs, as a reader does: in their order, on real nodes.

A page marks its commands by four spaces (seven in a numbered list), or by a block ``console``, and its programs by a
block ``python``. A comment behind a ``print`` of a program says what the program prints there, and ``# prints`` behind
a command names a line of its output. A program whose first line is a comment such as ``# shop.py`` is saved under that
name instead of run. ``dynafast dev &`` gets free ports, which then stand for its usual ones.
"""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from types import TracebackType
from typing import NamedTuple, Self

from tests.cluster.load import eventually

ROOT = Path(__file__).parents[2]
DEADLINE_S = 120  # of each command: a node takes over a third of 1024 partitions, on a machine that may be busy


def SKIP() -> None:  # noqa: N802 - a constant
    """Stand for a command that `Typist.follow` leaves out."""


_EXAMPLE = re.compile(r"^```(?P<kind>python|console)\n(?P<block>.*?)^```$|^( {4}| {7})(?P<line>\S.*?)$", re.M | re.S)
_DEV = "dynafast dev &"
# What ``dynafast dev`` calls a server -> its usual port.
_DEV_PORTS = {"n1": 7411, "n2": 7412, "n3": 7413, "Redis": 6379, "dashboard": 7480}
_PRINTED = re.compile(r"\bprint\(.*\)  # (.*)$", re.M)


class Example(NamedTuple):
    """What a reader types: a command, or a whole program."""

    text: str
    is_program: bool = False


def examples(page: str) -> list[Example]:
    """Return the commands and programs of a page, such as ``docs/operations/monitoring.md``, in their order."""
    found = []
    for match in _EXAMPLE.finditer((ROOT / page).read_text(encoding="utf-8")):
        if match["kind"] == "python":
            found.append(Example(match["block"], is_program=True))
        else:
            found += [Example(line) for line in (match["block"] or match["line"]).splitlines()]
    return found


class Typist:
    """A reader with a shell.

    Args:
        folder: an empty folder; it stands for ``/tmp``.
        places: what the pages name -> what it is here: addresses, for example.
    """

    def __init__(self, folder: Path, places: Mapping[str, str]) -> None:
        self._folder = folder
        self._places = {**places, "/tmp/": f"{folder}/", "/var/lib/": f"{folder}/"}
        self._count = 0
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        self._environment = {**os.environ, "PATH": path, "PYTHONPATH": str(ROOT)}
        if "127.0.0.1:7411" in places:
            self._environment["DYNAFAST_AT"] = places["127.0.0.1:7411"]

    def __enter__(self) -> Self:
        self._shell = subprocess.Popen(
            ["bash", "--norc", "--noprofile", "-m"],  # -m: jobs, as in a shell that a person uses
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            text=True,
            cwd=self._folder,
            env=self._environment,
            start_new_session=True,
        )
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> None:
        try:
            self._shell.communicate("kill -9 $(jobs -p)\n", timeout=5)
        except subprocess.TimeoutExpired:  # a command still runs
            os.killpg(self._shell.pid, signal.SIGKILL)
            self._shell.wait()

    def placed(self, text: str) -> str:
        """Return *text* with what is here in the place of what the page names."""
        return re.sub("|".join(map(re.escape, self._places)), lambda match: self._places[match[0]], text)

    def type(self, command: str) -> str:
        """Type a command and return what it prints. One that ends with ``&`` must say that it is ready."""
        if command == _DEV:
            return self._start_dev()
        self._count += 1
        said, status = self._folder / f"said-{self._count}", self._folder / f"status-{self._count}"
        assert self._shell.stdin is not None
        self._shell.stdin.write(f"{{ {self.placed(command)}\n}} > {said} 2>&1 < /dev/null; echo $? $! > {status}\n")
        self._shell.stdin.flush()
        eventually(lambda: status.exists() and status.read_text() != "", command, within_s=DEADLINE_S)
        code, *job = status.read_text().split()
        if command.endswith("&"):
            self._await_ready(command, said, Path("/proc", *job))
        assert code == "0", (command, said.read_text())
        if expected := command.partition("  # prints ")[2]:
            assert expected in said.read_text().splitlines(), (command, said.read_text())
        return said.read_text()

    def _start_dev(self) -> str:
        """Start a local cluster on free ports, and direct all later commands and programs to it."""
        said = self.type("dynafast dev --free-ports &")
        addresses = dict(re.findall(r"^(\w+) +(?:http://)?(127\.0\.0\.1:\d+)", said, re.M))
        self._places |= {f"127.0.0.1:{port}": addresses[name] for name, port in _DEV_PORTS.items()}
        self._places["redis-cli"] = f"redis-cli -u redis://{addresses['Redis']}"
        self._environment["DYNAFAST_AT"] = addresses["n1"]
        self.type("export DYNAFAST_AT=127.0.0.1:7411")
        return said

    def _await_ready(self, command: str, said: Path, process: Path) -> None:
        """Wait until a job says that it is ready. If it ends or hangs instead, fail with its output and all logs."""

        def is_ready() -> bool:
            assert process.exists(), f"ended before it was ready: {command}"
            return re.search(r"^ready |Uvicorn running on", said.read_text(), re.M) is not None

        try:
            eventually(is_ready, command, within_s=DEADLINE_S)
        except AssertionError as error:
            for path in (said, *sorted(self._folder.glob("*.log"))):
                error.add_note(f"{path.name}:\n{path.read_text()[-3000:]}")
            raise

    def run(self, program: str) -> None:
        """Run a program, which must print what its comments say."""
        done = subprocess.run(
            [sys.executable, "-c", self.placed(program)],
            capture_output=True,
            text=True,
            check=False,
            timeout=DEADLINE_S,
            cwd=self._folder,
            env=self._environment,
        )
        assert done.returncode == 0, (program, done.stderr)
        assert done.stdout.splitlines() == _PRINTED.findall(program), program

    def follow(self, page: str, before: Mapping[str, Callable[[], object]]) -> dict[str, str]:
        """Do all that a page shows, and return what each command has printed.

        *before*: the beginning of a command -> what happens just before it; `SKIP`: the command is left out.
        """
        said = {}
        for text, is_program in examples(page):
            happens = [event for start, event in before.items() if text.startswith(start)]
            if is_program and (file := re.match(r"# (\w+\.py)\n", text)):
                self.type(f"cat > {file[1]} <<'END'\n{text}END")
            elif is_program:
                self.run(text)
            elif SKIP not in happens:
                for event in happens:
                    event()
                said[text] = self.type(text)
        return said
