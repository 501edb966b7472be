"""Tells an empty mount point from a new directory, so that no data lands on the disk beneath a volume that is away.

A directory is a mount point if ``/etc/fstab`` says so, or if an earlier run of this user has found a volume there.
"""

import errno
import os
import re
from contextlib import suppress
from pathlib import Path

from dynafast.system.files import private

CONFIGURED = Path("/etc/fstab")
MOUNTED = Path("/proc/self/mounts")


def check_mounted(directory: Path) -> None:
    """Raise OSError if *directory* belongs on a volume that is not mounted."""
    unmounted = _ancestry(directory) - _mounted_above(directory)
    for table in (CONFIGURED, _seen_table()):
        for point in sorted(unmounted & _resolved_points(table)):
            message = f"no volume is mounted at {point}. Mount it, or if there is to be none, take it out of {table}"
            raise OSError(errno.ENODEV, message)


def remember_mounts(directory: Path) -> None:
    """Note the volumes that *directory* is on, if the user has a home to keep that in."""
    table = _seen_table()
    for point in sorted(_mounted_above(directory) - _mount_points(table)):
        escaped = re.sub(rb"[\s\\]", lambda found: b"\\%03o" % ord(found[0]), os.fsencode(point))
        with suppress(OSError):
            if table.is_absolute():
                table.parent.mkdir(0o700, parents=True, exist_ok=True)
                with open(table, "ab", opener=private) as file:
                    file.write(b"volume %s\n" % escaped)


def _seen_table() -> Path:
    return Path(os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state"), "dynafast", "mounts")


def _ancestry(directory: Path) -> set[Path]:
    """Return a directory and all above it, except the root."""
    real = Path(os.path.realpath(directory))
    return {real, *real.parents} - {Path("/")}


def _mounted_above(directory: Path) -> set[Path]:
    # `ismount` does not see a bind mount within one file system, and only Linux has the table.
    listed = _mount_points(MOUNTED)
    return {path for path in _ancestry(directory) if path in listed or os.path.ismount(path)}


def _resolved_points(table: Path) -> set[Path]:
    """Return the mount points of a table with their links resolved, as mount(8) resolves them."""
    # A point that the kernel lists has no link, and a look at it would hang if its file server is away.
    mounted = _mount_points(MOUNTED)
    points = {point for point in _mount_points(table) if point.is_absolute()}
    return {point if point in mounted else Path(os.path.realpath(point)) for point in points}


def _mount_points(table: Path) -> set[Path]:
    """Return the second column of a file in the format of fstab(5); nothing if it cannot be read."""
    try:
        rows = [line.split() for line in table.read_bytes().splitlines()]
    except OSError:
        return set()
    fields = [row[1] for row in rows if len(row) > 1 and not row[0].startswith(b"#")]
    names = [re.sub(rb"\\([0-3][0-7]{2})", lambda found: bytes([int(found[1], 8)]), field) for field in fields]
    return {Path(os.fsdecode(name)) for name in names}
