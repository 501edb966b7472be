# Part of exchange.pyx. The race between a request and its hedge. The client's `Hedging` has the budget, and learns from
# the outcome.
#
# A read is hedged when it is late. A write is hedged only when its node is silent, because its hedge is a retry: it
# costs a quorum read, and cannot take a new timestamp. The first attempt stays in flight. So after a false alarm, the
# client still learns the outcome of both copies.

ALWAYS_LISTED = ("set", "add")  # actions whose success leaves a trace in the key
cdef tuple _LISTED_REFUSALS = ("conflict", "fenced", "not-a-number")


cdef bint is_listed_refusal(Request request, error) except -1:
    """Whether *error* has refused the retry of a change, and with it all other copies."""
    return request.op == CHANGE and request.repeat and error.code in _LISTED_REFUSALS


cdef bint holds_for_all_copies(Request request, response) except -1:
    """Whether the *response* to the first attempt of a write stays true, whatever becomes of its hedge.

    A refusal does not, since the hedge may take effect. Neither does a change that may have found nothing to do: an
    atomic delete could report that there was no value, and its hedge could then delete a later one.
    """
    if not isinstance(response, Response):
        return False
    return request.op == PUT or request.fields[1] in ALWAYS_LISTED


cdef bint is_unknown(Ticket ticket) except -1:
    """Whether a copy may have been executed, and no response tells its outcome."""
    if ticket.response is None:
        return ticket.handed
    return isinstance(ticket.response, RequestError) and meaning(ticket.response.code).unknown


cdef double hedge_time(Core core, Ticket ticket) except? -1:
    """Return when to hedge a late read. A node that is busy responding to other requests gets more time."""
    return ticket.link.heard_at + core.hedging.delay_s()


cdef Race race_late_read(Exchange exchange, double now):
    """Send a read to a second replica. Return None if none is up, or the budget is used up."""
    cdef Core core = exchange.core
    address = core.first(exchange.key, near=True, besides=exchange.choice.tried)
    if address is None or not core.is_up(address, now) or core.is_silent(address) or not core.hedging.spend(0):
        return None
    return begin_race(exchange, address, for_silence=False)


cdef Race begin_race(Exchange exchange, str address, bint for_silence):
    cdef Race race = Race.__new__(Race)
    race.core, race.request = exchange.core, exchange.request
    race.effect, race.for_silence = exchange.effect, for_silence
    exchange.core.hedging.hedges += 1
    exchange.request.repeat = exchange.effect
    race.hedge = exchange.core.send(address, exchange.request, exchange.deadline, exchange.owner)
    return race


@cython.final
cdef class Race:
    """A request that two replicas have been asked for."""

    cdef bint is_over(self, Ticket first) except -1:
        """Whether the race can end. A response to the *first* copy may have to wait for that to the hedge."""
        if self.hedge.is_settled() and (self.for_silence or self.has_hedge_won()):
            return True
        return first.is_settled() and (not self.hedge.handed or self.settles_both(first) or is_unknown(first))

    cdef bint has_hedge_won(self) except -1:
        """Whether the hedge has the result. One with fallbacks may be staler than one that is merely late."""
        response = self.hedge.response
        if isinstance(response, RequestError):
            return is_listed_refusal(self.request, response)
        if self.for_silence:
            return response is not None
        if isinstance(response, Receipted):
            return not (<Receipted>response).is_sloppy()
        return isinstance(response, Done) and self.request.preferred is None

    cdef bint settles_both(self, Ticket first) except -1:
        return not self.effect or holds_for_all_copies(self.request, first.response)

    cdef Ticket finish(self, Ticket first, double patience_s):
        """Return the ticket to continue with, which is *first* or the hedge, and give up the other."""
        cdef Core core = self.core
        cdef Ticket hedge = self.hedge
        cdef double now
        if first.is_settled() and hedge.handed and not self.settles_both(first):
            if is_unknown(first) or self.has_hedge_won():
                return hedge
        if first.is_settled() or not self.has_hedge_won():
            self.give_up()
            return first
        now = core.now()
        if not self.for_silence:
            core.hedging.lost(first.link.address, hedge.link.address, now)
        core.doubt(first.link.address, now)
        first.owner = None
        core.examine(first, patience_s)     # if hedges rescue all reads, nothing else finds a dead node
        first.link.recall(first)
        return hedge

    cdef int give_up(self) except -1:
        """Drop the response to the hedge."""
        self.hedge.link.recall(self.hedge)
        return 0
