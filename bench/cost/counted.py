"""The command ``dynafast`` with a counter of Python calls: `bench.cost.account` runs its nodes with this program.

SIGUSR1 starts the count in the thread of the event loop. SIGUSR2 ends it, and writes it into the cluster's directory.
"""

import cProfile
import os
import signal
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from dynafast.cli.main import main
from dynafast.errors import DynafastError

WAIT_S = 30.0

_profile = cProfile.Profile(builtins=False, subcalls=False)


@contextmanager
def python_calls(pids: Sequence[int], directory: Path) -> Iterator[list[int]]:
    """Count during a ``with`` statement. The list that it yields has each node's count afterwards."""
    counts: list[int] = []
    for pid in pids:
        os.kill(pid, signal.SIGUSR1)
    yield counts
    deadline = time.monotonic() + WAIT_S
    for pid in pids:
        os.kill(pid, signal.SIGUSR2)
    for path in (directory / f"{pid}.calls" for pid in pids):
        while not (path.exists() and (text := path.read_text())):
            if time.monotonic() > deadline:
                raise DynafastError(f"a node did not write {path} within {WAIT_S:.0f} s")
            time.sleep(0.01)
        counts.append(int(text))
        path.unlink()


def _report(*_: object) -> None:
    _profile.disable()
    count = sum(entry.callcount for entry in _profile.getstats())
    _profile.clear()
    data = Path(sys.argv[sys.argv.index("--data") + 1])
    (data.parents[1] / f"{os.getpid()}.calls").write_text(str(count))


if __name__ == "__main__":
    signal.signal(signal.SIGUSR1, lambda *_: _profile.enable())
    signal.signal(signal.SIGUSR2, _report)
    sys.exit(main())
