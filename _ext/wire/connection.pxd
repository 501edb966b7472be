"""One connection without its socket: bytes in, requests to a handler, bytes out. See ``_ext/wire/connection.pyx``."""

from libc.stdint cimport int64_t, uint8_t, uint64_t

cimport cython

from dynafast._ext.data.change cimport Change
from dynafast._ext.data.record cimport Record
from dynafast._ext.codec cimport Buffer, Cursor, FrameSplitter, PartJoiner


cdef enum:
    READ_BELOW = 4 * 1024 * 1024    # a connection with more bytes of unsent output is not read from
    LARGE = 16 * 1024               # values of so many bytes and more count against the limits on memory
    DEFAULT_TIMEOUT_MS = 5000       # of a request without the option timeout
    FREEZE_NS = 500_000_000         # a node that has not read its clock for so long was frozen
    INBOXES_MAX = 128 * 1024 * 1024 # bytes of input that a node reads ahead, on all connections


cdef enum Op:                       # the rows of `dynafast.protocol.Op` that compiled code names; a test compares them
    HELLO = 0
    GET = 2
    PUT = 3
    CHANGE = 7
    OK = 8
    FOUND = 9
    WRITTEN = 10
    ERROR = 11
    PART = 12
    FETCHED = 14
    STORED = 15
    FETCH = 16
    STORE = 17
    PREPARE = 40
    ACCEPT = 41
    RANGE = 45
    SLICE = 46
    REPLACE = 53
    GET_FOR_UPDATE = 62
    SLOPPY_RANGE = 67
    PROPOSE = 133


cdef enum Role:
    NEW = 0                         # accepted, no HELLO yet
    CLIENT = 1                      # accepted from a client
    PEER = 2                        # accepted from another node: brings its requests, and takes this node's responses
    DIALLING = 3                    # opened by this node, HELLO not answered yet
    JOINER = 5                      # accepted from a node that is not in the cluster yet: may only ask to join
    LINK = 4                        # opened by this node to another one: takes requests, and brings the responses


cdef enum:                          # the numbers of `dynafast.protocol.access.Level`
    MAY_READ = 1
    MAY_WRITE = 2
    MAY_ALL = 3


cdef struct Options:
    int need                        # r or w; 0: the cluster's default
    int primaries                   # pr or pw: how many of the responses must come from seats; 0: any number
    int durable                     # dw: how many replicas must have fsynced it; 0: as the node's durability says
    bint strict                     # sloppy=false: no fallbacks
    int timeout_ms
    int64_t deadline_ns             # the coordinator sets it once, when the request arrives
    uint64_t time                   # the largest HLC timestamp that the client has seen; 0: none
    uint64_t sent                   # of a put: the timestamp at which it was first sent; 0: now
    uint64_t rank                   # of a put: the stamp that a node has named in `late`; 0: none
    uint64_t ttl_ms                 # of a put: how long after `sent` its value expires; 0: never
    bint overwrite
    bint returns                    # respond with the live versions
    bint retry                      # an earlier copy of this put has an unknown outcome
    bint newest                     # of a get: respond with the newest version alone, or none if that one has expired
    bint only                       # refuse the put if the key has a version that the client was not shown
    bint touch                      # with `only`: the value is the one that was read, and just its TTL changes
    int home_hop                    # of a relayed update that only the key's home may take: 1 or 2; otherwise 0


cdef struct SliceFields:            # of a SLICE, apart from its key and its bounds
    bint reverse
    Py_ssize_t limit
    Py_ssize_t size
    bint has_digest
    uint64_t digest                 # of the coordinator's slice


cdef enum StoreFlag:                # of STORE
    REPORT = 1                      # respond with the merged record if it has several versions
    DURABLE = 2                     # respond after an fsync, whatever the node's durability is
    REPAIR = 4                      # not a client's write: only for a node that serves or pulls the partition


cdef class Connection
cdef class Handler
cdef class MemoryAccount


