"""Moves the bytes of all connections between their sockets and the core, without a task for each connection.

Linux only; on other systems, `dynafast.net.transport` does the same with trio.

The reactor has an epoll of its own, which is a descriptor itself. One task of the shell waits until this descriptor is
readable, and then calls `turn`. While there is traffic, `turn` waits in its epoll for a moment before it returns,
because a round through the shell's scheduler costs more than most requests.

In each wake-up, each connection gets one recv and one send. So no connection can starve others, and all messages for a
peer are sent together. Only peers are read further, since finishing work comes before beginning more. Then the core's
budget gets its next round of the requests that wait for it.

Requests for large values take milliseconds each. After a few of them, the reactor asks epoll again for the events that
are left, and every other time it begins with the last event. So a small request waits for only a few large ones.

The reactor reads from a connection only while the core allows it: this is the backpressure. While compaction is behind,
it also delays the next read of a connection that has written (`dynafast.storage.throttle`).

Owns the sockets given to `add`. May not: look into the bytes, or touch a file.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.mem cimport PyMem_Free, PyMem_Malloc
from libc.errno cimport EAGAIN, ECONNABORTED, ECONNRESET, EINTR, EPIPE, errno
from libc.string cimport strerror

cimport cython

from dynafast._ext.wire.connection cimport FREEZE_NS, LINK, PEER, RequestBudget


cdef extern from "<sys/epoll.h>" nogil:
    enum:
        EPOLLIN
        EPOLLOUT
        EPOLLERR
        EPOLLHUP
        EPOLL_CTL_ADD
        EPOLL_CTL_DEL
        EPOLL_CTL_MOD
        EPOLL_CLOEXEC

    union epoll_data_t:
        void *ptr

    struct epoll_event:
        uint32_t events
        epoll_data_t data

    int epoll_create1(int flags)
    int epoll_ctl(int epfd, int op, int fd, epoll_event *event)
    int epoll_wait(int epfd, epoll_event *events, int count, int timeout_ms)


cdef extern from "<sys/socket.h>" nogil:
    enum:
        MSG_NOSIGNAL
        SOCK_NONBLOCK
        SOCK_CLOEXEC

    int accept4(int fd, void *address, void *size, int flags)
    Py_ssize_t recv(int fd, void *data, size_t size, int flags)
    Py_ssize_t send(int fd, const void *data, size_t size, int flags)
    int setsockopt(int fd, int level, int name, const void *value, unsigned int size)


cdef extern from "<poll.h>" nogil:
    enum:
        POLLRDHUP

    struct pollfd:
        int fd
        short events
        short revents

    int poll(pollfd *fds, unsigned long count, int timeout_ms)


cdef extern from "<netinet/in.h>" nogil:
    enum:
        IPPROTO_TCP


cdef extern from "<netinet/tcp.h>" nogil:
    enum:
        TCP_NODELAY
        TCP_NOTSENT_LOWAT


cdef extern from "<unistd.h>" nogil:
    int c_close "close"(int fd)


cdef extern from "<time.h>" nogil:
    struct timespec:
        long tv_sec
        long tv_nsec

    enum:
        CLOCK_BOOTTIME              # monotonic, and counts suspend
        CLOCK_REALTIME

    int clock_gettime(int clock, timespec *to)


cdef enum:
    EVENTS = 256                    # of one wake-up
    READ_SIZE = 64 * 1024           # bytes of one recv: some hundred small requests, a few milliseconds of work
    PEER_READS = 16                 # of one wake-up, from each connection with a peer
    INBOX_READS = 128               # the same for a client that waits, whose input is only copied to its inbox
    NOT_SENT_MAX = 256 * 1024       # bytes of large messages that a small one may find ahead of it in a peer's socket
    ACCEPTS = 64                    # new connections of one wake-up, for each listener
    LARGE_BYTES = 8 * 1024 * 1024   # of large values that one wake-up handles
    HURRY_NS = 1_000_000            # the longest turn while another task waits for something
    HOLD_NS = 1_000_000             # while requests keep arriving, a sync and reads wait this long to cover more

__all__ = ["Reactor"]


cdef int64_t _time_ns(int clock) noexcept nogil:
    cdef timespec at
    clock_gettime(clock, &at)
    return <int64_t>at.tv_sec * 1_000_000_000 + at.tv_nsec


cdef object _os_error(str what):
    return OSError(errno, f"{what}: {strerror(errno).decode()}")


cdef class Watched:

    cdef int ready(self, uint32_t events) except -1:
        raise NotImplementedError

    cdef int arm(self, uint32_t wanted) except -1:
        """Let epoll watch for the events *wanted* from now on."""
        cdef epoll_event event
        if wanted == self.armed or self.fd < 0:
            return 0
        event.events = wanted
        event.data.ptr = <void *>self
        if epoll_ctl(self.home.epoll, EPOLL_CTL_MOD, self.fd, &event) < 0:
            raise _os_error("epoll_ctl")
        self.armed = wanted
        return 0


cdef class Listener(Watched):

    cdef int ready(self, uint32_t events) except -1:
        cdef int i, fd
        for i in range(ACCEPTS):
            fd = accept4(self.fd, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC)
            if fd >= 0:
                connection = None
                if len(self.home.channels) < self.home.most + self.home.reserved:
                    connection = self.make(crowded=len(self.home.channels) >= self.home.most)
                if connection is not None:
                    self.accepted(fd, connection)
                    self.home.add(fd, connection)
                    if self.home.now_ns - self.home.thawed_ns < FREEZE_NS:      # it may have waited since the freeze
                        (<Channel>(<Connection>connection).channel).end_if_given_up()
                else:
                    c_close(fd)
                    self.home.refused += 1
            elif errno == EAGAIN:
                return 0
            elif errno not in (ECONNABORTED, EINTR):
                self.home.refused += 1
                return self.arm(0)          # no descriptor is left: accept no more until `check` tries again
        return 0


cdef class SyncEnd(Watched):

    cdef int ready(self, uint32_t events) except -1:
        self.home.syncing = False
        self.done(self.end())
        return 0


cdef class ReadEnd(Watched):

    cdef int ready(self, uint32_t events) except -1:
        self.arrived()
        return 0


cdef class Channel(Watched):

    cdef int ready(self, uint32_t events) except -1:
        if self.fd >= 0 and events & EPOLLOUT:
            self.push()
        if self.fd >= 0 and events & ~<uint32_t>EPOLLOUT:
            if self.armed & EPOLLIN:
                if self.home.throttled:
                    self.receive_throttled()
                else:
                    self.receive()
            elif events & (EPOLLERR | EPOLLHUP):
                self.end()
        return 0

    cdef bint wants_input(self) noexcept:
        """Whether to read. The throttle can charge a connection only for input that is handled at once."""
        return self.connection.may_read() and not (self.delayed_ns or (self.home.throttled and self.connection.full))

    cdef int receive(self) except -1:
        cdef Connection connection = self.connection
        cdef bint is_peer = connection.role_code == LINK or connection.role_code == PEER
        cdef Py_ssize_t size
        for _ in range(1 if self.home.throttled else PEER_READS if is_peer else INBOX_READS):
            size = recv(self.fd, self.home.input, READ_SIZE, 0)
            if size < 0:
                return 0 if errno in (EAGAIN, EINTR) else self.end()
            if size == 0:
                return self.end() if connection.end_input() else self.arm(self.armed & ~<uint32_t>EPOLLIN)
            self.home.tell_time()           # the bytes may be younger than the last reading, see `Clock.turn`
            if self.fd < 0:
                return 0
            self.read_ns = self.home.now_ns
            if connection.filter is None:
                connection.feed_raw(self.home.input, size)
            elif not self.feed_filtered(PyBytes_FromStringAndSize(<const char *>self.home.input, size)):
                return 0
            if connection.full and not connection.dirty and not self.wants_input():
                return self.arm(self.armed & ~<uint32_t>EPOLLIN)    # later, `push` watches for input again
            if size < READ_SIZE or connection.closing:
                break
            if connection.full if is_peer else not (connection.waits and self.wants_input()):
                break
        return 0

    cdef int receive_throttled(self) except -1:
        """Receive, and stop reading for as long as the throttle charges for the writes that this causes."""
        cdef Reactor home = self.home
        home.throttle.charge(home.now_ns)   # what others have written
        self.receive()
        home.send_all()                     # commits the staged writes
        self.delayed_ns = home.throttle.charge(home.now_ns)
        if self.delayed_ns:
            home.delayed.append(self)
            self.arm(self.armed & ~<uint32_t>EPOLLIN)
        return 0

    cdef bint feed_filtered(self, bytes data) except -1:
        """Decrypt what has arrived and hand it on. Return False if the connection had to be closed."""
        cdef object filter = self.connection.filter
        try:
            data = filter.open(data)
        except OSError:
            self.push()                     # says why, if the other side understands it
            self.end()
            return False
        if data:
            self.connection.feed(data)
        if filter.waiting and not self.connection.dirty:
            self.push()
        return self.fd >= 0

    cdef int next_part(self) except -1:
        """Add a part of a large message to the output. Small messages can pass only what the socket has not taken."""
        cdef int most = NOT_SENT_MAX
        if not self.is_paced:
            self.is_paced = True
            setsockopt(self.fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &most, sizeof(most))
        return self.connection.next_part()

    cdef bint seal(self, Buffer out) except -1:
        """Replace the output of a connection with TLS by its encrypted form. Return False if that is not possible."""
        cdef bytes sealed
        try:
            sealed = self.connection.filter.seal(out.take())
        except OSError:
            return False
        put_raw(out, PyBytes_AS_STRING(sealed), PyBytes_GET_SIZE(sealed))
        return True

    cdef Py_ssize_t send(self, const uint8_t *data, Py_ssize_t size) noexcept:
        """Send without waiting; return how many bytes the socket took, or -1 if it is broken.

        Requests for a peer that has closed its end are dropped instead, and the link ends once all input is read. That
        input may have responses, and the notice of a stopping peer that it has not executed the other requests.
        """
        cdef Py_ssize_t sent = send(self.fd, data, size, MSG_NOSIGNAL)
        if sent >= 0:
            self.sent_ns = self.home.now_ns
            return sent
        if errno in (EPIPE, ECONNRESET) and self.connection.role_code == LINK:
            return size
        return 0 if errno in (EAGAIN, EINTR) else -1

    cdef int push(self) except -1:
        """Send all output that the socket takes, then watch for the events that matter next."""
        cdef Connection connection = self.connection
        cdef Buffer out
        cdef Py_ssize_t sent, unsent
        connection.dirty = False
        while True:
            if self.rest is None:
                out = connection.out
                if connection.lane is not None:
                    self.next_part()
                if out.size == 0 and (connection.filter is None or not connection.filter.waiting):
                    if not connection.full:
                        break
                    connection.resume()
                    connection.dirty = False
                    if connection.lane is not None:
                        continue
                    if out.size == 0:
                        break
                if connection.filter is not None and not self.seal(out):
                    return self.end()
                sent = self.send(out.data, out.size)
                if sent == out.size:
                    out.drop(sent)
                    continue
                if sent >= 0:               # keep the buffer for the rest, and give the connection a new one
                    self.rest, self.sent = out, sent
                    connection.out = Buffer()
                    break
            else:
                sent = self.send(self.rest.data + self.sent, self.rest.size - self.sent)
                if sent >= 0:
                    self.sent += sent
                    if self.sent < self.rest.size:
                        break
                    self.rest = None
                    continue
            return self.end()
        unsent = connection.out.size + (0 if self.rest is None else self.rest.size - self.sent)
        if connection.closing:
            return self.arm(EPOLLOUT) if unsent else self.end()
        connection.left(unsent - connection.out.size)
        return self.arm((EPOLLIN if self.wants_input() else 0) | (EPOLLOUT if unsent else 0))

    cdef int end_if_given_up(self) except -1:
        """After a freeze, end the connection of a client that has closed it, however much of its input is unread."""
        cdef pollfd watched = pollfd(self.fd, POLLRDHUP, 0)
        return self.end() if poll(&watched, 1, 0) > 0 and self.connection.cancel() else 0

    cdef int end(self) except -1:
        """Close the socket and tell the connection."""
        if self.fd < 0:
            return 0
        epoll_ctl(self.home.epoll, EPOLL_CTL_DEL, self.fd, NULL)
        c_close(self.fd)
        self.fd = -1
        self.rest = None
        self.home.ended.append(self)
        del self.home.channels[self.connection]
        self.connection.channel = None
        self.connection.drop()
        return 0


@cython.final
cdef class Reactor:
    """All connections of a node.

    Args:
        handler: the node's request path. The reactor tells it the time, and asks what to send and whether to sync.
        most: how many connections clients may open.
        reserved: how many more the node takes, which may turn out to be from peers.
        syncer: a `dynafast.storage.syncer.Syncer`; the caller closes it.
        synced: called with the sequence number that a sync has made durable.
        read: called while requests wait for records on the disk that no thread is reading yet.
        read_fd: a descriptor that is readable when threads have read records; the caller closes it.
        arrived: called when *read_fd* is readable; must make it unreadable again.
        run_slice: called while long work waits, *gap_ms* after its last piece, or at once if that returned True.
        throttle: a `dynafast.storage.throttle.Throttle`.

    Attributes:
        patient: whether `turn` may take its time. Not so while another task waits for something from outside.

    Raises:
        OSError: the system has no descriptor left.

    `turn`, `pump` and `check` let exceptions of the core through: these are bugs, or failures of the store.
    """

    def __init__(
        self, Handler handler not None, *, Py_ssize_t most, Py_ssize_t reserved, syncer not None, synced not None,
        read not None, int read_fd, arrived not None, run_slice not None, int gap_ms, throttle not None,
    ):
        cdef SyncEnd sync_end = SyncEnd()
        cdef ReadEnd read_end = ReadEnd()
        self.handler = handler
        self.most = most
        self.reserved = reserved
        self.begin_sync, self.extend_sync = syncer.begin, syncer.accepted
        self.read = read
        self.run_slice = run_slice
        self.gap_ms = gap_ms
        self.throttle = throttle
        self.delayed = []
        self.patient = True
        self.channels = {}
        self.listeners = []
        self.ended = []
        self.input = <uint8_t *>PyMem_Malloc(READ_SIZE)
        if self.input == NULL:
            raise MemoryError
        self.epoll = epoll_create1(EPOLL_CLOEXEC)
        if self.epoll < 0:
            raise _os_error("epoll_create1")
        sync_end.fd = syncer.done
        sync_end.end, sync_end.done = syncer.end, synced
        self.sync_end = sync_end
        self.watch(sync_end, EPOLLIN)
        read_end.fd = read_fd
        read_end.arrived = arrived
        self.read_end = read_end
        self.watch(read_end, EPOLLIN)

    def __cinit__(self):
        self.epoll = -1

    def __dealloc__(self):
        PyMem_Free(self.input)

    def __len__(self):
        """Return the number of connections."""
        return len(self.channels)

    @property
    def fd(self):
        """The descriptor that is readable when `turn` has something to do."""
        return self.epoll

    def listen(self, int fd, make not None, accepted not None):
        """Accept connections of a listening socket, which the caller closes. `Listener` describes the functions."""
        cdef Listener listener = Listener()
        listener.fd = fd
        listener.make = make
        listener.accepted = accepted
        self.watch(listener, EPOLLIN)
        self.listeners.append(listener)

    def add(self, int fd, Connection connection not None):
        """Serve a connected socket, and own it from now on. Call `pump` next if *connection* has output already."""
        cdef Channel channel = Channel()
        cdef int on = 1
        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on))   # fails if this is not TCP, where it is not needed
        channel.fd = fd
        channel.connection = connection
        channel.read_ns = channel.sent_ns = _time_ns(CLOCK_BOOTTIME)
        self.watch(channel, EPOLLIN)
        self.channels[connection] = connection.channel = channel

    def turn(self, int64_t limit_ns, int patience_ms):
        """Handle events until none has come for *patience_ms* or *limit_ns* is over; return whether it went quiet.

        Args:
            limit_ns: how long other tasks wait at most, apart from a millisecond and the work of one wake-up.
            patience_ms: after so much silence, waiting here is not worthwhile. Without `patient`, it never is.
        """
        cdef epoll_event[EVENTS] events
        cdef epoll_event *event
        cdef Py_ssize_t held
        cdef int count, i, wait_ms = 0
        cdef int64_t begun = _time_ns(CLOCK_BOOTTIME)
        cdef Watched what
        self.interrupted = False
        self.throttled = self.throttle.rate
        while True:
            if self.held_ns:                # a mere look: releasing the GIL would wake threads that seldom get it
                count = epoll_wait(self.epoll, events, EVENTS, 0)
            else:
                if wait_ms:
                    wait_ms = <int>max(1, min(wait_ms, (begun + limit_ns - max(begun, self.now_ns)) // 1_000_000 + 1))
                with nogil:
                    count = epoll_wait(self.epoll, events, EVENTS, wait_ms)
            if count < 0 and errno != EINTR:
                raise _os_error("epoll_wait")
            if count <= 0 and self.handler.budget.has_work():
                pass
            elif count <= 0 and self.eager and self.gap_ns:
                self.hand_over()
            elif count <= 0 and not (wait_ms and (self.delayed or self.handler.awaits_gap())):
                if wait_ms:
                    return wait_ms >= patience_ms or self.now_ns < begun    # else only the limit has ended the wait
                self.hand_over()            # all requests that have arrived so far share one sync and one read
                if self.patient:
                    wait_ms = self.gap_ms if self.delayed or self.handler.awaits_gap() else patience_ms
                if wait_ms == 0:
                    return True
                continue
            wait_ms = 0
            self.tell_time()
            if self.delayed:
                self.end_delays(self.now_ns)
            held = self.handler.held
            self.latest_first = not self.latest_first
            for i in range(count):
                event = &events[count - 1 - i if self.latest_first else i]
                what = <Watched><object>event.data.ptr
                if what.fd >= 0:
                    what.ready(event.events)
                if self.handler.held - held >= LARGE_BYTES:
                    break                   # epoll reports the other events again
            self.next_round()
            self.end_gap()
            self.send_all()
            if self.ended:
                self.ended.clear()
            if self.now_ns - begun >= (limit_ns if self.patient else min(limit_ns, HURRY_NS)):
                self.hand_over()
                self.interrupted = True
                return False
            if self.held_ns and self.now_ns - self.held_ns >= HOLD_NS:
                self.hand_over()
            elif self.handler.wants_reads() or (not self.syncing and self.handler.awaits_sync()):
                self.held_ns = self.held_ns or self.now_ns
            elif self.patient and not (self.held_ns or self.delayed or self.handler.awaits_gap()):
                wait_ms = 0 if self.handler.budget.has_work() else patience_ms

    def pump(self):
        """Send what the core has produced outside of `turn`, and begin the sync and the reads that are awaited."""
        if self.delayed:
            self.end_delays(_time_ns(CLOCK_BOOTTIME))
        if not self.interrupted:            # else the next turn does it, after the requests that have come meanwhile
            self.end_gap()
        self.send_all()
        while not self.interrupted and self.handler.budget.has_work():      # no event may come to end the wait
            self.next_round()
            self.send_all()
        self.hand_over()
        self.ended.clear()

    def push(self, Connection connection not None):
        """Send what the filter of *connection* has produced outside of `turn`. Call `pump` next."""
        if connection.channel is not None:
            (<Channel>connection.channel).push()

    cpdef int sync(self) except -1:
        """Begin a sync, unless one is in flight."""
        if not self.syncing:
            self.syncing = True
            self.begin_sync()
        return 0

    def check(self, int64_t stalled_ns):
        """Give up connections that have been stalled for more than *stalled_ns* (`dynafast.shell.stalling`).

        Return two lists: the connections that have taken no output, and those that have left a message unfinished.
        """
        cdef Channel channel
        cdef Listener listener
        cdef list unread = [], unfinished = []
        cdef int64_t moved_ns
        self.tell_time()
        for found in list(self.channels.values()):
            channel = found
            if channel.fd < 0:
                continue
            moved_ns = max(channel.sent_ns, channel.read_ns if channel.connection.inbox_bytes else 0)
            if channel.rest is not None and self.now_ns - moved_ns > stalled_ns:
                unread.append(channel.connection)
                channel.end()
            elif channel.connection.unfinished and self.now_ns - channel.read_ns > stalled_ns:
                if not channel.connection.closing:
                    unfinished.append(channel.connection)
                channel.connection.give_up()
        for found in self.listeners:
            listener = found
            listener.arm(EPOLLIN)
        self.pump()
        return unread, unfinished

    def take_refused(self):
        """Return the number of connections refused since the last call."""
        refused, self.refused = self.refused, 0
        return refused

    def close(self):
        """Close all sockets that the reactor owns, and its epoll."""
        cdef Channel channel
        for found in list(self.channels.values()):
            channel = found
            channel.end()
        self.ended.clear()
        if self.epoll >= 0:
            c_close(self.epoll)
            self.epoll = -1

    cdef int watch(self, Watched what, uint32_t events) except -1:
        cdef epoll_event event
        what.home = self
        what.armed = events
        event.events = events
        event.data.ptr = <void *>what
        if epoll_ctl(self.epoll, EPOLL_CTL_ADD, what.fd, &event) < 0:
            raise _os_error("epoll_ctl")
        return 0

    cdef int tell_time(self) except -1:
        cdef int64_t system_ms = _time_ns(CLOCK_REALTIME) // 1_000_000
        self.now_ns = _time_ns(CLOCK_BOOTTIME)
        self.handler.turn(self.now_ns, system_ms)
        if self.thawed_ns != self.handler.thawed_ns:
            self.thawed_ns = self.handler.thawed_ns
            for channel in list(self.channels.values()):
                (<Channel>channel).end_if_given_up()
        return 0

    cdef int next_round(self) except -1:
        """Let waiting requests begin."""
        cdef RequestBudget budget = self.handler.budget
        if budget.has_work():
            self.tell_time()
        return budget.next_round(_time_ns(CLOCK_BOOTTIME) if budget.units > 1 else self.now_ns)

    cdef int send_all(self) except -1:
        """Send the output of every connection, until none has new output: closing one may make output for others."""
        cdef list dirty
        cdef Channel channel
        cdef int64_t now_ns
        while (dirty := self.handler.dirtied()) is not None:
            for connection in dirty:
                channel = <Channel>(<Connection>connection).channel
                if channel is not None:
                    channel.push()
        now_ns = _time_ns(CLOCK_BOOTTIME)
        self.handler.sent(now_ns)
        if self.gap_ns == 0 and self.handler.awaits_gap():
            self.gap_ns = now_ns
        if self.syncing:
            self.extend_sync()              # if the sync has not really begun yet, it covers the new writes too
        return 0

    cdef int end_delays(self, int64_t now_ns) except -1:
        """Read the connections again whose delay is over."""
        cdef Channel channel
        while self.delayed and (<Channel>self.delayed[0]).delayed_ns <= now_ns:
            channel = self.delayed.pop(0)
            channel.delayed_ns = 0
            if channel.fd >= 0:
                channel.connection.touch()  # `push` watches for input again
        return 0

    cdef int end_gap(self) except -1:
        """Run the next slice of long work if requests have had their time."""
        if self.gap_ns and (self.eager or _time_ns(CLOCK_BOOTTIME) - self.gap_ns >= self.gap_ms * <int64_t>1_000_000):
            self.send_all()                 # responses that are ready do not wait for it
            if self.handler.awaits_sync():
                self.sync()                 # nor does the fsync, which runs beside it
            self.gap_ns = 0
            self.eager = self.run_slice()
        return 0

    cdef int hand_over(self) except -1:
        """Give the threads the work that requests wait for."""
        self.held_ns = 0
        if self.handler.wants_reads():
            self.read()
        if self.handler.awaits_sync():
            self.sync()
        return 0
