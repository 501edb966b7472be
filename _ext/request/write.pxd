"""See ``_ext/request/write.pyx``."""

from libc.stdint cimport int64_t, uint8_t, uint64_t

cimport cython

from dynafast._ext.data.record cimport Record
from dynafast._ext.wire.connection cimport Connection, Options


@cython.final
cdef class WriteRequest:
    cdef Connection conn
    cdef uint64_t id                # of the request on `conn`
    cdef bytes key
    cdef uint64_t position
    cdef Py_ssize_t partition
    cdef bytes value                # None: a delete
    cdef bytes context              # as the client gave it
    cdef uint8_t[16] write_id
    cdef Options options
    cdef int64_t patient_until_ns   # of an update: until then, only the key's home may decide on it
    cdef bint stays                 # no other node has taken it, so this one coordinates it
    cdef Record found               # what replicas had when an `Inquiry` asked them; None: none has
    cdef bint found_by_quorum
    cdef uint64_t least_epoch       # the GC epoch that has outdated its last `Inquiry`; 0: none has


cdef WriteRequest new_write(
    Connection conn, uint64_t id, bytes key, bytes value, bytes context, const uint8_t *write_id, const Options *options
)
cdef Py_ssize_t size_of(WriteRequest write) noexcept
