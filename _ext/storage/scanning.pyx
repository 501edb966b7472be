"""Reads with RocksDB's iterators, and bounds how long they keep the event loop waiting for a slow disk.

An iterator holds the GIL, so no thread can take its reads over. A *range* is a scan within one position of the ring,
which a client waits for. Any other scan of records is background work.
"""

from rocksdict import Rdict, RdictIter, ReadOptions

from dynafast.errors import CorruptRecordError
from dynafast.storage.interface import POSITION_SIZE, SCAN_COUNT_MAX, SCAN_SIZE, Family, Matches

from cpython.bytes cimport PyBytes_AS_STRING
from libc.stdint cimport int64_t
from libc.string cimport memcmp
from posix.time cimport CLOCK_MONOTONIC, clock_gettime, timespec

cimport cython

from dynafast._ext.checksum cimport unseal
from dynafast._ext.staging cimport StagedWrites

cdef enum:
    READAHEAD_NS = 1_000_000_000    # scans read ahead for this long after one has waited
    SOON_NS = 1_000_000             # the event loop cannot sleep for less than this
    MATCHING_NS = 500_000           # after this time, `scan_matching` examines no further key
    OCCUPIED_NS = 2_000_000         # and after this time, `occupied` no further prefix

READAHEAD = 64 * 1024               # a disk takes about as long for this as for one block
PIECE_NS = 3_000_000                # how long one piece of background work should wait
SCAN_COUNT_MIN = 4
PAUSE_MAX_NS = 100_000_000          # a disk that has hung for seconds must not stop ranges for as long again

cdef double _DECAY = 7 / 8.0        # of the weight of earlier calls, with each new one
cdef double _RANGE_SHARE = 2 / 3.0  # of the time, that the waits of ranges may take
cdef Py_ssize_t _POSITION_SIZE = POSITION_SIZE
cdef Py_ssize_t _SCAN_SIZE = SCAN_SIZE
cdef object _OBJECTS = Family.OBJECTS

# A range calls these several times, so they are looked up only once.
cdef object _iterate = Rdict.iter, _seek = RdictIter.seek, _status = RdictIter.status
cdef object _key = RdictIter.key, _value = RdictIter.value, _next = RdictIter.next, _previous = RdictIter.prev
cdef object _stay_in_position = ReadOptions.set_prefix_same_as_start, _end_at = ReadOptions.set_iterate_upper_bound

__all__ = ["PAUSE_MAX_NS", "PIECE_NS", "READAHEAD", "SCAN_COUNT_MIN", "ScanWaits", "Scanner", "read_options"]


cdef inline int64_t _now_ns() noexcept:
    cdef timespec at
    clock_gettime(CLOCK_MONOTONIC, &at)
    return <int64_t>at.tv_sec * 1_000_000_000 + at.tv_nsec


cdef bint _is_within_position(bytes start, bytes end) except -1:
    """Whether all object keys from *start* to *end* have the same position."""
    if end is None or len(start) < _POSITION_SIZE or len(end) < _POSITION_SIZE:
        return False
    return memcmp(PyBytes_AS_STRING(start), PyBytes_AS_STRING(end), _POSITION_SIZE) == 0


def read_options(bytes end or None, *, bint is_range, bint read_ahead):
    """Return the options of an iterator. They keep only a pointer to *end*, which must outlive the iterator.

    Every iterator needs these. With RocksDB's defaults, it leaves out the files whose filters lack the position at
    which it starts. That makes a range fast, but any other scan would silently skip keys.
    """
    options = ReadOptions()
    if is_range:
        _stay_in_position(options, True)
    else:
        options.set_total_order_seek(True)
    if end is not None:  # else RocksDB would step over all deleted keys behind the range
        _end_at(options, end)
    # Do not use `set_iterate_lower_bound`: in rocksdict 0.3.29 it sets the upper bound.
    if read_ahead:
        options.set_readahead_size(READAHEAD)
    return options


