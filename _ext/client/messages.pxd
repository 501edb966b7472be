"""Requests of a client and the responses to them, at the level of C. See ``_ext/client/messages.pyx``."""

from libc.stdint cimport uint8_t, uint64_t

from dynafast._ext.codec cimport Buffer, Cursor

cdef enum:                          # operations, as in `dynafast.protocol.Op`
    PING = 1
    GET = 2
    PUT = 3
    CHANGE = 7
    OK = 8
    FOUND = 9
    WRITTEN = 10
    ERROR = 11
    PART = 12


cdef enum:
    ID_SIZE = 16                    # of a write id
    RECEIPT_SIZE = 6                # numbers in a receipt


cdef class Request:
    cdef readonly int op
    cdef readonly tuple fields
    cdef readonly dict options
    cdef readonly bint timed
    cdef public bint repeat
    cdef public bint settles
    cdef public uint64_t first_sent
    cdef public uint64_t rank
    cdef public Request preferred
    cdef type result
    cdef object resolver
    cdef bint once(self) noexcept
    cdef int encode(self, Buffer out, uint64_t number, uint64_t left_ms, uint64_t time) except -1


cdef class Response:
    cdef public bint degraded


cdef class Done(Response):
    cdef readonly object result


cdef class Receipted(Response):
    cdef readonly bytes context     # or None
    cdef uint64_t[RECEIPT_SIZE] receipt_numbers
    cdef uint64_t told              # hybrid time of the node

    cdef bint is_forwarded(self) noexcept
    cdef bint is_sloppy(self) noexcept
    cdef int set_receipt(self, fields) except -1


cdef struct Version:
    uint64_t actor
    uint64_t counter
    uint64_t time
    uint64_t end
    const uint8_t *write_id
    const uint8_t *value
    Py_ssize_t size


cdef class Found(Receipted):
    cdef readonly Py_ssize_t _count
    cdef readonly object resolver
    cdef readonly bytes _sole       # the value, if there is exactly one
    cdef tuple rows                 # of all versions; None: the only one is in `_sole` and in the next three fields
    cdef uint64_t[3] dot_and_time
    cdef uint64_t end
    cdef uint8_t[ID_SIZE] write_id


cdef class Written(Receipted):
    cdef readonly uint64_t live
    cdef uint64_t[3] dot_and_time


cpdef list hello(bytes cluster, str token)
cpdef tuple read_hello(list item)
cdef Receipted read_receipted(Cursor *c, uint64_t op, uint64_t fields, Request request)
cdef object read_decoded(list item, Request request)
