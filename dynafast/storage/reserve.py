"""Disk space that a store sets aside, so that a full disk is no dead end.

RocksDB must write before it can free anything: to open, it turns its WAL into SST files, and to erase data it rewrites
files. So the store keeps a file that holds space and no data. It lends all of it to each opening, and releases most of
it for a requested compaction. On a full disk, work that frees space borrows from it (`dynafast.storage.reclaiming`).

The length of the file is the size of the reserve. While the space is lent the file is sparse, so neither a crash nor a
series of restarts shrinks the reserve.
"""

import errno
import os
import shutil
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from dynafast.storage.budget import MIB
from dynafast.system.files import private

FILE = "RESERVE"
RESERVE_MIN = 8 * MIB  # enough to open a store that was stopped cleanly; the reserve grows in multiples of this
RESERVE_MAX = 2048 * MIB  # enough for the largest compaction, which merges level 0 into a level of 1 GiB
DISK_SHARE = 8  # the reserve takes at most this part of the disk
KEPT_SHARE = 4  # this part of the largest reserve is never released: it covers the memtables that an opening flushes
PLENTY = 4 * RESERVE_MAX  # with more free space than this, the reserve does not grow beyond `RESERVE_MIN`
STEP_MAX = 128 * MIB  # of one `grow`, for which requests wait
_PIECE_MIN = 64 * 1024


class Reserve:
    """The reserve of the store in *directory*. No method raises for a failure of the disk.

    Args:
        directory: the data directory, which the caller has locked.
        disk: the store's share of the disk's size in bytes; None if it is not known.

    Attributes:
        size: the bytes of the reserve.
        short: whether the disk is too full to give back all that was lent.
        borrowed: the bytes that `borrow` has freed, until `restore`.
    """

    def __init__(self, directory: Path, disk: int | None) -> None:
        self.size = 0
        self.short = False
        self.borrowed = 0
        self._directory, self._path = directory, directory / FILE
        self._max = RESERVE_MAX if disk is None else min(RESERVE_MAX, disk // DISK_SHARE)

    def free(self) -> int:
        """Return the free bytes of the disk, without the reserve."""
        try:
            return shutil.disk_usage(self._directory).free
        except OSError:
            return 0

    def lacking(self, stored: int) -> int:
        """Return about how much the reserve will `grow` if a disk with so many *stored* bytes fills up."""
        return max(0, min(stored, self._max) - self.size)

    def releasable(self) -> int:
        """Return the bytes that `release` would free."""
        return max(0, self.size - self._max // KEPT_SHARE)

    def lend(self) -> None:
        """Free the whole reserve, until `restore`."""
        with suppress(OSError):
            self.size = min(self._path.stat().st_size, self._max)
            os.truncate(self._path, 0)
            os.truncate(self._path, self.size)

    def borrowable(self) -> int:
        """Return the bytes that `borrow` would free. Some are left even after a `release`."""
        return max(self.releasable(), self.size // 2)

    def borrow(self) -> None:
        """Free a part of the reserve, which is `short` until `restore`."""
        with suppress(OSError):
            os.truncate(self._path, self.size - self.borrowable())
            self.borrowed, self.short = self.borrowable(), True
            os.truncate(self._path, self.size)

    def restore(self, *, leave: int = 0) -> None:
        """Take back as much of what was lent as the disk has. After `lend`, it can *leave* so many bytes free."""
        self.borrowed = 0
        end = min(self.size, max(0, self.free() - leave)) if leave else self.size
        self.short = self._allocate(0, end) < self.size

    def release(self) -> None:
        """Give up all but what an opening needs. `grow` takes it again once the disk has space to spare."""
        if self.releasable():
            with suppress(OSError):
                os.truncate(self._path, self._max // KEPT_SHARE)
                self.size = self._max // KEPT_SHARE
        self.restore()

    def grow(self, stored: Callable[[], int], needed: Callable[[], int] = lambda: 0) -> None:
        """Grow towards the *stored* bytes, but leave as much free as is reserved, besides the *needed* bytes."""
        if self.short:
            self.restore()
            return
        free = self.free()
        wanted = RESERVE_MIN
        if free <= PLENTY:
            wanted, free = (stored() // RESERVE_MIN + 2) * RESERVE_MIN, free - needed()
        for target in (min(wanted, self._max), min(wanted, self._max // KEPT_SHARE)):
            if self.size < target <= free - (target - self.size):
                self.size = self._allocate(self.size, min(target, self.size + STEP_MAX))
                return

    def _allocate(self, start: int, end: int) -> int:
        """Allocate the file from *start* towards *end*, and return the offset at which the disk ran out, or *end*."""
        if sys.platform != "linux" or start == end:
            return end
        try:
            with open(self._path, "ab", opener=private) as file:
                piece = end - start
                while start < end:
                    try:
                        os.posix_fallocate(file.fileno(), start, min(piece, end - start))
                        start += piece
                    except OSError as error:
                        if error.errno not in (errno.ENOSPC, errno.EDQUOT) or piece <= _PIECE_MIN:
                            raise
                        piece //= 2
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT):
                return start
        return end  # after any other error the store runs without a reserve
