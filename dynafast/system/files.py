"""The one way to create a file that holds data."""

import os
import stat
from contextlib import suppress
from pathlib import Path

PRIVATE_FILE = 0o600


def private(path: str | Path, flags: int) -> int:
    """Open a file to write it, as the opener of `open`. If it is new or empty, only its owner may read it."""
    descriptor = os.open(path, flags, PRIVATE_FILE)
    # A script may have created the file first. Some file systems have no modes.
    with suppress(OSError):
        found = os.fstat(descriptor)
        if stat.S_ISREG(found.st_mode) and found.st_size == 0:
            os.fchmod(descriptor, PRIVATE_FILE)
    return descriptor
