"""Tells a bad sector from a read error that passes, and from an outage of the disk. Only the first corrupts a file.

Healing a file deletes whole partitions, so it needs good evidence. A sector is *bad* while it cannot be read although
other data on the disk can. That must be so for a few seconds, and the verdict lasts only as long as it stays so. A
thread repeats the reads, since a failing disk is slow to give up.
"""

import ctypes
import errno
import mmap
import os
import re
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from dynafast.system.threads import try_thread

ATTEMPTS = 3
PAUSE_S = 1.0  # before each, and between later checks of the verdict
SAMPLES_MAX = 8  # if so many other pages cannot be read either, the disk is away

_PAGE = 4096
_FAILED_READ = re.compile(r"While pread offset (\d+) len (\d+): .*?(\d{6,}\.(?:sst|blob)):")
_MEDIUM_ERRORS = (errno.EIO, errno.ENODATA, errno.EBADMSG, errno.EILSEQ)


class _Read(NamedTuple):
    path: Path
    offset: int
    size: int


class BadSectors:
    """The files of *directory* that have a bad sector. Any thread may use it.

    ``found(name)`` is called for each such file, and ``cleared(name)`` if that verdict ends. Any thread may call them.
    """

    def __init__(self, directory: Path, found: Callable[[str], None], cleared: Callable[[str], None]) -> None:
        self._directory = directory
        self._found, self._cleared = found, cleared
        self._bad: dict[str, _Read] = {}  # by file name
        self._checking = threading.Lock()  # one new file at a time; a lasting error in another file will come again
        self._closed = threading.Event()

    def explain(self, error: Exception) -> bool:
        """Return whether *error* is a failed read of a file with a bad sector. If that is not known, find it out."""
        failed = _FAILED_READ.search(str(error))
        if failed is None:
            return False
        offset, size, name = failed.groups()
        read = _Read(self._directory / name, int(offset), int(size))
        if name in self._bad:
            return _disk_responds(read)
        if self._checking.acquire(blocking=False) and try_thread(partial(self._watch, read), "sector") is None:
            # The next failed read tries again.
            self._checking.release()
        return False

    def recheck(self) -> None:
        """Check each verdict now. This waits for the disk."""
        for read in list(self._bad.values()):
            self._recheck(read)

    def close(self) -> None:
        """End the threads."""
        self._closed.set()

    def _watch(self, read: _Read) -> None:
        name = read.path.name
        try:
            for _ in range(ATTEMPTS):
                if self._closed.wait(PAUSE_S) or not _is_bad(read):
                    return
            self._bad[name] = read
            self._found(name)
        finally:
            self._checking.release()
        while not self._closed.wait(PAUSE_S) and self._bad.get(name) is read:
            self._recheck(read)

    def _recheck(self, read: _Read) -> None:
        if not _is_bad(read):
            self._cleared(read.path.name)
            self._bad.pop(read.path.name, None)


def _is_bad(read: _Read) -> bool:
    """Return whether a read fails although its disk works.

    The disk must respond before and after the failure. Otherwise an outage may have just ended, or just begun.
    """
    return _disk_responds(read) and _fails(read) and _disk_responds(read)


def _fails(read: _Read) -> bool:
    offset, end = read.offset, read.offset + read.size
    try:
        with read.path.open("rb", buffering=0) as file:
            while data := os.pread(file.fileno(), end - offset, offset):  # a read stops short before a bad sector
                offset += len(data)
    except OSError as error:
        return error.errno in _MEDIUM_ERRORS
    return False


def _disk_responds(failed: _Read) -> bool:
    """Whether the disk returns any other data than that of the *failed* read."""
    with suppress(OSError):  # the directory cannot be listed
        return any(_is_on_disk(path, offset) for path, offset in islice(_samples(failed), SAMPLES_MAX))
    return False


def _samples(failed: _Read) -> Iterator[tuple[Path, int]]:
    """Yield pages to try: the first and the last one of the same file, and then the first one of other SST files."""
    for offset in (0, (failed.path.stat().st_size - 1) // _PAGE * _PAGE):
        if not failed.offset - _PAGE < offset < failed.offset + failed.size:
            yield failed.path, offset
    yield from ((path, 0) for path in failed.path.parent.glob("*.sst") if path != failed.path)


def _is_on_disk(path: Path, offset: int) -> bool:
    """Whether a page can be read, if possible without the page cache, which also responds during an outage."""
    for flags in (os.O_RDONLY | getattr(os, "O_DIRECT", 0), os.O_RDONLY):
        try:
            return _read_page(path, offset, flags) > 0
        except OSError as error:
            if error.errno != errno.EINVAL:  # which means that the file system has no direct I/O
                break
    return False


def _read_page(path: Path, offset: int, flags: int) -> int:
    """Read with the same call as RocksDB. Direct I/O needs an aligned buffer, which `os.pread` does not have."""
    pread = ctypes.CDLL(None, use_errno=True).pread
    page = (ctypes.c_char * _PAGE).from_buffer(mmap.mmap(-1, _PAGE))
    descriptor = os.open(path, flags)
    try:
        count: int = pread(descriptor, page, ctypes.c_size_t(_PAGE), ctypes.c_int64(offset))
    finally:
        os.close(descriptor)
    if count < 0:
        raise OSError(ctypes.get_errno(), "pread failed")
    return count
