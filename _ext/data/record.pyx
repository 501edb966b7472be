"""Dotted version sets: the versions of one key with their causal context.

Source: Dynamo (SOSP 2007), section 4.4, with dotted version vectors (Preguica et al., 2010). With these, clients that
write with stale contexts in turn do not pile up siblings. A record is immutable: every change makes a new one.

This file has the data structure and its queries. The files that it includes are compiled into the same module, so that
calls between them can be inlined.

May not: choose actors or counters (the coordinator does, by the actor rule), drop context entries unasked, or read a
clock.
"""

from dynafast.errors import InvariantViolation

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.mem cimport PyMem_Free, PyMem_Malloc
from cpython.ref cimport Py_XDECREF, Py_XINCREF
from libc.stdint cimport UINT64_MAX
from libc.string cimport memcmp, memcpy, memset

cimport cython

from dynafast._ext.codec cimport store_be
from dynafast._ext.data.retried cimport shown_time
from dynafast._ext.xxh3 cimport hash_raw

EQUAL = 0
BEFORE = -1
AFTER = 1
CONCURRENT = 2
REPLACED_MAX_COUNT = REPLACED_MAX
CONTEXT_MAX_COUNT = CONTEXT_MAX     # the paper's threshold
NEVER = UINT64_MAX                  # the expiry of a value without a TTL

cdef enum:
    ID_SIZE = 16
    NAME_SIZE = 8
    PACKED_USUAL = 8                # entries and dots that are packed on the stack to be hashed
    SEARCHED_MAX = 4                # so few entries are searched one by one

include "record_merge.pxi"          # put, merge and compare
include "record_names.pxi"          # idempotent retries
include "record_ranks.pxi"          # last write wins
include "record_touches.pxi"        # changes of TTL
include "record_format4.pxi"        # versions from before format 5
include "record_expiry.pxi"         # expiry and garbage collection
include "record_cbor.pxi"           # the encoding between nodes
include "record_stored.pxi"         # the encoding in the store
include "record_context.pxi"        # contexts for clients


cdef inline int order(uint64_t actor, uint64_t counter, uint64_t other_actor, uint64_t other_counter) noexcept nogil:
    if actor != other_actor:
        return -1 if actor < other_actor else 1
    if counter != other_counter:
        return -1 if counter < other_counter else 1
    return 0


