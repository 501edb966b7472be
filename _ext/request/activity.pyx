"""What a node remembers of recent requests, for ``dynafast top``: a sample of all of them, and a log of the slow ones.

Both have a fixed size. A request that is neither sampled nor slow costs one decrement and one comparison.

May not: give a key to a log or a metric, since its name can be a secret; influence any request.
"""

from dynafast.protocol import ATOMIC_PREFIX, DATABASE_PREFIX, ITEM_PREFIX

cimport cython
from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.clock cimport Clock, time_to_ms
from dynafast._ext.keys cimport item_start
from dynafast._ext.wire.connection cimport CLIENT, Connection, Origin

cdef enum:
    SECOND_NS = 1_000_000_000
    WINDOW_S = 10                   # how far back rates reach
    SAMPLES_MAX = 4096              # enough for the window at 200,000 requests per second
    SAMPLES_PER_STRIDE = 32
    ENTRIES_MAX = 128
    ENTRIES_PER_SECOND = 4          # each further entry must be twice as slow as the one before

cdef bytes _ATOMIC = ATOMIC_PREFIX
cdef bytes _DATABASE = DATABASE_PREFIX
cdef tuple _CAUSES = ("disk", "fsync", "replica", "coordinator", "contention", "backpressure", "event-loop")

SLOW_US = SLOW_NS // 1000
SLOW_LOG_SIZE = ENTRIES_MAX

__all__ = ["SLOW_LOG_SIZE", "SLOW_US", "RequestSampler", "Sampler", "SlowLog", "SlowRequest", "user_key"]


cpdef tuple user_key(bytes stored):
    """Return the kind of a stored key, and the name that a token's prefix applies to.

    The items of a key go by the name of that key. Those of the empty key go by their own names.
    """
    cdef bint atomic = stored.startswith(_ATOMIC)
    cdef bytes key = stored[len(_ATOMIC):] if atomic else stored
    cdef Py_ssize_t item = item_start(key)
    if item:
        owner = key[len(ITEM_PREFIX):item - 2].replace(b"\0\xff", b"\0")
        return "atomic items" if atomic else "items", owner or key[item:]
    if atomic and key.startswith(_DATABASE) and len(key) > len(_DATABASE):
        return f"database {key[len(_DATABASE)]:d}", key[len(_DATABASE) + 1:]
    return "atomic" if atomic else "ordinary", key


@cython.final
@cython.no_gc
cdef class Sample:
    cdef bytes key
    cdef Origin origin
    cdef int64_t time_ns
    cdef int64_t weight             # how many like it it stands for
    cdef int64_t size               # bytes of values
    cdef int64_t records
    cdef bint is_request            # otherwise it only adds to the cost of a request
    cdef bint is_batch              # `key` stands for many keys
    cdef bint writes


cdef class Sampler:
    """A weighted random sample of the requests that clients have sent lately.

    In each second it takes the first 32 requests, then 32 of the next 64, 32 of the next 128, and so on. So a quiet
    node is counted exactly, and a busy one takes a few hundred samples a second, however sudden the load. The gaps
    vary, because a fixed one would always miss the same requests of a client that repeats a pattern.
    """

    def __cinit__(self):
        self.samples = []
        self.countdown = 1

    cdef int take(self, Connection conn, bytes key, bint atomic, bint writes, int64_t now_ns) except -1:
        """Sample the request at which `countdown` has reached 0. A relayed request counts where its client sent it."""
        cdef Sample sample
        cdef int64_t weight = _stride(self.taken)
        self.taken += 1
        self.generator = self.generator * 6364136223846793005ULL + 1442695040888963407ULL   # Knuth's MMIX
        self.countdown = 1 + <int64_t>(self.generator >> 33) % (2 * _stride(self.taken) - 1)
        if conn.role_code != CLIENT:
            return 0
        if self.next == len(self.samples):
            self.samples.append(Sample.__new__(Sample))
        sample = self.samples[self.next]
        self.next = (self.next + 1) % SAMPLES_MAX
        sample.key = _ATOMIC + key if atomic else key
        sample.origin, sample.time_ns, sample.weight, sample.writes = conn.origin, now_ns, weight, writes
        sample.size = sample.records = 0
        sample.is_request = True
        sample.is_batch = False
        return 0

    cdef void tick(self, int64_t now_ns) noexcept:
        if now_ns // SECOND_NS != self.second:
            self.second, self.taken, self.countdown = now_ns // SECOND_NS, 0, 1
            if self.samples and _newest(self).time_ns < now_ns - WINDOW_S * <int64_t>SECOND_NS:
                self.samples, self.next = [], 0


