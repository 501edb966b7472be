# Part of exchange.pyx. The option ``degrade``: lowers the quorums of a request that no node can serve to what one of
# them can reach.
#
# The client decides, because a node that is cut off cannot know whether the client reaches the others. Every request
# first asks for its usual quorums, so the first one after an outage has them again. That costs a round trip and no
# timeout: a node refuses at once while it knows that its peers are down, and the client skips the nodes that have
# failed.
#
# Only the quorums change. The retry of an uncertain write is still marked as one, so a node refuses it unless it can
# find out what became of the first attempt. If it were sent as a new write, it could undo a delete that came in
# between.


@cython.final
cdef class Degradation:
    """Collects the refusals of one request. It changes the request's options, which nothing else may share."""

    def __init__(self, Request request not None):
        self.request = request
        self.usual = dict(request.options)

    cdef int note(self, str address, error) except -1:
        """Take in the error with which the node at *address* has responded."""
        reachable = error.details.get("reachable")
        if error.code == "overloaded":
            self.overloaded = True
        elif error.code == "unavailable" and is_uint(reachable) and is_uint(error.details.get("needed")):
            if self.refusal is None or reachable > self.refusal.details["reachable"]:
                self.refusal, self.address = error, address
        return 0

    cdef str next(self, Choice choice, failure, bint sloppy_range):
        """Return a node that may have the quorum. If none is left, lower the quorum for the best node that has refused.

        *sloppy_range*: the request is a RANGE, which first tries its usual quorum with fallbacks.
        """
        cdef str address = choice.next_with_quorum(failure)
        if address is not None:
            return address
        if sloppy_range and self.request.preferred is None:
            allow_fallbacks(self.request)
            self.restore()
        elif not self.lower():
            return None
        choice.start_over()
        return self.address

    cdef bint lower(self) except -1:
        """Ask for no more than the node at `address` can reach. Return False if that changes nothing."""
        cdef dict options = self.request.options, before = dict(options)
        refusal, self.refusal = self.refusal, None
        needed, reachable = refusal.details["needed"], refusal.details["reachable"]
        quorum, primaries = ("w", "pw") if self.request.op == PUT else ("r", "pr")
        if self.overloaded:
            return False
        _cap(options, primaries, reachable)
        if reachable and not lacks_primaries(refusal):
            options[quorum] = min(options.get(quorum, needed), reachable)
            _cap(options, "dw", reachable)
        if options == before:
            return False
        self.lowered = True
        return True

    cdef int restore(self) except -1:
        """Ask for the usual quorums again, since nodes may have returned."""
        self.request.options.clear()
        self.request.options.update(self.usual)
        self.refusal, self.overloaded, self.lowered = None, False, False
        return 0


cdef int allow_fallbacks(Request request) except -1:
    """Send a RANGE as SLOPPY_RANGE from now on."""
    request.preferred = Request(Op.SLOPPY_RANGE, request.fields, request.options, timed=True)
    return 0


cdef int _cap(dict options, str name, most) except -1:
    """Limit an option, if it is given. A quorum of 0 is expressed by leaving its option out."""
    if most == 0:
        options.pop(name, None)
    elif name in options:
        options[name] = min(options[name], most)
    return 0
