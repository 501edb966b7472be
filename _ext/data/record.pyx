"""Dotted version sets: the versions of one key with their causal context.

Source: Dynamo (SOSP 2007), section 4.4, with dotted version vectors (Preguica et al., 2010). With these, clients that
write with stale contexts in turn do not pile up siblings. A record is immutable: every change makes a new one.

A client that does not know the outcome of its write repeats it, and the copies can take effect at different nodes and
under different dots. So each version has the names of the last writes that it replaced, and the dot of a repeat is made
of the name of the write. By these names, a record can tell that a write was replaced, whatever dot the write got
(docs/internals/architecture.md, "Retries").

Does: merge, compare, put, encode and decode records; seal and open the contexts of clients. May not: choose actors or
counters (the coordinator does, by the actor rule), drop context entries unasked, or read a clock.
"""

from dynafast.errors import BadContextError, CorruptRecordError, InvariantViolation

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.mem cimport PyMem_Free, PyMem_Malloc
from cpython.ref cimport Py_XDECREF, Py_XINCREF
from libc.stdint cimport UINT64_MAX
from libc.string cimport memcmp, memcpy, memset

cimport cython

from dynafast._ext.clock cimport ms_to_time
from dynafast._ext.codec cimport (
    ARRAY,
    BYTES,
    CBOR_NULL,
    HEAD_MAX,
    UINT,
    decode_item,
    encode_item,
    head_at,
    load_be,
    read_bytes,
    read_expect,
    read_null,
    read_uint,
    reserve,
    store_be,
)
from dynafast._ext.xxh3 cimport hash_bytes, hash_raw, hash_under

EQUAL = 0
BEFORE = -1
AFTER = 1
CONCURRENT = 2
REPLACED_MAX_COUNT = REPLACED_MAX
CONTEXT_MAX_COUNT = CONTEXT_MAX     # the paper's threshold
NEVER = UINT64_MAX                  # the end of a record that has held a value without an end

cdef enum:
    ID_SIZE = 16
    LOCAL_SIZE = 25                 # actor, boot, counter, number of hints; 8 bytes for each hint follow
    ENTRY_SIZE = 24                 # of a sealed context: actor, counter, time
    HEADER_SIZE = 17                # of a sealed context: format, number of entries, number of names, last end
    NAME_SIZE = 8
    SEAL_SIZE = 8
    PACKED_USUAL = 8                # entries and dots that are packed on the stack to be hashed
    SEARCHED_MAX = 4                # so few entries are searched one by one
    CONTEXT_FORMAT = 4
    PLAIN_FORMAT = 2                # of contexts that programs may have saved: no names, and no last end
    PLAIN_HEADER_SIZE = 5           # format, number of entries
    GROUP_BITS = 12                 # every 4096 ms, the records that have ended since are deleted
    SEALED_MAX = 1000               # entries of a client's context; rounds keep those of records at about ten

_PURPOSE = b"dynafast-context"      # in the checksum of contexts, so that no other checksum fits one


cdef inline int order(uint64_t actor, uint64_t counter, uint64_t other_actor, uint64_t other_counter) noexcept nogil:
    if actor != other_actor:
        return -1 if actor < other_actor else 1
    if counter != other_counter:
        return -1 if counter < other_counter else 1
    return 0


cdef uint64_t write_name(const uint8_t *id) noexcept:
    """Return the name of a write: the hash that stands for its id in records and contexts."""
    return hash_raw(id, ID_SIZE, 0)


cdef uint64_t last_of(const Version *version) noexcept:
    """Return the hybrid time from which on a write has no effect any more: none of its copies may take effect later.

    The coordinator refuses copies that come later (`DotIssuer.is_late`). For a value that never ends this is NEVER.
    """
    if version.size < 0:
        return version.time + ms_to_time(REPEAT_MS)
    if version.end == 0:
        return UINT64_MAX
    return max(version.end, version.time + ms_to_time(REPEAT_ENDING_MS))


cdef inline bint _lives(const Version *version, uint64_t now) noexcept:
    """Whether a version has a value that has not ended by the hybrid time *now*."""
    return version.size >= 0 and (version.end == 0 or version.end > now)


cdef uint64_t gone_at(uint64_t last) noexcept:
    """Return when nodes delete a record that ends at *last*: in groups, at the same hybrid times everywhere.

    If each node deleted a record at a time of its own, anti-entropy would find the replicas different all the time.
    """
    return last | (ms_to_time(1 << GROUP_BITS) - 1)


