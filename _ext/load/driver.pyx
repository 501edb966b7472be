"""The load generator's loop: drives many connections of one process, times each request and checks each response.

There are two kinds of load. Closed: a fixed number of requests is always in flight, and each is timed from when it is
sent. Open: requests are due at given times, whether responses come or not, and are timed from when they were due. If no
connection is free then, the request waits, and the time that it waits counts.

A *routed* load treats a cluster as the client does. It sends each request to the first replica of its key that is up,
and tries the others if that fails. In other loads, a request that fails is counted and not retried.

The loop calls Python only for TLS and for errors. The caller lets `run` run for a short time, again and again, and
reports progress in between.
"""

import secrets

from dynafast.protocol.limits import REPLICAS_MAX_COUNT
from dynafast.protocol import Next, meaning

cimport cython
from cpython.exc cimport PyErr_CheckSignals
from libc.errno cimport errno
from libc.stdint cimport int32_t, int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset

from dynafast._ext.load.counts cimport Cells, count, free_cells, make_cells, take_cells
from dynafast._ext.load.keys cimport DIGITS, Keys
from dynafast._ext.load.links cimport Conn, Links, clock
from dynafast._ext.load.native cimport Range, ask_ping, ask_range, has_cursor, take_row
from dynafast._ext.load.system cimport (
    CLOCK_MONOTONIC, EPOLL_CTL_ADD, EPOLLIN, PR_SET_TIMERSLACK, TFD_CLOEXEC, TFD_NONBLOCK, TFD_TIMER_ABSTIME, close_fd,
    epoll_ctl, epoll_event, epoll_wait, itimerspec, prctl, read_fd, timerfd_create, timerfd_settime,
)
from dynafast._ext.load.wire cimport CONTROL, FAILED, FOUND, MISSING, ROWS, Response, Put, Wire, take_decimal
from dynafast._ext.xxh3 cimport hash_raw

cdef enum:
    READ = 0
    UPDATE = 1
    INSERT = 2
    CHANGE = 3  # read, then write with the context of the read
    RANGE = 4
    DELETE = 5
    FAILURE = 6  # no kind of request, but where those are counted that failed or were never sent
    KINDS = 7
    EVENTS = 256
    REASONS = 32
    VERSIONS_MAX = 16
    REASON_SIZE = 48
    TIMER = 0xFFFFFFFF  # stands for the timer where epoll names a connection

cdef enum:  # in place of a slot's connection
    FREE = -1
    WAITING = -2  # for a retry

cdef int64_t LOOK_NS = 100_000_000  # between two searches for overdue requests
cdef int64_t PAUSE_MIN_NS = 50_000_000, PAUSE_MAX_NS = 500_000_000  # after all replicas have failed a request
cdef int64_t CATCH_UP_NS = 500_000_000  # after the end of a load, to send what was due before
cdef double NEVER = 1e300
cdef double RATE_MAX = 1e8

__all__ = ["KIND_NAMES", "LoadDriver", "clock_ns"]

KIND_NAMES = ("read", "update", "insert", "change", "range", "delete", "failed")


cdef struct Slot:
    int conn  # or FREE, or WAITING
    int kind
    bint second  # whether this is the write of a CHANGE
    uint64_t key
    uint64_t limit  # of a RANGE
    uint64_t last_sum  # of a counter, when the request began
    double due
    bint counts  # whether it was due after the warm-up
    int64_t begun
    int64_t sent  # when the last attempt was sent; if WAITING, when the next one is due
    uint32_t tried  # a bit for each replica that was asked since the last pause
    int next  # the next free slot


cdef struct Pace:
    double until  # ns; the end of this pace
    double interval  # ns between two requests


cdef inline bint is_reading(const Slot *slot) noexcept:
    return slot.kind == READ or (slot.kind == CHANGE and not slot.second)


include "driver_checks.pxi"
include "driver_silences.pxi"


def clock_ns():
    """Return the time as all methods of `LoadDriver` take it: nanoseconds of the machine's monotonic clock."""
    return clock()


