"""One request until its response, at the level of C. See ``_ext/client/exchange.pyx``."""

cimport cython

from dynafast._ext.client.core cimport Core
from dynafast._ext.client.link cimport Ticket
from dynafast._ext.client.messages cimport Request
from dynafast._ext.client.probe cimport Probe

# ---- exchange_choice.pxi

@cython.final
cdef class Choice:
    cdef Core core
    cdef Request request
    cdef bytes key                  # the nodes that serve it come first; None: any node will do
    cdef str only                   # the address of the only node to ask, or None
    cdef list tried                 # the addresses that were asked in this round
    cdef int refusals               # how many of these have responded with an error
    cdef int rounds                 # that have ended
    cdef list hedged                # the addresses of the present try and of its hedges; None: it has had no hedge

    cdef int start_over(self) except -1
    cdef bint has_asked_enough(self) noexcept
    cdef str next(self, failure, bint hedgeable)
    cdef str next_with_quorum(self, failure)
    cdef str pick(self, failure, bint hedgeable, bint poor)
    cdef str decider(self, failure)
    cdef bint is_update(self) except -1
    cdef bint may_pass_home(self, str home) except -1
    cdef str instead_of(self, str silent)


# ---- exchange_race.pxi

@cython.final
cdef class Race:
    cdef Core core
    cdef Request request
    cdef bint effect                # the request changes something
    cdef bint for_silence           # the first node is silent, and not merely late
    cdef Ticket hedge               # the copy that was sent to the second replica

    cdef bint is_over(self, Ticket first) except -1
    cdef bint has_hedge_won(self) except -1
    cdef bint settles_both(self, Ticket first) except -1
    cdef Ticket finish(self, Ticket first, double patience_s)
    cdef int give_up(self) except -1


# ---- exchange_degradation.pxi

@cython.final
cdef class Degradation:
    cdef Request request
    cdef dict usual                 # the request's options, as the caller gave them
    cdef object refusal             # the `UnavailableError` of the node that reaches most replicas; None: there is none
    cdef str address                # of that node
    cdef bint overloaded            # a node was too busy to tell whether it has a quorum
    cdef bint lowered               # the request's quorums are below the usual ones

    cdef int note(self, str address, error) except -1
    cdef str next(self, Choice choice, failure, bint sloppy_range)
    cdef bint lower(self) except -1
    cdef int restore(self) except -1


# ---- exchange.pyx

cdef class Wait:
    cdef readonly double until
    cdef readonly object ticket

    cdef bint is_settled(self) except -1


cdef class Steps(Wait):
    cdef object response

    cdef bint proceed(self) except -1
    cdef int give_up(self) except -1


cdef class Exchange(Steps):
    cdef Core core
    cdef bytes key
    cdef Request request
    cdef bint effect
    cdef Choice choice
    cdef double deadline
    cdef object owner
    cdef double patience_s
    cdef double look_at
    cdef double asked_at
    cdef double first_asked_at
    cdef bint hedgeable             # the present try is the first one of an ordinary read
    cdef double hedge_at            # when to send it to a second replica
    cdef double listen_at           # when to check next whether the node has fallen silent
    cdef Race race                  # while a hedge is in flight
    cdef bint has_stray_hedge       # a hedge of the present try has an unknown outcome
    cdef int overloads              # refusals as `overloaded` that the budget has not covered
    cdef bint is_resting            # it pauses after one of these, and then continues its round
    cdef Probe probe                # while it waits for one
    cdef str address                # of the node that is asked
    cdef object failure             # of the last try
    cdef object unknown             # the failure of the first try whose outcome is unknown
    cdef int unknown_count          # of the tries whose outcome is unknown
    cdef Ticket sequel              # on which the response to one of them may still come, or None
    cdef object verdict             # the `WriteUncertainError` to raise at the deadline, or None
    cdef double called_at           # when its call began
    cdef bint is_patient            # it outlasts a lack of its quorum
    cdef double unavailable_since   # since when nodes have lacked the quorum; 0: they have not
    cdef public bint has_second_try
    cdef public bint is_second_try
    cdef bint has_derived_ttl
    cdef bint sloppy_range          # the request is a RANGE that may become a SLOPPY_RANGE
    cdef bint may_degrade
    cdef Degradation degradation    # once a node has refused a request that may degrade

    cdef int take(self, Core core, Request request, bytes key) except -1
    cdef bint take_steps(self) except -1
    cdef int await_first_attempt(self) except -1
    cdef bint is_due(self, double now) except -1
    cdef bint may_ask(self) except -1
    cdef int pause(self) except -1
    cdef bint ask(self) except -1
    cdef bint waits(self) except -1
    cdef int watch(self, Ticket ticket, double now) except -1
    cdef int leave_silent(self, double now) except -1
    cdef int hedge_silent(self) except -1
    cdef int end_race(self) except -1
    cdef bint note_loser(self, Ticket ticket) except -1
    cdef bint rests(self) except -1
    cdef bint judge(self) except -1
    cdef int refuse(self, error) except -1
    cdef int lose_track(self) except -1
    cdef bint send_again(self, error) except -1
    cdef double pause_s(self) except? -1


cdef class Batch(Steps):
    cdef Core core
    cdef list exchanges             # in order; those that have ended become None
    cdef Py_ssize_t left            # how many have not ended

    cdef int end(self, Py_ssize_t i, response) except -1


# ---- exchange_pages.pxi

@cython.final
cdef class PagedBatch(Batch):
    cdef dict results               # the place of a page in flight -> the type of the results of its items
    cdef bint has_new_exchange      # an item has left its page during the present pass over the exchanges


cdef bint takes_pages(Core core) except -1
