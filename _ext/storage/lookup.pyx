"""Point lookups for the request path: one RocksDB ``get`` while the disk is fast, and no disk read while it is slow.

Most records that miss the record cache are in the page cache, where a read takes about 10 µs. Handing a key to a thread
and back costs several times that, so the event loop reads by itself. Each lookup is timed, which takes no system call.
After a slow one, the thread's resource usage is sampled once a millisecond, to tell waiting from being preempted.

Waits draw on two budgets. While either is exhausted, `peek` consults only RocksDB's memory, and reader threads
(`dynafast._ext.storage.readers`) do the rest:

* Short waits, as on a local SSD, cost less than a thread does. They may take half of the time, 2 ms in a row.
* Long waits may take 0.5 % of the time, 5 ms in a row.

Even a local SSD serves more reads if it gets several at once. That pays only if requests are queueing and a core is
free. So when the loop has waited several times in a row without being idle, threads take over, and keep the reads for
as long as these overlap (`Lookup.prolong`). On a fast disk they then get every key at once. A look into RocksDB's
memory would seldom find it, and would take a third of the loop's time.

A range looks up its bare position only so that a thread can load its blocks. While no read waits for the disk, that is
wasted. So only a sample of ranges does it then, which is enough to notice when the waits begin.
"""

from libc.stdint cimport int64_t, uint64_t
from libc.stdlib cimport strtoll
from libc.string cimport strchr
from posix.fcntl cimport O_CLOEXEC, O_RDONLY, open
from posix.time cimport CLOCK_MONOTONIC, CLOCK_THREAD_CPUTIME_ID, clock_gettime, timespec
from posix.unistd cimport close, pread

from dynafast._ext.checksum cimport unseal
from dynafast._ext.staging cimport StagedWrites


cdef extern from "<sys/resource.h>" nogil:
    """
    #ifndef RUSAGE_THREAD
    #define RUSAGE_THREAD RUSAGE_SELF
    #endif
    """
    struct rusage:
        long ru_inblock
        long ru_nvcsw
        long ru_nivcsw

    enum:
        RUSAGE_THREAD

    int getrusage(int who, rusage *usage)


cdef enum:
    CACHED_NS = 40_000              # a lookup that is faster has not waited for a disk
    SAMPLE_NS = 1_000_000           # the age at which a sample of the resource usage is replaced
    WATCH_NS = 1_000_000_000        # samples are taken for this long after a slow lookup
    SLOW_MS = 60_000                # the disk counts as slow for this long after frequent waits,
    SLOW_WAITS = 3                  # which are so many, each at most RECUR_LOOKUPS reads after the one before
    SHORT_NS = 250_000              # the longest short wait
    SHORT_FACTOR = 2                # short waits may take the inverse of this as their share of the time
    SHORT_BURST_NS = 2_000_000
    LONG_FACTOR = 200
    LONG_BURST_NS = 1_000_000_000
    FIRST_WAIT_NS = 10_000_000      # an isolated wait counts as no more than this: a good disk has outliers too
    RECUR_LOOKUPS = 100             # see `Lookup.recurs`
    STREAK_WAITS = 4                # so many waits in a row show that requests are queueing for the disk
    STREAK_GAP = 4                  # waits are in a row if they are at most this many lookups apart
    PROLONG_NS = 5_000_000          # how long threads keep the reads after these have last overlapped
    PROBE_NS = 200_000_000          # after this, the loop tries again: the data may be in the page cache by now
    LOAD_WINDOW_NS = 50_000_000     # of running or waiting for a core, over which the two are compared
    POSITION_SIZE = 8               # of a bare position; every object key is longer
    POSITION_SAMPLE = 16            # one of so many bare positions is looked up while no read waits
    STARVED_PERCENT = 45            # no core is free if the loop waits for one for more than this part of a window

__all__ = ["Lookup"]


cdef inline int64_t _time_ns(int clock) noexcept:
    cdef timespec at
    clock_gettime(clock, &at)
    return <int64_t>at.tv_sec * 1_000_000_000 + at.tv_nsec


cdef int64_t _queued_ns(int schedstat) noexcept:
    """Return how long the thread has waited for a core so far, as Linux tells in *schedstat*; else 0."""
    cdef char[80] text
    cdef Py_ssize_t size = pread(schedstat, text, sizeof(text) - 1, 0)
    text[max(size, 0)] = 0
    cdef char *second = strchr(text, ord(" "))
    return 0 if second == NULL else strtoll(second, NULL, 10)


