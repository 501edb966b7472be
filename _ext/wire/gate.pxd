"""See ``_ext/wire/gate.pyx``."""

from libc.stdint cimport int64_t, uint8_t, uint64_t

cimport cython

from dynafast._ext.data.change cimport Change
from dynafast._ext.wire.connection cimport Connection, Handler, Options


cdef enum:
    COUNTED_SIZE = 1024             # a smaller value that is read counts as a read, but not as bytes
    COUNTED_MAX = 4096


@cython.final
cdef class Gate:
    cdef Handler handler
    cdef object root                # of the trie of patterns
    cdef readonly dict rules        # pattern -> `PrefixRule`
    cdef public dict full           # tenant -> the bound on stored bytes that it has exceeded
    cdef public double report_ns    # a tenant's use is reported once it is worth so much time at the rate
    cdef list unreported            # the tenants whose use is
    cdef Py_ssize_t tracked         # tenants of wildcards
    cdef int64_t window_ns          # when the present window of `sweep` began
    cdef uint64_t[COUNTED_MAX] counted  # the hashes of the ids of recent writes, each at the place of its last bits
    cdef object admit(self, bytes key, int64_t reads, int64_t writes, int64_t size)
    cdef object admit_get(self, Connection conn, bytes key)
    cdef object admit_put(
        self, Connection conn, bytes key, object value, const uint8_t *write_id, const Options *options
    )
    cdef object admit_change(self, Connection conn, bytes key, Change change)
    cdef object admit_range(self, Connection conn, bytes key, dict options)
    cpdef charge(self, bytes key, int64_t reads, int64_t writes, int64_t size)


cdef int charge_response(Connection conn, bytes key, int64_t reads, int64_t size) except -1