@cython.final
@cython.freelist(256)               # a put frees about as many records as it makes
cdef class Record:
    """The versions of one key and the context that says which dots have been seen.

    Args:
        context: entries ``(actor, counter, time)``, one per actor, in any order.
        versions: ``(actor, counter, time, write_id, value)``, distinct dots, each covered by the context; a value of
            None is a tombstone. An optional sixth element has the names of the writes that the version replaced, an
            optional seventh the HLC timestamp at which the value expires, and an optional eighth its `marks`.

    Raises:
        ValueError: an entry or a version is malformed or there twice, or the context does not cover a version.
    """

    def __init__(self, context=(), versions=()):
        cdef list entries = sorted(context, key=_actor)
        cdef list dots = sorted(versions, key=_dot)
        cdef Version version
        if self.entries != NULL:
            raise InvariantViolation("a record is immutable")
        self.allocate_entries(len(entries))
        self.allocate_dots(len(dots))
        for actor, counter, time in entries:
            _check_numbers(actor, counter, time)
            self.entries[self.entry_count].actor = actor
            self.entries[self.entry_count].counter = counter
            self.entries[self.entry_count].time = time
            self.entry_count += 1
        for actor, counter, time, write_id, value, *more in dots:
            _check_numbers(actor, counter, time)
            _fill_version(&version, actor, counter, time, write_id, value)
            for name in more[0] if more else ():
                _add_name(&version, name)
            version.expiry = more[1] if len(more) > 1 else 0
            if len(more) > 2:
                _set_marks(&version, more[2])
            self.keep(&version)
        _check(self)

    def __dealloc__(self):
        _release(self)

    cdef int allocate_entries(self, Py_ssize_t count) except -1:
        """Allocate *count* entries; call it once. `entry_count` stays 0, so a half-filled record can be freed."""
        self.entries = self.usual_entries
        if count > ENTRIES_USUAL:
            self.entries = <Entry *>PyMem_Malloc(count * sizeof(Entry))
            if self.entries == NULL:
                raise MemoryError
        return 0

    cdef int allocate_dots(self, Py_ssize_t count) except -1:
        """Allocate *count* versions, as `allocate_entries` does for entries."""
        self.dots = self.usual_dots
        if count > DOTS_USUAL:
            self.dots = <Version *>PyMem_Malloc(count * sizeof(Version))
            if self.dots == NULL:
                raise MemoryError
        return 0

    cdef void keep(self, const Version *version) noexcept:
        """Append a copy of *version*, with a reference to the value that this record owns."""
        self.dots[self.dot_count] = version[0]
        Py_XINCREF(version.owner)
        self.dot_count += 1

    cdef uint64_t counter_of(self, uint64_t actor) noexcept:
        cdef const Entry *entry = self.entries
        cdef Py_ssize_t half, count = self.entry_count
        while count > SEARCHED_MAX:
            half = count // 2
            if entry[half].actor <= actor:
                entry += half
            count -= half
        while count:
            if entry.actor == actor:
                return entry.counter
            entry += 1
            count -= 1
        return 0

    cdef bint covers(self, uint64_t actor, uint64_t counter) noexcept:
        return self.counter_of(actor) >= counter

    cdef const Version *find(self, uint64_t actor, uint64_t counter) noexcept:
        cdef Py_ssize_t low = 0, high = self.dot_count, middle
        cdef Version *dot
        while low < high:
            middle = low + (high - low) // 2
            dot = &self.dots[middle]
            if order(dot.actor, dot.counter, actor, counter) < 0:
                low = middle + 1
            else:
                high = middle
        if low < self.dot_count and order(self.dots[low].actor, self.dots[low].counter, actor, counter) == 0:
            return &self.dots[low]
        return NULL

    cdef const Version *find_write(self, const uint8_t *id) noexcept:
        """Return the version that the write with this id made, or NULL."""
        cdef Py_ssize_t i
        for i in range(self.dot_count):
            if memcmp(self.dots[i].id, id, ID_SIZE) == 0:
                return &self.dots[i]
        return NULL

    cdef Record merged(self, Record other):
        cdef Record result = Record.__new__(Record)
        result.allocate_entries(_joined_count_max(self, other))
        result.allocate_dots(self.dot_count + other.dot_count)
        _join_entries(result, self, other)
        _join_dots(result, self, other)
        return result

    cdef int relation(self, Record other) except -1:
        """Return two bits: 1 is set when self has seen all of other, 2 when other has seen all of self."""
        return (1 if _dominates(self, other) else 0) | (2 if _dominates(other, self) else 0)

    cdef uint64_t hash(self) except? 0:
        """Return the digest, which is computed once."""
        if self.hashed == 0:
            self.hashed = _digest(self)
        return self.hashed

    cdef bint hidden(self, Py_ssize_t index) noexcept:
        """Whether a version is a copy that has missed a touch, or has lost to an overwrite of format 4."""
        if self.dot_count == 1:
            return False
        return _missed_a_touch(self, &self.dots[index]) or _is_outranked(&self.dots[index], _floor_holder(self))

    cdef bint shown(self, Py_ssize_t index, uint64_t now) noexcept:
        """Whether a client sees a version at the timestamp *now*: it has a value, and is neither expired nor hidden.

        Of the versions of one write id, a client sees the first.
        """
        return _is_live(&self.dots[index], now) and (self.dot_count == 1 or _is_first_copy(self, index))

    cdef const Version *latest(self, uint64_t now) noexcept:
        """Return the newest version that is not hidden; NULL if it is a tombstone or has expired by *now*.

        Of versions with the same `shown_time`, the one with the larger dot is the newest.
        """
        cdef const Version *best = NULL
        cdef uint64_t time, best_time = 0
        cdef Py_ssize_t i
        for i in range(self.dot_count):
            time = shown_time(self, &self.dots[i])
            if time >= best_time and not self.hidden(i):
                best = &self.dots[i]
                best_time = time
        return best if best != NULL and _is_live(best, now) else NULL

    cdef Py_ssize_t live_count(self, uint64_t now) noexcept:
        """Return how many versions a client sees at the timestamp *now*."""
        cdef Py_ssize_t i, count = 0
        for i in range(self.dot_count):
            count += self.shown(i, now)
        return count

    cdef Py_ssize_t value_bytes(self) noexcept:
        """Return the size of all live values together, in bytes."""
        cdef Py_ssize_t i, total = 0
        for i in range(self.dot_count):
            if self.dots[i].size > 0:
                total += self.dots[i].size
        return total

    cpdef uint64_t expiry(self) noexcept:
        """Return when the last value that is not hidden expires; NEVER if one has no TTL; 0 if there is none."""
        cdef uint64_t last = 0
        cdef Py_ssize_t i
        for i in range(self.dot_count):
            if self.dots[i].size >= 0 and not self.hidden(i):
                last = max(last, self.dots[i].expiry or UINT64_MAX)
        return last

    cdef uint64_t newest(self) noexcept:
        """Return the largest time of any version; 0 without versions."""
        cdef Py_ssize_t i
        cdef uint64_t time = 0
        for i in range(self.dot_count):
            if self.dots[i].time > time:
                time = self.dots[i].time
        return time

    cpdef uint64_t top_stamp(self) noexcept:
        """Return the timestamp of the highest rank. GC keeps the record until then. Atomic keys have none, so 0."""
        cdef Py_ssize_t i
        cdef uint64_t stamp = 0
        for i in range(self.dot_count):
            stamp = max(stamp, self.dots[i].rank)
        return stamp

    # ---- for Python

    @staticmethod
    def decode(bytes data not None):
        """Return the record whose encoding, in any valid CBOR, is *data*. Raises ValueError."""
        return decode_record(data)

    def encode(self):
        """Return the canonical encoding."""
        cdef Buffer out = Buffer()
        put_record(out, self)
        return out.take()

    @property
    def context(self):
        """The entries ``(actor, counter, time)``, sorted by actor."""
        cdef Py_ssize_t i
        return tuple([
            (self.entries[i].actor, self.entries[i].counter, self.entries[i].time) for i in range(self.entry_count)
        ])

    @property
    def versions(self):
        """The versions ``(actor, counter, time, write_id, value)``, sorted by dot."""
        cdef Py_ssize_t i
        return tuple([_version_tuple(&self.dots[i]) for i in range(self.dot_count)])

    @property
    def outlines(self):
        """For each version ``(time, write_id, size of the value, expiry)``; the size of a tombstone is None."""
        cdef Py_ssize_t i
        return tuple([
            (
                self.dots[i].time, PyBytes_FromStringAndSize(<const char *>self.dots[i].id, ID_SIZE),
                None if self.dots[i].size < 0 else self.dots[i].size, self.dots[i].expiry,
            )
            for i in range(self.dot_count)
        ])

    @property
    def replaced(self):
        """For each version, the names of the writes that it replaced, the newest first."""
        cdef Py_ssize_t i
        cdef int j
        return tuple([
            tuple([self.dots[i].replaced[j] for j in range(self.dots[i].replaced_count)]) for i in range(self.dot_count)
        ])

    @property
    def expiries(self):
        """For each version, the timestamp at which its value expires; 0: never."""
        cdef Py_ssize_t i
        return tuple([self.dots[i].expiry for i in range(self.dot_count)])

    @property
    def marks(self):
        """For each version ``(rank, floor, touched)``, and in format 5 ``floor_name``; see ``record.pxd``."""
        cdef Py_ssize_t i
        return tuple([_marks(&self.dots[i]) for i in range(self.dot_count)])

    def merge(self, Record other not None):
        """Return the union of both records: every version that neither of them has seen replaced.

        A version survives if both records have it, or if the record that lacks it neither covers it (its context has
        the dot) nor has outlived it (it knows that the write was replaced, under whatever dot). Of these versions,
        those below the highest floor are then dropped.

        A merge is commutative, associative and idempotent, with the exceptions in docs/internals/peer-protocol.md.
        It never truncates. Cost: O(versions + entries).
        """
        return self.merged(other)

    def put(self, *, actor, counter, time, bytes write_id not None, value, context=None):
        """Return the record with one more version, and without the versions that *context* (its entries) covers.

        Raises:
            InvariantViolation: the dot was issued before. ValueError: an argument is malformed.
        """
        cdef Version version
        _check_numbers(actor, counter, time)
        _fill_version(&version, actor, counter, time, write_id, value)
        return with_put(self, &version, Record(context or ()))

    def compare(self, Record other not None):
        """Return EQUAL, BEFORE (other has seen all of self), AFTER (the reverse) or CONCURRENT."""
        cdef int relation = self.relation(other)
        if relation == 3:
            return EQUAL
        if relation == 1:
            return AFTER
        return BEFORE if relation == 2 else CONCURRENT

    def digest(self):
        """Return the 64-bit hash of the context, the dots and their marks; values and times are not in it."""
        return self.hash()

    def size(self):
        """Return the size of all live values together, in bytes."""
        return self.value_bytes()

    def dead(self):
        """Return the context's entries ``(actor, counter, time)`` whose actor has no surviving version, by actor."""
        cdef Py_ssize_t i, at = 0
        cdef list found = []
        for i in range(self.entry_count):
            while at < self.dot_count and self.dots[at].actor < self.entries[i].actor:
                at += 1
            if at == self.dot_count or self.dots[at].actor != self.entries[i].actor:
                found.append((self.entries[i].actor, self.entries[i].counter, self.entries[i].time))
        return found

    def without(self, actors):
        """Return the record without the context entries of *actors*; actors that have no entry are ignored.

        Call it only once all members have agreed: a merge can bring back versions that nothing covers any more.

        Raises:
            ValueError: the record has a version of one of these actors.
        """
        gone = frozenset(actors)
        versions = [(*row, *more) for row, *more in zip(self.versions, self.replaced, self.expiries, self.marks)]
        return Record([entry for entry in self.context if entry[0] not in gone], versions)

    def shown_at(self, uint64_t now):
        """Return the versions that a client sees at the timestamp *now*, as FOUND lists them.

        These are lists of actor, counter, `shown_time`, write id and value, and the value's expiry, if any.
        Tombstones and hidden versions are not shown, and of the versions of one write id only the first.
        """
        cdef Py_ssize_t i
        return [_shown_row(self, &self.dots[i]) for i in range(self.dot_count) if self.shown(i, now)]


