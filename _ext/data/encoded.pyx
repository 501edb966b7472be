"""Reads and changes a few members of a Redis collection without decoding the others.

`dynafast.core.redis.value` describes the encoding. It has no index, so a lookup scans the members before its own, and
a change copies the bytes around its own. Both cost a small fraction of creating a Python object for each member.

Hashes, sets and sorted sets have the methods of the dictionaries that they decode to, so a handler works on either
form. Every method raises `CorruptCollectionError` if the bytes that it reads are malformed.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcmp, memcpy, memset

cimport cython

from dynafast._ext.codec cimport (
    ARRAY,
    BYTES,
    HEAD_MAX,
    Buffer,
    Cursor,
    head_at,
    load_be,
    put_byte,
    put_bytes,
    put_head,
    put_raw,
    read_bytes,
    read_expect,
    reserve,
    store_be,
)
from dynafast._ext.xxh3 cimport hash_raw

cdef enum:
    SCORE_SIZE = 8
    SHORT_SIZES = 24                # CBOR has the size of a shorter string in its first byte
    SLOTS = 4096                    # of the hash table that finds repeated members; at most half of them are used

cdef struct Run:                    # consecutive members, or the place between two if it has none
    Py_ssize_t index                # of the first
    Py_ssize_t count
    const uint8_t *start
    const uint8_t *end

__all__ = ["CorruptCollectionError", "Encoded", "EncodedHash", "EncodedList", "EncodedSet", "EncodedSortedSet"]


cdef class CorruptCollectionError(Exception):
    """The bytes are not an encoded collection."""


cdef inline const uint8_t *_skip(const uint8_t *at, const uint8_t *end) except NULL:
    """Return where the string that begins at *at* ends."""
    cdef uint8_t size
    if at < end:
        size = at[0] ^ (BYTES << 5)
        if size < SHORT_SIZES and size < end - at:
            return at + 1 + size
    return _content(at, end).end


cdef Cursor _content(const uint8_t *at, const uint8_t *end) except *:
    """Return the bytes of the string that begins at *at*."""
    cdef Cursor rest = Cursor(at, end)
    cdef const uint8_t *content = NULL
    cdef Py_ssize_t size = 0
    if not read_bytes(&rest, &content, &size):
        raise CorruptCollectionError
    return Cursor(content, rest.at)


cdef bytes _string(const uint8_t *at, const uint8_t *end):
    cdef Cursor content = _content(at, end)
    return PyBytes_FromStringAndSize(<const char *>content.at, content.end - content.at)


cdef inline bint _equals(const uint8_t *at, const uint8_t *end, bytes wanted) except -1:
    """Whether the encoded string from *at* to *end* is *wanted*."""
    cdef const uint8_t *text = <const uint8_t *>PyBytes_AS_STRING(wanted)
    cdef Py_ssize_t size = PyBytes_GET_SIZE(wanted)
    if end - at <= size or (size and (end - 1)[0] != text[size - 1]):   # members tend to differ at their ends
        return False
    return memcmp(end - size, text, size) == 0 and _content(at, end).at == end - size


cdef inline bint _is_shortest(const uint8_t *head, const uint8_t *head_end, uint64_t number) noexcept:
    """Whether a head has as few bytes as its *number* allows."""
    cdef uint8_t[HEAD_MAX] shortest
    return head_end - head == head_at(shortest, BYTES, number) - &shortest[0]


cdef bint _add_new(const uint8_t **table, const uint8_t *at, const uint8_t *end) except -1:
    """Add an encoded string to a hash table of the strings before it. Return False if that has an equal one."""
    cdef size_t slot = hash_raw(at, end - at, 0) % SLOTS
    while table[slot] != NULL:
        if memcmp(table[slot], at, end - at) == 0:
            return False
        slot = (slot + 1) % SLOTS
    table[slot] = at
    return True


cdef class Encoded:
    """What all types share. A member is one string, or in a hash two. *data* begins with the tag of the type."""

    cdef readonly bytes data        # a change replaces it
    cdef Py_ssize_t count           # of members
    cdef bint has_values, has_scores, may_repeat
    cdef const uint8_t *start       # of the members in `data`
    cdef const uint8_t *end
    cdef const uint8_t *score_bytes

    def __init__(self, bytes data not None):
        self.load(data)

    def __len__(self):
        return self.count

    def __contains__(self, bytes member not None):
        return self.find(member).count != 0

    def index(self, bytes member not None):
        """Return the index at which a member first occurs, or None."""
        cdef Run found = self.find(member)
        return found.index if found.count else None

    def member(self, Py_ssize_t index):
        """Return the member at an index. Raises IndexError."""
        if not 0 <= index < self.count:
            raise IndexError(index)
        return _string(self.seek(index, index).start, self.end)

    def members(self, Py_ssize_t start, Py_ssize_t stop):
        """Return the members from the index *start* to before *stop*, as far as they exist."""
        cdef Run run = self.seek(start, stop)
        cdef list members = []
        while run.start < run.end:
            members.append(_string(run.start, run.end))
            run.start = self.skip(run.start, 1)
        return members

    def delete(self, Py_ssize_t start, Py_ssize_t stop):
        """Remove what `members` would return."""
        self.splice(self.seek(start, stop), [], 0)

    def is_canonical(self):
        """Whether decoding and encoding would give the same bytes: all heads are shortest, and only a list repeats.

        A collection far beyond the limit of members is not checked, and counts as not canonical.
        """
        cdef const uint8_t *table[SLOTS]
        cdef const uint8_t *at = self.start
        cdef const uint8_t *head
        cdef Py_ssize_t width = 2 if self.has_values else 1
        cdef Py_ssize_t index
        cdef Cursor content
        if not 0 < self.count <= SLOTS // 2:
            return False
        head = <const uint8_t *>PyBytes_AS_STRING(self.data) + 1
        if not _is_shortest(head, at, width * self.count + self.has_scores):
            return False
        memset(table, 0, sizeof(table))
        for index in range(width * self.count):
            content = _content(at, self.end)
            if not _is_shortest(at, content.at, content.end - content.at):
                return False
            if not self.may_repeat and index % width == 0 and not _add_new(table, at, content.end):
                return False
            at = content.end
        return at == self.end

    def __delitem__(self, bytes member not None):
        cdef Run found = self.find(member)
        if not found.count:
            raise KeyError(member)
        self.splice(found, [], 0)

    cdef int load(self, bytes data) except -1:
        """Find the members and the scores in *data*."""
        cdef const uint8_t *first = <const uint8_t *>PyBytes_AS_STRING(data)
        cdef Cursor body = Cursor(first + 1, first + PyBytes_GET_SIZE(data))
        cdef uint8_t[HEAD_MAX] head
        cdef uint64_t strings = 0
        cdef Py_ssize_t count, head_size = 0, scores_size = 0
        if not read_expect(&body, ARRAY, &strings) or strings > <uint64_t>(body.end - body.at):
            raise CorruptCollectionError
        count = <Py_ssize_t>strings
        if self.has_values:
            if count % 2:
                raise CorruptCollectionError
            count //= 2
        elif self.has_scores and count:
            count -= 1
            scores_size = count * SCORE_SIZE
            head_size = head_at(head, BYTES, scores_size) - &head[0]
            if head_size + scores_size > body.end - body.at:
                raise CorruptCollectionError
            if memcmp(body.end - scores_size - head_size, head, head_size) != 0:
                raise CorruptCollectionError
        self.data, self.count, self.score_bytes = data, count, body.end - scores_size
        self.start, self.end = body.at, self.score_bytes - head_size
        return 0

    @cython.final
    cdef const uint8_t *skip(self, const uint8_t *at, Py_ssize_t count) except NULL:
        """Return where *count* members end that begin at *at*."""
        cdef const uint8_t *end = self.end
        cdef Py_ssize_t _
        for _ in range(2 * count if self.has_values else count):
            at = _skip(at, end)
        return at

    @cython.final
    cdef Run seek(self, Py_ssize_t start, Py_ssize_t stop) except *:
        """Return the members from the index *start* to before *stop*, as far as they exist."""
        cdef Run run
        run.index = min(max(start, 0), self.count)
        run.count = min(max(stop, run.index), self.count) - run.index
        run.start = self.end if run.index == self.count else self.skip(self.start, run.index)
        run.end = self.skip(run.start, run.count) if run.count else run.start
        return run

    @cython.final
    cdef Run find(self, bytes member) except *:
        """Return the first occurrence of a member, or else the place after the last member."""
        cdef const uint8_t *at = self.start
        cdef const uint8_t *end = self.end
        cdef const uint8_t *after
        cdef Py_ssize_t index
        for index in range(self.count):
            after = _skip(at, end)
            if _equals(at, after, member):
                return Run(index, 1, at, self.skip(at, 1))
            at = _skip(after, end) if self.has_values else after
        if at != end:
            raise CorruptCollectionError
        return Run(self.count, 0, end, end)

    @cython.final
    cdef int splice(self, Run old, list strings, double score) except -1:
        """Replace the *old* members by those in *strings*. In a sorted set, they get *score*."""
        cdef Py_ssize_t added = len(strings) // 2 if self.has_values else len(strings)
        cdef Py_ssize_t count = self.count - old.count + added, after = old.index + old.count
        cdef Buffer out = Buffer()
        cdef bytes string
        reserve(out, len(self.data))
        put_byte(out, self.data[0])
        put_head(out, ARRAY, 2 * count if self.has_values else count + 1 if self.has_scores else count)
        put_raw(out, self.start, old.start - self.start)
        for string in strings:
            put_bytes(out, <const char *>string, len(string))
        put_raw(out, old.end, self.end - old.end)
        if self.has_scores:
            put_head(out, BYTES, count * SCORE_SIZE)
            put_raw(out, self.score_bytes, old.index * SCORE_SIZE)
            for _ in range(added):
                _put_score(out, score)
            put_raw(out, self.score_bytes + after * SCORE_SIZE, (self.count - after) * SCORE_SIZE)
        return self.load(out.take())


cdef int _put_score(Buffer out, double score) except -1:
    cdef uint64_t bits = 0
    cdef uint8_t[SCORE_SIZE] encoded
    memcpy(&bits, &score, SCORE_SIZE)
    store_be(encoded, bits, SCORE_SIZE)
    return put_raw(out, encoded, SCORE_SIZE)


@cython.final
cdef class EncodedList(Encoded):
    """A list, whose members can repeat."""

    def __cinit__(self):
        self.may_repeat = True

    def indexes(self, bytes element not None):
        """Return all indexes at which an element occurs."""
        cdef const uint8_t *at = self.start
        cdef const uint8_t *after
        cdef list found = []
        cdef Py_ssize_t index
        for index in range(self.count):
            after = _skip(at, self.end)
            if _equals(at, after, element):
                found.append(index)
            at = after
        return found

    def replace(self, Py_ssize_t start, Py_ssize_t stop, list elements not None):
        """Put *elements* in the place of what `members` would return."""
        self.splice(self.seek(start, stop), elements, 0)


@cython.final
cdef class EncodedSet(Encoded):
    """Maps each member to None, in the order in which they were added."""

    def update(self, members):
        """Add those of *members* that are missing."""
        cdef Run found
        for member in members:
            found = self.find(<bytes?>member)
            if not found.count:
                self.splice(found, [member], 0)


@cython.final
cdef class EncodedHash(Encoded):
    """Maps each field to its value, in the order in which they were added."""

    def __cinit__(self):
        self.has_values = True

    def get(self, bytes field not None, default=None):
        """Return the value of a field, or *default*."""
        cdef Run found = self.find(field)
        return _string(_skip(found.start, found.end), found.end) if found.count else default

    def __setitem__(self, bytes field not None, bytes value not None):
        self.splice(self.find(field), [field, value], 0)

    def update(self, pairs):
        """Write (field, value) pairs."""
        for field, value in pairs:
            self[field] = value


@cython.final
cdef class EncodedSortedSet(Encoded):
    """Maps each member to its score. Unlike a dictionary, it keeps itself ordered by (score, member)."""

    def __cinit__(self):
        self.has_scores = True

    def get(self, bytes member not None):
        """Return the score of a member, or None."""
        cdef Run found = self.find(member)
        return self.score(found.index) if found.count else None

    cpdef double score(self, Py_ssize_t index) except? -1:
        """Return the score at an index. Raises IndexError."""
        cdef uint64_t bits
        cdef double score = 0
        if not 0 <= index < self.count:
            raise IndexError(index)
        bits = load_be(self.score_bytes + index * SCORE_SIZE, SCORE_SIZE)
        memcpy(&score, &bits, SCORE_SIZE)
        return score

    def __setitem__(self, bytes member not None, double score):
        cdef Run found = self.find(member)
        if found.count:
            self.splice(found, [], 0)
        self.splice(self.place_for(member, score), [member], score)

    cdef Run place_for(self, bytes member, double score) except *:
        """Return where a new member belongs, by binary search."""
        cdef const uint8_t *at_low = self.start
        cdef const uint8_t *at_middle
        cdef Py_ssize_t low = 0, high = self.count, middle
        cdef double other
        while low < high:
            middle = (low + high) // 2
            at_middle, other = self.skip(at_low, middle - low), self.score(middle)
            if other < score or (other == score and _string(at_middle, self.end) < member):
                low, at_low = middle + 1, _skip(at_middle, self.end)
            else:
                high = middle
        return Run(low, 0, at_low, at_low)
