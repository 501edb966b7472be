"""Runs ``dynafast dev`` as a process, always on free ports."""

import os
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.cluster.load import eventually


class Running:
    """A process of ``dynafast dev`` that is ready. *rows* has the first word behind each name that it has printed."""

    def __init__(self, process):
        self.process = process
        self.said = ""
        while not (line := process.stdout.readline()).startswith("ready "):
            assert line, process.stderr.read()
            self.said += line
        self.rows = dict(line.split()[:2] for line in self.said.partition("\n\n")[0].splitlines())
        self.at = self.said.partition("export DYNAFAST_AT=")[2].split()[0]

    def children(self):
        pid = self.process.pid
        return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]

    def end(self, number, *, to_all=False):
        """Send a signal, and return the exit status once all children are gone."""
        children = self.children()
        self.process.send_signal(number)
        for child in children * to_all:
            with suppress(ProcessLookupError):
                os.kill(child, number)
        status = self.process.wait(60)
        eventually(lambda: not any(map(is_running, children)), "the children have ended")
        return status


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except OSError:
        return False


@contextmanager
def dev(*options):
    with subprocess.Popen(
        [sys.executable, "-m", "dynafast", "dev", "--free-ports", *options],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield Running(process)
        finally:
            process.kill()
