"""All connections of a node on one epoll, without a task for each. See ``_ext/wire/reactor.pyx``."""

from libc.stdint cimport int64_t, uint8_t, uint32_t

cimport cython

from dynafast._ext.codec cimport Buffer, put_raw
from dynafast._ext.wire.connection cimport Connection, Handler


cdef class Watched:
    """A descriptor that epoll watches."""
    cdef Reactor home
    cdef int fd                     # -1: closed
    cdef uint32_t armed             # events that epoll watches for
    cdef int ready(self, uint32_t events) except -1
    cdef int arm(self, uint32_t wanted) except -1


cdef class Listener(Watched):
    cdef object make                # called for each new connection; returns the core's end of it
    cdef object accepted            # then called with the socket's descriptor and that connection


cdef class SyncEnd(Watched):
    """A descriptor that is readable once a sync has ended."""
    cdef object end
    cdef object done


cdef class ReadEnd(Watched):
    """A descriptor that is readable once records have been read from the disk."""
    cdef object arrived


cdef class Channel(Watched):
    """One socket and the core's end of its connection."""
    cdef Connection connection
    cdef Buffer rest                # output that the socket did not take; None: there is none
    cdef Py_ssize_t sent            # bytes of `rest` that the socket has taken since
    cdef int64_t read_ns            # when the last bytes arrived
    cdef int64_t sent_ns            # when the socket last took bytes
    cdef int64_t delayed_ns         # until when the throttle keeps it from being read; 0: it does not
    cdef bint is_paced              # whether the socket takes only little that it cannot send yet
    cdef bint wants_input(self) noexcept
    cdef int receive(self) except -1
    cdef int receive_throttled(self) except -1
    cdef bint feed_filtered(self, bytes data) except -1
    cdef int push(self) except -1
    cdef int next_part(self) except -1
    cdef bint seal(self, Buffer out) except -1
    cdef Py_ssize_t send(self, const uint8_t *data, Py_ssize_t size) noexcept
    cdef int end_if_given_up(self) except -1
    cdef int end(self) except -1


@cython.final
cdef class Reactor:
    cdef Handler handler
    cdef int epoll
    cdef object begin_sync, extend_sync     # the syncer's `begin` and `accepted`: a wake-up looks up no names
    cdef bint syncing               # a sync is in flight
    cdef int64_t held_ns            # since when a sync or reads are wanted and put off; 0: they are not
    cdef uint8_t *input             # owned; freed in __dealloc__
    cdef dict channels              # connection -> Channel
    cdef Py_ssize_t most            # connections that clients may open
    cdef Py_ssize_t reserved        # further ones, which peers may open
    cdef Py_ssize_t refused         # connections closed so, or put off for lack of descriptors, since `take_refused`
    cdef list listeners
    cdef SyncEnd sync_end
    cdef object read                # called while requests wait for records on the disk
    cdef ReadEnd read_end
    cdef object run_slice           # called after a gap, see `dynafast.core.node`
    cdef int gap_ms
    cdef bint eager                 # whether long work continues without a gap
    cdef bint interrupted           # the last turn has ended at its time limit, so the next one follows at once
    cdef int64_t gap_ns             # when the present gap has begun; 0: there is none
    cdef object throttle
    cdef bint throttled             # whether it limits writes; that changes only between turns
    cdef list delayed               # the channels that it delays, the next one to be read first
    cdef list ended                 # channels closed in this wake-up, kept alive: its events may still point to them
    cdef bint latest_first          # whether this wake-up handles its last events first; changes each time
    cdef int64_t now_ns
    cdef int64_t thawed_ns          # the end of the node's last freeze that the reactor has dealt with
    cdef public bint patient        # whether `turn` may take its time
    cpdef int sync(self) except -1
    cdef int watch(self, Watched what, uint32_t events) except -1
    cdef int tell_time(self) except -1
    cdef int next_round(self) except -1
    cdef int send_all(self) except -1
    cdef int end_delays(self, int64_t now_ns) except -1
    cdef int end_gap(self) except -1
    cdef int hand_over(self) except -1
