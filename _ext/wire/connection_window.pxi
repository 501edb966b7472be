# Part of connection.pyx: keeps the queues behind the budget short while a light client is beside heavy ones.
#
# Taking turns is not enough. Work that has begun waits in the links to peers, in write batches and for fsyncs, and a
# light client's request waits behind it at each of them. So the rest of a deep pipeline must stay in front of the node.
#
# A fixed bound would cap the throughput between zones and on slow disks. The window therefore follows the delay, as in
# TCP Vegas. By Little's law, the *base* is the time that work takes while there is no queue. The window is twice the
# work that finishes in that time. It doubles while the delay stays at the base, and stops once the delay has doubled.

from libc.stdint cimport INT32_MAX

cimport cython

cdef enum:
    HEAVY_UNITS = 16                # in flight on one connection, from which on its client is heavy
    MEMORY_NS = 1_000_000_000       # for how long a client counts as heavy, and a light one as present
    WINDOW_MIN = 32                 # units; with half as many, a heavy client loses a third of its rate
    STEP_NS = 10_000_000            # the shortest time over which the delay is measured
    CYCLE_NS = 1_000_000_000        # after which the base is measured again, since it may have fallen
    CYCLE_BASES = 20                # a cycle also lasts for so many bases, so probes stay cheap at a distance
    PROBE_STEPS = 2                 # the first of a cycle, which empty the queues and then measure the base
    STALL_NS = 40_000_000           # for which the window may stay full without progress, besides its usual delay


@cython.final
cdef class _Window:
    """How many units may be in flight when a heavy client begins a request."""

    cdef Py_ssize_t limit
    cdef int64_t light_until_ns     # until when a light client counts as present
    cdef void *light                # identifies the connection of the latest; never dereferenced
    cdef int64_t others_until_ns    # `light_until_ns` without that connection, in case it turns out to be heavy
    cdef int64_t heavy_until_ns     # until when a heavy client counts as present beside a light one
    cdef double base_ns             # the shortest delay of this cycle; 0: none is known
    cdef double rate                # units that have finished in a nanosecond of the last step
    cdef int64_t cycle_ns           # when this cycle began
    cdef int steps                  # that it has had
    cdef int64_t step_ns            # when the present step began
    cdef uint64_t step_finished     # the units that had finished by then
    cdef uint64_t step_end          # the step lasts until so many have
    cdef double step_wait_ns        # the sum of the times that units have been in flight during the step
    cdef int64_t seen_ns            # when `follow` was last called
    cdef Py_ssize_t seen_in_flight
    cdef int64_t progress_ns        # when the window was last open, came closer to that, or gave way
    cdef Py_ssize_t lowest          # the fewest units in flight since it was last open

    cdef inline bint holds_back(self, Connection conn, RequestBudget budget) noexcept:
        """Whether the next request of *conn* must wait. One request of each connection always fits."""
        cdef int64_t now_ns = conn.handler.now_ns
        if conn.admitted + (conn.held >> UNIT_SHIFT) >= HEAVY_UNITS:
            conn.heavy_ns = now_ns
            if self.light == <void *>conn:
                self.light = NULL
                self.light_until_ns = self.others_until_ns
        elif not conn.heavy_ns or now_ns - conn.heavy_ns >= MEMORY_NS:
            if self.light != <void *>conn:
                self.light = <void *>conn
                self.others_until_ns = self.light_until_ns
            self.light_until_ns = now_ns + MEMORY_NS
            return False
        return now_ns < self.light_until_ns and self.is_full(conn, budget, now_ns)

    cdef bint is_full(self, Connection conn, RequestBudget budget, int64_t now_ns) noexcept:
        if now_ns >= self.heavy_until_ns:
            self.seen_ns = self.progress_ns = now_ns
            self.rate = budget.rate
            self.lowest = INT32_MAX
            self.begin_cycle(budget)
        self.heavy_until_ns = now_ns + MEMORY_NS
        if budget.in_flight < self.limit:
            self.lowest = INT32_MAX
            return False
        if not conn.admitted:
            return False
        # A client with a backlog stays heavy, although the window leaves it little in flight.
        if conn.arrived_ns:
            conn.heavy_ns = now_ns
        return True

    cdef void follow(self, RequestBudget budget, int64_t now_ns) noexcept:
        """Account for the time since the last call, and adapt the limit."""
        if now_ns >= self.heavy_until_ns or now_ns <= self.seen_ns:
            return
        cdef uint64_t finished = budget.begun - budget.in_flight
        self.step_wait_ns += self.seen_in_flight * <double>(now_ns - self.seen_ns)
        self.seen_ns = now_ns
        self.seen_in_flight = budget.in_flight
        # Light clients finish requests even while all else is stuck, so only a new low counts as progress.
        if budget.in_flight < max(self.lowest, self.limit):
            self.lowest = budget.in_flight
            self.progress_ns = now_ns
        if now_ns - self.progress_ns >= STALL_NS + min(2 * self.base_ns, <double>STALL_NS):
            self.give_way()
        elif finished >= self.step_end and now_ns - self.step_ns >= STEP_NS:
            self.end_step(budget, finished - self.step_finished)

    cdef void give_way(self) noexcept:
        """Double a window that stays full. Its work waits for a distant or silent node, in no queue."""
        self.limit = 2 * self.limit
        self.progress_ns = self.seen_ns
        self.base_ns = 0

    cdef void end_step(self, RequestBudget budget, uint64_t finished) noexcept:
        cdef double delay_ns = self.step_wait_ns / finished
        cdef double rate = finished / <double>(self.seen_ns - self.step_ns)
        cdef bint probes = self.steps < PROBE_STEPS
        self.steps += 1
        # A probe lowers the rate on purpose, so the window returns to the size that the earlier rate needs.
        self.rate = max(self.rate, rate) if probes else rate
        if not probes and self.seen_ns - self.cycle_ns >= max(<double>CYCLE_NS, CYCLE_BASES * self.base_ns):
            self.begin_cycle(budget)
            return
        if not self.base_ns or delay_ns < self.base_ns or self.limit == WINDOW_MIN:
            self.base_ns = delay_ns
        if self.steps >= PROBE_STEPS:
            self.limit = max(<Py_ssize_t>WINDOW_MIN, <Py_ssize_t>(2 * self.rate * self.base_ns))
        self.begin_step(budget)

    cdef void begin_cycle(self, RequestBudget budget) noexcept:
        self.limit = WINDOW_MIN
        self.base_ns = 0
        self.cycle_ns = self.seen_ns
        self.steps = 0
        self.begin_step(budget)

    cdef void begin_step(self, RequestBudget budget) noexcept:
        """Begin a step. It lasts until the work that is in flight now has finished, and at least a window of work."""
        self.step_ns = self.seen_ns
        self.step_finished = budget.begun - budget.in_flight
        self.step_end = self.step_finished + max(self.limit, budget.in_flight)
        self.step_wait_ns = 0
        self.seen_in_flight = budget.in_flight
