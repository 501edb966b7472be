# Part of record.pyx: when values expire, and what is left of them. All times are HLC timestamps.
#
# An expired value still hides the writes that it has replaced, and another node may have one of those. So its version
# stays until all members agree, as a tombstone does. Only its bytes go before that, which leaves a *marker*.


cdef inline bint _is_live(const Version *version, uint64_t now) noexcept:
    """Whether a version has a value that has not expired by *now*."""
    return version.size >= 0 and (version.expiry == 0 or version.expiry > now)


cdef Record without_expired_values(Record record, uint64_t now):
    """Return a record with markers for the values that have expired by *now*. Dots, ranks and digest stay."""
    cdef Record result = _copy(record)
    cdef Version *dot
    cdef Py_ssize_t i
    for i in range(result.dot_count):
        dot = &result.dots[i]
        if not _is_live(dot, now):
            Py_XDECREF(dot.owner)
            dot.value, dot.size, dot.owner = NULL, -1, NULL
    return result


cdef uint64_t expired_at(Record record) noexcept:
    """Return the latest expiry of a record's markers; 0 if it has none."""
    cdef uint64_t latest = 0
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        if is_marker(&record.dots[i]):
            latest = max(latest, record.dots[i].expiry)
    return latest


cdef uint64_t gc_due(Record record) noexcept:
    """Return when the sweep or GC next has something to do with this record, or NEVER."""
    if record.entry_count > CONTEXT_MAX:
        return 0
    return record.expiry() if record.entry_count else UINT64_MAX
