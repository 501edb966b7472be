"""What readers see of a write that has several copies.

The first attempt gets its time from the node that stores it, which may have been frozen for a minute. A retry has the
time of its sender on every node. So where a record has both, all copies count as written at the time of the retry.
"""

from libc.stdint cimport uint64_t

from dynafast._ext.bugs cimport injected
from dynafast._ext.data.record cimport Record, Version, write_name


cdef inline uint64_t shown_time(Record record, const Version *version) noexcept:
    """Return the time by which readers order a version of *record* among its siblings."""
    cdef const Version *retry
    if record.dot_count == 1:
        return version.time
    if injected("copies-keep-their-times"): return version.time
    retry = record.find(write_name(version.id), 1)
    return version.time if retry == NULL else retry.time
