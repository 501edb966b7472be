# Part of table.pyx: the operations in flight, by request id, and their timers.
#
# Ids are chosen so that no two operations share a slot of the table: a lookup is one index and one comparison.

from heapq import heappop, heappush

from cpython.list cimport PyList_GET_ITEM
from cpython.object cimport PyObject

from dynafast._ext.codec cimport put_raw

cdef enum:
    SLOTS_FIRST = 64


def _rid(Operation request):
    return request.rid


cdef inline PyObject *_in_slot(Pending pending, uint64_t rid) noexcept:
    """Return the operation that has the slot of an id, or None, without a reference of its own."""
    return PyList_GET_ITEM(pending.slots, rid & pending.mask)


cdef class Pending:
    """A table of operations. It grows with them, and `PENDING_MAX` of the coordinator bounds those."""

    def __cinit__(self):
        self.slots = [None] * SLOTS_FIRST
        self.mask = SLOTS_FIRST - 1
        self.next_rid = 1
        self.wheel, self.buckets = {}, []

    cdef uint64_t new_rid(self) noexcept:
        """Return an id that was never used, and whose slot is free."""
        while _in_slot(self, self.next_rid) != <PyObject *>None:
            self.next_rid += 1
        self.next_rid += 1
        return self.next_rid - 1

    cdef int add(self, Operation request) except -1:
        """Enter an operation under a new id. Responses and timers for an id that it had earlier are ignored."""
        self.remove(request)
        if 2 * <uint64_t>self.count > self.mask:
            self.grow()
        request.rid = self.new_rid()
        self.slots[request.rid & self.mask] = request
        self.count += 1
        return 0

    cdef int grow(self) except -1:
        """Double the table. Ids that differ in their low bits still do with one more bit."""
        cdef Operation request
        cdef list requests = self.all()
        self.mask = 2 * self.mask + 1
        self.slots = [None] * <Py_ssize_t>(self.mask + 1)
        for request in requests:
            self.slots[request.rid & self.mask] = request
        return 0

    cdef Operation get(self, uint64_t rid):
        """Return the operation with this id, or None if it has ended."""
        cdef Operation request = <Operation>_in_slot(self, rid)
        if request is None or request.rid != rid:
            return None
        return request

    cdef bint has(self, Operation request) noexcept:
        return _in_slot(self, request.rid) == <PyObject *>request

    cdef int remove(self, Operation request) except -1:
        """End an operation, if it is in flight."""
        if _in_slot(self, request.rid) == <PyObject *>request:
            self.slots[request.rid & self.mask] = None
            self.count -= 1
        return 0

    cdef list all(self):
        """Return all operations, the oldest first."""
        return sorted([request for request in self.slots if request is not None], key=_rid)

    cdef int remind(self, Operation request, int64_t when_ns) except -1:
        """Call `expired` of a request at *when_ns*, to within BUCKET_NS, if it is still in flight then."""
        cdef int64_t bucket = when_ns // BUCKET_NS
        if self.last_rids is None or bucket != self.last_bucket:
            self.last_rids = self.wheel.get(bucket)
            self.last_bucket = bucket
            if self.last_rids is None:
                self.last_rids = self.wheel[bucket] = Buffer()
                heappush(self.buckets, bucket)
        return put_raw(self.last_rids, &request.rid, sizeof(uint64_t))

    cdef int expire(self, int64_t now_ns) except -1:
        """Call `Operation.expired` where a time given to `remind` has passed."""
        cdef int64_t bucket = now_ns // BUCKET_NS
        cdef Buffer rids
        cdef Operation request
        cdef Py_ssize_t i
        cdef list passed = []
        while self.buckets and <int64_t>self.buckets[0] <= bucket:
            passed.append(heappop(self.buckets))
        for due in passed:
            rids = self.wheel.pop(due)
            self.last_rids = None           # it may be the buffer that has just left the wheel
            for i in range(rids.size // <Py_ssize_t>sizeof(uint64_t)):
                request = self.get((<uint64_t *>rids.data)[i])
                if request is not None:
                    request.expired()
        return 0
