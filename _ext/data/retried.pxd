"""What readers see of a write that has several copies.

The first attempt gets its time from the node that stores it, which may have been frozen for a minute. A retry has the
time of its sender on every node. So where a record has both, all copies count as written at the time of the retry.

A distant sender's time lags, and its rank has a lead that makes up for it (``_ext/request/stamps.pyx``). Readers add
that lead. The stored time must not have it, because clocks follow that.
"""

from libc.stdint cimport uint64_t

from dynafast._ext.clock cimport ms_to_time
from dynafast._ext.data.record cimport Record, Version, write_name


cdef enum:
    LEAD_MAX_MS = 500               # `STAMP_LEAD_MAX_MS`


cdef inline bint is_lead(uint64_t time, uint64_t rank) noexcept:
    """Whether the rank of a write is so little above its time that its client may have chosen it."""
    return time < rank <= time + ms_to_time(LEAD_MAX_MS)


cdef inline uint64_t shown_time(Record record, const Version *version) noexcept:
    """Return the time by which readers order a version of *record* among its siblings."""
    cdef const Version *retry
    if record.dot_count == 1 and version.rank <= version.time:
        return version.time
    retry = record.find(write_name(version.id), 1)
    if retry == NULL:
        return version.time
    return retry.rank if is_lead(retry.time, retry.rank) else retry.time
