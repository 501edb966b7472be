"""The outcomes of a busy atomic key's changes, which its leader keeps in memory.

A state lists its last 64 changes, by which a retry is recognised. On a busy key, those cover a few milliseconds. That
is less than a request needs to come from another zone. So the leader copies the list of each chosen state into a log,
which covers five seconds. It is not stored. Without it, a change is `late` or `uncertain`, but never applied twice.
"""

from cpython.bytearray cimport PyByteArray_AS_STRING, PyByteArray_GET_SIZE, PyByteArray_Resize
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport INT64_MAX, int64_t, uint8_t, uint64_t

cimport cython

from dynafast._ext.clock cimport ms_to_time
from dynafast._ext.codec cimport load_be
from dynafast._ext.data.atomic cimport CHANGE_SIZE, KEPT_MS, ChangeOutcome, Register, listed_outcome
from dynafast._ext.data.change cimport Change
from dynafast._ext.probes cimport reached

cdef enum:
    LOGGED_MAX = 65536              # 2 MB


cdef struct Logged:
    uint64_t name                   # these three are as in `Register.changes`
    uint64_t time
    int64_t result
    uint64_t latest                 # the highest timestamp of this entry and all before it


cdef inline Logged _listed(Register register, Py_ssize_t index) noexcept:
    cdef const uint8_t *at = <const uint8_t *>PyBytes_AS_STRING(register.listed) + index * CHANGE_SIZE
    cdef uint64_t time = load_be(at + 8, 8)
    return Logged(load_be(at, 8), time, <int64_t>load_be(at + 16, 8), time & <uint64_t>INT64_MAX)


cdef inline Py_ssize_t _count_listed(Register register) noexcept:
    return PyBytes_GET_SIZE(register.listed) // CHANGE_SIZE


cdef inline Logged *_entries(OutcomeLog log) noexcept:
    return <Logged *>PyByteArray_AS_STRING(log.entries)


cdef inline Py_ssize_t _count(OutcomeLog log) noexcept:
    return PyByteArray_GET_SIZE(log.entries) // <Py_ssize_t>sizeof(Logged)


cdef Py_ssize_t count_recent(Register register, uint64_t now) noexcept:
    """Return how many of a state's listed changes may still be retried at the timestamp *now*."""
    cdef Py_ssize_t old = 0, count = _count_listed(register)
    while old < count and _listed(register, old).latest + ms_to_time(KEPT_MS) < now:
        old += 1
    return count - old


cdef Py_ssize_t count_unlogged(Register register, OutcomeLog log) noexcept:
    """Return how many of a state's listed changes follow the last one in *log*, which may be None."""
    cdef Py_ssize_t i, count = _count_listed(register)
    cdef Logged last, listed
    if log is not None and _count(log):
        last = _entries(log)[_count(log) - 1]
        for i in range(count):
            listed = _listed(register, count - 1 - i)
            if listed.name == last.name and listed.time == last.time:
                return i
    return count


cdef inline bint _has_gap(Register chosen, Py_ssize_t unlogged) noexcept:
    """Whether a state's list does not reach back to the log, because another leader has made many changes."""
    return unlogged == _count_listed(chosen)


cdef int _trim(OutcomeLog log) except -1:
    """Drop the entries that no retry needs any more, and those above the limit."""
    cdef Py_ssize_t old = max(0, _count(log) - LOGGED_MAX)
    while old < _count(log) - 1 and _entries(log)[old].latest + ms_to_time(KEPT_MS) < log.until:
        old += 1
    if old:
        log.since = max(log.since, _entries(log)[old - 1].latest)
        del log.entries[:old * sizeof(Logged)]
    return 0


@cython.final
cdef class OutcomeLog:
    """The recent changes of one key."""

    def __cinit__(self):
        self.entries = bytearray()

    cdef int extend(self, Register chosen, int64_t now_ns) except -1:
        """Add the changes of a state that a majority has accepted."""
        cdef Py_ssize_t i, count = _count(self), unlogged = count_unlogged(chosen, self)
        cdef uint64_t latest = _entries(self)[count - 1].latest if count else 0
        cdef Logged entry
        if _has_gap(chosen, unlogged):
            if count:
                reached("outcome-log-has-gap")
            self.since = max(self.since, chosen.forgotten)
        PyByteArray_Resize(self.entries, (count + unlogged) * sizeof(Logged))
        for i in range(unlogged):
            entry = _listed(chosen, _count_listed(chosen) - unlogged + i)
            entry.latest = latest = max(latest, entry.latest)
            _entries(self)[count + i] = entry
        self.until, self.extended_ns = chosen.version, now_ns
        return _trim(self)

    cdef ChangeOutcome recall(self, Change change, Register register):
        """Return the outcome of a change that was applied before; else None. *register* is the key's present state.

        If the log proves that the change was not applied, the change counts as sent just before the log's end. From
        there on, the state's own list can tell, also at another leader.
        """
        cdef Logged *entries = _entries(self)
        cdef Py_ssize_t i = _count(self) - 1
        while i >= 0 and entries[i].latest > change.sent:   # a change is listed with a time after it was sent
            if entries[i].name == change.name:
                reached("outcome-log-has-retry")
                return listed_outcome(register, change, entries[i].time, entries[i].result)
            i -= 1
        if self.since <= change.sent < self.until:
            reached("outcome-log-proves-new")
            change.sent = self.until - 1
        return None
