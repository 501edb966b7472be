from libc.stdint cimport int32_t, int64_t, uint8_t, uint16_t, uint32_t, uint64_t

from dynafast._ext.load.system cimport CLOCK_MONOTONIC, clock_gettime, timespec
from dynafast._ext.load.wire cimport Buffer, Codec, Settings, Wire


cdef struct Conn:
    Wire wire
    Buffer sealed  # with TLS: the encrypted output
    int fd  # -1: there is no socket
    bint established  # TCP has connected
    bint open  # ready for requests
    bint dirty  # has new output that `flush` must try to send
    bint watched  # epoll tells when there is room to send
    int node
    int64_t retry_ns  # do not connect again before this time
    int64_t heard_ns  # when bytes last arrived
    int32_t *queue  # a ring, for ordered protocols: the slots that wait for answers, from `first` to `last`
    uint32_t first, last


cdef struct Address:
    uint8_t data[32]
    uint32_t size
    int family


cdef inline int64_t clock() noexcept nogil:
    cdef timespec now
    clock_gettime(CLOCK_MONOTONIC, &now)
    return <int64_t>now.tv_sec * 1000000000 + now.tv_nsec


cdef class Links:
    cdef Codec codec
    cdef Settings settings
    cdef object kept  # the Python objects that `settings` points into
    cdef Address *addresses
    cdef Conn *conns
    cdef int node_count, conn_count
    cdef object poller  # owns the descriptor `epoll`
    cdef int epoll
    cdef object begin_tls  # None: connections are plain
    cdef list filters  # the TLS of each connection
    cdef bint routed  # a connection is ready only when the subclass has seen the node's HELLO
    cdef readonly int connected
    cdef readonly uint64_t lost_connections

    # Called for each event; a subclass defines them.
    cdef void opened(self, int index) noexcept
    cdef void arrived(self, int index) noexcept
    cdef void lost(self, int index, int64_t now, const char *why) noexcept

    cdef void open_missing(self, int64_t now) noexcept
    cdef void open_one(self, int index, int64_t now) noexcept
    cdef void establish(self, int index) noexcept
    cdef void mark_open(self, int index) noexcept
    cdef bint decrypt(self, int index, size_t size) noexcept
    cdef bint encrypt(self, int index) noexcept
    cdef void drop(self, Conn *conn) noexcept
    cdef void lose(self, int index, int64_t now, const char *why) noexcept
    cdef void event(self, int index) noexcept
    cdef void flush(self) noexcept
    cdef void send_output(self, int index) noexcept
    cdef int set_address(self, Address *address, str host, uint16_t port) except -1
