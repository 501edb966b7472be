# Part of connection.pyx: bounds the memory that connections and their requests use, by backpressure.
#
# Large values count against a limit per connection and one per node, from the moment a request has them in memory
# until they are sent. A request that does not fit is deferred, and starts again once it does; until then, nothing more
# is read from its connection. One request of each connection always fits, so no connection waits for others, however
# slowly those read.
#
# The same goes for large messages that have arrived in part. If together they exceed a limit, clients send the rest of
# theirs one at a time. Small requests of other clients are served meanwhile.
#
# A connection whose input must wait is `full`, and the input stays in its socket. In two cases the node reads ahead
# into the connection's *inbox*: to see how long requests wait for the `RequestBudget`, and for a Redis client that
# reads no reply before it has sent its whole pipeline.

from collections import deque

cimport cython

cdef enum:
    HELD_MAX = 16 * 1024 * 1024         # bytes of large values that one connection's requests hold, and of its output
    NODE_SOFT_MAX = 64 * 1024 * 1024    # the same for all connections; above it, each has one large response at a time
    NODE_HARD_MAX = 256 * 1024 * 1024   # above this, no large response is started
    PARTIAL_MAX = 64 * 1024 * 1024      # bytes of large messages that have arrived in part, on all connections
    INPUT_OVERHEAD = 128                # memory of a piece of input in an inbox, besides its bytes
    PART_BYTES = 64 * 1024              # of one part of a large message between nodes


cdef class MemoryBudget:
    """What all connections of a node hold."""

    def __cinit__(self):
        self.budget = RequestBudget()
        self.part_size = PART_BYTES
        self.inboxes = {}
        self.queue = []
        self.count(0)

    cdef void count(self, Py_ssize_t change) noexcept:
        """Add *change* to `held`."""
        self.held += change
        self.output_max = READ_BELOW if self.held <= NODE_SOFT_MAX else LARGE

    cdef int admit_queued(self) except -1:
        """Let queued clients send the rest of their large messages, as far as the budget allows.

        If slow senders use up the budget, one client at a time may still continue. But during a write stall all wait.
        """
        cdef MemoryAccount next
        while self.queue and (
            self.partial_bytes + self.paused_bytes <= PARTIAL_MAX or (self.receiving is None and not self.paused_bytes)
        ):
            next = self.queue.pop(0)
            next.queued = False
            next.touch()                    # the shell calls `resume`
            self.receiving = next
        return 0

    cdef int wake_inboxes(self) except -1:
        """Have the shell look at the connections that read ahead: others may have freed memory for them."""
        for conn in self.inboxes:
            (<MemoryAccount>conn).touch()
        return 0


