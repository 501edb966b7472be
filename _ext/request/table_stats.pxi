# Part of table.pyx: how many requests of clients this node has answered, of which kind, how fast, and with which
# errors.

from dynafast._ext.wire.connection cimport CLIENT

cdef extern from *:
    int __builtin_clzll(unsigned long long) noexcept nogil

_KINDS = ("get", "put", "delete", "atomic-get", "atomic-change", "scan", "range")    # the names of `Kind`, in order


cdef inline int _bucket_of(int64_t took_ns) noexcept:
    """Return the bucket of a latency: four for each power of two from BUCKET_FIRST_BIT on, one below, one above."""
    cdef int bit, bucket
    if took_ns < <int64_t>1 << BUCKET_FIRST_BIT:
        return 0
    bit = 63 - __builtin_clzll(<uint64_t>took_ns)
    bucket = 1 + ((bit - BUCKET_FIRST_BIT) << 2) + <int>(took_ns >> (bit - 2) & 3)
    return bucket if bucket < BUCKETS else BUCKETS - 1


cdef class Stats:
    """Counters since the start of the node.

    A request is noted when its answer is ready, and counted when the answers of the same turn have been sent: one
    reading of the clock serves all of them.
    """

    def __cinit__(self):
        self.errors = {}

    cdef void sample(self, int64_t took_ns) noexcept:
        """Keep the duration of a request for `take_samples`. The `note` of its response, which follows, adds its kind.

        `samples` holds pairs of a duration and a kind. The kind stays KINDS if no client gets a response.
        """
        if self.sample_count < SAMPLES_MAX:
            self.samples[self.sample_count] = <double>took_ns
            self.samples[self.sample_count + 1] = <int>KINDS
            self.sample_count += 2

    def take_samples(self):
        """Return the durations (ns) of the requests answered since the last call, by the name of their kind."""
        cdef list by_kind = [[] for _ in range(<int>KINDS + 1)]
        cdef int i
        for i in range(0, self.sample_count, 2):
            (<list>by_kind[<int>self.samples[i + 1]]).append(self.samples[i])
        self.sample_count = 0
        return {name: taken for name, taken in zip((*_KINDS, "other"), by_kind) if taken}

    cdef void note(self, Connection client, int kind, int64_t arrived_ns) noexcept:
        """Note that a request has succeeded. One that another node has relayed counts there."""
        if self.sample_count and self.samples[self.sample_count - 1] == <int>KINDS:
            self.samples[self.sample_count - 1] = kind
        if client.role_code != CLIENT:
            return
        if self.noted == NOTED_MAX:         # a very long turn: its last answers are counted as if they took no time
            self.count(arrived_ns)
        self.kinds[self.noted] = kind
        self.arrivals[self.noted] = arrived_ns
        self.noted += 1

    cdef void count(self, int64_t now_ns) noexcept:
        """Count what was noted; the answers were sent at *now_ns*."""
        cdef int i, kind
        cdef int64_t took_ns
        for i in range(self.noted):
            kind = self.kinds[i]
            took_ns = max(0, now_ns - self.arrivals[i])
            self.buckets[kind][_bucket_of(took_ns)] += 1
            self.total_ns[kind] += took_ns
        self.noted = 0

    def shown(self):
        """Return the counters as STATUS shows them."""
        cdef int kind, i, last
        answered = {}
        for kind in range(<int>KINDS):
            last = BUCKETS
            while last and self.buckets[kind][last - 1] == 0:
                last -= 1
            answered[_KINDS[kind]] = {
                "total_us": self.total_ns[kind] // 1000, "buckets": [self.buckets[kind][i] for i in range(last)],
            }
        return {"answered": answered, "errors": dict(self.errors)}