@cython.final
cdef class RequestBudget:
    cdef public Py_ssize_t allowance, allowance_min, in_flight_min
    cdef readonly Py_ssize_t in_flight
    cdef readonly uint64_t begun
    cdef Py_ssize_t left            # of this round's allowance
    cdef int64_t round_ns           # when this round began its first request; 0: it has begun none
    cdef Py_ssize_t units           # that this round has begun
    cdef void *latest               # identifies the connection that has begun the last of them; never dereferenced
    cdef Py_ssize_t streak          # how many of them that connection has begun in a row
    cdef int64_t shared_ns          # when that connection last changed
    cdef list waiting               # a heap of (`served`, ticket, connection): those that wait for their turn
    cdef list parked                # likewise, those that wait until less is in flight
    cdef uint64_t tickets
    cdef uint64_t virtual           # the `served` of the connection whose turn it is
    cdef int64_t surge_ns           # since when some connection has always been waiting; 0: none is
    cdef Py_ssize_t freed           # units that have finished since the parked connections last had a look
    cdef double rate                # units that finish in a nanosecond
    cdef int64_t rated_ns           # when that was last updated
    cdef Py_ssize_t finished        # units since then
    cdef object marks               # deque of (`begun`, time) at those ticks whose work has not all finished
    cdef int64_t delay_ns           # how long work has been seen to stay in flight; the longest of the present surge
    cdef object window              # bounds what heavy clients have in flight; see connection_window.pxi
    cdef bint admits(self, Connection conn, int64_t timeout_ms) except -1
    cdef bint is_full(self, Connection conn, int64_t patience_ns) noexcept
    cdef bint hold_back(self, Connection conn, list queue) except -1
    cdef bint is_too_late(self, int64_t waited_ns, int64_t timeout_ms, int64_t now_ns) noexcept
    cdef void charge(self, MemoryAccount conn, Py_ssize_t units) noexcept
    cdef void release(self, Py_ssize_t units) noexcept
    cdef bint has_work(self) noexcept
    cdef bint may_unpark(self) noexcept
    cdef int next_round(self, int64_t now_ns) except -1
    cdef void adapt(self, int64_t took_ns) noexcept
    cdef int tick(self, int64_t now_ns) except -1
    cdef int64_t age_in_flight(self, int64_t now_ns) except -1
    cdef dict shown(self, int64_t now_ns)


@cython.final
cdef class BulkLane:
    cdef object messages            # deque of (id, encoded message)
    cdef Py_ssize_t sent            # bytes of the first that have left
    cdef Py_ssize_t size            # bytes of all that have not
    cdef int add(self, uint64_t id, const uint8_t *item, Py_ssize_t size) except -1
    cdef int emit(self, Buffer out, Py_ssize_t part_size) except -1


cdef class MemoryBudget:
    cdef readonly RequestBudget budget
    cdef readonly int64_t now_ns
    cdef public Py_ssize_t part_size    # a larger message for another node takes the `BulkLane`
    cdef readonly Py_ssize_t inbox_bytes    # of all connections
    cdef dict inboxes               # as keys: the connections that have input in their inbox
    cdef readonly Py_ssize_t held   # bytes of large values that requests hold and of unsent output, of all connections
    cdef Py_ssize_t output_max      # a connection with more bytes of unsent output has no request handled
    cdef Py_ssize_t partial_bytes   # bytes of large messages that have arrived in part, on all connections
    cdef Py_ssize_t paused_bytes    # of large values that have arrived whole, but wait for a write stall to end
    cdef MemoryAccount receiving    # while these are too many: the one client that may send the rest of its message
    cdef list queue                 # the clients that wait until they may
    cdef int admit_queued(self) except -1
    cdef void count(self, Py_ssize_t change) noexcept
    cdef int wake_inboxes(self) except -1


cdef class Held:
    cdef MemoryAccount account
    cdef MemoryBudget budget
    cdef readonly Py_ssize_t size
    cdef Py_ssize_t units           # that it has charged to the `RequestBudget`


cdef class Outcome:
    """The result of a get or a put, which a connection puts into the form of its protocol."""
    cdef int fields(self, Buffer out) except -1     # writes the fields of the response that follow the id
    cdef Record versions(self)                      # of a get: all versions, including tombstones
    cdef bytes context(self)                        # of a get: for a put that replaces the versions; None: no record