@cython.final
cdef class LoadDriver(Links):
    """The share of one process in a load.

    Args:
        codec: the protocol, from `dynafast._ext.load.native` or another module that uses `wrap_codec`.
        nodes: (numeric host, port) of each node.
        greeting, get_tail, put_tail, replace_tail, need: settings of the codec; see `dynafast.load.target`.
        begin_tls: returns a `dynafast.security.filter.Filter` for a new connection; None: connections are plain.
        routed: whether requests follow the table of `route`, and are retried.
        connections: number of connections of this process, spread evenly over the nodes.
        slots: most requests in flight. If keys do not choose the nodes, a multiple of *connections*.
        number: of the first connection; other processes must use other numbers.
        keys: chooses the keys and makes the values.
        mix: how many of 10,000 requests are reads, updates, inserts, changes, ranges and deletes.
        range_max: a range has 1 to so many items; 0: it has all items of its key.
        owners: for each record the index of its node, as u16. If there are more, they are for inserts; further inserts
            go to any node. Empty: every request may go to any node.
        timeout_ns: after this time a request has failed, and its connection is closed.
    """

    cdef Keys keys
    cdef uint64_t nonce  # half of each write id; new in each run, since a known id would mark a repeated write
    cdef Checks checks
    cdef Silences silences
    cdef uint16_t mix[FAILURE]
    cdef uint32_t range_max
    cdef bint by_key  # whether the key chooses the node, by `table` or by `owners`
    cdef bytes table  # see `route`
    cdef uint64_t partitions
    cdef int replicas
    cdef bytes kept_owners
    cdef const uint16_t *owners  # NULL: any node may be asked
    cdef uint64_t owner_count
    cdef Slot *slots
    cdef int slot_count, free_slot
    cdef int *ready  # a ring of connections; each is in it as often as it can take another request
    cdef int ready_first, ready_count
    cdef uint32_t *turns  # for each node, which of its connections is next
    cdef uint32_t queue_mask
    cdef bint has_timer
    cdef int timer
    cdef int64_t timeout_ns, look_ns, timer_ns
    cdef double due_ns, end_ns
    cdef double begin_ns  # the end of the warm-up
    cdef bint was_full  # whether `start` last ended for lack of a slot or a connection
    cdef int64_t full_until_ns
    cdef Cells lag  # how late requests were sent, apart from the wait for a slot
    cdef Pace *paces
    cdef int pace_count, pace
    cdef int64_t remaining  # requests still to be sent; -1: no limit
    cdef uint8_t *value
    cdef Cells cells[KINDS]
    cdef list last_errors  # for each WAITING slot, why its last attempt failed
    cdef readonly dict errors  # reason -> how many requests failed because of it
    cdef readonly uint64_t done, failed, wrong, unsent, retries, queued
    cdef readonly int in_flight
    cdef uint64_t versions[VERSIONS_MAX + 1]  # [number of values]: gets that found so many

    def __cinit__(
        self, codec, tuple nodes, *, int slots, Keys keys, tuple mix, uint32_t range_max, bytes owners,
        int64_t timeout_ns, **rest,
    ):
        self.keys, self.checks, self.timeout_ns = keys, Checks(keys), timeout_ns
        self.silences = Silences(self.node_count)
        self.nonce = secrets.randbits(64)
        self.mix, self.range_max = mix, range_max
        if sum([self.mix[kind] for kind in range(FAILURE)]) != 10000 or (self.mix[RANGE] and not keys.items):
            raise ValueError("the mix must be of 10,000, and ranges need items")
        if owners:
            self.kept_owners, self.owners = owners, <const uint16_t *><const char *>owners
            self.owner_count = <uint64_t>len(owners) // 2
            if self.owner_count < keys.records:
                raise ValueError("every record must have an owner")
        self.by_key = self.routed or self.owners is not NULL
        if self.by_key and self.conn_count % self.node_count:
            raise ValueError("every node must have as many connections")
        if not 1 <= slots <= 1 << 24 or (not self.by_key and slots % self.conn_count):
            raise ValueError("every connection must have as many slots")
        self.slot_count = slots
        self.table, self.errors, self.last_errors = b"", {}, [None] * slots
        self.due_ns, self.end_ns, self.remaining = NEVER, NEVER, -1
        self.allocate()
        self.set_timer()

    cdef int allocate(self) except -1:
        cdef int i
        cdef uint32_t room = 1
        while room < <uint32_t>self.slot_count:
            room *= 2
        self.queue_mask = room - 1
        self.slots = <Slot *>calloc(self.slot_count, sizeof(Slot))
        self.ready = <int *>calloc(self.slot_count, sizeof(int))
        self.turns = <uint32_t *>calloc(self.node_count, sizeof(uint32_t))
        self.value = <uint8_t *>calloc(self.keys.size_max, 1)
        if not (self.slots and self.ready and self.turns and self.value):
            raise MemoryError
        for i in range(self.conn_count if self.codec.ordered else 0):
            self.conns[i].queue = <int32_t *>calloc(room, sizeof(int32_t))
            if self.conns[i].queue is NULL:
                raise MemoryError
        for i in range(KINDS):
            make_cells(&self.cells[i])
        make_cells(&self.lag)
        self.free_slot = -1
        for i in range(self.slot_count):
            self.slots[i].conn, self.slots[i].next = FREE, self.free_slot
            self.free_slot = i
        return 0

    cdef int set_timer(self) except -1:
        cdef epoll_event event
        self.timer = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC | TFD_NONBLOCK)
        self.has_timer = self.timer >= 0
        event.events, event.data.u32 = EPOLLIN, TIMER
        if self.timer < 0 or epoll_ctl(self.epoll, EPOLL_CTL_ADD, self.timer, &event):
            raise OSError(errno, "timerfd")
        prctl(PR_SET_TIMERSLACK, 1000, 0, 0, 0)  # the timer is 1 µs late at most, and not 50 µs
        return 0

    def __dealloc__(self):
        cdef int i
        for i in range(KINDS):
            free_cells(&self.cells[i])
        free_cells(&self.lag)
        if self.has_timer:
            close_fd(self.timer)
        free(self.slots)
        free(self.ready)
        free(self.turns)
        free(self.value)
        free(self.paces)

    # ---- for Python

    def route(self, bytes table, int replicas):
        """Set the ring: for each partition, *replicas* indexes of nodes as u16, in the order in which to ask them."""
        if not 1 <= replicas <= REPLICAS_MAX_COUNT or not table or len(table) % (2 * replicas):
            raise ValueError("the table must have a row of replicas for each partition")
        self.table, self.replicas, self.partitions = table, replicas, len(table) // (2 * replicas)

    def schedule(self, tuple paces, int64_t start_ns):
        """Make the load open: from *start_ns* on, requests are due at each (until_ns, rate per second) of *paces*."""
        cdef double rate
        if not paces or start_ns < 0:
            raise ValueError("a schedule needs a pace, and a time of the clock")
        self.due_ns = NEVER
        free(self.paces)
        self.paces = <Pace *>calloc(len(paces), sizeof(Pace))
        if self.paces is NULL:
            raise MemoryError
        for index, (until_ns, rate) in enumerate(paces):
            if not 0 < rate <= RATE_MAX:
                raise ValueError("a rate is out of range")
            self.paces[index] = Pace(until=<int64_t>until_ns, interval=1e9 / rate)
        self.pace_count, self.pace, self.due_ns = len(paces), 0, start_ns

    def count_from(self, int64_t begin_ns):
        """Count no request that is due before *begin_ns*, whenever it ends. Only a wrong value always counts."""
        self.begin_ns = begin_ns

    def limit(self, int64_t requests):
        """Send only so many more requests; -1: there is no limit."""
        self.remaining = requests

    def connect(self, int64_t until_ns):
        """Open the connections, and send only greetings. Return when all are open, or at *until_ns*."""
        while not self.is_connected() and clock() < until_ns:
            self.look_ns = 0
            self.loop(min(until_ns, clock() + 10_000_000), sending=False, stopping=False)

    def run(self, int64_t until_ns):
        """Send and receive until *until_ns*, or until all requests up to the limit have responses: then return True."""
        self.loop(until_ns, sending=True, stopping=True)
        return self.remaining == 0 and not self.in_flight

    def drain(self, int64_t until_ns):
        """End the load: send what is already due, and wait for responses. At *until_ns*, `give_up` counts the rest."""
        self.end_ns = clock()
        if self.due_ns > self.end_ns:
            self.due_ns = NEVER
        while self.due_ns != NEVER and self.remaining != 0 and clock() < self.end_ns + CATCH_UP_NS:
            self.loop(clock() + 1_000_000, sending=True, stopping=False)
        self.loop(until_ns, sending=False, stopping=True)
        self.give_up(clock())

    def take(self):
        """Return the durations counted since the last call: kind of request -> result of `take_cells`."""
        return {name: take_cells(&self.cells[kind]) for kind, name in enumerate(KIND_NAMES)}

    def take_lag(self):
        """Return how late this process has sent requests through its own fault, as `take_cells` does."""
        return take_cells(&self.lag)

    @property
    def silences_ns(self):
        """In a routed load: index of a node -> the longest time after the warm-up for which it has not responded."""
        return self.silences.longest()

    @property
    def version_counts(self):
        """Number of values -> how many gets found so many; the largest number, VERSIONS_MAX, includes more values."""
        return {number: self.versions[number] for number in range(VERSIONS_MAX + 1) if self.versions[number]}

    # ---- the loop

    cdef int loop(self, int64_t until, bint sending, bint stopping) except -1:
        """Run until *until*. *stopping*: return as soon as no request is in flight and none will be sent."""
        cdef epoll_event events[EVENTS]
        cdef int64_t now = clock()
        cdef int i, got
        while now < until:
            if now >= self.look_ns:
                PyErr_CheckSignals()
                self.look(now)
            if sending:
                self.start(now)
            if stopping and not self.in_flight and (not sending or self.remaining == 0):
                break
            self.flush()
            self.wait_until(min(until, self.look_ns), now, sending)
            got = epoll_wait(self.epoll, events, EVENTS, -1)
            for i in range(got):
                if events[i].data.u32 == TIMER:
                    read_fd(self.timer, &now, 8)
                    self.timer_ns = 0
                else:
                    self.event(<int>events[i].data.u32)
            now = clock()
        return 0

    cdef void wait_until(self, int64_t limit, int64_t now, bint sending) noexcept:
        """Set the timer for the next thing to do even if no response comes: *limit*, or a request due before that."""
        cdef itimerspec at
        cdef int64_t when = limit
        if sending and self.due_ns < when and self.can_send():
            when = max(<int64_t>self.due_ns, now + 1)
        if self.timer_ns != when:
            memset(&at, 0, sizeof(at))
            at.it_value.tv_sec, at.it_value.tv_nsec = when // 1000000000, when % 1000000000
            timerfd_settime(self.timer, TFD_TIMER_ABSTIME, &at, NULL)
            self.timer_ns = when

    cdef void look(self, int64_t now) noexcept:
        """Close connections with an overdue request, open lost ones again, and send the retries that are due."""
        cdef int i
        cdef Slot *slot
        self.look_ns = now + LOOK_NS
        for i in range(self.slot_count):
            slot = &self.slots[i]
            if slot.conn >= 0:
                self.silences.note_request(self.conns[slot.conn].node, slot.sent)
            if slot.conn >= 0 and self.is_overdue(slot, now):
                self.lose(slot.conn, now, b"no response in time")
            elif slot.conn == WAITING and now - slot.begun > self.timeout_ns:
                self.fail(i, now, self.last_errors[i])
            elif slot.conn == WAITING and slot.sent <= now:
                self.attempt(i, now)
        if self.routed:
            self.silences.update(self.conns, self.conn_count, now, now >= self.begin_ns)
            self.ping_silent_nodes(now)
        self.open_missing(now)

    cdef void ping_silent_nodes(self, int64_t now) noexcept:
        """A PING has the id of the slot after the last one."""
        cdef int node, index
        for node in range(self.node_count):
            index = self.to_node(node) if self.silences.nodes[node].needs_ping else WAITING
            self.silences.nodes[node].needs_ping = False
            if index != WAITING:
                self.conns[index].dirty = True
                if ask_ping(&self.conns[index].wire, self.slot_count):
                    self.lose(index, now, b"cannot be sent")

    cdef bint is_overdue(self, const Slot *slot, int64_t now) noexcept:
        """Like the client, a routed load gives up a silent node while there is still time to ask another."""
        if self.routed and now - max(slot.sent, self.conns[slot.conn].heard_ns) > self.timeout_ns // 2:
            return True
        return now - slot.begun > self.timeout_ns

    # ---- connections

    cdef bint is_connected(self) noexcept:
        """Whether the load can begin. A routed one does not wait for nodes that refuse connections."""
        cdef int i
        for i in range(self.conn_count):
            if not self.conns[i].open and (self.conns[i].fd >= 0 or not self.routed):
                return False
        return self.connected > 0

    cdef void opened(self, int index) noexcept:
        """A connection is open: let it take its share of the requests."""
        if not self.by_key:
            for _ in range(self.slot_count // self.conn_count):
                self.make_ready(index)

    cdef void make_ready(self, int index) noexcept:
        self.ready[(self.ready_first + self.ready_count) % self.slot_count] = index
        self.ready_count += 1

    cdef void lost(self, int index, int64_t now, const char *why) noexcept:
        """A connection has ended: the requests in flight on it have failed."""
        cdef int i, kept = 0, other
        for i in range(self.ready_count):
            other = self.ready[(self.ready_first + i) % self.slot_count]
            if other != index:
                self.ready[(self.ready_first + kept) % self.slot_count] = other
                kept += 1
        self.ready_count = kept
        for i in range(self.slot_count):
            if self.slots[i].conn == index:
                self.retry(i, now, why.decode("ascii"))

    # ---- requests

    cdef inline bint can_send(self) noexcept:
        return self.free_slot >= 0 and (self.ready_count or self.routed or (self.by_key and self.connected))

    cdef void start(self, int64_t now) noexcept:
        """Send the requests that are due, while slots and connections are free."""
        cdef double due = now
        if self.was_full:
            self.full_until_ns = now
        while self.remaining != 0 and self.can_send():
            if self.paces:
                if self.due_ns > now:
                    break
                due = self.next_due()
                if due >= self.begin_ns:
                    self.queued += due < self.full_until_ns
                    count(&self.lag, now - max(<int64_t>due, self.full_until_ns))
            if self.remaining > 0:
                self.remaining -= 1
            self.begin_request(due, now)
        self.was_full = not self.can_send()

    cdef double next_due(self) noexcept:
        """Return when the present request was due, and advance to the next one."""
        cdef double due = self.due_ns
        self.due_ns += self.paces[self.pace].interval
        while self.due_ns >= self.paces[self.pace].until:
            self.due_ns = self.paces[self.pace].until
            self.pace += 1
            if self.pace == self.pace_count:
                self.due_ns = NEVER
                break
        if self.due_ns > self.end_ns:
            self.due_ns = NEVER
        return due

    cdef int pick_kind(self) noexcept:
        cdef int drawn = <int>(self.keys.random() % 10000), kind = 0
        while drawn >= self.mix[kind]:
            drawn -= self.mix[kind]
            kind += 1
        if kind == INSERT and not self.keys.can_insert():
            return READ
        return kind

    cdef void begin_request(self, double due, int64_t now) noexcept:
        cdef int index = self.free_slot
        cdef Slot *slot = &self.slots[index]
        self.free_slot = slot.next
        slot.kind, slot.due, slot.begun, slot.tried = self.pick_kind(), due, now, 0
        slot.counts = due >= self.begin_ns
        slot.key = self.keys.insert() if slot.kind == INSERT else self.keys.pick()
        if self.keys.counters:
            slot.last_sum = self.checks.last_sum(slot.key)
        if slot.kind == RANGE and self.range_max:
            slot.limit = 1 + self.keys.random() % self.range_max
        elif slot.kind == RANGE:
            slot.key -= slot.key % self.keys.items
            slot.limit = self.keys.items + 1  # makes the node look for the end, as a range without a limit does
        self.in_flight += 1
        self.attempt(index, now)

    cdef void attempt(self, int index, int64_t now) noexcept:
        """Send a request to the next node. If none is left, let it pause for as long as it has taken so far."""
        cdef Slot *slot = &self.slots[index]
        self.keys.select(slot.key)
        slot.second, slot.sent = False, now
        slot.conn = self.choose(slot)
        if slot.conn != WAITING:
            self.write(index, NULL, now)
            return
        if not slot.tried:
            self.last_errors[index] = "no node reached"
        slot.tried = 0
        slot.sent = now + min(max(now - slot.begun, PAUSE_MIN_NS), PAUSE_MAX_NS)

    cdef void write(self, int index, const Response *read, int64_t now) noexcept:
        """Write a slot's request, whose record must be selected. *read*: what a CHANGE has read before, or NULL."""
        cdef Slot *slot = &self.slots[index]
        cdef Conn *conn = &self.conns[slot.conn]
        cdef Put put
        cdef int status
        memset(&put, 0, sizeof(put))
        put.key, put.key_size = &self.keys.stored[self.keys.sent_start], self.keys.stored_size - self.keys.sent_start
        if is_reading(slot):
            status = self.codec.get(&conn.wire, index, put.key, put.key_size)
        elif slot.kind == RANGE:
            status = self.write_range(&conn.wire, index)
        else:
            if slot.kind != DELETE:
                self.keys.write_value(self.value, slot.key)
                put.value, put.value_size = self.value, self.keys.size_of(slot.key)
            put.nonce[0], put.nonce[1] = self.nonce, self.keys.random()
            if read is not NULL:
                put.context, put.context_size = read.context, read.context_size
            status = self.codec.put(&conn.wire, index, &put)
        if self.codec.ordered:
            conn.queue[conn.last & self.queue_mask] = index
            conn.last += 1
        conn.dirty = True
        if status:
            self.lose(slot.conn, now, b"cannot be sent")

    cdef int write_range(self, Wire *wire, int index) noexcept:
        cdef Keys keys = self.keys
        cdef Range items = Range(
            key=&keys.stored[keys.plain_start], key_size=keys.plain_end - keys.plain_start,
            start=&keys.stored[keys.hashed_size], start_size=DIGITS, limit=self.slots[index].limit,
        )
        return ask_range(wire, index, &items)

    # ---- the choice of a connection; each method returns WAITING if it finds none

    cdef int choose(self, Slot *slot) noexcept:
        cdef int index, node
        if self.routed:
            return self.to_replica(slot)
        if self.owners is not NULL:
            node = self.owners[slot.key] if slot.key < self.owner_count else <int>(slot.key & 0xFFFF)
            return self.to_any_node(node)
        index = self.ready[self.ready_first]
        self.ready_first = (self.ready_first + 1) % self.slot_count
        self.ready_count -= 1
        return index

    cdef int to_replica(self, Slot *slot) noexcept:
        """Choose the first replica that the request has not tried. If no replica is up, any node can relay it."""
        cdef uint64_t position = hash_raw(self.keys.stored, self.keys.hashed_size, 0)
        cdef uint64_t partition = (position >> 32) * self.partitions >> 32
        cdef const uint16_t *row = <const uint16_t *><const char *>self.table + partition * self.replicas
        cdef int place, index
        for place in range(self.replicas):
            if row[place] < self.node_count and not slot.tried & (1 << place):
                index = self.to_node(row[place])
                if index != WAITING:
                    slot.tried |= 1 << place
                    return index
        if slot.tried or not self.connected:
            return WAITING
        slot.tried = 1 << self.replicas
        return self.to_any_node(<int>(self.keys.random() & 0xFFFF))

    cdef int to_any_node(self, int first) noexcept:
        cdef int node, index
        for node in range(first, first + self.node_count):
            index = self.to_node(node % self.node_count)
            if index != WAITING:
                return index
        return WAITING

    cdef int to_node(self, int node) noexcept:
        cdef int index, each = self.conn_count // self.node_count
        for _ in range(each):
            index = node + self.turns[node] % each * self.node_count
            self.turns[node] += 1
            if self.conns[index].open:
                return index
        return WAITING

    # ---- responses

    cdef void arrived(self, int index) noexcept:
        cdef Conn *conn = &self.conns[index]
        cdef int64_t now = clock()
        cdef Response response
        cdef int got = 0
        cdef int64_t served_ns = conn.heard_ns
        conn.heard_ns = self.silences.nodes[conn.node].heard_ns = now
        while conn.fd >= 0:
            got = self.codec.next(&conn.wire, &response)
            if got != 1:
                break
            if response.kind == CONTROL:
                conn.dirty = True
                if not conn.open:
                    self.mark_open(index)
            elif self.routed and response.id == self.slot_count:
                conn.heard_ns = served_ns  # the response to a PING does not keep a request from being overdue
            elif self.answered(index, &response, now):
                conn.heard_ns = served_ns = now
            else:
                got = -1
                break
        if got < 0:
            self.lose(index, now, b"bad bytes")
        elif conn.wire.input.start == conn.wire.input.end:
            conn.wire.input.start = conn.wire.input.end = 0

    cdef bint answered(self, int index, Response *response, int64_t now) noexcept:
        """Settle the request that a response belongs to; False if there is none."""
        cdef Conn *conn = &self.conns[index]
        cdef Slot *slot
        if response.id < 0:
            if conn.first == conn.last:
                return False
            response.id = conn.queue[conn.first & self.queue_mask]
            conn.first += 1
        if response.id >= self.slot_count:
            return False
        slot = &self.slots[response.id]
        if slot.conn != index:
            return False
        if response.kind == FOUND and slot.counts:
            self.versions[min(response.versions, <uint32_t>VERSIONS_MAX)] += 1
        if response.kind == FAILED:
            self.refused(<int>response.id, response, now)
        elif response.kind == MISSING and is_reading(slot):
            self.fail(<int>response.id, now, "not found")
        elif not self.checks.is_right(slot, response):
            self.wrong += 1
            self.fail(<int>response.id, now, "wrong value")
        elif slot.kind == CHANGE and not slot.second:
            slot.second = True
            self.keys.select(slot.key)
            self.write(<int>response.id, response, now)
        else:
            self.done += slot.counts
            self.settle(<int>response.id, now, slot.kind)
        return True

    cdef void settle(self, int index, int64_t now, int kind) noexcept:
        """Count how long a request took under *kind*, and free its slot."""
        cdef Slot *slot = &self.slots[index]
        if slot.counts:
            count(&self.cells[kind], now - <int64_t>slot.due)
        if slot.kind == INSERT:
            self.keys.inserted(slot.key)
        if not self.by_key and self.conns[slot.conn].open:
            self.make_ready(slot.conn)
        slot.conn, slot.next = FREE, self.free_slot
        self.free_slot = index
        self.in_flight -= 1

    # ---- failures

    cdef void refused(self, int index, const Response *response, int64_t now) noexcept:
        cdef size_t size = min(response.error_size, <size_t>REASON_SIZE)
        cdef str code = (<const char *>response.error)[:size].decode("utf-8", "replace")
        if meaning(code).then in (Next.GIVE_UP, Next.SLOW_DOWN):
            self.fail(index, now, code)
        else:
            self.retry(index, now, code)

    cdef void retry(self, int index, int64_t now, str why) noexcept:
        """Let `look` send a routed request again at once. A write gets a new id: applying it twice does no harm."""
        if not self.routed:
            self.fail(index, now, why)
            return
        self.retries += self.slots[index].counts
        self.last_errors[index] = why
        self.slots[index].conn = WAITING
        self.slots[index].sent = self.look_ns = now

    cdef void fail(self, int index, int64_t now, str why) noexcept:
        if self.slots[index].counts:
            self.failed += 1
            if why in self.errors or len(self.errors) < REASONS:
                self.errors[why] = self.errors.get(why, 0) + 1
        self.settle(index, now, FAILURE)

    cdef int give_up(self, int64_t now) except -1:
        """Count requests in flight as failed, and due ones that were never sent as unsent, with their waiting time."""
        cdef int i
        cdef double due
        for i in range(self.slot_count):
            if self.slots[i].conn >= 0:
                self.lose(self.slots[i].conn, now, b"no response at the end")
            if self.slots[i].conn == WAITING:
                self.fail(i, now, self.last_errors[i])
        while self.due_ns != NEVER:
            due = self.next_due()
            if due >= self.begin_ns:
                count(&self.cells[FAILURE], now - <int64_t>due)
                self.unsent += 1
            PyErr_CheckSignals()
        return 0
