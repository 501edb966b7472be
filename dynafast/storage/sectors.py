"""Tells a bad sector from a read error that passes. Only the former makes its file corrupt.

Healing a file streams whole partitions again, which one failed read does not justify. So the bytes that RocksDB could
not read are tried again for a few seconds. That happens in a thread, since a failing disk is slow to give up.
"""

import errno
import os
import re
import threading
import time
from collections.abc import Callable
from pathlib import Path

ATTEMPTS = 3
PAUSE_S = 1.0  # before each

_FAILED_READ = re.compile(r"While pread offset (\d+) len (\d+): .*?(\d{6,}\.(?:sst|blob)):")
_MEDIUM_ERRORS = (errno.EIO, errno.ENODATA, errno.EBADMSG, errno.EILSEQ)


class BadSectors:
    """The files of *directory* that stay unreadable. Any thread may use it.

    ``found(name)`` is called for each such file, in another thread.
    """

    def __init__(self, directory: Path, found: Callable[[str], None]) -> None:
        self._directory = directory
        self._found = found
        self._files: set[str] = set()
        self._checking = threading.Lock()  # one check at a time; a lasting error in another file will come again

    def explain(self, error: Exception) -> bool:
        """Return whether *error* is a failed read of a file with a bad sector. If that is not known, find it out."""
        read = _FAILED_READ.search(str(error))
        if read is None:
            return False
        offset, size, name = read.groups()
        if name in self._files:
            return True
        if self._checking.acquire(blocking=False):
            threading.Thread(target=self._check, args=(name, int(offset), int(size)), daemon=True).start()
        return False

    def _check(self, name: str, offset: int, size: int) -> None:
        try:
            for _ in range(ATTEMPTS):
                time.sleep(PAUSE_S)
                if not _is_unreadable(self._directory / name, offset, size):
                    return
            self._files.add(name)
            self._found(name)
        finally:
            self._checking.release()


def _is_unreadable(path: Path, offset: int, size: int) -> bool:
    end = offset + size
    try:
        with path.open("rb", buffering=0) as file:
            while data := os.pread(file.fileno(), end - offset, offset):  # a read stops short before a bad sector
                offset += len(data)
    except OSError as error:
        return error.errno in _MEDIUM_ERRORS
    return False