cdef Record _copy(Record record):
    """Return an equal record, which the caller may change before anybody else sees it."""
    cdef Record result = Record.__new__(Record)
    cdef Py_ssize_t i
    result.allocate_entries(record.entry_count)
    result.allocate_dots(record.dot_count)
    for i in range(record.entry_count):
        result.entries[i] = record.entries[i]
    result.entry_count = record.entry_count
    for i in range(record.dot_count):
        result.keep(&record.dots[i])
    return result


cdef inline void _release(Record record) noexcept:
    """Release the values of a record, and free its arrays."""
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        Py_XDECREF(record.dots[i].owner)
    if record.entries != record.usual_entries:
        PyMem_Free(record.entries)
    if record.dots != record.usual_dots:
        PyMem_Free(record.dots)


cdef uint64_t _digest(Record record) except? 0:
    cdef uint8_t[8 + 16 * PACKED_USUAL] usual
    cdef Py_ssize_t i, size = 8 + 16 * (record.entry_count + record.dot_count)
    cdef bytes larger = None
    cdef uint8_t *to = usual
    cdef const uint8_t *packed
    cdef const Version *dot
    cdef uint64_t digest
    if size > <Py_ssize_t>sizeof(usual):
        larger = PyBytes_FromStringAndSize(NULL, size)
        to = <uint8_t *>PyBytes_AS_STRING(larger)
    packed = to
    store_be(to, <uint64_t>record.entry_count, 8)
    to += 8
    for i in range(record.entry_count):
        store_be(to, record.entries[i].actor, 8)
        store_be(to + 8, record.entries[i].counter, 8)
        to += 16
    for i in range(record.dot_count):
        store_be(to, record.dots[i].actor, 8)
        store_be(to + 8, record.dots[i].counter, 8)
        to += 16
    digest = hash_raw(packed, size, 0)
    for i in range(record.dot_count):
        dot = &record.dots[i]
        if dot.touched or (dot.counter == 1 and _has_marks(dot) and dot.actor == write_name(dot.id)):
            digest = _hash_marks(dot, digest)   # only a retry's dot has several authors, whose ranks may differ
    return digest