cdef class Lookup:
    """Implements `Store.peek` and `Store.get` for RocksDB.

    Args:
        staged: the store's staged writes.
        on_disk: what `peek` returns if only the disk can tell.
        failed: returns the error to raise for an error of rocksdict.

    Attributes:
        get, key_may_exist: these methods of the column family. The store sets them whenever it opens the database.
        lookups: the number of keys looked up in RocksDB.
        waited: how many of these lookups waited for the disk.
        deferred: how many of them were left to a thread.
        wait_ns: a moving average of those waits. It includes no wait for a core or for the GIL.
        starved: whether the event loop has lately had to wait much for a core.
    """

    cdef public object get, key_may_exist
    cdef readonly uint64_t lookups, waited, deferred
    cdef readonly int64_t wait_ns
    cdef public bint starved
    cdef StagedWrites staged
    cdef object on_disk, failed
    cdef int64_t short_until, long_until    # when each budget has recovered
    cdef int64_t watch_until
    cdef int64_t slow_at                    # when waits have last been frequent; 0: never
    cdef int64_t waited_at                  # when a read has last waited; 0: never
    cdef uint64_t positions                 # how many bare positions `peek` was asked for
    cdef uint64_t reads, waited_read        # the number of reads that could wait, and of the last one that did
    cdef int close_waits
    cdef int64_t overlap_until, probe_at    # see `prolong`
    cdef int streak                         # waits in a row
    cdef long streak_sleeps                 # `sleeps` after the last of them
    cdef uint64_t streak_lookups            # `lookups` likewise
    cdef bytes last_deferred                # the key that was last left to a thread
    cdef int64_t window_cpu_ns, window_queued_ns    # at the start of the load window
    cdef int64_t sampled_ns, sampled_cpu_ns     # the latter includes the time spent waiting for a core
    cdef int schedstat
    cdef long sleeps, preemptions, blocks
    cdef uint64_t suspect_until             # a number of `lookups`

    def __cinit__(self):
        self.schedstat = open("/proc/thread-self/schedstat", O_RDONLY | O_CLOEXEC)

    def __dealloc__(self):
        if self.schedstat >= 0:
            close(self.schedstat)

    def __init__(self, StagedWrites staged not None, on_disk, failed):
        self.staged = staged
        self.on_disk = on_disk
        self.failed = failed

    def peek(self, bytes key not None):
        """See `Store`."""
        cdef int64_t begun, ended
        if self.staged.count:
            stored = self.staged.get(key)
            if stored is not None:
                return unseal(key, stored)
        begun = _time_ns(CLOCK_MONOTONIC)
        if len(key) == POSITION_SIZE and self.skips_position(begun):
            return None
        if begun < self.watch_until:
            if begun < max(self.short_until, self.long_until, self.overlap_until):
                return self.without_waiting(key, begun)
            if begun - self.sampled_ns > SAMPLE_NS:
                self.sample(begun)
        self.lookups += 1
        self.reads += 1
        try:
            stored = self.get(key)
        except Exception as error:
            raise self.failed(error) from error
        ended = _time_ns(CLOCK_MONOTONIC)
        if ended - begun > CACHED_NS:
            self.charge(begun, ended)
        return None if stored is None else unseal(key, stored)

    def fetch(self, bytes key not None):
        """Implements `Store.get`, which waits for the disk if it must."""
        cdef int64_t begun
        if self.staged.count and (stored := self.staged.get(key)) is not None:
            return unseal(key, stored)
        begun = self.start_timing()
        try:
            stored = self.get(key)
        except Exception as error:
            raise self.failed(error) from error
        self.waited_since(begun)            # for `is_slow`
        return None if stored is None else unseal(key, stored)

    @property
    def is_slow(self):
        """See `Store`."""
        return self.slow_at != 0 and (_time_ns(CLOCK_MONOTONIC) - self.slow_at) // 1_000_000 < SLOW_MS

    cpdef void prolong(self) noexcept:
        """Leave the next reads to threads too, if a core is free. Call this while several reads wait for the disk."""
        if not self.starved:
            self.overlap_until = min(_time_ns(CLOCK_MONOTONIC) + PROLONG_NS, self.probe_at)

    cpdef int64_t start_timing(self) noexcept:
        """Start to time a read that no thread can take over. Pass the result to `waited_since`."""
        cdef int64_t now = _time_ns(CLOCK_MONOTONIC)
        self.reads += 1
        if now < self.watch_until and now - self.sampled_ns > SAMPLE_NS:
            self.sample(now)
        return now

    cpdef int64_t waited_since(self, int64_t begun) noexcept:
        """Return for how many nanoseconds a read has waited; 0 if it was quick, or the first slow one in a while."""
        cdef int64_t ended = _time_ns(CLOCK_MONOTONIC)
        if ended - begun <= SHORT_NS:
            return 0
        self.watch_until = max(self.watch_until, ended + WATCH_NS)
        cdef int64_t wait = self.slept_ns(begun, ended)
        if wait > SHORT_NS:
            self.note_wait(ended)
        return wait

    cdef bint skips_position(self, int64_t now) noexcept:
        """Count a bare position, and return whether its lookup can be left out."""
        cdef bint has_waited = self.waited_at != 0 and (now - self.waited_at) // 1_000_000 < SLOW_MS
        self.positions += 1
        return not has_waited and self.positions % POSITION_SAMPLE != 0

    cdef object without_waiting(self, bytes key, int64_t now):
        """Look a key up in memory alone. Return `on_disk` if a reader thread must fetch it."""
        if key is self.last_deferred:       # a request asks again when it falls back from a shortcut
            self.last_deferred = None
            return self.on_disk
        self.lookups += 1
        found = self.on_disk if now < self.overlap_until and self.wait_ns <= SHORT_NS else self.from_memory(key)
        if found is self.on_disk:
            self.deferred += 1
            self.last_deferred = key
        return found

    cdef object from_memory(self, bytes key):
        """Look into the memtables, the filters and the block cache. Values in blob files are never found there."""
        try:
            # Ask without `fetch` first: with it, rocksdict 0.3.29 leaks 32 bytes for each key that does not exist.
            if not self.key_may_exist(key):
                return None
            perhaps, stored = self.key_may_exist(key, fetch=True)
        except Exception as error:
            raise self.failed(error) from error
        if stored:                          # no object is empty; RocksDB returns b"" if an index block is not cached
            return unseal(key, stored)
        return self.on_disk if perhaps else None

    cdef void sample(self, int64_t now) noexcept:
        cdef rusage usage
        cdef int64_t queued = _queued_ns(self.schedstat), window
        getrusage(RUSAGE_THREAD, &usage)
        self.sleeps, self.preemptions, self.blocks = usage.ru_nvcsw, usage.ru_nivcsw, usage.ru_inblock
        self.sampled_ns, self.sampled_cpu_ns = now, _time_ns(CLOCK_THREAD_CPUTIME_ID) + queued
        window = self.sampled_cpu_ns - self.window_cpu_ns
        if window >= LOAD_WINDOW_NS:
            self.starved = queued - self.window_queued_ns > window // 100 * STARVED_PERCENT
            self.window_cpu_ns, self.window_queued_ns = self.sampled_cpu_ns, queued

    cdef int64_t slept_ns(self, int64_t begun, int64_t ended) noexcept:
        """Take a sample, and return how long a call has slept; 0 if the previous sample is too old to tell."""
        cdef long sleeps = self.sleeps
        cdef int64_t since = self.sampled_ns, cpu = self.sampled_cpu_ns
        self.sample(ended)
        if begun - since > SAMPLE_NS or self.sleeps == sleeps:
            return 0
        return max(0, min(ended - begun, ended - since - (self.sampled_cpu_ns - cpu)))

    cdef void charge(self, int64_t begun, int64_t ended) noexcept:
        """Charge a slow lookup to the budgets if the thread has slept and was not preempted since the last sample."""
        cdef long preemptions = self.preemptions, blocks = self.blocks
        cdef int64_t wait = self.slept_ns(begun, ended)
        if wait and self.preemptions == preemptions and (self.blocks != blocks or self.recurs()):
            self.waited += 1
            self.note_wait(ended)
            self.wait_ns += (wait - self.wait_ns) // 4
            self.probe_at = ended + PROBE_NS
            if self.is_queueing():
                self.prolong()
            self.short_until = max(self.short_until, begun - SHORT_BURST_NS) + min(wait, SHORT_NS) * SHORT_FACTOR
            if self.long_until < begun - LONG_BURST_NS:
                wait = min(wait, FIRST_WAIT_NS)
            if wait > SHORT_NS:
                self.long_until = max(self.long_until, begun - LONG_BURST_NS) + (wait - SHORT_NS) * LONG_FACTOR
        self.watch_until = max(ended, self.long_until) + WATCH_NS

    cdef void note_wait(self, int64_t now) noexcept:
        """Count the disk as slow if waits are frequent. Rare ones cost less than a prefetch for every read would."""
        cdef bint is_close = self.reads <= self.waited_read + RECUR_LOOKUPS
        self.close_waits = min(self.close_waits + 1, SLOW_WAITS) if is_close else 1
        self.waited_read = self.reads
        self.waited_at = now
        if self.close_waits == SLOW_WAITS:
            self.slow_at = now

    cdef bint is_queueing(self) noexcept:
        """Note a wait, and return whether it ends a streak of waits between which the loop was never idle."""
        cdef bint in_a_row = self.sleeps == self.streak_sleeps + 1 and self.lookups <= self.streak_lookups + STREAK_GAP
        self.streak = min(self.streak + 1, STREAK_WAITS) if in_a_row else 1
        self.streak_sleeps, self.streak_lookups = self.sleeps, self.lookups
        return self.streak == STREAK_WAITS

    cdef bint recurs(self) noexcept:
        """Note a sleep without block input, and return whether it closely follows another one.

        A single one is usually for a lock whose holder has no core, and threads would not help. But some file systems,
        FUSE among them, count no input.
        """
        cdef bint recurs = self.lookups < self.suspect_until
        self.suspect_until = self.lookups + RECUR_LOOKUPS
        return recurs
