# Part of table.pyx: what everything in the request path has in common: it waits, and gets events.

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t
from libc.string cimport memcpy

from dynafast._ext.codec cimport store_be


cdef class Operation:
    """Something that waits. The request table calls one of these methods for each event."""

    cdef int received(self, Peer who, int op, Cursor *body, Cursor *rest) except -1:
        """*who* has answered: *body* is the whole message, *rest* its fields after the id."""
        return 0

    cdef int gone(self, Peer who) except -1:
        """The link to *who* has ended: no answer will come."""
        return 0

    cdef int suspected(self, Peer who) except -1:
        """The failure detector suspects *who*, whose answer may still come."""
        return 0

    cdef int expired(self) except -1:
        """The deadline has passed, or a time that was given to `Pending.remind`."""
        return 0

    cdef int covered(self) except -1:
        """The sync that this waited for has ended."""
        return 0

    cdef int accepted(self) except -1:
        """The store has accepted the staged write."""
        return 0

    cdef int rejected(self, object error) except -1:
        """Answer that the store refused the write. All writes staged together have been undone before."""
        return 0

    cdef int arrived(self, object error) except -1:
        """The record that this waits for has been read and is in memory, or reading it failed with *error*."""
        return 0


cdef bytes object_key_of(uint64_t position, bytes key):
    """Return ``position (8 bytes, big-endian) + key``, as `dynafast.storage.interface.object_key` does."""
    cdef Py_ssize_t size = PyBytes_GET_SIZE(key)
    cdef bytes result = PyBytes_FromStringAndSize(NULL, 8 + size)
    cdef uint8_t *to = <uint8_t *>PyBytes_AS_STRING(result)
    store_be(to, position, 8)
    memcpy(to + 8, PyBytes_AS_STRING(key), size)
    return result
