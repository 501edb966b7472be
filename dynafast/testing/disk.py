"""The disk of a test node, which can be slowed. The node's process preloads ``preload/slow_disk.c`` for that.

That library is compiled with the package, and needs nothing of Python. So it also serves nodes on another Python.
"""

import os
import struct
import sysconfig
from pathlib import Path
from typing import NamedTuple

from dynafast.system.files import private

LIBRARY = Path(__file__).with_name("preload") / f"slow_disk{sysconfig.get_config_var('EXT_SUFFIX')}"
VARIABLE = "DYNAFAST_TEST_DISK"

# This is ``struct shared`` of the library. Its first two numbers are the delays.
_SHARED = struct.Struct("6q")
_DELAYS = struct.Struct("2q")


class DelayedReads(NamedTuple):
    """The reads that were delayed, those of the event loop among them, and the sum of the reads in flight at each."""

    total: int
    in_loop: int
    depths: int


class SlowDisk:
    """The delays of one node, in a new file at *path*."""

    def __init__(self, path: Path) -> None:
        self._path = path.absolute()
        path.parent.mkdir(parents=True, exist_ok=True)
        with open(path, "wb", opener=private) as file:
            file.write(bytes(_SHARED.size))

    def variables(self) -> dict[str, str]:
        """Return the environment variables that make a process obey the delays."""
        # LD_PRELOAD cannot hold a path with spaces, so it gets only the name.
        return {
            VARIABLE: str(self._path),
            "LD_PRELOAD": _appended("LD_PRELOAD", LIBRARY.name),
            "LD_LIBRARY_PATH": _appended("LD_LIBRARY_PATH", str(LIBRARY.parent)),
        }

    @property
    def is_attached(self) -> bool:
        """Whether the library has seen a sync, as it does when a node starts. One that cannot load it runs without."""
        return bool(_SHARED.unpack(self._path.read_bytes())[-1])

    def delay(self, sync_s: float, read_s: float) -> None:
        """Set the delays."""
        # Processes have mapped the file, so it must not be truncated.
        with self._path.open("r+b") as file:
            file.write(_DELAYS.pack(round(sync_s * 1e9), round(read_s * 1e9)))

    def reads(self) -> DelayedReads:
        """Return the counts so far."""
        return DelayedReads(*_SHARED.unpack(self._path.read_bytes())[2:5])


def _appended(variable: str, entry: str) -> str:
    return ":".join(filter(None, [os.environ.get(variable), entry]))
