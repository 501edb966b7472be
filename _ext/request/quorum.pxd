"""See ``_ext/request/quorum.pyx``."""

from cpython.object cimport PyObject
from libc.stdint cimport int8_t, int64_t, uint64_t

from dynafast._ext.codec cimport Buffer
from dynafast._ext.request.activity cimport Cause
from dynafast._ext.request.counting cimport SeatMask, Tally
from dynafast._ext.request.table cimport NodeOperation, RequestTable
from dynafast._ext.request.view cimport Peer, View
from dynafast._ext.wire.connection cimport Connection


cdef enum:
    SLOTS_USUAL = 4                 # slots inside a request: for three replicas, and one more node
    SLOTS_MAX = 32                  # nodes that one request can ask: holders, and fallbacks


cdef enum:
    FLAG_SLOPPY = 1                 # of a receipt
    FLAG_FORWARDED = 2
    FLAG_NO_PRIMARY = 4
    FLAG_TOUCH = 8                  # a get has found a value without siblings, and all members know the option `touch`
    FLAG_SPLIT = 16                 # a get has found none, but a member that is out of reach may have one
    FLAG_ELSEWHERE = 32             # a get has found none, but one may be on its way from another region


cdef enum State:
    ASKED = 1
    DONE = 2
    FAILED = 3
    SPARE = 4                       # not asked, as long as the others are enough


cdef struct Slot:                   # one node that a request asks
    PyObject *peer                  # borrowed from `holders`, `all_holders` or `others` of the request
    int host
    bint kept                       # DONE: the fallback stored the write as a hint, or has answered a read
    bint synced                     # DONE: the node has fsynced the write
    bint covered                    # not DONE, but a fallback or a hint makes up for it
    int8_t state
    int8_t target                   # of a fallback: index of the slot that it stands in for; else -1
    SeatMask expected               # the node's seats, as this node's view has them; of a fallback, those of its target
    SeatMask stated                 # those of the request's `scope` that the node's response states
    uint64_t digest                 # of the record that the node answered to a get; 0: none
    int64_t sent_ns
    int64_t done_ns                 # when it became DONE


cdef class Quorum(NodeOperation):
    cdef Connection client
    cdef uint64_t client_id
    cdef bint forwarded
    cdef bint strict                # sloppy=false: no fallbacks
    cdef bint replied
    cdef bytes key
    cdef Py_ssize_t partition
    cdef View view                  # the local one for an ordinary key
    cdef SeatMask scope             # the seats that count: those of `view`, unless the request spans regions
    cdef int wanted                 # distinct seats, as the client asked
    cdef int need                   # distinct seats on distinct hosts: `wanted`, or `hosts` if that is less
    cdef int wanted_primaries       # how many of `wanted` must answer themselves, not through fallbacks
    cdef int primaries              # how many of `need`, likewise
    cdef int hosts                  # that serve the partition, as `view` has it
    cdef int remote_hosts           # that serve it in other regions; 0 unless the request spans regions
    cdef int64_t started_ns
    cdef int64_t arrived_ns         # before `started_ns` if the request was deferred
    cdef bint awaited_record        # it was deferred until its record was read
    cdef tuple holders              # the `Peer` objects of the first slots
    cdef tuple all_holders          # those of all regions, if they have slots
    cdef list others                # those of further slots; None: there are none
    cdef Slot *slots                # `usual`, or owned; freed in __dealloc__
    cdef Slot[SLOTS_USUAL] usual
    cdef int count
    cdef int start(
        self, RequestTable table, Connection conn, uint64_t id, bytes key, uint64_t position, int need, int primaries,
        bint strict,
    ) except -1
    cdef int check_reachable(self) except -1
    cdef int full_disks(self) noexcept
    cdef int move_slots(self) except -1
    cdef bint can_ask(self, Peer who) noexcept
    cdef int place(self, Peer who) noexcept
    cdef int enter(self, Peer who, SeatMask expected, int target) except -2
    cdef int enter_holders(self) except -1
    cdef int enter_other_regions(self) except -1
    cdef int span_regions(self) except -1
    cdef int hosts_for(self, int wanted) noexcept
    cdef int enter_vacancies(self) except -1
    cdef int stand_in(self, int place) except -2
    cdef int count_in(self, State state) noexcept
    cdef Tally tally(self, SeatMask scope, bint primaries, bint pending, bint synced) noexcept
    cdef int seats(self, bint primaries, bint pending, bint synced) noexcept
    cdef bint has(self, int least, int wanted, bint pending, bint primaries, bint synced) noexcept
    cdef bint enough(self, bint primaries, bint pending) noexcept
    cdef object lacking(self, bint pending)
    cdef object short_of(self, str what, int least, int wanted, bint pending, bint primaries, bint synced)
    cdef bint counted(self, int place) noexcept
    cdef bint waits(self) noexcept
    cdef bint met(self) noexcept
    cdef bint hopeless(self) noexcept
    cdef int check_quorum(self) except -1
    cdef int fail(self, int place) except -1
    cdef int ask(self, int place) except -1
    cdef int ask_fallback(self, int place) except -1
    cdef int reroute(self) except -1
    cdef int conclude(self) except -1
    cdef int give_up(self) except -1
    cdef int settle(self) except -1
    cdef int finish(self) except -1
    cdef int reply(self) except -1
    cdef bint needs_suspected(self) noexcept
    cdef int send_away(self) except -1
    cdef int refuse(self, str code, str message, object details) except -1
    cdef Cause own_work(self) noexcept
    cdef list quorum_timeline(self, bint failed)
    cdef int receipt(self, Buffer out, int flags) except -1


cdef int put_receipt(Buffer out, int need, int primaries, int fallbacks, int synced, int flags) except -1
cdef object too_many(int asked, int replicas)