cdef class MemoryAccount:
    """What one connection holds, and whether its input must wait because of that. The base of `Connection`."""

    cdef int touch(self) except -1:
        """Have the shell look at this connection: it has output, is closing, or may resume."""
        if not self.dirty:
            self.dirty = True
            self.handler.touched(<Connection>self)
        return 0

    def take(self):
        """Return the output so far, with at most one part of a large message. While `unsent` remains, call it again."""
        self.next_part()
        cdef bytes output = self.out.take()
        self.dirty = False
        self.count_output()
        return output

    cdef int next_part(self) except -1:
        """Move the next part of the `BulkLane`, if there is one, into the output."""
        if self.lane is not None:
            self.lane.emit(self.out, self.handler.part_size)
            if not self.lane.size:
                self.lane = None
        return 0

    cdef Py_ssize_t queued_bytes(self) noexcept:
        """Return how many bytes of output the shell has not taken."""
        return self.out.size if self.lane is None else self.out.size + self.lane.size

    cpdef void left(self, Py_ssize_t stuck) noexcept:
        """Record that *stuck* bytes of the output that the shell took are still waiting for the socket."""
        self.stuck = stuck
        self.count_output()

    cpdef bint may_read(self) noexcept:
        """Whether the shell may receive more.

        It always may from a link, which brings the responses to this node's requests. Otherwise two nodes that both
        have much to send would wait for each other.
        """
        if self.role_code == LINK or (not self.full and self.stuck + self.out.size <= self.handler.output_max):
            return True
        if self.input_ended or (self.inbox_bytes and self.handler.inbox_bytes >= INBOXES_MAX):
            return False
        return self.reads_ahead()

    cdef bint reads_ahead(self) noexcept:
        """Whether to read although the input cannot be handled now.

        A request that waits in the socket ages unseen, and is begun too late. So an inbox may grow to the memory that
        is still free for all of them. That is a half for a single connection, and leaves some for each further one.
        """
        cdef bint has_memory = self.inbox_bytes < INBOXES_MAX - self.handler.inbox_bytes
        return self.waits and has_memory and self.stuck + self.out.size <= self.handler.output_max

    cdef int keep(self, const uint8_t *data, Py_ssize_t size) except -1:
        """Add input to the inbox."""
        if self.inbox is None:
            self.inbox = deque()
        self.inbox.append((_copy(data, size), self.handler.now_ns))
        self.inbox_bytes += size + INPUT_OVERHEAD
        self.handler.inbox_bytes += size + INPUT_OVERHEAD
        self.handler.inboxes[self] = None
        return 0

    cdef bytes next_input(self):
        """Take the oldest input from the inbox."""
        cdef bytes data
        data, self.arrived_ns = self.inbox.popleft()
        self.inbox_bytes -= len(data) + INPUT_OVERHEAD
        self.handler.inbox_bytes -= len(data) + INPUT_OVERHEAD
        if not self.inbox_bytes:
            del self.handler.inboxes[self]
        return data

    @cython.final
    cdef bint crowded(self) noexcept:
        """Whether the rest of the input must wait."""
        if (
            self.out.size <= self.handler.output_max and self.held == 0 and self.deferred is None and not self.queued
            and self.lane is None
        ):
            return False                    # the usual case
        if self.role_code == LINK:
            return False
        return (
            self.queued_bytes() > self.handler.output_max or bool(self.deferred) or self.queued
            or self.held >= (HELD_MAX if self.handler.held <= NODE_SOFT_MAX else LARGE)
        )

    cdef void count_output(self) noexcept:
        """Charge the unsent output to the budget, except on links, whose output `Peer.reachable` bounds."""
        cdef Py_ssize_t unsent = self.stuck + self.queued_bytes() + self.ready_bytes
        if unsent != self.counted and self.role_code != LINK:
            self.handler.count(unsent - self.counted)
            self.counted = unsent

    cdef int count_input(self, Py_ssize_t size) except -1:
        """Charge the *size* bytes that have arrived of an incomplete message. The connection may then have to queue."""
        cdef MemoryBudget budget = self.handler
        if size < LARGE:
            size = 0
        budget.partial_bytes += size - self.partial_bytes
        self.partial_bytes = size
        if size == 0 and budget.receiving is self:
            budget.receiving = None
        if size == 0 and self.queued:
            self.queued = False
            budget.queue.remove(self)
        budget.admit_queued()
        if not size or self.role_code != CLIENT or self.queued:
            return 0
        if budget.partial_bytes + budget.paused_bytes > PARTIAL_MAX:
            if budget.receiving is None and budget.paused_bytes == 0:
                budget.receiving = self
            elif budget.receiving is not self:
                self.queued = self.full = True
                budget.queue.append(self)
        return 0

    cdef bint in_turn(self, uint64_t id) noexcept:
        """Whether the response to a request can be sent next: always, in a protocol whose responses have no order."""
        return True

    cdef bint can_hold(self, uint64_t id, Py_ssize_t size) noexcept:
        """Whether a request may take *size* bytes of values into memory, to respond with them."""
        cdef Py_ssize_t draining        # bytes that will be freed in any case, which wakes the deferred requests
        self.count_output()
        draining = self.held + self.counted - self.ready_bytes
        if self.handler.held > NODE_HARD_MAX:
            return False
        if draining < LARGE and (self.ready_bytes < LARGE or self.in_turn(id)):
            return True
        return self.held + self.counted + size <= HELD_MAX and self.handler.held + size <= NODE_SOFT_MAX

    cdef Held hold(self, Py_ssize_t size):
        """Charge *size* bytes of values for as long as the returned object exists."""
        cdef Held held = Held.__new__(Held)
        held.account = self
        held.budget = self.handler      # the garbage collector may clear the connection's own field first
        held.size = size
        self.held += size
        self.handler.count(size)
        if self.role_code == CLIENT:
            held.units = size >> UNIT_SHIFT
            self.handler.budget.charge(self, held.units)
        return held

    cdef int defer(self, object request) except -1:
        """Defer *request*: the handler's `proceed` starts it again once it fits. Until then no input is read."""
        if self.lost:
            return 0
        if self.deferred is None:
            self.deferred = []
        self.deferred.append(request)
        self.full = True
        return self.touch()


@cython.no_gc_clear                 # else the garbage collector could clear the fields before __dealloc__ uses them
cdef class Held:
    """Charges a request's large values to its connection and its node, for as long as it exists."""

    def __dealloc__(self):
        if self.account is None:
            return
        self.account.held -= self.size
        self.budget.count(-self.size)
        if self.units and self.budget.budget is not None:
            self.budget.budget.release(self.units)
        if self.account.full and self.account.handler is not None:      # a deferred request may fit now
            self.account.touch()
