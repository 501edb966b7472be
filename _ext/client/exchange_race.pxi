# Part of exchange.pyx. The race between a late read and its hedge. The client's `Hedging` has the budget, and learns
# from the outcome.


cdef double hedge_time(Core core, Ticket ticket) except? -1:
    """Return when to hedge a late read. A node that is busy responding to other requests gets more time."""
    return ticket.link.heard_at + core.hedging.delay_s()


cdef Race begin_race(Choice choice, double deadline, owner, double now):
    """Send a read to a second replica. Return None if none is up, or the budget is used up."""
    cdef Core core = choice.core
    cdef Race race
    address = core.first(choice.key, near=True, besides=choice.tried)
    if address is None or not core.is_up(address, now) or not core.hedging.spend():
        return None
    race = Race.__new__(Race)
    race.core, race.request = core, choice.request
    race.hedge = core.send(address, choice.request, deadline, owner)
    return race


@cython.final
cdef class Race:
    """A read that two replicas have been asked for."""

    cdef bint is_hedge_ready(self) except -1:
        """Whether the hedge has a result without fallbacks. One with them may be staler than the one that is late."""
        response = self.hedge.answer
        if isinstance(response, Receipted):
            return not (<Receipted>response).is_sloppy()
        return isinstance(response, Done) and self.request.preferred is None

    cdef Ticket finish(self, Ticket first, double patience_s):
        """Return the ticket that has won, which is *first* or the hedge, and give up the other."""
        cdef Core core = self.core
        cdef double now
        if first.is_settled() or not self.is_hedge_ready():
            self.give_up()
            return first
        now = core.now()
        core.hedging.lost(first.link.address, self.hedge.link.address, now)
        core.doubt(first.link.address, now)
        first.owner = None
        core.examine(first, patience_s)     # if hedges rescue all reads, nothing else finds a dead node
        first.link.recall(first)
        return self.hedge

    cdef int give_up(self) except -1:
        """Drop the response to the hedge."""
        self.hedge.link.recall(self.hedge)
        return 0
