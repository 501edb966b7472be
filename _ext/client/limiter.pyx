"""Limits how many calls of one client are in flight. The others wait in a queue. Both clients use this module.

A program may start 100,000 calls at once. If all of them were under way, most would time out only because others are
ahead of them. So the time of a call begins when it leaves the queue, and few enough calls are under way that a healthy
cluster answers all of them well within their time.

Reads and writes each have a *lane*, with its own queue and bounds, so that neither waits behind the other. The size of
a call chooses its lane. The renewal and the release of a lock are in no lane, and begin at once.

A call waits in its queue for as long as the cluster responds to other calls of that lane. It fails once it has waited
for the client's timeout and none of them has succeeded for as long. Without this rule, the queue of a dead cluster
would take one timeout after the other.

May not: touch a socket, a thread or a clock.
"""

cimport cython

from collections import OrderedDict

from dynafast.errors import NotReachedError

__all__ = ["CALLS_MAX_BYTES", "CALLS_MAX_COUNT", "URGENT", "Limiter", "Slot"]

CALLS_MAX_COUNT = 256  # enough for 5,000 calls a second, about the most of one process, if an answer takes 50 ms
CALLS_MAX_BYTES = 16 * 1024 * 1024  # the values of all puts under way; a larger value is under way alone
URGENT = -1  # the size of a call that never waits


cdef class Slot:
    """The place of one call: in the queue, or among the calls under way.

    The clients have subclasses, which let the call sleep in the queue.

    Args:
        size: bytes of the values that the call writes, and at least 1 for any write. 0: it only reads. Or `URGENT`.

    Attributes:
        waiting: the call is in the queue.
        failure: the error to raise if the call cannot begin any more.
    """

    def __cinit__(self, Py_ssize_t size=0):
        self.size = size


@cython.final
cdef class _Lane:
    """The calls in flight and the queue, of either reads or writes."""

    cdef str noun
    cdef Py_ssize_t count
    cdef Py_ssize_t size                # of their values
    cdef object queue                   # of slots, by arrival; a plain dict gets slow at finding its first
    cdef double succeeded_at

    def __cinit__(self, str noun not None):
        self.noun = noun
        self.queue = OrderedDict()
        self.succeeded_at = float("-inf")

    cdef bint has_room(self, Py_ssize_t size) except -1:
        return not self.count or (self.count < CALLS_MAX_COUNT and self.size + size <= CALLS_MAX_BYTES)

    cdef int admit(self, Slot slot) except -1:
        self.count += 1
        self.size += slot.size
        return 0

    cdef list advance(self, double now, double patience_s):
        """Return the slots that can leave the queue: to begin, or to fail."""
        cdef Slot first
        cdef list ready = []
        cdef double silent_s
        while self.queue:
            first = next(iter(self.queue))
            silent_s = now - max(self.succeeded_at, first.arrived_at)
            if silent_s >= patience_s:
                first.failure = NotReachedError(
                    f"not sent: no {self.noun} of this client has succeeded for {silent_s:.1f} s"
                )
            elif self.has_room(first.size):
                self.admit(first)
            else:
                break
            first.waiting = False
            del self.queue[first]
            ready.append(first)
        return ready


@cython.final
cdef class Limiter:
    """The calls in flight and the queues of one client.

    Args:
        patience_s: seconds that a call waits in a queue while no call of its lane succeeds.
    """

    cdef double patience_s
    cdef _Lane reads
    cdef _Lane writes

    def __cinit__(self, double patience_s):
        self.patience_s = patience_s
        self.reads = _Lane("read")
        self.writes = _Lane("write")

    def enter(self, Slot slot not None, double now):
        """Let a new call in. It must wait while `Slot.waiting` is set."""
        cdef _Lane lane = self.lane_of(slot)
        slot.arrived_at = now
        if lane is None:
            return
        if lane.queue or not lane.has_room(slot.size):
            slot.waiting = True
            lane.queue[slot] = None
        else:
            lane.admit(slot)

    def resume(self, Slot slot not None):
        """Count a call as under way, whether there is room or not.

        A call gives up its place while it runs a function of the user, and takes it back by this method. That function
        may make calls of its own. If calls had to wait for room after their functions, they could wait for each other
        for ever.
        """
        cdef _Lane lane = self.lane_of(slot)
        if lane is not None:
            lane.admit(slot)

    def leave(self, Slot slot not None, double now, bint succeeded):
        """End a call that is under way or waits. Return the slots that leave the queue because of it."""
        cdef _Lane lane = self.lane_of(slot)
        if lane is None:
            return []
        if slot.waiting:
            slot.waiting = False
            del lane.queue[slot]
        elif slot.failure is None:
            lane.count -= 1
            lane.size -= slot.size
            if succeeded:
                lane.succeeded_at = now
        return lane.advance(now, self.patience_s)

    cdef _Lane lane_of(self, Slot slot):
        if slot.size < 0:
            return None
        return self.writes if slot.size else self.reads
