"""Counts the free inodes of a disk. Without one no file can be created, and the error is that of a full disk."""

import os
from pathlib import Path
from typing import NamedTuple

NEEDED = 16  # for the files that an opening or a flush creates
WARN_SHARE = 20  # a node warns when less than this part of the inodes is free,
WARN_MIN = 4 * NEEDED  # or fewer than so many
FILE_BYTES = 4096  # the least that a file with data takes

EXHAUSTED = "the disk has run out of inodes, although it has free bytes. Delete files of other programs: see df -i"
SCARCE = (
    "the disk is running out of inodes: without them, this node rejects writes. "
    "Delete files of other programs: see df -i"
)


class Inodes(NamedTuple):
    """The inodes of a file system, and its free bytes."""

    total: int
    free: int
    free_bytes: int

    @property
    def are_scarce(self) -> bool:
        """Whether an operator should free some."""
        return self._are_below(max(WARN_MIN, self.total // WARN_SHARE))

    @property
    def are_exhausted(self) -> bool:
        """Whether a store may be unable to create its files."""
        return self._are_below(NEEDED)

    def _are_below(self, count: int) -> bool:
        """XFS and ZFS make inodes from free space, and so run out of both at once. Then it is the bytes that lack."""
        return self.total > 0 and self.free < count and self.free * FILE_BYTES < self.free_bytes


def count_inodes(path: Path) -> Inodes:
    """Return the inodes of the disk of *path*. The total is 0 if it cannot be asked, or sets no limit, as on Btrfs."""
    try:
        disk = os.statvfs(path)
    except OSError:
        return Inodes(0, 0, 0)
    free_bytes = disk.f_bavail * disk.f_frsize
    # CephFS says "no limit" with a count of all ones, which Python returns as -1.
    if disk.f_files < 0 or disk.f_favail < 0:
        return Inodes(0, 0, free_bytes)
    return Inodes(disk.f_files, disk.f_favail, free_bytes)