@cython.final
@cython.freelist(256)               # a put frees about as many records as it makes
cdef class Record:
    """The versions of one key and the context that says which dots have been seen.

    Args:
        context: entries ``(actor, counter, time)``, one per actor, in any order.
        versions: ``(actor, counter, time, write_id, value)``, distinct dots, each covered by the context; a value of
            None is a tombstone. An optional sixth element has the names of the writes that the version replaced, an
            optional seventh the hybrid time at which the value ends.
        last: see below.

    Attributes:
        last: the hybrid time from which on nothing that the record has ever held can be seen or take effect any more;
            0 for an empty record. It is the largest `last_of` of all versions that the record has or covers; NEVER if
            one of them never ends. A node may drop the record then, without asking anybody
            (docs/internals/architecture.md, "Repair").

    Raises:
        ValueError: an entry or a version is malformed or there twice, or the context does not cover a version.
    """

    def __init__(self, context=(), versions=(), uint64_t last=UINT64_MAX):
        cdef list entries = sorted(context, key=_actor)
        cdef list dots = sorted(versions, key=_dot)
        cdef Version version
        if self.entries != NULL:
            raise InvariantViolation("a record is immutable")
        self.last = last if entries else 0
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
            version.end = more[1] if len(more) > 1 else 0
            self.keep(&version)
        _check(self)

    def __dealloc__(self):
        cdef Py_ssize_t i
        for i in range(self.dot_count):
            Py_XDECREF(self.dots[i].owner)
        if self.entries != self.usual_entries:
            PyMem_Free(self.entries)
        if self.dots != self.usual_dots:
            PyMem_Free(self.dots)

    cdef int allocate_entries(self, Py_ssize_t count) except -1:
        """Make room for *count* entries; call it once. `entry_count` stays 0, so a half-filled record can be freed."""
        self.entries = self.usual_entries
        if count > ENTRIES_USUAL:
            self.entries = <Entry *>PyMem_Malloc(count * sizeof(Entry))
            if self.entries == NULL:
                raise MemoryError
        return 0

    cdef int allocate_dots(self, Py_ssize_t count) except -1:
        """Make room for *count* versions, as `allocate_entries` does for entries."""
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

    cdef bint supersedes(self, const Version *version) noexcept:
        """Whether a put with this context replaces *version*: the client was shown it, or another copy of its write."""
        cdef const uint8_t *at
        cdef uint64_t name
        cdef Py_ssize_t i
        if self.covers(version.actor, version.counter):
            return True
        name = write_name(version.id)
        if self.covers(name, 1):            # the dot of a repeat, and this is the first copy
            return True
        if self.named is None:
            return False
        at = <const uint8_t *>PyBytes_AS_STRING(self.named)
        for i in range(PyBytes_GET_SIZE(self.named) // NAME_SIZE):
            if load_be(at + NAME_SIZE * i, NAME_SIZE) == name:
                return True
        return False

    cdef bint outlived(self, const uint8_t *id) noexcept:
        """Whether the write took effect, here or elsewhere, and was replaced, as far as this record can tell."""
        cdef uint64_t name = write_name(id)
        cdef Py_ssize_t i
        cdef int j
        if self.counter_of(name):           # the dot of a repeat
            return self.find_write(id) == NULL
        for i in range(self.dot_count):
            for j in range(self.dots[i].replaced_count):
                if self.dots[i].replaced[j] == name:
                    return self.find_write(id) == NULL
        return False

    cdef bint has_names(self) noexcept:
        """Whether `outlived` can be true for any write. For most records it cannot, and a merge compares no names."""
        cdef Py_ssize_t i
        for i in range(self.entry_count):
            if self.entries[i].counter == 1:        # as in the dot of a repeat
                return True
        for i in range(self.dot_count):
            if self.dots[i].replaced_count:
                return True
        return False

    cdef bint forgets(self, uint64_t since) noexcept:
        """Whether a write first sent at *since* may have been replaced so often that no version has its name now."""
        cdef Py_ssize_t i
        for i in range(self.dot_count):
            if self.dots[i].replaced_count == REPLACED_MAX and self.dots[i].time > since:
                return True
        return False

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
        result.allocate_entries(self.entry_count + other.entry_count)
        result.allocate_dots(self.dot_count + other.dot_count)
        _join_entries(result, self, other)
        _join_dots(result, self, other)
        result.last = max(self.last, other.last)
        return result

    cdef Record with_put(self, const Version *version, Record seen):
        """Return the record with *version*, and without the versions that the context of *seen* covers or names."""
        cdef Record result = Record.__new__(Record)
        cdef Record joined = self
        cdef Version added = version[0]
        cdef Version *dot
        cdef Py_ssize_t i, left = 0
        cdef bint placed = False
        if self.covers(version.actor, version.counter) or seen.covers(version.actor, version.counter):
            raise InvariantViolation(f"dot ({version.actor:016x}, {version.counter}) exists already")
        if seen is not self and seen.entry_count:
            joined = Record.__new__(Record)
            joined.allocate_entries(self.entry_count + seen.entry_count)
            _join_entries(joined, self, seen)
        for i in range(self.dot_count):
            left += not seen.supersedes(&self.dots[i])
        _name_replaced(&added, self, seen)
        result.allocate_entries(joined.entry_count + (joined.counter_of(version.actor) == 0))
        result.allocate_dots(left + 1)
        _add_entry(result, joined, version)
        for i in range(self.dot_count):
            dot = &self.dots[i]
            if seen.supersedes(dot):
                continue
            if not placed and order(added.actor, added.counter, dot.actor, dot.counter) < 0:
                result.keep(&added)
                placed = True
            result.keep(dot)
        if not placed:
            result.keep(&added)
        result.last = max(self.last, seen.last, last_of(&added))
        return result

    cdef bytes names_beyond(self, Record seen):
        """Return the names of the newest versions that a client with the context *seen* was not shown, newest first."""
        cdef const Version *newest[REPLACED_MAX]
        cdef uint8_t[NAME_SIZE * REPLACED_MAX] names
        cdef Py_ssize_t i
        cdef int j, count = 0
        for i in range(self.dot_count):
            if not seen.supersedes(&self.dots[i]):
                count = _newest_first(newest, count, &self.dots[i])
        for j in range(count):
            store_be(&names[NAME_SIZE * j], write_name(newest[j].id), NAME_SIZE)
        return PyBytes_FromStringAndSize(<const char *>&names[0], NAME_SIZE * count)

    cdef int relation(self, Record other) except -1:
        """Return two bits: 1 is set when self has seen all of other, 2 when other has seen all of self."""
        return (1 if _dominates(self, other) else 0) | (2 if _dominates(other, self) else 0)

    cdef uint64_t hash(self) except? 0:
        if self.hashed == 0:
            self.hashed = self.compute_hash()
        return self.hashed

    cdef uint64_t compute_hash(self) except? 0:
        cdef uint8_t[8 + 16 * PACKED_USUAL] usual
        cdef Py_ssize_t i, size = 8 + 16 * (self.entry_count + self.dot_count)
        cdef bytes larger = None
        cdef uint8_t *to = usual
        cdef const uint8_t *packed
        if size > <Py_ssize_t>sizeof(usual):
            larger = PyBytes_FromStringAndSize(NULL, size)
            to = <uint8_t *>PyBytes_AS_STRING(larger)
        packed = to
        store_be(to, <uint64_t>self.entry_count, 8)
        to += 8
        for i in range(self.entry_count):
            store_be(to, self.entries[i].actor, 8)
            store_be(to + 8, self.entries[i].counter, 8)
            to += 16
        for i in range(self.dot_count):
            store_be(to, self.dots[i].actor, 8)
            store_be(to + 8, self.dots[i].counter, 8)
            to += 16
        return hash_raw(packed, size, 0)

    cdef bint shown(self, Py_ssize_t index, uint64_t now) noexcept:
        """Whether a client sees a version at the hybrid time *now*: it has a value that has not ended.

        Of the versions of one write id, a client sees the first.
        """
        cdef Py_ssize_t i
        if not _lives(&self.dots[index], now):
            return False
        for i in range(index):
            if self.dots[i].size >= 0 and memcmp(self.dots[i].id, self.dots[index].id, ID_SIZE) == 0:
                return False
        return True

    cdef const Version *latest(self, uint64_t now) noexcept:
        """Return the newest version, which the last writer wins with; NULL if it is a tombstone or has ended by *now*.

        Of versions with the same time, the one with the larger dot is the newest.
        """
        cdef const Version *best = NULL
        cdef Py_ssize_t i
        for i in range(self.dot_count):
            if best == NULL or self.dots[i].time >= best.time:
                best = &self.dots[i]
        return best if best != NULL and _lives(best, now) else NULL

    cdef Py_ssize_t live_count(self, uint64_t now) noexcept:
        """Return how many versions a client sees at the hybrid time *now*."""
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

    cpdef uint64_t end(self) noexcept:
        """Return the hybrid time at which the last value ends; 0: there is none now; the largest u64: never."""
        cdef uint64_t last = 0
        cdef Py_ssize_t i
        for i in range(self.dot_count):
            if self.dots[i].size >= 0:
                last = max(last, self.dots[i].end or UINT64_MAX)
        return last

    cdef uint64_t due(self) noexcept:
        """Return the hybrid time from which on the record may go, or a part of its context; NEVER: not as it is now.

        It goes by itself once it has ended, or earlier by a round, which can collect tombstones and expired values.
        """
        cdef uint64_t end = self.end()
        if self.entry_count > CONTEXT_MAX:
            return 0
        if self.entry_count == 0 or end == UINT64_MAX:
            return UINT64_MAX
        return gone_at(self.last) if self.last < end + ms_to_time(SOON_MS) else end

    cdef uint64_t newest(self) noexcept:
        """Return the largest time of any version; 0 without versions."""
        cdef Py_ssize_t i
        cdef uint64_t time = 0
        for i in range(self.dot_count):
            if self.dots[i].time > time:
                time = self.dots[i].time
        return time

    cdef int write(self, Buffer out) except -1:
        """Append the canonical encoding."""
        cdef Py_ssize_t i, j
        cdef Version *dot
        cdef uint8_t *to
        # Reserve room for the whole record at once, as if every head had its full size.
        reserve(
            out,
            HEAD_MAX * (4 + 4 * self.entry_count)
            + (8 * HEAD_MAX + ID_SIZE + REPLACED_MAX * NAME_SIZE) * self.dot_count + self.value_bytes(),
        )
        if self.last == UINT64_MAX or self.entry_count == 0:
            to = head_at(out.data + out.size, ARRAY, 2)
        else:                               # first, so that `stored_last` finds it quickly
            to = head_at(out.data + out.size, ARRAY, 3)
            to = head_at(to, UINT, self.last)
        to = head_at(to, ARRAY, <uint64_t>self.entry_count)
        for i in range(self.entry_count):
            to = head_at(to, ARRAY, 3)
            to = head_at(to, UINT, self.entries[i].actor)
            to = head_at(to, UINT, self.entries[i].counter)
            to = head_at(to, UINT, self.entries[i].time)
        to = head_at(to, ARRAY, <uint64_t>self.dot_count)
        for i in range(self.dot_count):
            dot = &self.dots[i]
            to = head_at(to, ARRAY, 7 if dot.end else 6 if dot.replaced_count else 5)
            to = head_at(to, UINT, dot.actor)
            to = head_at(to, UINT, dot.counter)
            to = head_at(to, UINT, dot.time)
            to = head_at(to, BYTES, ID_SIZE)
            memcpy(to, dot.id, ID_SIZE)
            to += ID_SIZE
            if dot.size < 0:
                to[0] = CBOR_NULL
                to += 1
            else:
                to = head_at(to, BYTES, <uint64_t>dot.size)
                memcpy(to, dot.value, dot.size)
                to += dot.size
            if dot.replaced_count or dot.end:
                to = head_at(to, BYTES, <uint64_t>(NAME_SIZE * dot.replaced_count))
                for j in range(dot.replaced_count):
                    store_be(to, dot.replaced[j], NAME_SIZE)
                    to += NAME_SIZE
            if dot.end:
                to = head_at(to, UINT, dot.end)
        out.size = to - out.data
        return 0

    cdef int write_stored(self, Buffer out, const Local *local) except -1:
        """Append the bytes for the store: the private part, then the encoding."""
        cdef uint8_t *to
        cdef int i
        reserve(out, LOCAL_SIZE + 8 * local.hint_count)
        to = out.data + out.size
        store_be(to, local.actor, 8)
        store_be(to + 8, local.boot, 8)
        store_be(to + 16, local.counter, 8)
        to[24] = <uint8_t>local.hint_count
        for i in range(local.hint_count):
            store_be(to + LOCAL_SIZE + 8 * i, local.hints[i], 8)
        out.size += LOCAL_SIZE + 8 * local.hint_count
        return self.write(out)

    cdef bytes stored(self, const Local *local):
        """Return the bytes for the store, as `write_stored` writes them."""
        cdef Buffer out = Buffer()
        self.write_stored(out, local)
        return out.take()

    # ---- for Python

    @staticmethod
    def decode(bytes data not None):
        """Return the record whose encoding, in any valid CBOR, is *data*. Raises ValueError."""
        return decode_record(data)

    def encode(self):
        """Return the canonical encoding."""
        cdef Buffer out = Buffer()
        self.write(out)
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
        """For each version ``(time, write_id, size of the value, end)``; a size of None: the version is a deletion."""
        cdef Py_ssize_t i
        return tuple([
            (
                self.dots[i].time, PyBytes_FromStringAndSize(<const char *>self.dots[i].id, ID_SIZE),
                None if self.dots[i].size < 0 else self.dots[i].size, self.dots[i].end,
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
    def ends(self):
        """For each version, the hybrid time at which its value ends; 0: never."""
        cdef Py_ssize_t i
        return tuple([self.dots[i].end for i in range(self.dot_count)])

    def merge(self, Record other not None):
        """Return the union of both records: every version that neither of them has seen replaced.

        A version survives if both records have it, or if the record that lacks it neither covers it (its context has
        the dot) nor has outlived it (it knows that the write was replaced, under whatever dot).

        A merge is commutative and idempotent, and never truncates. It is associative too, except for repeated writes;
        the replicas become equal all the same. Cost: O(versions + entries).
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
        return self.with_put(&version, Record(context or ()))

    def compare(self, Record other not None):
        """Return EQUAL, BEFORE (other has seen all of self), AFTER (the reverse) or CONCURRENT."""
        cdef int relation = self.relation(other)
        if relation == 3:
            return EQUAL
        if relation == 1:
            return AFTER
        return BEFORE if relation == 2 else CONCURRENT

    def digest(self):
        """Return the 64-bit hash of the context and the dots; values and times are not in it."""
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

        Call it only after an agreed round allowed it: a merge can bring back versions that nothing covers any more.

        Raises:
            ValueError: the record has a version of one of these actors.
        """
        gone = frozenset(actors)
        versions = [(*row, *more) for row, *more in zip(self.versions, self.replaced, self.ends)]
        return Record([entry for entry in self.context if entry[0] not in gone], versions, self.last)

    def shown_at(self, uint64_t now):
        """Return the versions that a client sees at the hybrid time *now*, as FOUND lists them.

        These are lists of actor, counter, time, write id and value, and the time at which the value ends if it does.
        Tombstones are not shown, and of the versions of one write id only the first.
        """
        cdef tuple versions = self.versions
        cdef Py_ssize_t i
        return [
            [*versions[i], self.dots[i].end] if self.dots[i].end else list(versions[i])
            for i in range(self.dot_count) if self.shown(i, now)
        ]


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


cdef int _fill_version(Version *to, uint64_t actor, uint64_t counter, uint64_t time, bytes write_id, value) except -1:
    """Fill *to*. It points into the caller's objects, which must live longer."""
    if len(write_id) != ID_SIZE:
        raise ValueError(f"a write id has {ID_SIZE} bytes, got {len(write_id)}")
    to.actor = actor
    to.counter = counter
    to.time = time
    to.end = 0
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


# ---- names of replaced writes

cdef int _add_name(Version *to, uint64_t name) noexcept:
    """Append a name if *to* has room and does not have the name yet."""
    cdef int i
    for i in range(to.replaced_count):
        if to.replaced[i] == name:
            return 0
    if to.replaced_count < REPLACED_MAX:
        to.replaced[to.replaced_count] = name
        to.replaced_count += 1
    return 0


cdef int _add_earlier(Version *to, const Version **gone, int count) noexcept:
    """Append the names of the writes that the versions in *gone* had replaced.

    First comes the latest name of each version, then the second latest, and so on; *gone* is sorted, the newest first.
    """
    cdef int i, depth
    for depth in range(REPLACED_MAX):
        for i in range(count):
            if depth < gone[i].replaced_count:
                _add_name(to, gone[i].replaced[depth])
    return 0


cdef int _newest_first(const Version **chosen, int count, const Version *version) noexcept:
    """Sort a version into *chosen*, the newest versions met so far; return how many there are now."""
    cdef int at = count if count < REPLACED_MAX else REPLACED_MAX - 1
    if count == REPLACED_MAX and chosen[at].time >= version.time:
        return count
    while at > 0 and chosen[at - 1].time < version.time:
        chosen[at] = chosen[at - 1]
        at -= 1
    chosen[at] = version
    return count if count == REPLACED_MAX else count + 1


cdef int _name_replaced(Version *to, Record held, Record seen) noexcept:
    """Give a new version the names of the writes that it replaces, then of the writes that those had replaced.

    What the client was shown comes first: this node may lack the newest of it, and only a few names have room.
    """
    cdef const Version *gone[REPLACED_MAX]
    cdef const uint8_t *at
    cdef uint64_t name
    cdef int i, count = 0
    to.replaced_count = 0
    for i in range(held.dot_count):
        if seen.supersedes(&held.dots[i]) and memcmp(held.dots[i].id, to.id, ID_SIZE) != 0:
            count = _newest_first(gone, count, &held.dots[i])
    if seen.named is not None:
        at = <const uint8_t *>PyBytes_AS_STRING(seen.named)
        for i in range(PyBytes_GET_SIZE(seen.named) // NAME_SIZE):
            name = load_be(at + NAME_SIZE * i, NAME_SIZE)
            if name != write_name(to.id):
                _add_name(to, name)
    for i in range(count):
        _add_name(to, write_name(gone[i].id))
    _add_earlier(to, gone, count)
    return 0


# ---- merging

cdef void _join_entries(Record result, Record a, Record b) noexcept:
    """Merge two sorted lists of entries. Where both have an actor, the entry with the larger counter stays."""
    cdef Py_ssize_t i = 0, j = 0
    cdef Entry *chosen
    while i < a.entry_count or j < b.entry_count:
        if j == b.entry_count or (i < a.entry_count and a.entries[i].actor < b.entries[j].actor):
            chosen = &a.entries[i]
            i += 1
        elif i == a.entry_count or b.entries[j].actor < a.entries[i].actor:
            chosen = &b.entries[j]
            j += 1
        else:
            chosen = &a.entries[i]
            if order(chosen.counter, chosen.time, b.entries[j].counter, b.entries[j].time) < 0:
                chosen = &b.entries[j]
            i += 1
            j += 1
        result.entries[result.entry_count] = chosen[0]
        result.entry_count += 1


cdef void _join_dots(Record result, Record a, Record b) noexcept:
    cdef Py_ssize_t i = 0, j = 0
    cdef const Version *last = NULL         # the newest version that the other record has outlived
    cdef bint a_names = a.has_names(), b_names = b.has_names()
    cdef int side
    while i < a.dot_count or j < b.dot_count:
        if j == b.dot_count:
            side = -1
        elif i == a.dot_count:
            side = 1
        else:
            side = order(a.dots[i].actor, a.dots[i].counter, b.dots[j].actor, b.dots[j].counter)
        if side == 0:
            result.keep(&a.dots[i])
        elif side < 0 and not b.covers(a.dots[i].actor, a.dots[i].counter):
            if b_names and b.outlived(a.dots[i].id):
                last = _newer(last, &a.dots[i])
            else:
                result.keep(&a.dots[i])
        elif side > 0 and not a.covers(b.dots[j].actor, b.dots[j].counter):
            if a_names and a.outlived(b.dots[j].id):
                last = _newer(last, &b.dots[j])
            else:
                result.keep(&b.dots[j])
        if side <= 0:
            i += 1
        if side >= 0:
            j += 1
    if result.dot_count == 0 and a.dot_count and b.dot_count:
        # Overwriting puts that were written again have replaced each other, here or at other nodes: one must stay.
        if last == NULL:
            for i in range(a.dot_count):
                last = _newer(last, &a.dots[i])
            for j in range(b.dot_count):
                last = _newer(last, &b.dots[j])
        result.keep(last)


cdef const Version *_newer(const Version *one, const Version *two) noexcept:
    if one == NULL or one.time < two.time:
        return two
    if one.time == two.time and order(one.actor, one.counter, two.actor, two.counter) < 0:
        return two
    return one


cdef void _add_entry(Record result, Record joined, const Version *version) noexcept:
    """Copy the entries of *joined*, with a new or higher one for the dot of *version*, which they do not cover."""
    cdef Py_ssize_t i
    cdef bint placed = False
    cdef Entry entry
    entry.actor = version.actor
    entry.counter = version.counter
    entry.time = version.time
    for i in range(joined.entry_count):
        if not placed and joined.entries[i].actor >= entry.actor:
            result.entries[result.entry_count] = entry
            result.entry_count += 1
            placed = True
            if joined.entries[i].actor == entry.actor:
                continue
        result.entries[result.entry_count] = joined.entries[i]
        result.entry_count += 1
    if not placed:
        result.entries[result.entry_count] = entry
        result.entry_count += 1


cdef bint _dominates(Record a, Record b) noexcept:
    """Whether merging b into a would change nothing."""
    cdef Py_ssize_t i
    if a.last < b.last:
        return False
    for i in range(b.entry_count):
        if not a.covers(b.entries[i].actor, b.entries[i].counter):
            return False
    for i in range(b.dot_count):
        if not a.covers(b.dots[i].actor, b.dots[i].counter):
            return False
    for i in range(a.dot_count):
        if b.covers(a.dots[i].actor, a.dots[i].counter):
            if b.find(a.dots[i].actor, a.dots[i].counter) == NULL:
                return False
        elif b.outlived(a.dots[i].id):
            return False
    return True


# ---- bytes

cdef bint _read_version(Cursor *c, Version *to) noexcept:
    """Read one version, whose value points into the input. False if it is not in the usual encoding."""
    cdef uint64_t length
    cdef const uint8_t *id
    cdef Py_ssize_t size
    if not read_expect(c, ARRAY, &length) or not 5 <= length <= 7:
        return False
    if not (read_uint(c, &to.actor) and read_uint(c, &to.counter) and read_uint(c, &to.time)):
        return False
    if not read_bytes(c, &id, &size) or size != ID_SIZE:
        return False
    memcpy(to.id, id, ID_SIZE)
    if read_null(c):
        to.value = NULL
        to.size = -1
    elif not read_bytes(c, &to.value, &to.size):
        return False
    if length > 5 and not _read_names(c, to, length == 7):
        return False
    return length < 7 or (read_uint(c, &to.end) and to.end > 0)


cdef bint _read_names(Cursor *c, Version *to, bint may_be_none) noexcept:
    cdef const uint8_t *names
    cdef Py_ssize_t size
    cdef int i
    if not read_bytes(c, &names, &size) or size % NAME_SIZE or size > REPLACED_MAX * NAME_SIZE:
        return False
    if size == 0 and not may_be_none:
        return False
    to.replaced_count = <int>(size // NAME_SIZE)
    for i in range(to.replaced_count):
        to.replaced[i] = load_be(names + NAME_SIZE * i, NAME_SIZE)
    return True


cdef bint _read_last(Cursor *c, uint64_t *last) noexcept:
    """Read the head of a record, with `Record.last`. False if it is not in the usual encoding."""
    cdef uint64_t n
    last[0] = UINT64_MAX
    return read_expect(c, ARRAY, &n) and (n == 2 or (n == 3 and read_uint(c, last) and last[0] != UINT64_MAX))


cdef bint _read_into(Record record, Cursor *c, bytes owner) except -1:
    """Fill a new record from the usual encoding (definite lengths); False if the input has another one."""
    cdef uint64_t n, i, length, last
    cdef Version version
    cdef Entry *entry
    if not _read_last(c, &last) or not read_expect(c, ARRAY, &n):
        return False
    record.last = last if n else 0
    if n > <uint64_t>(c.end - c.at) or (n == 0 and last != UINT64_MAX):
        return False
    record.allocate_entries(<Py_ssize_t>n)
    for i in range(n):
        entry = &record.entries[i]
        if not read_expect(c, ARRAY, &length) or length != 3:
            return False
        if not (read_uint(c, &entry.actor) and read_uint(c, &entry.counter) and read_uint(c, &entry.time)):
            return False
        record.entry_count += 1
    if not read_expect(c, ARRAY, &n) or n > <uint64_t>(c.end - c.at):
        return False
    record.allocate_dots(<Py_ssize_t>n)
    for i in range(n):
        memset(&version, 0, sizeof(Version))
        if not _read_version(c, &version):
            return False
        version.owner = NULL if version.size < 0 or owner is None else <PyObject *>owner
        record.keep(&version)
    return True


cdef Record read_record(Cursor *c, bytes owner):
    """Read the record at the cursor, whose bytes lie inside *owner*; None if it is not in the usual encoding.

    Raises:
        ValueError: the encoding is the usual one, but what it holds is no valid record.
    """
    cdef Record record = Record.__new__(Record)
    if not _read_into(record, c, owner):
        return None
    _check(record)
    return record


cdef Record decode_record(bytes data):
    cdef Cursor c
    cdef Record record
    c.at = <const uint8_t *>PyBytes_AS_STRING(data)
    c.end = c.at + PyBytes_GET_SIZE(data)
    record = read_record(&c, data)
    if record is not None:
        if c.at != c.end:
            raise ValueError(f"{c.end - c.at} bytes after the record")
        return record
    return _decode_unusual(data)


cdef Record _decode_unusual(bytes data):
    """Read a record in any other valid encoding, by encoding it anew in the usual one."""
    cdef Buffer canonical = Buffer()
    cdef Cursor c
    cdef Record record
    try:
        encode_item(canonical, decode_item(<const uint8_t *>PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data)), 0)
    except (TypeError, OverflowError) as error:
        raise ValueError(f"not a record: {error}") from error
    data = canonical.take()
    c.at = <const uint8_t *>PyBytes_AS_STRING(data)
    c.end = c.at + PyBytes_GET_SIZE(data)
    record = read_record(&c, data)
    if record is None or c.at != c.end:
        raise ValueError(
            "a record is [[[actor, counter, time], ...], [[actor, counter, time, write id, value], ...]], perhaps with"
            " its last end before these"
        )
    return record


cdef inline Cursor _whole(bytes data) noexcept:
    cdef Cursor c
    c.at = <const uint8_t *>PyBytes_AS_STRING(data)
    c.end = c.at + PyBytes_GET_SIZE(data)
    return c


cdef int _skip_local(Cursor *c) except -1:
    """Move a cursor on the bytes of a store to where the record begins. Raises CorruptRecordError."""
    cdef Py_ssize_t size = c.end - c.at
    if size < LOCAL_SIZE or c.at[24] > HINTS_MAX or size < LOCAL_SIZE + 8 * c.at[24]:
        raise CorruptRecordError(f"stored record of {size} bytes")
    c.at += LOCAL_SIZE + 8 * c.at[24]
    return 0


cdef uint64_t stored_last(bytes data) except? 0:
    """Return `Record.last` of the record in the bytes of a store, without reading the rest. Errors as `load_stored`."""
    cdef Cursor c = _whole(data)
    cdef uint64_t last
    _skip_local(&c)
    if not _read_last(&c, &last):
        raise CorruptRecordError("stored record in an unknown form")
    return last


cdef Record load_stored(bytes data, Local *local):
    """Return the record in the bytes of a store, and fill *local* with its private part.

    Raises:
        CorruptRecordError: `Record.stored` cannot have made these bytes.
    """
    cdef Record record = Record.__new__(Record)
    _read_stored(record, _whole(data), data, local)
    return record


cdef int borrow_stored(Record record, Cursor stored, Local *local) except -1:
    """Do as `load_stored`, but allocate nothing: overwrite *record*, whose values then point into *stored*.

    *record* must be one that is used for nothing else. It is valid as long as those bytes are.
    """
    if record.entries != record.usual_entries:
        PyMem_Free(record.entries)
    if record.dots != record.usual_dots:
        PyMem_Free(record.dots)
    record.entries, record.dots = NULL, NULL
    record.entry_count = record.dot_count = 0
    record.hashed = 0
    record.sealed = record.leaf_key = None
    return _read_stored(record, stored, None, local)


cdef int _read_stored(Record record, Cursor c, bytes owner, Local *local) except -1:
    cdef const uint8_t *at = c.at
    cdef int i
    _skip_local(&c)
    local.actor = load_be(at, 8)
    local.boot = load_be(at + 8, 8)
    local.counter = load_be(at + 16, 8)
    local.hint_count = at[24]
    for i in range(local.hint_count):
        local.hints[i] = load_be(at + LOCAL_SIZE + 8 * i, 8)
    if not _read_into(record, &c, owner) or c.at != c.end:
        raise CorruptRecordError("stored record in an unknown form")
    if _flaw(record) != NULL:
        raise CorruptRecordError(f"stored record: {_flaw(record).decode()}")
    return 0


# ---- contexts for clients: opaque bytes, bound to their key

cdef uint64_t context_seal(bytes cluster) except? 0:
    """Return the seed of the checksums of a cluster's contexts, for `close_context` and `read_context`."""
    return hash_bytes(_PURPOSE + cluster, 0)


cdef uint64_t _checksum(const uint8_t *body, Py_ssize_t size, bytes key, uint64_t seal) except? 0:
    # The checksum finds mistakes and damage. It does not stop attackers, who could send a false context anyway: a keyed
    # hash of cryptographic strength cost 5,000 instructions per put.
    return hash_under(key, body, size, seal)


cdef bytes close_context(Record record, bytes key, uint64_t seal):
    """Return a record's context as a client gets it: the entries, and the names of the writes that the client is shown.

    Layout: format, number of entries, number of names, last end, entries, names, checksum of all this and the key. The
    names of the versions' writes come first, the newest ahead; some names of writes that those replaced follow.

    The record keeps the result: a record is immutable and belongs to one node, and so to one cluster.
    """
    cdef Version earlier
    cdef const Version *newest[REPLACED_MAX]
    cdef Py_ssize_t i, names, size
    cdef int j, count = 0
    cdef bytes body
    cdef uint8_t *to
    cdef uint8_t *at
    if record.sealed is not None and record.sealed_key == key:
        return record.sealed
    earlier.replaced_count = 0
    for i in range(record.dot_count):
        count = _newest_first(newest, count, &record.dots[i])
    _add_earlier(&earlier, newest, count)
    names = record.dot_count + earlier.replaced_count
    size = HEADER_SIZE + ENTRY_SIZE * record.entry_count + NAME_SIZE * names
    body = PyBytes_FromStringAndSize(NULL, size + SEAL_SIZE)
    to = <uint8_t *>PyBytes_AS_STRING(body)
    to[0] = CONTEXT_FORMAT
    store_be(to + 1, <uint64_t>record.entry_count, 4)
    store_be(to + 5, <uint64_t>names, 4)
    store_be(to + 9, record.last, 8)
    at = to + HEADER_SIZE
    for i in range(record.entry_count):
        store_be(at, record.entries[i].actor, 8)
        store_be(at + 8, record.entries[i].counter, 8)
        store_be(at + 16, record.entries[i].time, 8)
        at += ENTRY_SIZE
    for i in range(count):
        store_be(at, write_name(newest[i].id), NAME_SIZE)
        at += NAME_SIZE
    for i in range(record.dot_count if record.dot_count > count else 0):
        for j in range(count):
            if newest[j] == &record.dots[i]:
                break
        else:
            store_be(at, write_name(record.dots[i].id), NAME_SIZE)
            at += NAME_SIZE
    for i in range(earlier.replaced_count):
        store_be(at, earlier.replaced[i], NAME_SIZE)
        at += NAME_SIZE
    store_be(at, _checksum(to, size, key, seal), SEAL_SIZE)
    record.sealed = body
    record.sealed_key = key
    return record.sealed


cdef Record read_context(bytes sealed, bytes key, uint64_t seal):
    """Return a record without versions that has the entries and the names of a sealed context.

    Raises:
        BadContextError: the context is damaged, belongs to another key or cluster, or was not made by a node.
    """
    cdef const uint8_t *at = <const uint8_t *>PyBytes_AS_STRING(sealed)
    cdef Py_ssize_t i, entries = 0, names = 0, size = PyBytes_GET_SIZE(sealed) - SEAL_SIZE
    cdef Py_ssize_t header = -1
    cdef uint64_t last = UINT64_MAX
    cdef Record record
    if size >= HEADER_SIZE and at[0] == CONTEXT_FORMAT:
        header, entries, names = HEADER_SIZE, <Py_ssize_t>load_be(at + 1, 4), <Py_ssize_t>load_be(at + 5, 4)
        last = load_be(at + 9, 8)
    elif size >= PLAIN_HEADER_SIZE and at[0] == PLAIN_FORMAT:
        header, entries = PLAIN_HEADER_SIZE, <Py_ssize_t>load_be(at + 1, 4)
    if header < 0 or size != header + ENTRY_SIZE * entries + NAME_SIZE * names:
        raise BadContextError("the context is corrupt: pass on exactly the bytes that a get returned")
    if load_be(at + size, SEAL_SIZE) != _checksum(at, size, key, seal):
        raise BadContextError("the context is corrupt, or belongs to another key or cluster")
    if names and not entries:
        raise BadContextError("the context is none that a node has made: it names writes that it has not seen")
    if entries > SEALED_MAX or names > SEALED_MAX:
        raise BadContextError(f"the context is none that a node has made: it has more than {SEALED_MAX} entries")
    record = Record.__new__(Record)
    record.allocate_entries(entries)
    record.last = last if entries else 0
    if record.last >> 63 and record.last != UINT64_MAX:
        raise BadContextError("the context is none that a node has made: a number in it is too large")
    at += header
    for i in range(entries):
        record.entries[i].actor = load_be(at, 8)
        record.entries[i].counter = load_be(at + 8, 8)
        record.entries[i].time = load_be(at + 16, 8)
        if record.entries[i].counter >> 63 or record.entries[i].time >> 63:
            raise BadContextError("the context is none that a node has made: a number in it is too large")
        record.entry_count += 1
        at += ENTRY_SIZE
    if names:
        record.named = PyBytes_FromStringAndSize(<const char *>at, NAME_SIZE * names)
    try:
        _check(record)                      # anybody can compute the checksum, and no malformed context may be stored
    except ValueError as error:
        raise BadContextError(f"the context is none that a node has made: {error}") from error
    return record


def seal_context(Record record not None, bytes key not None, bytes cluster not None):
    """Return the opaque context of a record for a client, bound to *key* and the cluster's id by its checksum."""
    return close_context(record, key, context_seal(cluster))


def name_of(bytes write_id not None):
    """Return the name of a write. If the write is repeated, this is also the actor of its dot."""
    if len(write_id) != ID_SIZE:
        raise ValueError(f"a write id has {ID_SIZE} bytes, got {len(write_id)}")
    return write_name(<const uint8_t *>PyBytes_AS_STRING(write_id))


def open_context(bytes sealed not None, bytes key not None, bytes cluster not None):
    """Return the entries of an opaque context. Raises BadContextError."""
    return read_context(sealed, key, context_seal(cluster)).context
