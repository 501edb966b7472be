"""When a late read is sent to a second replica, and which node this client avoids because it keeps losing such races.

A node that is sick is named by its peers in the ring map, so that all clients avoid it alike. Hedges bridge the seconds
until then. They also find what no peer can see, such as packet loss between this client and one node.

A race compares two nodes on the same request at the same time. So a large value, a pause of the client, or a cluster in
which all nodes are slow makes no outlier. There is one outlier at most, so a busy key cannot drive away all replicas.

Hedges, and immediate retries after ``overloaded``, share one budget, which grows by a twentieth with each request.
Those retries may overdraw it, so a client of an overloaded cluster is in debt, and hedges no read that is merely late.
Hedges for a silent node may overdraw it further, by as many requests as wait for that node.
They are refunded if the silence lasts.
"""

cdef double DELAY_MIN_S = 0.012  # below this, the scheduler of a healthy machine would cause hedges
cdef double DELAY_FACTOR = 4.0  # a read is late after so many times the usual latency
cdef double SMOOTHING = 1.0 / 32
cdef double SHARE = 0.05  # hedges that each request adds to the budget
cdef double BUDGET_MAX = 20.0

cdef double STALL_S = 0.2  # for so long after a loss, reads skip the node, and further losses count as the same one
cdef double MEMORY_S = 5.0  # for how long a loss counts
cdef int LOSSES = 4  # an outlier has so many, and as many more for each loss of the node that has won
cdef double PROBE_S = 0.25  # between two reads that test the outlier
cdef int GOOD_PROBES = 20  # so many must be in time, in a row
cdef double FORGET_S = 30.0  # without a further loss: a client that has stopped reading sends no probes

__all__ = ["Hedging"]


cdef class Hedging:
    """The budget and the outcomes of one client's hedges.

    Attributes:
        requests: how many requests that can be hedged the client has begun.
        hedges: how many hedges it has sent for them.
        budget: how many further copies it may send now; negative: it is in debt.
        outlier: the address of the node to ask last, or None.
    """

    def __cinit__(self):
        self.losses = {}

    cdef void count(self, double now) noexcept:
        """Count a request."""
        self.requests += 1
        self.budget = min(self.budget + SHARE, BUDGET_MAX)
        if self.stalled is not None and now >= self.stalled_until:
            self.stalled = None
        if self.outlier is not None and now >= self.forget_at:
            self.outlier = None

    cdef double delay_s(self) noexcept:
        """Return after how long a read is late."""
        return max(DELAY_MIN_S, DELAY_FACTOR * self.usual_s)

    cdef bint spend(self, Py_ssize_t overdraft) noexcept:
        """Take one copy from the budget. Return False if it is used up."""
        if self.budget + overdraft < 1:
            return False
        self.budget -= 1
        return True

    cdef void refund(self, Py_ssize_t copies) noexcept:
        """Give copies back to the budget."""
        self.budget = min(self.budget + copies, BUDGET_MAX)

    cdef bint takes_probe(self, double now) noexcept:
        """Whether the next read should test the outlier. It does so only if a hedge can rescue it."""
        if now < self.probe_at or self.budget < 2:
            return False
        self.probe_at = now + PROBE_S
        return True

    cdef int responded(self, str address, double took_s) except -1:
        """Note how long the first choice has taken for a read."""
        cdef double delay_s = self.delay_s()
        self.usual_s += SMOOTHING * (min(took_s, delay_s) - self.usual_s)   # one long stall says little
        if self.outlier is not None and address == self.outlier:
            self.good_probes = self.good_probes + 1 if took_s < delay_s else 0
            if self.good_probes == GOOD_PROBES:
                self.outlier = None
        return 0

    cdef int lost(self, str address, str winner, double now) except -1:
        """Note that the hedge at *winner* has overtaken a read at *address*."""
        cdef list recent
        for node, times in list(self.losses.items()):
            times[:] = [time for time in times if now - time < MEMORY_S]
            if not times:
                del self.losses[node]
        recent = self.losses.setdefault(address, [])
        if not recent or now - max(recent) >= STALL_S:
            recent.append(now)
            self.stalled, self.stalled_until = address, now + STALL_S
        if self.outlier is None and len(recent) >= LOSSES * (1 + len(self.losses.get(winner, ()))):
            self.outlier = address
        if address == self.outlier:
            self.good_probes, self.forget_at = 0, now + FORGET_S
        return 0
