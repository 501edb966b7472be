"""See ``_ext/request/messages.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.codec cimport Buffer
from dynafast._ext.data.record cimport Record, Version
from dynafast._ext.wire.connection cimport Connection


cdef enum:
    STORED_SYNCED = 1               # of STORED
    STORED_KEPT = 2                 # the write is kept as a hint


cdef Py_ssize_t DIRECT_MAX           # a response with more bytes of values may need several frames

cdef int put_live(Buffer out, Record record, uint64_t now, bint newest) except -1
cdef int put_context(Buffer out, Record record, bytes key, uint64_t seal, uint64_t now) except -1
cdef int put_written(
    Buffer out, Record record, const Version *version, bytes key, bint give, uint64_t seal, uint64_t now
) except -1
cdef int put_given(Buffer out, Record record, bint give, uint64_t now) except -1
cdef int put_store(
    Buffer out, uint64_t rid, bytes key, uint64_t target, int flags, uint64_t epoch, Record record
) except -1
cdef int put_replace(
    Buffer out, uint64_t rid, bytes key, uint64_t digest, int flags, uint64_t epoch, Record record
) except -1
cdef int send_fetch(Connection link, uint64_t rid, bytes key, uint64_t digest) except -1
