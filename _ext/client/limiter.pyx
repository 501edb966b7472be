"""Limits how many calls of one client are under way. The others wait in a queue. Both clients use this module.

A program may start 100,000 calls at once. If all of them were under way, most would time out only because others are
ahead of them. So the time of a call begins when it leaves the queue, and few enough calls are under way that a healthy
cluster answers all of them well within their time.

A call waits in the queue for as long as the cluster answers other calls. It fails once it has waited for the client's
timeout and no call has succeeded for as long. Without this rule, the queue of a dead cluster would take one timeout
after the other.

May not: touch a socket, a thread or a clock.
"""

from collections import OrderedDict

from dynafast.errors import NotReachedError

__all__ = ["CALLS_MAX_BYTES", "CALLS_MAX_COUNT", "Limiter", "Slot"]

CALLS_MAX_COUNT = 256  # enough for 5,000 calls a second, about the most of one process, if an answer takes 50 ms
CALLS_MAX_BYTES = 16 * 1024 * 1024  # the values of all puts under way; a larger value is under way alone


cdef class Slot:
    """The place of one call: in the queue, or among the calls under way.

    The clients have subclasses, which let the call sleep in the queue.

    Args:
        size: bytes of the values that the call writes.

    Attributes:
        waiting: the call is in the queue.
        failure: the error to raise if the call cannot begin any more.
    """

    def __cinit__(self, Py_ssize_t size=0):
        self.size = size


cdef class Limiter:
    """The calls under way and the queue of one client.

    Args:
        patience_s: seconds that a call waits in the queue while no call succeeds.
    """

    cdef double patience_s
    cdef Py_ssize_t count
    cdef Py_ssize_t size                # of their values
    cdef object queue                   # of slots, by arrival; a plain dict gets slow at finding its first
    cdef double succeeded_at

    def __init__(self, double patience_s):
        self.patience_s = patience_s
        self.queue = OrderedDict()
        self.succeeded_at = float("-inf")

    def enter(self, Slot slot not None, double now):
        """Let a new call in. It must wait while `Slot.waiting` is set."""
        slot.arrived_at = now
        if self.queue or not self.has_room(slot.size):
            slot.waiting = True
            self.queue[slot] = None
        else:
            self.resume(slot)

    cpdef resume(self, Slot slot):
        """Count a call as under way, whether there is room or not.

        A call gives up its place while it runs a function of the user, and takes it back by this method. That function
        may make calls of its own. If calls had to wait for room after their functions, they could wait for each other
        for ever.
        """
        self.count += 1
        self.size += slot.size

    def leave(self, Slot slot, double now, bint succeeded):
        """End a call that is under way or waits. Return the slots that leave the queue because of it."""
        cdef Slot first
        cdef list ready = []
        cdef double silent_s
        if slot.waiting:
            slot.waiting = False
            del self.queue[slot]
        elif slot.failure is None:
            self.count -= 1
            self.size -= slot.size
            if succeeded:
                self.succeeded_at = now
        while self.queue:
            first = next(iter(self.queue))
            silent_s = now - max(self.succeeded_at, first.arrived_at)
            if silent_s >= self.patience_s:
                first.failure = NotReachedError(f"not sent: no call of this client has succeeded for {silent_s:.1f} s")
            elif self.has_room(first.size):
                self.resume(first)
            else:
                break
            first.waiting = False
            del self.queue[first]
            ready.append(first)
        return ready

    cdef bint has_room(self, Py_ssize_t size) except -1:
        return not self.count or (self.count < CALLS_MAX_COUNT and self.size + size <= CALLS_MAX_BYTES)