@cython.final
cdef class RequestSampler(Sampler):
    """The sample of a node's requests for single keys, and a second one of what is rare but costly.

    Scans, batches and large responses have their own sample, so that a flood of small requests cannot hide them.
    """

    cdef Sampler costly

    def __cinit__(self):
        self.costly = Sampler()

    cdef void tick(self, int64_t now_ns) noexcept:
        Sampler.tick(self, now_ns)
        self.costly.tick(now_ns)

    def note_size(self, int64_t size):
        """Note the bytes of values in the request of a client that `take` has just sampled."""
        if self.samples:
            _newest(self).size = size

    def add_response(
        self, Connection conn not None, bytes key not None, int64_t now_ns, *, int64_t size, int64_t records
    ):
        """Offer what a large response adds to the cost of a request for a stored *key*."""
        cdef Sample sample = _offer(self.costly, conn, key, False, now_ns, size, records)
        if sample is not None:
            sample.is_request = False

    def add_batch(
        self, Connection conn not None, bytes key not None, int64_t now_ns, *, bint writes, int64_t size,
        int64_t records,
    ):
        """Offer a request for many keys. It counts for the prefixes of the stored *key*, but makes no key hot."""
        cdef Sample sample = _offer(self.costly, conn, key, writes, now_ns, size, records)
        if sample is not None:
            sample.is_batch = True

    def count(self, covers, prefix_of, int64_t now_ns):
        """Estimate the recent requests for the keys whose `user_key` *covers* accepts.

        Returns:
            The milliseconds that they span, and three maps to ``[requests, writes, bytes, records, samples]``: by
            `user_key`, by what *prefix_of* returns for that, and by `Origin`.
        """
        cdef int64_t since_ns = now_ns - WINDOW_S * <int64_t>SECOND_NS
        cdef dict keys = {}, prefixes = {}, origins = {}
        cdef Sampler sampler
        cdef Sample sample
        cdef tuple name
        for sampler in (self, self.costly):
            if len(sampler.samples) == SAMPLES_MAX:
                since_ns = max(since_ns, (<Sample>sampler.samples[sampler.next]).time_ns)
        for sample in self.samples + self.costly.samples:
            if sample.time_ns >= since_ns:
                name = user_key(sample.key)
                if covers(*name):
                    if not sample.is_batch:
                        _count(keys, name, sample)
                    _count(prefixes, prefix_of(*name), sample)
                    _count(origins, sample.origin, sample)
        return max(1, (now_ns - since_ns) // 1_000_000), keys, prefixes, origins


cdef Sample _offer(
    Sampler sampler, Connection conn, bytes key, bint writes, int64_t now_ns, int64_t size, int64_t records
):
    """Return the sample that *sampler* has taken of a request; None if it has taken none."""
    cdef Sample sample
    if conn.role_code != CLIENT:
        return None
    sampler.countdown -= 1
    if sampler.countdown:
        return None
    sampler.take(conn, key, False, writes, now_ns)
    sample = _newest(sampler)
    sample.size = size
    sample.records = records
    return sample


cdef inline Sample _newest(Sampler sampler):
    return sampler.samples[(sampler.next or SAMPLES_MAX) - 1]


cdef inline int64_t _stride(int64_t taken) noexcept:
    return <int64_t>1 << (taken // SAMPLES_PER_STRIDE)


cdef int _count(dict counts, object name, Sample sample) except -1:
    cdef list count = counts.setdefault(name, [0, 0, 0, 0, 0])
    if sample.is_request:
        count[0] += sample.weight
    if sample.writes:
        count[1] += sample.weight
    if sample.size:
        count[2] += sample.weight * sample.size
    if sample.records:
        count[3] += sample.weight * sample.records
    count[4] += 1
    return 0


cdef tuple waited(Cause cause, int64_t until_ns, tuple nodes=()):
    """Return one wait of a request. It begins where the wait before it ends, and is ignored if it ends earlier."""
    return _CAUSES[<int>cause], nodes, until_ns


@cython.final
@cython.no_gc
cdef class SlowRequest:
    """An entry of the slow log. Most are never read, so the work is left to the properties."""

    cdef readonly uint64_t id
    cdef readonly uint64_t time_ms
    cdef readonly int64_t took_us
    cdef readonly str op
    cdef readonly Origin origin     # None: another node has relayed the request, or it is not known
    cdef readonly str error
    cdef bytes stored_key           # empty if it is not known
    cdef list timeline
    cdef int64_t arrived_ns
    cdef int64_t stall_begin_ns     # of the last long turn before the response
    cdef int64_t stall_end_ns

    @property
    def kind(self):
        """The kind of the key: see `user_key`."""
        return user_key(self.stored_key)[0] if self.stored_key else ""

    @property
    def key(self):
        """The name of the key."""
        return user_key(self.stored_key)[1]

    @property
    def waits(self):
        """A list of (cause, names of nodes, microseconds), the longest first.

        During a long turn this node could not take any response, so that time goes to its event loop.
        """
        cdef int64_t since_ns = self.arrived_ns, until_ns, stalled_ns
        cdef tuple stall = (_CAUSES[<int>EVENT_LOOP], ())
        cdef dict spent = {stall: 0}
        for cause, nodes, until_ns in self.timeline:
            if until_ns > since_ns:
                stalled_ns = max(0, min(until_ns, self.stall_end_ns) - max(since_ns, self.stall_begin_ns))
                spent[stall] += stalled_ns
                spent[cause, nodes] = spent.get((cause, nodes), 0) + until_ns - since_ns - stalled_ns
                since_ns = until_ns
        return [(*what, spent[what] // 1000) for what in sorted(spent, key=spent.get, reverse=True) if spent[what]]


cdef class SlowLog:
    """The last slow requests. Callers compare with `threshold_ns` before they call `add`.

    When everything is slow, the threshold rises for the rest of each second. That bounds the cost, and keeps a flood of
    slightly slow requests from pushing out the very slow ones.
    """

    def __init__(self, Clock clock not None):
        self.clock = clock
        self.entries = []
        self.threshold_ns = SLOW_NS

    cdef int add(
        self, str op, bytes key, Connection client, str error, int64_t arrived_ns, int64_t now_ns, list waits
    ) except -1:
        """Log a request for a stored *key*, with its *waits* in order. *client* is None if it is not known."""
        cdef SlowRequest entry = SlowRequest.__new__(SlowRequest)
        entry.id, entry.op, entry.stored_key, entry.error = self.next_id, op, key, error
        entry.time_ms, entry.took_us = time_to_ms(self.clock.now()), (now_ns - arrived_ns) // 1000
        entry.arrived_ns, entry.timeline = arrived_ns, waits
        entry.stall_begin_ns, entry.stall_end_ns = self.stall_begin_ns, self.stall_end_ns
        if client is not None and client.role_code == CLIENT:
            entry.origin = client.origin
        self.entries.append(entry)
        if len(self.entries) > ENTRIES_MAX:
            del self.entries[0]
        self.next_id += 1
        self.logged += 1
        if self.logged >= ENTRIES_PER_SECOND:
            self.threshold_ns = 2 * (now_ns - arrived_ns)
        return 0

    cdef void tick(self, int64_t now_ns) noexcept:
        if now_ns // SECOND_NS != self.second:
            self.second, self.logged, self.threshold_ns = now_ns // SECOND_NS, 0, SLOW_NS
