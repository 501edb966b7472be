"""A put, delete or touch as it has arrived. It may wait, ask other nodes or be relayed before a `Put` stores it."""

from cpython.bytes cimport PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcpy

cimport cython

from dynafast._ext.wire.connection cimport Connection, Options


@cython.final
@cython.freelist(256)
cdef class WriteRequest:
    """The fields of a request, and what it keeps when it starts again at `RequestTable.begin_put`."""


cdef WriteRequest new_write(
    Connection conn, uint64_t id, bytes key, bytes value, bytes context, const uint8_t *write_id, const Options *options
):
    cdef WriteRequest write = WriteRequest.__new__(WriteRequest)
    write.conn = conn
    write.id = id
    write.key = key
    write.value = value
    write.context = context
    write.options = options[0]
    memcpy(write.write_id, write_id, sizeof(write.write_id))
    return write


cdef Py_ssize_t size_of(WriteRequest write) noexcept:
    """Return the bytes of key, value and context."""
    cdef Py_ssize_t size = PyBytes_GET_SIZE(write.key)
    if write.value is not None:
        size += PyBytes_GET_SIZE(write.value)
    if write.context is not None:
        size += PyBytes_GET_SIZE(write.context)
    return size
