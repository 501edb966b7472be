"""The connections of one process of the load generator: opens them, opens lost ones again, reads and writes.

May not: know what a request is. A subclass is told when bytes arrive, and when a connection is opened or lost.
"""

import select
import sys

from libc.errno cimport EAGAIN, EINPROGRESS, EINTR, errno
from libc.stdint cimport int64_t, uint16_t, uint32_t
from libc.stdlib cimport calloc, free

from dynafast._ext.load.system cimport (
    AF_INET, AF_INET6, EPOLL_CTL_ADD, EPOLL_CTL_MOD, EPOLLIN, EPOLLOUT, IPPROTO_TCP, MSG_NOSIGNAL, SO_ERROR,
    SOCK_CLOEXEC, SOCK_NONBLOCK, SOCK_STREAM, SOL_SOCKET, TCP_NODELAY, close_fd, connect, epoll_ctl, epoll_event,
    getsockopt, htons, inet_pton, recv, send, setsockopt, sockaddr, sockaddr_in, sockaddr_in6, socket,
)
from dynafast._ext.load.wire cimport Buffer, Settings, put_bytes, reserve, unwrap_codec

cdef enum:
    RECEIVE = 65536
    CONNECTIONS_MAX = 65536

cdef int64_t RETRY_NS = 50_000_000  # time before a lost connection is opened again
cdef int64_t OPENING_NS = 5_000_000_000  # time for a connection to become ready


cdef int append(Buffer *buffer, bytes data) except -1:
    if reserve(buffer, len(data)):
        raise MemoryError
    put_bytes(buffer, <const char *>data, len(data))
    return 0