cdef class Handler(MemoryBudget):
    """What a connection asks of its node. Every method may write to any connection's output, and returns at once."""
    cdef readonly int64_t thawed_ns     # when the node's last freeze ended; 0: it has had none
    cdef public int64_t cut_off_ns      # when it last noticed that a member is cut off
    cdef int proceed(self, Connection conn) except -1       # starts the deferred requests that fit into memory now
    # `get` and `put` return 1 if the request was relayed or deferred, so that later ones may take effect first; else 0.
    cdef int get(self, Connection conn, uint64_t id, bytes key, const Options *options) except -1
    cdef int put(
        self, Connection conn, uint64_t id, bytes key, object value, bytes context, const uint8_t *write_id,
        const Options *options,
    ) except -1
    cdef int fetch(
        self, Connection conn, uint64_t id, const uint8_t *key, Py_ssize_t size, bint has_digest, uint64_t digest
    ) except -1
    cdef int store(
        self, Connection conn, uint64_t id, const uint8_t *key, Py_ssize_t size, uint64_t target, int flags,
        uint64_t epoch, bytes record, uint64_t replaced,
    ) except -1
    cdef int change(self, Connection conn, uint64_t id, bytes key, Change change) except -1
    # `state_at_once` returns the `Register` of an atomic key if a read needs no request; else None. The caller may still
    # refuse that read. If it responds with the state, it must call `count_read`.
    cdef object state_at_once(self, bytes key)
    cdef int count_read(self, Connection conn, bytes key, object state) except -1
    cdef int prepare(self, Connection conn, uint64_t id, bytes key, uint64_t epoch, uint64_t ballot) except -1
    cdef int accept(self, Connection conn, uint64_t id, bytes key, uint64_t epoch, bytes proposal) except -1
    cdef int propose(
        self, Connection conn, uint64_t id, bytes key, uint64_t epoch, uint64_t base, bytes proposal
    ) except -1
    # `read_range` gets the decoded fields of a RANGE or a SLOPPY_RANGE, and checks them itself.
    cdef int read_range(self, Connection conn, uint64_t id, int op, object key, object options) except -1
    cdef int read_slice(
        self, Connection conn, uint64_t id, bytes key, bytes start, bytes stop, const SliceFields *fields
    ) except -1
    cdef int response(self, Connection conn, int op, uint64_t id, Cursor *body, Cursor *rest) except -1
    cdef int touched(self, Connection conn) except -1
    cdef int failed(self, str code) except -1       # counts an error that a client gets
    cdef bint may_be_split(self) noexcept   # a member that is out of reach may take writes
    cdef uint64_t timestamp(self) noexcept
    # What the compiled part of the shell asks.
    cdef int turn(self, int64_t now_ns, int64_t wall_ms) except -1      # tells the time, before anything else
    cdef int sent(self, int64_t now_ns) noexcept    # tells that all responses so far were sent
    cdef list dirtied(self)         # connections that got output, or are to be closed, since the last call; or None
    cdef bint awaits_sync(self) noexcept
    cdef bint wants_reads(self) noexcept
    cdef bint awaits_gap(self) noexcept


