"""The clock of `dynafast.system.monotonic`, compiled: clients read it several times per key."""

from posix.time cimport clock_gettime, timespec

cdef extern from *:
    """
    #ifndef CLOCK_BOOTTIME
    #define CLOCK_BOOTTIME CLOCK_MONOTONIC
    #endif
    """
    int CLOCK_BOOTTIME

__all__ = ["monotonic_s"]


def monotonic_s():
    """Return monotonic seconds, which keep counting while the machine is suspended."""
    cdef timespec now
    clock_gettime(CLOCK_BOOTTIME, &now)
    return now.tv_sec + now.tv_nsec * 1e-9