cdef int _check_numbers(object actor, object counter, object time) except -1:
    for number in (actor, counter, time):
        if not isinstance(number, int) or isinstance(number, bool) or not 0 <= number < 2**64:
            raise ValueError(f"actor, counter and time are integers in 0..2**64-1, got {number!r}")
    return 0


def _actor(entry):
    return entry[0]


def _dot(version):
    return (version[0], version[1])


cdef object _version_tuple(const Version *dot):
    value = None
    if dot.size >= 0:
        value = PyBytes_FromStringAndSize(<const char *>dot.value, dot.size)
    return (dot.actor, dot.counter, dot.time, PyBytes_FromStringAndSize(<const char *>dot.id, ID_SIZE), value)


cdef list _shown_row(Record record, const Version *version):
    actor, counter, _, write_id, value = _version_tuple(version)
    cdef list row = [actor, counter, shown_time(record, version), write_id, value]
    if version.expiry:
        row.append(version.expiry)
    return row


cdef tuple _marks(const Version *version):
    if version.ranked_once:
        return version.rank, version.floor, version.touched, version.floor_name
    return version.rank, version.floor, version.touched


cdef int _set_marks(Version *to, object marks) except -1:
    to.rank, to.floor, to.touched = marks[:3]
    to.ranked_once = len(marks) > 3
    to.floor_name = marks[3] if to.ranked_once else 0
    return 0


