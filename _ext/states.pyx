"""Pages of states: the form in which nodes, clients and backup files hold many keys at once.

A page is the CBOR array ``[format, state, ...]``. In format 1, a state is ``[stored key, flags, version, fence]``,
followed by ``time, value, expiry`` for each version, the oldest first. The states ascend by position, then by key.
Backups store pages, so every later release must read every earlier format.

May not: know how a node stores a record, or trust the bytes that it is given.
"""

from dynafast.protocol.limits import KEY_MAX, VALUE_MAX
from dynafast.protocol import ATOMIC_PREFIX

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.mem cimport PyMem_Free, PyMem_Malloc
from libc.string cimport memcmp, memcpy

cimport cython

from dynafast._ext.codec cimport (
    ARRAY,
    put_bytes,
    put_head,
    put_raw,
    put_uint,
    read_bytes,
    read_expect,
    read_uint,
    store_be,
)
from dynafast._ext.keys cimport position_of

cdef enum:
    FORMAT = 1
    FIELDS = 4                      # of a state, without its values
    VALUE_FIELDS = 3
    POSITION_SIZE = 8

cdef bytes _ATOMIC = ATOMIC_PREFIX
cdef bytes _HEAD = b"\x9a\0\0\0\x01\x01"    # an array with a length of four bytes, and the format
cdef Py_ssize_t _KEY_MAX = KEY_MAX, _VALUE_MAX = VALUE_MAX

__all__ = ["StatePage", "merge_runs"]


cdef inline const uint8_t *_start(bytes data) noexcept:
    return <const uint8_t *>PyBytes_AS_STRING(data)


cdef bint read_value(Cursor *c, Value *value) noexcept:
    """Read the next value of a state. Return False if the bytes are not one."""
    return read_uint(c, &value.time) and read_bytes(c, &value.data, &value.size) and read_uint(c, &value.expiry)