cdef class Links:
    """Connections, spread evenly over the nodes. `dynafast._ext.load.driver.LoadDriver` describes the arguments."""

    def __cinit__(
        self, codec, tuple nodes, *, bytes greeting, bytes get_tail, bytes put_tail, bytes replace_tail, int64_t need,
        int connections, uint32_t number, begin_tls, bint routed, **rest,
    ):
        self.codec = unwrap_codec(codec)[0]
        self.kept = (greeting, get_tail, put_tail, replace_tail)
        self.settings = Settings(
            greeting=greeting, greeting_size=len(greeting), get_tail=get_tail, get_tail_size=len(get_tail),
            put_tail=put_tail, put_tail_size=len(put_tail), replace_tail=replace_tail,
            replace_tail_size=len(replace_tail), need=need,
        )
        if not nodes or not 1 <= connections <= CONNECTIONS_MAX:
            raise ValueError("there must be a node, and 1 to 65,536 connections")
        self.begin_tls, self.filters, self.routed = begin_tls, [None] * connections, routed
        cdef int i
        self.addresses = <Address *>calloc(len(nodes), sizeof(Address))
        self.conns = <Conn *>calloc(connections, sizeof(Conn))
        if self.addresses is NULL or self.conns is NULL:
            raise MemoryError
        self.node_count, self.conn_count = len(nodes), connections
        for i in range(connections):
            self.conns[i].fd = -1
            self.conns[i].wire.settings, self.conns[i].wire.number = &self.settings, number + i
            self.conns[i].node = i % self.node_count
        for index, (host, port) in enumerate(nodes):
            self.set_address(&self.addresses[index], host, port)
        self.poller = select.epoll()
        self.epoll = self.poller.fileno()

    def __dealloc__(self):
        cdef int i
        for i in range(self.conn_count):
            if self.conns[i].fd >= 0:
                close_fd(self.conns[i].fd)
            free(self.conns[i].wire.input.data)
            free(self.conns[i].wire.output.data)
            free(self.conns[i].wire.slots)
            free(self.conns[i].queue)
            free(self.conns[i].sealed.data)
        free(self.addresses)
        free(self.conns)

    cdef int set_address(self, Address *address, str host, uint16_t port) except -1:
        cdef sockaddr_in *four = <sockaddr_in *>address.data
        cdef sockaddr_in6 *six = <sockaddr_in6 *>address.data
        cdef bytes text = host.encode()
        sys.audit("socket.connect", self, (host, port))  # as Python's own sockets do
        if inet_pton(AF_INET, text, &four.sin_addr) == 1:
            four.sin_family, four.sin_port = <uint16_t>AF_INET, htons(port)
            address.family, address.size = AF_INET, sizeof(sockaddr_in)
        elif inet_pton(AF_INET6, text, &six.sin6_addr) == 1:
            six.sin6_family, six.sin6_port = <uint16_t>AF_INET6, htons(port)
            address.family, address.size = AF_INET6, sizeof(sockaddr_in6)
        else:
            raise ValueError(f"not a numeric address: {host!r}")
        return 0

    cdef void opened(self, int index) noexcept:
        """A connection is ready for requests."""

    cdef void arrived(self, int index) noexcept:
        """Bytes have arrived on a connection."""

    cdef void lost(self, int index, int64_t now, const char *why) noexcept:
        """A connection that was ready for requests has ended."""

    cdef void open_missing(self, int64_t now) noexcept:
        """Open the connections that are missing, except where the last attempt was less than RETRY_NS ago."""
        cdef int i
        for i in range(self.conn_count):
            if self.conns[i].fd >= 0 and not self.conns[i].open and now - self.conns[i].retry_ns > OPENING_NS:
                self.drop(&self.conns[i])
            if self.conns[i].fd < 0 and self.conns[i].retry_ns <= now:
                self.open_one(i, now)

    cdef void open_one(self, int index, int64_t now) noexcept:
        cdef Conn *conn = &self.conns[index]
        cdef Address *address = &self.addresses[conn.node]
        cdef epoll_event event
        cdef int one = 1
        conn.wire.input.start = conn.wire.input.end = conn.wire.output.start = conn.wire.output.end = 0
        conn.first = conn.last = 0
        conn.sealed.start = conn.sealed.end = 0
        conn.established = conn.open = conn.dirty = False
        conn.watched = True
        conn.retry_ns = now + RETRY_NS
        conn.fd = socket(address.family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0)
        if conn.fd < 0:
            return
        setsockopt(conn.fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one))
        event.events, event.data.u32 = EPOLLIN | EPOLLOUT, <uint32_t>index
        if connect(conn.fd, <sockaddr *>address.data, address.size) < 0 and errno != EINPROGRESS:
            self.drop(conn)
        elif epoll_ctl(self.epoll, EPOLL_CTL_ADD, conn.fd, &event) or self.codec.greet(&conn.wire):
            self.drop(conn)

    cdef void establish(self, int index) noexcept:
        """Continue with a connection whose TCP handshake has ended."""
        cdef Conn *conn = &self.conns[index]
        cdef int error = 0
        cdef uint32_t size = sizeof(error)
        getsockopt(conn.fd, SOL_SOCKET, SO_ERROR, &error, &size)
        if error:
            self.drop(conn)
            return
        conn.established = True
        if self.begin_tls is not None:
            self.filters[index] = self.begin_tls()
            self.filters[index].open(b"")
        if not self.routed:
            self.mark_open(index)

    cdef void mark_open(self, int index) noexcept:
        self.conns[index].open = True
        self.connected += 1
        self.opened(index)

    cdef bint decrypt(self, int index, size_t size) noexcept:
        """Add to the input what the *size* bytes behind its end say. Return False if TLS has failed."""
        cdef Conn *conn = &self.conns[index]
        tls = self.filters[index]
        try:
            append(&conn.wire.input, tls.open((<char *>conn.wire.input.data + conn.wire.input.end)[:size]))
        except OSError:
            return False
        if tls.waiting:
            conn.dirty = True
        return True

    cdef bint encrypt(self, int index) noexcept:
        """Move the output to `sealed`, as soon as the handshake allows it. Return False if TLS has failed."""
        cdef Buffer *plain = &self.conns[index].wire.output
        cdef bytes data = b""
        tls = self.filters[index]
        if plain.end and tls.ready:
            data = (<char *>plain.data)[:plain.end]
            plain.end = 0
        try:
            append(&self.conns[index].sealed, tls.seal(data))
        except OSError:
            return False
        return True

    cdef void drop(self, Conn *conn) noexcept:
        close_fd(conn.fd)
        conn.fd, conn.dirty = -1, False

    cdef void lose(self, int index, int64_t now, const char *why) noexcept:
        """End a connection; `open_missing` opens it again later."""
        cdef Conn *conn = &self.conns[index]
        if conn.fd < 0:
            return
        self.drop(conn)
        conn.retry_ns = now + RETRY_NS
        if conn.open:
            conn.open = False
            self.connected -= 1
            self.lost_connections += 1
            self.lost(index, now, why)

    cdef void event(self, int index) noexcept:
        cdef Conn *conn = &self.conns[index]
        cdef ssize_t got
        if conn.fd >= 0 and not conn.established:
            self.establish(index)
        if conn.fd >= 0 and conn.watched:
            self.send_output(index)
        if conn.fd < 0 or reserve(&conn.wire.input, RECEIVE):
            return
        got = recv(conn.fd, conn.wire.input.data + conn.wire.input.end, conn.wire.input.room - conn.wire.input.end, 0)
        if got <= 0:
            if got == 0 or (errno != EAGAIN and errno != EINTR):
                self.lose(index, clock(), b"connection lost")
        elif self.begin_tls is None:
            conn.wire.input.end += got
            self.arrived(index)
        elif self.decrypt(index, got):
            self.arrived(index)
        else:
            self.lose(index, clock(), b"TLS failed")

    cdef void flush(self) noexcept:
        cdef int i
        for i in range(self.conn_count):
            if self.conns[i].dirty:
                self.send_output(i)

    cdef void send_output(self, int index) noexcept:
        cdef Conn *conn = &self.conns[index]
        cdef Buffer *out = &conn.wire.output
        cdef size_t size
        cdef ssize_t sent = 0
        cdef epoll_event event
        conn.dirty = False
        if self.begin_tls is not None:
            if not self.encrypt(index):
                self.lose(index, clock(), b"TLS failed")
                return
            out = &conn.sealed
        size = out.end - out.start
        if size:
            sent = send(conn.fd, out.data + out.start, size, MSG_NOSIGNAL)
            if sent < 0:
                if errno != EAGAIN and errno != EINTR:
                    self.lose(index, clock(), b"connection lost")
                    return
                sent = 0
            out.start += sent
        if out.start == out.end:
            out.start = out.end = 0
        if conn.watched != (<size_t>sent < size):
            conn.watched = <size_t>sent < size
            event.events, event.data.u32 = EPOLLIN | (EPOLLOUT if conn.watched else 0), <uint32_t>index
            epoll_ctl(self.epoll, EPOLL_CTL_MOD, conn.fd, &event)
