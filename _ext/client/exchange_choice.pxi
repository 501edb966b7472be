# Part of exchange.pyx. Which node a request is sent to next. In each round, every node is asked at most once.

cdef enum:
    REFUSALS_MAX = 4                # other nodes to ask in a round after one has said that it lacks the quorum
    LOYAL_ROUNDS = 2                # in which an update waits for its usual node, if that lacks a quorum unexplained


cdef bint is_unavailable(failure) except -1:
    """Whether *failure* says that a node lacks the quorum."""
    return failure is not None and isinstance(failure, RequestError) and failure.code == "unavailable"


cdef str _witness_without_ring(Core core, str silent):
    """Return the node whose response has shown that another one is *silent*, if the client has no ring yet; or None.

    Only the ring tells which nodes share a machine. Without it, the next address may be a worker of the same one.
    """
    cdef Link link = core.links.get(silent)
    if core.ring is not None or link is None or link.silence is None or link.silence.witness is None:
        return None
    link = link.silence.witness.link
    return link.address if link.state == OPEN and not is_out(core, link) else None


@cython.final
cdef class Choice:
    """The nodes that one request has been sent to. *failure* is always that of its last try, or None."""

    def __cinit__(self):
        self.tried = []

    cdef int start_over(self) except -1:
        """Let all nodes be asked again."""
        self.refusals = 0
        self.tried.clear()
        return 0

    cdef bint has_asked_enough(self) noexcept:
        """Whether so many nodes have refused that the next one is unlikely to have a quorum."""
        return self.refusals > REFUSALS_MAX

    cdef str next(self, failure, bint hedgeable):
        """Return the address of the node to ask next, or None. *hedgeable*: it is the first try of a read."""
        # If the nodes that respond may lack a quorum, dialling each dead one in turn would only delay the error.
        cdef bint may_be_split = is_unavailable(failure) or (self.request.repeat and self.refusals > 0)
        return self.pick(failure, hedgeable, poor=not may_be_split)

    cdef str next_with_quorum(self, failure):
        """Return the address of a node that may have the quorum which others have lacked, or None."""
        if self.has_asked_enough():
            return None
        return self.pick(failure, hedgeable=False, poor=False) or self.core.not_ruled_out(self.tried)

    cdef str pick(self, failure, bint hedgeable, bint poor):
        """Return an address or None. *poor*: as a last resort, take a node that is believed to be down."""
        cdef Core core = self.core
        cdef str first
        if self.only is not None:
            return None if self.only in self.tried or core.closed else self.only
        if self.key is not None and self.request.op == CHANGE:
            # Changes of atomic keys are exact anywhere, but take least time where the last one was made.
            first = core.first(self.key, near=True)
            if first is not None and first not in self.tried and first != core.hedging.outlier:
                if not core.is_silent(first):
                    return first
        elif hedgeable and (core.hedging.outlier is not None or core.hedging.stalled is not None):
            first = core.detour(self.key)
            if first is not None:
                return first
        elif self.is_update():
            first = self.decider(failure)
            if first is not None and not self.may_pass_home(first):
                return None if first in self.tried else first
        if not poor:                    # the node that has refused may be the one that is cut off
            return core.choose(self.key, self.tried, False) or core.not_ruled_out(self.tried)
        return core.choose(self.key, self.tried, True)

    cdef bint is_update(self) except -1:
        return self.key is not None and self.request.options and self.request.options.get("only")

    cdef bint may_pass_home(self, str home) except -1:
        """Whether an update should go to another node, because its *home* is silent.

        That helps only once the peers have taken over, or if they can relay it. A touch needs no home.
        """
        if not self.core.is_silent(home):
            return False
        if self.request.options.get("touch"):
            return True
        return self.core.is_deserted(home) or is_reached_by_peers(self.core, home, self.key)

    cdef str instead_of(self, str silent):
        """Return a node for the hedge of a request that waits for a *silent* one, or None. Each is returned once."""
        cdef str address
        if self.is_update() and not self.may_pass_home(silent):
            return None
        self.hedged = self.hedged or [silent]
        address = _witness_without_ring(self.core, silent)
        if address is None or address in self.hedged:
            address = self.core.choose(self.key, self.hedged, False)
        if address is not None:
            self.hedged.append(address)
        return address

    cdef str decider(self, failure):
        """Return the node to send an update to. Any other node would only relay it to the key's home.

        That is the first replica that is up, even if it is busy or a seat is changing hands. But one that is cut off
        from its peers, is starting, or whose disk refuses the write, counts as down. A node that only this client finds
        slow keeps its place. A touch needs no home, so it continues at the next replica after any refusal.
        """
        cdef Core core = self.core
        if isinstance(failure, RequestError):
            if failure.code in ("starting", "store-error") or self.request.options.get("touch"):
                return core.first(self.key, near=False, besides=self.tried)
        if is_unavailable(failure) and (self.rounds >= LOYAL_ROUNDS or (core.ring is not None and core.ring.dead)):
            return core.first(self.key, near=False, besides=self.tried)
        return core.first(self.key)
