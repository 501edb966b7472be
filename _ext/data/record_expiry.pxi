# Part of record.pyx: when values expire, and when their records may be deleted. All times are HLC timestamps.

from dynafast._ext.clock cimport ms_to_time

cdef enum:
    SWEEP_BITS = 12                 # expired records are swept every 2**12 ms


cdef inline bint _is_live(const Version *version, uint64_t now) noexcept:
    """Whether a version has a value that has not expired by *now*."""
    return version.size >= 0 and (version.expiry == 0 or version.expiry > now)


cdef uint64_t last_of(const Version *version) noexcept:
    """Return when a write is over: it is invisible, no retry of it can take effect, and new writes rank above it.

    That is NEVER for a value without TTL. The coordinator refuses later retries (`DotIssuer.is_late`).
    """
    if version.size < 0:
        return max(version.time + ms_to_time(RETRY_MS), _outranked_at(version))
    if version.expiry == 0:
        return UINT64_MAX
    return max(version.expiry, version.time + ms_to_time(RETRY_EXPIRING_MS), _outranked_at(version))


cdef inline uint64_t _outranked_at(const Version *version) noexcept:
    """Return from when on new writes rank above a version without knowing it; 0 if its rank is not ahead of its time.

    Until then a replica must keep the version, so that a new write learns of it and takes a higher rank. Otherwise a
    copy on another replica, or its floor in a client's context, would later drop that write.
    """
    if version.rank <= version.time:
        return 0
    return min(version.rank, _MARK_MAX) + ms_to_time(RETRY_EXPIRING_MS)


cdef Record without_expired_values(Record record, uint64_t now):
    """Return a record whose values that have expired by *now* are tombstones. Dots, ranks and digest stay."""
    cdef Record marker = record.merged(record)
    cdef Version *dot
    cdef Py_ssize_t i
    for i in range(marker.dot_count):
        dot = &marker.dots[i]
        if not _is_live(dot, now):
            Py_XDECREF(dot.owner)
            dot.value, dot.size, dot.owner = NULL, -1, NULL
    return marker


cdef uint64_t gone_at(uint64_t last) noexcept:
    """Return when nodes sweep a record that is over at *last*: in batches, at the same timestamps everywhere.

    If each node chose its own time, anti-entropy would keep finding the replicas different.
    """
    return last | (ms_to_time(1 << SWEEP_BITS) - 1)


cdef uint64_t gc_due(Record record) noexcept:
    """Return when GC may next collect or prune this record, or NEVER.

    A record that is over soon is left to the sweep, which needs no agreement.
    """
    cdef uint64_t expiry = record.expiry()
    if record.entry_count > CONTEXT_MAX:
        return 0
    if record.entry_count == 0 or expiry == UINT64_MAX:
        return UINT64_MAX
    return gone_at(record.last) if record.last < expiry + ms_to_time(SOON_MS) else expiry
