# Part of connection.pyx: lets small messages pass large ones on a connection between two nodes.
#
# A value of 8 MB occupies a link of 1 Gbit/s for 64 ms. So a large message waits in the `BulkLane`, and leaves in PART
# frames, one each time that the socket has taken all other output. The small messages of gets, puts and atomic changes
# go straight into the output. They need no order, since replicas merge and ballots are numbered.
#
# All other requests and responses queue in the lane behind what is there. So a heartbeat or a step of GC still arrives
# after everything that was sent before it.

from collections import deque

cimport cython

from dynafast._ext.codec cimport CBOR_FALSE, CBOR_TRUE, put_byte, put_bytes


@cython.final
cdef class BulkLane:
    """Messages that wait for their turn on one connection."""

    def __cinit__(self):
        self.messages = deque()

    cdef int add(self, uint64_t id, const uint8_t *item, Py_ssize_t size) except -1:
        self.messages.append((id, _copy(item, size)))
        self.size += size
        return 0

    cdef int emit(self, Buffer out, Py_ssize_t part_size) except -1:
        """Append the next part to *out*, or the next message if that is no larger."""
        cdef uint64_t id
        cdef bytes item
        id, item = self.messages[0]
        cdef const uint8_t *at = <const uint8_t *>PyBytes_AS_STRING(item) + self.sent
        cdef Py_ssize_t size = min(part_size, PyBytes_GET_SIZE(item) - self.sent)
        cdef bint is_last = self.sent + size == PyBytes_GET_SIZE(item)
        cdef Py_ssize_t start = open_frame(out)
        if is_last and not self.sent:
            put_raw(out, at, size)
        else:
            put_head(out, ARRAY, 4)
            put_uint(out, PART)
            put_uint(out, id)
            put_byte(out, CBOR_TRUE if is_last else CBOR_FALSE)
            put_bytes(out, at, size)
        close_frame(out, start)
        self.size -= size
        self.sent = 0 if is_last else self.sent + size
        if is_last:
            self.messages.popleft()
        return 0
