# Part of connection.pyx: the budget that decides when a client's request begins.
#
# A node that begins whatever arrives ends up working on requests whose clients have given up. So the excess waits in
# front of the node, unparsed, where it delays nobody else and can be refused for next to nothing. A request costs one
# *unit*, and one more for each 8 KiB of large values. The budget follows the delay of the two queues behind it:
#
# * The event loop. Each *round* begins an allowance of units, and then the loop handles peers, fsyncs and timers again.
#   The allowance is what fits into `ROUND_NS`. Long rounds are efficient, but a request spends a round at each step.
#   So while there are other clients, one that uses a quarter of the allowance by itself ends the round.
# * Peers and disks. By Little's law, the units in flight divided by the rate at which they finish is the time that a
#   new request will take. It begins if that is under half of its timeout. A fixed bound would cap the throughput
#   between zones and on slow disks. But that rate is the node's capacity only while there is a queue. Otherwise it is
#   just the recent demand, which says nothing about a burst. So a burst begins whatever the rate is, until the work in
#   flight has really been there for half of the timeout.
#
# Waiting connections take turns by start-time fair queuing (Goyal et al., 1996): the one that has been served least
# goes first. So a light client passes a heavy one, and heavy ones get equal shares.
#
# Requests of peers never wait here, because some node has admitted them already.

from collections import deque
from heapq import heappop, heappush

cimport cython

from dynafast._ext.probes cimport reached

cdef enum:
    UNIT_SHIFT = 13                 # so many bytes, as a power of two, take about as long as a small request
    ROUND_NS = 10_000_000
    ALLOWANCE_MIN = 128             # enough to share system calls and fsyncs
    ALLOWANCE_MAX = 1024
    QUANTUM = 16                    # units of one connection's turn
    STREAK_MIN = 2 * QUANTUM        # units that one connection may begin in each round, whatever the allowance is
    SHARED_NS = 100_000_000         # for how long a client counts as present after its request
    IN_FLIGHT_MIN = 512             # units that may be in flight whatever the rate is
    BURST_MAX = 4096                # units that may be in flight as long as they show no queue
    STRAGGLERS = 128                # units that may be slow for reasons of their own, and so show no queue
    FEW = 4                         # requests that a connection may have in flight even if those of others are stuck
    RATE_NS = 500_000_000           # over which the rate is averaged
    SURGE_NS = 100_000_000          # a queue that empties within this time is a burst, and nothing is refused


