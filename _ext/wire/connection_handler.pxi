# Part of connection.pyx: the abstract classes through which a connection calls the request path.
# connection.pxd describes their methods.

cdef class Outcome:
    """The interface of results; `dynafast._ext.request.coordinator` implements it."""

    cdef int fields(self, Buffer out) except -1:
        raise NotImplementedError

    cdef Record versions(self):
        raise NotImplementedError

    cdef bytes context(self):
        raise NotImplementedError


cdef class Handler(MemoryBudget):
    """The interface of a node for its connections; `dynafast._ext.request.coordinator` implements it."""

    cdef int proceed(self, Connection conn) except -1:
        raise NotImplementedError

    cdef int get(self, Connection conn, uint64_t id, bytes key, const Options *options) except -1:
        raise NotImplementedError

    cdef int put(
        self, Connection conn, uint64_t id, bytes key, object value, bytes context, const uint8_t *write_id,
        const Options *options,
    ) except -1:
        raise NotImplementedError

    cdef int fetch(
        self, Connection conn, uint64_t id, const uint8_t *key, Py_ssize_t size, bint has_digest, uint64_t digest
    ) except -1:
        raise NotImplementedError

    cdef int store(
        self, Connection conn, uint64_t id, const uint8_t *key, Py_ssize_t size, uint64_t target, int flags,
        uint64_t epoch, bytes record, uint64_t replaced,
    ) except -1:
        raise NotImplementedError

    cdef int change(self, Connection conn, uint64_t id, bytes key, Change change) except -1:
        raise NotImplementedError

    cdef object state_at_once(self, bytes key):
        return None

    cdef int count_read(self, Connection conn, bytes key, object state) except -1:
        raise NotImplementedError

    cdef int prepare(self, Connection conn, uint64_t id, bytes key, uint64_t epoch, uint64_t ballot) except -1:
        raise NotImplementedError

    cdef int accept(self, Connection conn, uint64_t id, bytes key, uint64_t epoch, bytes proposal) except -1:
        raise NotImplementedError

    cdef int propose(
        self, Connection conn, uint64_t id, bytes key, uint64_t epoch, uint64_t base, bytes proposal
    ) except -1:
        raise NotImplementedError

    cdef int read_range(self, Connection conn, uint64_t id, int op, object key, object options) except -1:
        raise NotImplementedError

    cdef int read_slice(
        self, Connection conn, uint64_t id, bytes key, bytes start, bytes stop, const SliceFields *fields
    ) except -1:
        raise NotImplementedError

    cdef int response(self, Connection conn, int op, uint64_t id, Cursor *body, Cursor *rest) except -1:
        raise NotImplementedError

    cdef int touched(self, Connection conn) except -1:
        raise NotImplementedError

    cdef int failed(self, str code) except -1:
        return 0

    cdef int sent(self, int64_t now_ns) noexcept:
        return 0

    cdef bint may_be_split(self) noexcept:
        return False

    cdef uint64_t timestamp(self) noexcept:
        return 0

    cdef int turn(self, int64_t now_ns, int64_t wall_ms) except -1:
        raise NotImplementedError

    cdef list dirtied(self):
        raise NotImplementedError

    cdef bint awaits_sync(self) noexcept:
        return False

    cdef bint wants_reads(self) noexcept:
        return False

    cdef bint awaits_gap(self) noexcept:
        return False