@cython.final
cdef class ScanWaits:
    """Derives `Store.scan_limit` and `Store.ranges_paused` from how long scans have waited for the disk.

    Attributes:
        read_ahead_until_ns: until when scans read ahead.
    """

    cdef public int64_t read_ahead_until_ns
    cdef int64_t paused_until_ns
    cdef double waited_ns, count    # decaying sums over the scans of background work

    cpdef bint ranges_paused(self, int64_t now_ns) noexcept:
        """See `Store`."""
        return now_ns < self.paused_until_ns

    cpdef bint ranges_resume_soon(self, int64_t now_ns) noexcept:
        """See `Store`."""
        return now_ns < self.paused_until_ns and now_ns > self.paused_until_ns - SOON_NS

    @property
    def scan_limit(self):
        """How many records background work can read while it waits about `PIECE_NS` for the disk."""
        if self.waited_ns * SCAN_COUNT_MAX <= self.count * PIECE_NS:
            return SCAN_COUNT_MAX
        return max(SCAN_COUNT_MIN, int(self.count * PIECE_NS / self.waited_ns))

    cpdef int note(self, int64_t now_ns, int64_t waited_ns, Py_ssize_t count, bint is_range) except -1:
        """Account for a scan that has just returned *count* records."""
        cdef double kept
        cdef int64_t since_ns
        if not is_range:
            # A slower disk is followed at once.
            kept = _DECAY if waited_ns < 2 * PIECE_NS else 0
            self.waited_ns = self.waited_ns * kept + waited_ns
            self.count = self.count * kept + count
        if not waited_ns:
            return 0
        self.read_ahead_until_ns = max(self.read_ahead_until_ns, now_ns + READAHEAD_NS)
        if is_range:
            since_ns = max(self.paused_until_ns, now_ns - waited_ns)
            self.paused_until_ns = min(since_ns + round(waited_ns / _RANGE_SHARE), now_ns + PAUSE_MAX_NS)
        return 0


@cython.final
cdef class Scanner:
    """Implements `Store.scan`, `Store.scan_matching` and `Store.occupied` for RocksDB.

    Args:
        staged: the store's staged writes.
        submit: writes those to RocksDB.
        lookup: the store's `Lookup`, which times the reads.
        failed: returns the error to raise for an error of rocksdict.

    Attributes:
        families: the column family of each `Family`. The store sets them whenever it opens the database.
    """

    cdef public dict families
    cdef readonly ScanWaits waits
    cdef StagedWrites staged
    cdef object submit, failed, start_timing, waited_since

    def __cinit__(self):
        self.waits = ScanWaits()

    def __init__(self, StagedWrites staged not None, submit, lookup, failed):
        self.staged = staged
        self.submit = submit
        self.start_timing = lookup.start_timing
        self.waited_since = lookup.waited_since
        self.failed = failed

    @property
    def ranges_paused(self):
        """See `Store`."""
        return self.waits.ranges_paused(_now_ns())

    @property
    def ranges_resume_soon(self):
        """See `Store`."""
        return self.waits.ranges_resume_soon(_now_ns())

    def scan(self, family, bytes start not None, bytes end or None, *, Py_ssize_t limit, bint reverse=False):
        """See `Store`."""
        cdef bint is_range = family is _OBJECTS and _is_within_position(start, end)
        cdef int64_t begun_ns, waited_ns
        cdef list found
        if self.staged.count:
            self.submit()
        begun_ns = self.start_timing()
        read_ahead = begun_ns < self.waits.read_ahead_until_ns and not reverse
        options = read_options(end, is_range=is_range, read_ahead=read_ahead)
        try:
            found = _read(self.families[family], options, start, limit, reverse)
        except Exception as error:
            raise self.failed(error) from error
        if family is _OBJECTS:
            waited_ns = self.waited_since(begun_ns)
            self.waits.note(_now_ns(), waited_ns, len(found), is_range)
        return found

    def scan_matching(self, bytes start not None, bytes end not None, tuple prefixes not None, *, Py_ssize_t limit):
        """See `Store`."""
        cdef int64_t begun_ns
        if self.staged.count:
            self.submit()
        begun_ns = self.start_timing()
        options = read_options(end, is_range=False, read_ahead=begun_ns < self.waits.read_ahead_until_ns)
        try:
            found = _read_matching(self.families[_OBJECTS], options, start, prefixes, limit)
        except Exception as error:
            raise self.failed(error) from error
        self.waits.note(_now_ns(), self.waited_since(begun_ns), found.examined, False)
        return found

    def occupied(self, list prefixes not None, *, Py_ssize_t limit):
        """See `Store`."""
        cdef int64_t begun_ns
        if self.staged.count:
            self.submit()
        begun_ns = self.start_timing()
        options = read_options(None, is_range=True, read_ahead=False)
        try:
            found = _read_occupied(self.families[_OBJECTS], options, prefixes, limit)
        except Exception as error:
            raise self.failed(error) from error
        self.waits.note(_now_ns(), self.waited_since(begun_ns), len(found), True)
        return found