cdef bint _read_state(Cursor c, State *state) noexcept:
    cdef uint64_t length = 0
    if not read_expect(&c, ARRAY, &length) or length < FIELDS or (length - FIELDS) % VALUE_FIELDS:
        return False
    if not read_bytes(&c, &state.key, &state.key_size) or not read_uint(&c, &state.flags):
        return False
    if not read_uint(&c, &state.version) or not read_uint(&c, &state.fence):
        return False
    state.count = <Py_ssize_t>((length - FIELDS) // VALUE_FIELDS)
    state.values = c
    return True


cdef bint is_live(const State *state, uint64_t now) noexcept:
    """Whether a state has a value that has not expired by the timestamp *now*."""
    cdef Cursor c = state.values
    cdef Value value
    for _ in range(state.count):
        if read_value(&c, &value) and not 0 < value.expiry <= now:
            return True
    return False


cdef bint _has_prefix(const State *state, bytes prefix) noexcept:
    cdef Py_ssize_t size = PyBytes_GET_SIZE(prefix)
    return state.key_size >= size and memcmp(state.key, _start(prefix), size) == 0


cdef bint _is_valid(const State *state) noexcept:
    if not _has_prefix(state, _ATOMIC):
        return 0 < state.key_size <= _KEY_MAX and state.flags == 0
    if not PyBytes_GET_SIZE(_ATOMIC) < state.key_size <= _KEY_MAX or state.count > 1:
        return False
    return state.flags == 0 or state.flags == <uint64_t>(IS_COLLECTION if state.count else KEEPS_VALUE)


cdef int _compare(StatePage one, Py_ssize_t i, StatePage other, Py_ssize_t j) noexcept:
    """Return a negative number, 0 or a positive number, by the order of the keys of two states."""
    cdef State a, b
    if one.places[i].position != other.places[j].position:
        return -1 if one.places[i].position < other.places[j].position else 1
    one.read(i, &a)
    other.read(j, &b)
    return memcmp(a.key, b.key, min(a.key_size, b.key_size)) or <int>(a.key_size - b.key_size)


@cython.final
cdef class StatePage:
    """The states of some keys, in the order of the ring. A page is immutable, and its length is their number.

    Attributes:
        data: the encoding.
        deletions: how many states have no value.

    Raises:
        ValueError: *data* is corrupt, has a later format, or has more than *count_max* states and values together.
    """

    def __cinit__(self, bytes data not None=_HEAD, uint64_t count_max=2**63):
        cdef uint64_t length = 0, format = 0, elements
        cdef Cursor c
        cdef State state
        cdef Value value
        cdef Py_ssize_t i
        self.data = data
        c.at, c.end = _start(data), _start(data) + PyBytes_GET_SIZE(data)
        if not read_expect(&c, ARRAY, &length) or not read_uint(&c, &format) or length == 0:
            raise ValueError("this is not a page of states")
        if format != FORMAT:
            raise ValueError(f"the page has format {format}: it is corrupt, or needs a later release of dynafast")
        if length - 1 > <uint64_t>(c.end - c.at) // FIELDS:
            raise ValueError("the page is truncated")
        elements = length - 1
        if elements > count_max:
            raise ValueError(f"the page has more than {count_max} states")
        self.places = <Place *>PyMem_Malloc(length * sizeof(Place))
        if self.places == NULL:
            raise MemoryError
        for i in range(<Py_ssize_t>length - 1):
            if not _read_state(c, &state) or not _is_valid(&state):
                raise ValueError(f"state {i} of the page has an invalid key, invalid flags or too many values")
            self.places[i].offset = c.at - _start(data)
            self.places[i].position = position_of(PyBytes_FromStringAndSize(<const char *>state.key, state.key_size))
            if i and _compare(self, i - 1, self, i) >= 0:
                raise ValueError(f"state {i} of the page is out of order")
            elements += state.count
            if elements > count_max:
                raise ValueError(f"the page has more than {count_max} states and values")
            c = state.values
            for _ in range(state.count):
                if not read_value(&c, &value) or value.size > _VALUE_MAX:
                    raise ValueError(f"state {i} of the page has a value that is malformed or too large")
            self.deletions += state.count == 0
        if c.at != c.end:
            raise ValueError("the page has bytes behind its last state")
        self.count = <Py_ssize_t>length - 1
        self.places[self.count].offset = PyBytes_GET_SIZE(data)

    def __dealloc__(self):
        PyMem_Free(self.places)

    def __len__(self):
        return self.count

    cdef void read(self, Py_ssize_t index, State *state) noexcept:
        cdef Cursor c
        c.at, c.end = _start(self.data) + self.places[index].offset, _start(self.data) + PyBytes_GET_SIZE(self.data)
        _read_state(c, state)

    cdef bytes key(self, Py_ssize_t index):
        cdef State state
        self.read(index, &state)
        return PyBytes_FromStringAndSize(<const char *>state.key, state.key_size)

    cdef bytes object_key(self, Py_ssize_t index):
        cdef State state
        cdef bytes key
        self.read(index, &state)
        key = PyBytes_FromStringAndSize(NULL, POSITION_SIZE + state.key_size)
        store_be(<uint8_t *>PyBytes_AS_STRING(key), self.places[index].position, POSITION_SIZE)
        memcpy(PyBytes_AS_STRING(key) + POSITION_SIZE, state.key, state.key_size)
        return key

    @staticmethod
    def of(states):
        """Return the page of `State` or `Change` objects, in any order. Of two states of a key, the later counts."""
        return StatePage.of_rows([
            (
                state.stored_key,
                IS_COLLECTION if state.collection and state.versions and state.stored_key.startswith(_ATOMIC) else 0,
                state.version,
                state.fence,
                [(version.time, version.value, version.end) for version in state.versions],
            )
            for state in states
        ])

    @staticmethod
    def of_rows(rows):
        """Do as `of`, for rows like those of `rows`. Raises ValueError."""
        cdef PageWriter writer = PageWriter()
        cdef dict latest = {}
        cdef bytes key, data
        cdef State state
        cdef Value value
        for row in rows:
            latest[(<object>position_of(<bytes?>row[0])).to_bytes(POSITION_SIZE, "big") + row[0]] = row
        for place in sorted(latest):
            key, state.flags, state.version, state.fence, values = latest[place]
            state.key, state.key_size, state.count = _start(key), len(key), len(values)
            writer.add(&state)
            for value.time, data, value.expiry in values:
                value.size = len(data)
                value.data = _start(data)
                writer.add_value(&value)
        return writer.page()

    @property
    def first(self):
        """Position and key of the first state, which compare as the states do; b"" if there is none."""
        return self.object_key(0) if self.count else b""

    @property
    def last(self):
        """The same as `first`, of the last state."""
        return self.object_key(self.count - 1) if self.count else b""

    def keys(self):
        """Return the stored keys."""
        return [self.key(i) for i in range(self.count)]

    def rows(self):
        """Return ``(stored key, flags, version, fence, [(time, value, expiry), ...])`` for each state."""
        cdef list rows = [], values
        cdef State state
        cdef Value value
        cdef Py_ssize_t i
        for i in range(self.count):
            self.read(i, &state)
            values = []
            while len(values) < state.count and read_value(&state.values, &value):
                values.append((value.time, (<const char *>value.data)[:value.size], value.expiry))
            rows.append((self.key(i), state.flags, state.version, state.fence, values))
        return rows

    def split(self, tuple prefixes not None):
        """Return two pages: the states whose stored key begins with one of *prefixes*, and the others."""
        return _split(self, [self.key(i).startswith(prefixes) for i in range(self.count)])

    def split_live(self, uint64_t now):
        """Return two pages: the states with a value that has not expired by the timestamp *now*, and the others."""
        cdef list marks = []
        cdef State state
        cdef Py_ssize_t i
        for i in range(self.count):
            self.read(i, &state)
            marks.append(is_live(&state, now))
        return _split(self, marks)

    def without(self, keys):
        """Return the page without the states whose stored key is in *keys*."""
        return _split(self, [self.key(i) not in keys for i in range(self.count)])[0]

    def current(self, uint64_t now):
        """Return the page without deletions and expired states. Those with a fence stay, with `KEEPS_VALUE`."""
        cdef PageWriter writer = PageWriter()
        cdef State state
        cdef Py_ssize_t i
        for i in range(self.count):
            self.read(i, &state)
            if is_live(&state, now):
                writer.copy(self, i, i + 1)
            elif state.fence and _has_prefix(&state, _ATOMIC):
                state.flags, state.count = KEEPS_VALUE, 0
                writer.add(&state)
        return writer.page()

    def parts(self, Py_ssize_t count, Py_ssize_t size):
        """Return the states in pages of at most *count* states and *size* bytes. A larger state has its own page."""
        cdef list parts = []
        cdef PageWriter writer = PageWriter()
        cdef Py_ssize_t start = 0, stop
        for stop in range(1, self.count + 1):
            if stop == self.count and start == 0:
                return [self]
            if stop == self.count or stop - start >= count or (
                self.places[stop + 1].offset - self.places[start].offset > size
            ):
                writer.copy(self, start, stop)
                parts.append(writer.page())
                start = stop
        return parts

    def highest(self, uint64_t limit, *, bint fences=True):
        """Return the highest version, or with *fences* also fence, that is at most *limit*; 0 if there is none."""
        cdef uint64_t highest = 0
        cdef State state
        cdef Py_ssize_t i
        for i in range(self.count):
            self.read(i, &state)
            if highest < state.version <= limit:
                highest = state.version
            if fences and highest < state.fence <= limit:
                highest = state.fence
        return highest


cdef tuple _split(StatePage page, list marks):
    cdef PageWriter marked = PageWriter(), others = PageWriter()
    cdef Py_ssize_t i
    if all(marks):
        return page, StatePage()
    if not any(marks):
        return StatePage(), page
    for i in range(page.count):
        (marked if marks[i] else others).copy(page, i, i + 1)
    return marked.page(), others.page()


@cython.final
cdef class PageWriter:
    """Encodes states, which must come in order."""

    def __cinit__(self):
        self.out = Buffer()
        put_raw(self.out, _start(_HEAD), len(_HEAD))

    cdef int add(self, const State *state) except -1:
        """Begin a state. Call `add_value` for each of its values next."""
        self.count += 1
        put_head(self.out, ARRAY, FIELDS + VALUE_FIELDS * state.count)
        put_bytes(self.out, state.key, state.key_size)
        put_uint(self.out, state.flags)
        put_uint(self.out, state.version)
        return put_uint(self.out, state.fence)

    cdef int add_value(self, const Value *value) except -1:
        put_uint(self.out, value.time)
        put_bytes(self.out, value.data, value.size)
        return put_uint(self.out, value.expiry)

    cdef int copy(self, StatePage page, Py_ssize_t start, Py_ssize_t stop) except -1:
        """Add the states of *page* from index *start* up to *stop*."""
        cdef Py_ssize_t offset = page.places[start].offset
        self.count += stop - start
        return put_raw(self.out, _start(page.data) + offset, page.places[stop].offset - offset)

    cdef bytes encoded(self):
        """Return the encoded page, and begin another."""
        cdef bytes data
        store_be(self.out.data + 1, <uint64_t>self.count + 1, 4)
        data = self.out.take()
        self.count = 0
        put_raw(self.out, _start(_HEAD), len(_HEAD))
        return data

    cdef StatePage page(self):
        return StatePage(self.encoded())


@cython.final
cdef class _Run:
    """The next state of a sorted run is `page[index]`."""

    cdef object pages
    cdef StatePage page
    cdef Py_ssize_t index

    def __cinit__(self, pages):
        self.pages, self.page = iter(pages), StatePage()

    cdef bint fill(self) except -1:
        """Take the next page if this one is used up. Return False at the end of the run."""
        cdef StatePage page
        if self.index < self.page.count:
            return True
        for page in self.pages:
            if len(page):
                if self.page.count and _compare(self.page, self.page.count - 1, page, 0) >= 0:
                    raise ValueError("the pages of a run are out of order")
                self.page, self.index = page, 0
                return True
        return False


cdef int _merge_some(list runs, PageWriter writer, Py_ssize_t size) except -1:
    """Move the lowest states to *writer*, until it has *size* bytes or the page of a run is used up."""
    cdef _Run run, lowest
    cdef bint used_up = False
    cdef int order
    while not used_up:
        lowest = None
        for run in runs:
            order = -1 if lowest is None else _compare(run.page, run.index, lowest.page, lowest.index)
            if order == 0:                  # the later run supersedes it
                lowest.index += 1
                used_up |= lowest.index == lowest.page.count
            if order <= 0:
                lowest = run
        writer.copy(lowest.page, lowest.index, lowest.index + 1)
        lowest.index += 1
        used_up |= lowest.index == lowest.page.count or writer.out.size >= size
    return 0


def merge_runs(runs, Py_ssize_t size=1024 * 1024):
    """Yield the states of sorted runs in ascending pages of about *size* bytes. For each key, the last run wins.

    A run is an iterable of ascending pages, of which one is in memory at a time. Raises ValueError if it is unsorted.
    """
    cdef list left = [_Run(pages) for pages in runs]
    cdef PageWriter writer = PageWriter()
    while left := [run for run in left if (<_Run>run).fill()]:
        _merge_some(left, writer, size)
        if writer.out.size >= size:
            yield writer.page()
    if writer.count:
        yield writer.page()