@cython.final
cdef class RequestBudget:
    """Decides when the requests of a node's clients begin.

    Attributes:
        allowance: how many units a round may begin.
        allowance_min, in_flight_min: the least that the two limits fall to.
        in_flight: units that have begun and not finished.
        begun: units since the start.
    """

    def __cinit__(self):
        self.allowance = self.left = ALLOWANCE_MAX
        self.allowance_min, self.in_flight_min = ALLOWANCE_MIN, IN_FLIGHT_MIN
        self.waiting, self.parked = [], []
        self.marks = deque()
        self.window = _Window()
        self.virtual = QUANTUM

    # ---- one request

    cdef bint admits(self, Connection conn, int64_t timeout_ms) except -1:
        """Whether the next request of *conn* may begin. If not, the connection `waits` for `next_round`."""
        if conn.waits:
            return False
        if self.left <= 0 or (self.waiting and conn.served >= self.virtual + QUANTUM):
            reached("request-waits-for-its-turn")
            return self.hold_back(conn, self.waiting)
        if (<_Window>self.window).holds_back(conn, self):
            return self.hold_back(conn, self.parked)
        if conn.admitted >= FEW and self.is_full(conn, timeout_ms * 500_000):
            return self.hold_back(conn, self.parked)
        return True

    cdef bint is_full(self, Connection conn, int64_t patience_ns) noexcept:
        """Whether the work in flight would hold up a request of *conn* for more than *patience_ns*."""
        if self.in_flight < self.in_flight_min + self.rate * patience_ns:
            return False
        if self.delay_ns >= patience_ns:
            return True
        # Nothing shows a queue yet. A burst still waits before it reaches the limits at which requests are refused.
        return self.in_flight >= BURST_MAX or conn.outstanding >= OUTSTANDING_MAX // 2

    cdef bint hold_back(self, Connection conn, list queue) except -1:
        conn.waits = True
        conn.arrived_ns = conn.arrived_ns or conn.handler.now_ns
        self.surge_ns = self.surge_ns or conn.handler.now_ns
        self.tickets += 1
        heappush(queue, (conn.served, self.tickets, conn))
        return False

    cdef bint is_too_late(self, int64_t waited_ns, int64_t timeout_ms, int64_t now_ns) noexcept:
        """Whether to refuse a request that has waited. In a lasting surge, it may wait for a quarter of its timeout.

        The node's own clock measures the wait, so a client's clock may be wrong.
        """
        cdef bint lasts = self.surge_ns and now_ns - self.surge_ns >= SURGE_NS
        return waited_ns >= timeout_ms * (250_000 if lasts else 1_000_000)

    cdef void charge(self, MemoryAccount conn, Py_ssize_t units) noexcept:
        """Count *units* that begin."""
        cdef int64_t now_ns = conn.handler.now_ns
        if self.latest != <void *>conn:
            self.latest, self.streak, self.shared_ns = <void *>conn, 0, now_ns if self.latest else 0
        self.streak += units
        self.left -= units
        if self.streak >= max(<Py_ssize_t>STREAK_MIN, self.allowance // 4) and now_ns - self.shared_ns < SHARED_NS:
            self.left = 0
        self.round_ns = self.round_ns or now_ns
        self.units += units
        self.begun += units
        self.in_flight += units
        conn.served = max(conn.served, self.virtual - QUANTUM) + units      # a pause earns one turn at most
        if not self.surge_ns:               # use that has kept nobody waiting is no debt
            self.virtual = max(self.virtual, conn.served)

    cdef void release(self, Py_ssize_t units) noexcept:
        """Count *units* that have finished."""
        self.in_flight -= units
        self.finished += units
        self.freed += units

    # ---- rounds

    cdef bint has_work(self) noexcept:
        """Whether `next_round` would resume a connection."""
        return bool(self.waiting) or self.may_unpark()

    cdef bint may_unpark(self) noexcept:
        """Whether so much has finished that looking at each parked connection is worth its cost."""
        return bool(self.parked) and self.freed >= len(self.parked)

    cdef int next_round(self, int64_t now_ns) except -1:
        """Begin a round, and resume waiting connections until its allowance is spent."""
        cdef Connection conn
        if self.units >= STREAK_MIN:
            self.adapt(now_ns - self.round_ns)
        self.left = self.allowance
        self.units = self.streak = self.round_ns = 0
        if self.may_unpark():
            self.freed = 0
            while self.parked:
                heappush(self.waiting, self.parked.pop())
        while self.waiting and self.left > 0:
            conn = heappop(self.waiting)[2]
            conn.waits = False
            if not conn.lost:
                self.virtual = max(self.virtual, conn.served)
                conn.resume()
                conn.touch()                # the shell may read from it again
        if not (self.waiting or self.parked):
            self.surge_ns = 0
        (<_Window>self.window).follow(self, now_ns)
        return 0

    cdef void adapt(self, int64_t took_ns) noexcept:
        """Set the allowance from the round that has ended. A very long one may be a pause, so it counts as shorter."""
        cdef Py_ssize_t fitting = self.units * ROUND_NS // max(1, min(took_ns, <int64_t>2 * ROUND_NS))
        cdef Py_ssize_t most = min(<Py_ssize_t>ALLOWANCE_MAX, self.allowance + self.allowance // 8)
        self.allowance = max(self.allowance_min, min(fitting, most))

    cdef int tick(self, int64_t now_ns) except -1:
        """Update the estimates. Parked connections get a look even if nothing finishes, so refusals come in time."""
        cdef int64_t age_ns = self.age_in_flight(now_ns)
        # Holding requests back shortens the queue. That must not count as its end while they still wait.
        self.delay_ns = max(self.delay_ns, age_ns) if self.surge_ns else age_ns
        self.rate = (self.rate * RATE_NS + self.finished) / (RATE_NS + now_ns - self.rated_ns)
        self.finished, self.rated_ns = 0, now_ns
        self.freed = len(self.parked)
        (<_Window>self.window).follow(self, now_ns)
        return 0

    cdef int64_t age_in_flight(self, int64_t now_ns) except -1:
        """Return how long the oldest work has been in flight at least, if work finishes in the order of its start."""
        cdef uint64_t accounted_for = self.begun - self.in_flight + STRAGGLERS
        while self.marks and self.marks[0][0] <= accounted_for:
            self.marks.popleft()
        if self.begun > (self.marks[len(self.marks) - 1][0] if self.marks else accounted_for):
            self.marks.append((self.begun, now_ns))
        return now_ns - self.marks[0][1] if self.marks else 0

    cdef dict shown(self, int64_t now_ns):
        """Return what STATUS shows."""
        cdef Connection conn
        cdef int64_t oldest_ns = now_ns
        cdef Py_ssize_t size = 0
        for _, _, conn in self.waiting + self.parked:
            oldest_ns = min(oldest_ns, conn.arrived_ns)
            size += conn.inbox_bytes + conn.partial_bytes
        return {"waiting_bytes": size, "wait_ms": (now_ns - oldest_ns) // 1_000_000, "in_flight": self.in_flight}


cdef int64_t _admit_client(Connection conn, uint64_t id, int64_t timeout_ms) except -1:
    """Begin a request of a client, and return how much of its timeout is left. Return 0 if it waits or is refused."""
    cdef RequestBudget budget = conn.handler.budget
    cdef int64_t waited_ns = conn.handler.now_ns - conn.arrived_ns if conn.arrived_ns else 0
    if waited_ns and budget.is_too_late(waited_ns, timeout_ms, conn.handler.now_ns):
        reached("request-is-shed")
        _refuse_as_overloaded(conn, id, "this node has more requests than it can finish in time, and did nothing")
        return 0
    if conn.outstanding >= OUTSTANDING_MAX:
        return _admit(conn, id)             # which refuses it
    if not budget.admits(conn, timeout_ms):
        return 0
    conn.begin_request()
    return timeout_ms - waited_ns // 1_000_000


cdef inline int64_t _admit_within(Connection conn, uint64_t id, int64_t timeout_ms) except -1:
    """Do as `_admit_client`, for a request that a peer may have relayed."""
    if conn.role_code == CLIENT:
        return _admit_client(conn, id, timeout_ms)
    return timeout_ms if _admit(conn, id) else 0


cdef bint _admit(Connection conn, uint64_t id) except -1:
    """Count a request that needs no budget. If too many wait already, respond `overloaded` and return False."""
    cdef int most = PEER_OUTSTANDING_MAX if conn.role_code == PEER else OUTSTANDING_MAX
    if conn.outstanding >= most:
        return _refuse_as_overloaded(conn, id, f"more than {most} requests of this connection are waiting")
    conn.outstanding += 1
    return True


cdef bint _refuse_as_overloaded(Connection conn, uint64_t id, str why) except -1:
    """Refuse a request that has not begun. Returns False."""
    if conn.role_code == CLIENT:
        conn.handler.failed("overloaded")
    conn.refuse(id, "overloaded", why, {"retry_after_ms": RETRY_AFTER_MS})
    return False
