"""Identifies the running kernel, which all containers of one machine share."""

import hashlib
from pathlib import Path

BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


def kernel_id() -> bytes:
    """Return 8 bytes that last until this machine boots again. They are empty if the system does not tell."""
    try:
        boot_id = BOOT_ID.read_bytes().strip()
    except OSError:
        return b""
    # A sandbox may mask the file, which then is equally empty on all machines.
    if not boot_id:
        return b""
    return hashlib.blake2b(boot_id, digest_size=8).digest()
