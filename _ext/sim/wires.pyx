"""Carries bytes between the two ends of a simulated connection, a wire: the fast part of `sim.machines.network`.

May not: decide which wires there are, or which faults they have.
"""

from zlib import crc32

from libc.stdint cimport int64_t, uint32_t

from dynafast._ext.sim.timeline cimport Due, Timeline

cdef enum:
    SEGMENT_SIZE = 4096             # bytes that arrive together over a narrow link


cdef class End:
    """One end of a wire, and the direction in which it sends.

    Attributes:
        number: names this end in the trace.
        owner: the process or client that has this end, a `dynafast.sim.machines.network.Owner`.
        far: the other end.
        open: whether the owner may use this end: it has not closed it, and was not told that the wire is gone.
        extra_ns: delay of this direction, added to the usual one.
        clogged: whether a fault keeps bytes from leaving here.
        held: pieces that wait while bytes cannot flow; None in the list is the end of the stream.
        troubled_ns: when bytes were last kept from flowing in this direction.
        tag: for the owner's use.
    """
    cdef readonly Py_ssize_t number
    cdef readonly object owner
    cdef public End far
    cdef public bint open
    cdef Due last                   # the delivery of the bytes that were sent last
    cdef public int64_t extra_ns
    cdef public bint clogged
    cdef public list held
    cdef public int64_t troubled_ns
    cdef public object tag

    def __cinit__(self, Py_ssize_t number, owner):
        self.number = number
        self.owner = owner
        self.far = self
        self.open = True
        self.held = []
        self.troubled_ns = -1

    @property
    def due_ns(self):
        """When the bytes that were sent last arrive. `Timeline.skip` puts that off."""
        return self.due()

    cdef int64_t due(self) noexcept:
        return 0 if self.last is None else self.last.when_ns


cdef class _Delivery(Due):
    """Bytes that arrive at an end; None: the end of the stream."""
    cdef Wires wires
    cdef End end
    cdef bytes data

    cdef int happen(self) except -1:
        return self.wires.deliver(self.end, self.data)


cdef class Wires:
    """Carries bytes, in order, each with a delay drawn from *rng*.

    Attributes:
        pieces: probability that bytes sent together arrive in two pieces.
        blocked: (from place, to place) -> number of faults that let no bytes flow that way.
        lag_ns: place -> delay of everything that it sends and receives (a slow machine).
        rates: place -> bytes a second that each of its wires carries in each direction (a narrow link).
        distance_ns: returns the delay between two places that comes from their regions; None: there is one region.
        ends: the ends of all wires that are not cut, by number.
        watch: called with the end and the bytes of each arrival, which may be a piece of a frame; None: it is not.
        watch_sent: the same for each call of `send`, before the bytes are cut into pieces.
    """
    cdef readonly Timeline world
    cdef readonly int64_t latency_ns
    cdef readonly int64_t jitter_ns
    cdef public double pieces
    cdef readonly dict blocked
    cdef public dict lag_ns
    cdef public dict rates
    cdef public object distance_ns
    cdef readonly dict ends
    cdef public object watch
    cdef public object watch_sent
    cdef readonly object rng
    cdef object draw                # rng.random

    def __cinit__(self):
        self.blocked = {}
        self.lag_ns = {}
        self.rates = {}
        self.ends = {}

    def __init__(self, Timeline world not None, rng, *, int64_t latency_ns, int64_t jitter_ns, double pieces):
        self.world = world
        self.rng = rng
        self.draw = rng.random
        self.latency_ns = latency_ns
        self.jitter_ns = jitter_ns
        self.pieces = pieces

    def send(self, End end, bytes data not None):
        """Send bytes towards the other end."""
        cdef Py_ssize_t size = len(data), cut
        if not end.open or end.number not in self.ends:
            return
        if self.watch_sent is not None:
            self.watch_sent(end, data)
        if end.held or end.clogged or self.stopped(end):
            end.held.append(data)
            end.troubled_ns = self.world.now
            return
        if self.pieces and size > 1 and <double>self.draw() < self.pieces:
            cut = self.rng.randrange(1, size)
            self.carry(end, data[:cut])
            data = data[cut:]
        self.carry(end, data)

    def is_blocked(self, End end):
        """Whether a network partition lets no bytes flow from *end* to the other end."""
        return self.stopped(end)

    cdef bint stopped(self, End end) except -1:
        return len(self.blocked) != 0 and (end.owner.place, end.far.owner.place) in self.blocked

    def delay(self, str place, str far):
        """Draw how long bytes take from one place to another."""
        return self.latency() + self.lag(place, far)

    cdef int64_t latency(self) except? -1:
        return self.latency_ns + <int64_t>(<double>self.draw() * <double>self.jitter_ns)

    cdef int64_t lag(self, place, far) except? -1:
        cdef int64_t distance = 0 if self.distance_ns is None else self.distance_ns(place, far)
        return distance + <int64_t>self.lag_ns.get(place, 0) + <int64_t>self.lag_ns.get(far, 0)

    cpdef carry(self, End end, data: bytes | None):
        """Send bytes, or the end of the stream (None), from *end* on their way, even if a fault holds up others."""
        cdef int64_t due = self.world.now + self.latency() + end.extra_ns
        cdef int64_t rate = 0
        if self.lag_ns or self.distance_ns is not None:
            due += self.lag(end.owner.place, end.far.owner.place)
        if self.rates:
            rate = self.rates.get(end.owner.place) or self.rates.get(end.far.owner.place, 0)
        if not (rate and data):
            self.schedule(end, data, due)
            return
        for at in range(0, len(data), SEGMENT_SIZE):
            segment = data[at:at + SEGMENT_SIZE]
            self.schedule(end, segment, max(due, end.due()) + len(segment) * 1_000_000_000 // rate)
        end.troubled_ns = end.due()

    cdef int schedule(self, End end, bytes data, int64_t due) except -1:
        cdef _Delivery delivery = _Delivery.__new__(_Delivery)
        delivery.wires, delivery.end, delivery.data = self, end.far, data
        self.world.push(max(due, end.due() + 1), delivery)  # bytes arrive in order
        end.last = delivery
        return 0

    cdef int deliver(self, End end, bytes data) except -1:
        cdef Py_ssize_t size
        cdef uint32_t check
        if not end.open or end.number not in self.ends:
            return 0
        if data is None:
            self.ends.pop(end.number, None)
            self.ends.pop(end.far.number, None)
            self.finish(end)
            return 0
        size = len(data)
        check = crc32(data)
        self.world.add(f"{self.world.now} recv {end.number} {size} {check:08x}\n")
        if self.watch is not None:
            self.watch(end, data)
        end.owner.received(end, data)
        return 0

    cpdef finish(self, End end):
        """Tell the owner that the wire is gone, if the end is open."""
        if end.open:
            end.open = False
            self.world.add(f"{self.world.now} end {end.number}\n")
            end.owner.ended(end)
