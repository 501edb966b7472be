"""See ``_ext/client/race.pyx``."""

from dynafast._ext.client.choice cimport Choice
from dynafast._ext.client.core cimport Core
from dynafast._ext.client.link cimport Ticket
from dynafast._ext.client.messages cimport Request


cdef class Race:
    cdef Core core
    cdef Request request
    cdef Ticket hedge               # the copy that was sent to the second replica

    cdef bint is_hedge_ready(self) except -1
    cdef Ticket finish(self, Ticket first, double patience_s)
    cdef int give_up(self) except -1


cdef double hedge_time(Core core, Ticket ticket) except? -1
cdef Race begin_race(Choice choice, double deadline, owner, double now)