cdef int _fill_version(Version *to, uint64_t actor, uint64_t counter, uint64_t time, bytes write_id, value) except -1:
    """Fill *to*. It points into the caller's objects, which must live longer."""
    if len(write_id) != ID_SIZE:
        raise ValueError(f"a write id has {ID_SIZE} bytes, got {len(write_id)}")
    to.actor = actor
    to.counter = counter
    to.time = time
    to.expiry = to.rank = to.floor = to.floor_name = to.touched = 0
    to.ranked_once = False
    to.replaced_count = 0
    memcpy(to.id, PyBytes_AS_STRING(write_id), ID_SIZE)
    if value is None:
        to.value = NULL
        to.size = -1
        to.owner = NULL
        return 0
    if not isinstance(value, bytes):
        raise ValueError(f"a value is bytes or None, got {type(value).__name__}")
    to.value = <const uint8_t *>PyBytes_AS_STRING(value)
    to.size = PyBytes_GET_SIZE(value)
    to.owner = <PyObject *>value
    return 0


cdef const char *_flaw(Record record) noexcept:
    """Return NULL if entries and dots are sorted, distinct, positive, and every dot is covered; else what is wrong."""
    cdef Py_ssize_t i
    cdef Version *dot
    for i in range(record.entry_count):
        if record.entries[i].counter == 0 or (i and record.entries[i - 1].actor >= record.entries[i].actor):
            return b"context entries must be distinct, sorted by actor, with counters of at least 1"
    for i in range(record.dot_count):
        dot = &record.dots[i]
        if dot.counter == 0 or not record.covers(dot.actor, dot.counter):
            return b"every version's dot must be covered by the context"
        if i and order(record.dots[i - 1].actor, record.dots[i - 1].counter, dot.actor, dot.counter) >= 0:
            return b"versions must be distinct and sorted by dot"
    return NULL


cdef int _check(Record record) except -1:
    """Raise ValueError if the record has a `_flaw`."""
    if _flaw(record) != NULL:
        raise ValueError(_flaw(record).decode())
    return 0