cdef tuple _entry(bytes key, bytes stored):
    """Return a key with its value. The error takes the place of a corrupt value."""
    try:
        return key, unseal(key, stored)
    except CorruptRecordError as error:
        return key, error


cdef list _read(object column_family, object options, bytes start, Py_ssize_t limit, bint reverse):
    """Return the entries from *start* on, or with *reverse* down to it.

    An iterator keeps the directory locked. This one ends with the call, since no traceback holds a compiled local.
    """
    cdef list found = []
    cdef Py_ssize_t size = 0
    cdef bytes key, stored
    # Do not use `items()`: it stops at a corrupt block as if the range ended there. Here `status` raises.
    iterator = _iterate(column_family, options)
    if reverse:
        # That is the last key below the upper bound.
        iterator.seek_to_last()
    else:
        _seek(iterator, start)
    advance = _previous if reverse else _next
    while len(found) < limit and size < _SCAN_SIZE:
        key = _key(iterator)
        if key is None or (reverse and key < start):
            break
        stored = _value(iterator)
        size += len(stored)
        found.append(_entry(key, stored))
        advance(iterator)
    _status(iterator)
    return found


cdef bint _has_prefix(bytes key, tuple prefixes) except -1:
    """Whether an object key has one of *prefixes* behind its position."""
    cdef bytes prefix
    for prefix in prefixes:
        if len(key) - _POSITION_SIZE < len(prefix):
            continue
        if memcmp(PyBytes_AS_STRING(key) + _POSITION_SIZE, PyBytes_AS_STRING(prefix), len(prefix)) == 0:
            return True
    return False


cdef object _read_matching(object column_family, object options, bytes start, tuple prefixes, Py_ssize_t limit):
    """Do as `_read`, but return `Matches`, and take only their values from RocksDB."""
    cdef list found = []
    cdef Py_ssize_t size = 0, examined = 0
    cdef bytes key, stored
    iterator = _iterate(column_family, options)
    _seek(iterator, start)
    # An iterator loads a large value even if nobody asks for it. Its size is then unknown, so time bounds the work.
    cdef int64_t until_ns = _now_ns() + MATCHING_NS
    while True:
        key = _key(iterator)
        if key is None:
            break
        examined += 1
        if _has_prefix(key, prefixes):
            stored = _value(iterator)
            size += len(stored)
            found.append(_entry(key, stored))
        if examined >= limit or size >= _SCAN_SIZE or _now_ns() >= until_ns:
            break
        _next(iterator)
    _status(iterator)
    return Matches(found, key, examined)


cdef list _read_occupied(object column_family, object options, list prefixes, Py_ssize_t limit):
    """Seek each prefix with the same iterator, since making one costs more than a seek."""
    cdef list found = []
    cdef bytes prefix, key
    cdef bint is_occupied
    # A seek may wait for the disk, load a large value or step over deleted keys, so time bounds the work.
    cdef int64_t until_ns = _now_ns() + OCCUPIED_NS
    iterator = _iterate(column_family, options)
    for prefix in prefixes:
        _seek(iterator, prefix)
        key = _key(iterator)
        # The next seek would clear an error, and an unreadable range must not look empty.
        _status(iterator)
        is_occupied = key is not None and key.startswith(prefix)
        found.append(is_occupied)
        limit -= is_occupied
        if not limit or _now_ns() >= until_ns:
            break
    return found