cdef class MemoryAccount:
    cdef Handler handler
    cdef Buffer out
    cdef int role_code
    cdef bint dirty                 # the handler knows that there is output
    cdef readonly bint lost         # the transport has ended
    cdef readonly bint full         # so much waits to be sent or answered that the rest of the input must wait
    cdef readonly Py_ssize_t held   # bytes of large values that its requests hold
    cdef Py_ssize_t stuck           # bytes of output that the shell has taken and the socket has not
    cdef Py_ssize_t ready_bytes     # of responses that wait for their turn, in a protocol that keeps them in order
    cdef Py_ssize_t counted         # bytes of unsent output that the budget's `held` includes
    cdef Py_ssize_t partial_bytes   # bytes of a large message that has arrived in part; the budget includes them
    cdef bint queued                # in the budget's `queue`
    cdef list deferred              # requests that wait for memory: objects of the handler; None: there are none
    cdef BulkLane lane              # None: it is empty
    cdef bint waits                 # the `RequestBudget` holds its next request back
    cdef uint64_t served            # its place in that budget's order of turns
    cdef int64_t heavy_ns           # when it last had much in flight, or a backlog; 0: never
    cdef object inbox               # deque of (input that arrived while it was `full`, when); None: it never had any
    cdef readonly Py_ssize_t inbox_bytes
    cdef int64_t arrived_ns         # of the input that is being handled, if it has waited; else 0
    cdef bint input_ended           # the other side sends no more
    cdef bint reads_ahead(self) noexcept
    cdef int keep(self, const uint8_t *data, Py_ssize_t size) except -1
    cdef bytes next_input(self)
    cdef Py_ssize_t queued_bytes(self) noexcept
    cdef int next_part(self) except -1
    cdef int touch(self) except -1
    cpdef bint may_read(self) noexcept
    cpdef void left(self, Py_ssize_t stuck) noexcept
    cdef bint crowded(self) noexcept
    cdef void count_output(self) noexcept
    cdef int count_input(self, Py_ssize_t size) except -1
    cdef bint in_turn(self, uint64_t id) noexcept
    cdef bint can_hold(self, uint64_t id, Py_ssize_t size) noexcept
    cdef Held hold(self, Py_ssize_t size)
    cdef int defer(self, object request) except -1


cdef class Origin:
    cdef public str address         # HOST:PORT of the caller, which the shell tells
    cdef public str local_address
    cdef public str user            # the name in its token
    cdef public bytes name          # that a Redis client has given itself


cdef class Connection(MemoryAccount):
    cdef object node                # handles rare messages
    cdef FrameSplitter splitter
    cdef PartJoiner parts
    cdef bint joined                # the current message came in parts: it must not be a part itself
    cdef readonly bint closing      # the shell closes the socket once the output is sent
    cdef readonly bint cancelled    # see `cancel`
    cdef bint ending                # no more input is handled
    cdef readonly int outstanding   # requests of the other side that are in flight
    cdef int admitted               # those of them that the `RequestBudget` counts
    cdef public object peer         # of a link, the `Peer` at the other end; of a connection from a peer, its id
    cdef public int level           # what the caller may do: 0 to `MAY_ALL`
    cdef public bytes prefix        # the caller may use only keys that begin with this; None: all keys
    cdef public object filter       # the shell's TLS for this connection; None: it is plain
    cdef object channel             # the reactor's end of this connection; None: it has none, or that has ended
    cdef public object caller       # the `Pass` of the certificate at the other end; None: the connection is plain
    cdef readonly Origin origin
    cdef int feed_raw(self, const uint8_t *data, Py_ssize_t size) except -1
    cdef int parse(self, const uint8_t *data, Py_ssize_t size) except -1
    cpdef int resume(self) except -1
    cdef int parse_rest(self) except -1
    cpdef bint end_input(self) noexcept
    cdef void begin_request(self) noexcept
    cdef int send_in_order(self, uint64_t id, Buffer message) except -1
    cdef int send_in_lane(self, uint64_t id, const uint8_t *item, Py_ssize_t size) except -1
    cdef Py_ssize_t begin_message(self, int fields, int op, uint64_t id) except -1
    cdef int end_request(self, Py_ssize_t start) except -1
    cdef int send_message(self, uint64_t id, const uint8_t *item, Py_ssize_t size) except -1
    cdef int settle(self) except -1
    cdef int found(self, uint64_t id, Outcome outcome, bint large) except -1
    cdef int written(self, uint64_t id, Outcome outcome, bint large) except -1
    cdef int changed(self, uint64_t id, Outcome outcome, bint large) except -1
    cdef int ran(self, uint64_t id, object replies, uint64_t version, uint64_t expiry, uint64_t time) except -1
    cdef int relayed(self, uint64_t id, int op, uint64_t fields, Cursor *rest) except -1
    cdef int refuse(self, uint64_t id, object code, object message, object details) except -1
    cdef int _respond(self, uint64_t id, int fields, int op, Outcome outcome, bint large) except -1
    cdef bint _pass_to_node(self, Cursor *body, int op, uint64_t id) except -1
