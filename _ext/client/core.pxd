"""The state of one client, at the level of C. See ``_ext/client/core.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.client.hedging cimport Hedging
from dynafast._ext.client.link cimport Link, Ticket
from dynafast._ext.client.messages cimport Request
from dynafast._ext.client.ring cimport RingMap


cdef class Turn:
    cdef readonly object owner
    cdef readonly bint settled


cdef class Health:
    cdef int failures               # since the last hello
    cdef double trip_s              # its distance on the previous connection; 0: unknown
    cdef double avoid_until         # ask other nodes until then


cdef class Core:
    cdef readonly tuple seeds
    cdef readonly double timeout_s
    cdef readonly object clock
    cdef readonly object random
    cdef readonly object token
    cdef readonly str zone
    cdef public str region
    cdef readonly RingMap ring
    cdef readonly bytes cluster
    cdef readonly uint64_t era
    cdef public object counters
    cdef public object route
    cdef readonly bint closed
    cdef bint agreed                # whether requests may be sent: no probe of the cluster ids is due
    cdef list link_watchers         # turns that are settled when a link opens or ends
    cdef readonly dict down
    cdef readonly dict _health      # address -> Health
    cdef uint64_t heard             # the latest hybrid time that a node has sent
    cdef double heard_at            # when it came, on this client's clock
    cdef dict far                   # address -> since when that node alone has told times from the far future
    cdef dict turns                 # key -> its updates in order; the first one is under way
    cdef dict unsettled             # atomic key -> when a change of it was given up, the oldest first; or None
    cdef dict links                 # address -> Link
    cdef readonly list pending      # effects for the shell
    cdef bint ring_stale
    cdef double ring_read_at
    cdef double ring_asked_at
    cdef Ticket ring_ticket
    cdef readonly Hedging hedging
    cdef str suspect                # the node that was last late, or lacked a quorum; others are asked for the ring

    cpdef Ticket send(self, str address, Request request, double deadline, owner)
    cpdef Link link(self, str address)
    cpdef str choose(self, bytes key, tried, bint poor)
    cpdef str first(self, bytes key, bint near=*, besides=*)
    cdef bint has_replica(self, bytes key, besides) except -1
    cdef str not_ruled_out(self, tried)
    cdef int doubt(self, str address, double now) except -1
    cdef str detour(self, bytes key)
    cdef int confirm(self, str address) except -1
    cpdef refresh(self)
    cdef Turn await_link_change(self, owner)
    cdef int link_changed(self) except -1
    cdef int agree(self, Link link) except -1
    cdef int greeted(self, Link link) except -1
    cdef int end_turns(self, owner) except -1
    cdef str present_token(self)
    cdef bint renew(self, str address) except -1
    cpdef refused(self, str address, error)
    cdef double patience_s(self, double left_s)
    cpdef examine(self, Ticket ticket, double patience_s)
    cdef int examine_link(self, Link link, double patience_s, double now) except -1
    cpdef bint is_silent(self, str address) except -1
    cpdef bint is_deserted(self, str address) except -1
    cpdef bint is_alone(self, ticket) except -1
    cpdef lost(self, Link link, reason)
    cdef uint64_t present(self, double now) noexcept
    cdef double now(self) except? -1
    cdef int write(self, Link link) except -1
    cdef int drop(self, Link link, failure) except -1
    cdef int settle(self, list settled, woken) except -1
    cpdef int hear(self, uint64_t time, str address) except -1
    cpdef int set_time(self, uint64_t time) except -1
    cdef int learn(self, result) except -1
    cdef bint is_up(self, str address, double now) except -1
    cdef int try_back(self, str address, double now) except -1
    cdef int note(self, str address, str reason) except -1
    cdef int set_back(self, str address, str reason) except -1
    cdef Health health(self, str address)


cdef double quiet_s(Link link) noexcept
cdef void note_latency(Link link, double took_s) noexcept
cdef double listen(Core core, Link link, bytes key, double asked_at, double now) except? -1
cdef bint is_out(Core core, Link link) except -1
cdef bint is_reached_by_peers(Core core, str address, bytes key) except -1
cdef double hello_patience_s(double others_s) noexcept
cdef int pass_over(Link link) except -1
cpdef double check_timeout(double timeout_s) except -1
cdef int leave(Core core, Link link, str reason) except -1
