"""See ``_ext/request/retry.pyx``."""

from libc.stdint cimport uint8_t, uint64_t

from dynafast._ext.data.record cimport Record
from dynafast._ext.request.table cimport Deferred, RequestTable
from dynafast._ext.wire.connection cimport Connection, Options


cdef int inquire(
    RequestTable table, Connection conn, uint64_t id, bytes key, uint64_t position, object value, bytes context,
    const uint8_t *write_id, const Options *options,
) except -1
cdef Deferred later_put(
    bytes key, object value, bytes context, const uint8_t *write_id, const Options *options, Record remote
)
