"""What a client wants of an atomic key. See ``_ext/data/change.pyx``."""

from libc.stdint cimport int64_t, uint8_t, uint64_t

from dynafast._ext.codec cimport Buffer, Cursor


cdef enum Action:
    READ = 0
    SET = 1
    DELETE = 2
    ADD = 3
    EXPIRE = 4
    RUN = 5                         # commands of redis clients


cdef enum Sender:                   # of a copy of a change
    CALLER = 1                      # the client, or the node that has relayed it
    THIS_NODE = 2                   # the caller does not know of that copy, so any error must be `uncertain`
    RELAY = 4                       # this node has sent it to another, and its relay takes care of that


cdef class Change:
    cdef readonly int action
    cdef readonly object argument   # the value of SET, the number of ADD, the commands of RUN; else None
    cdef object function            # of RUN: runs the commands
    cdef dict replies               # of RUN: listed time and result of a try -> its replies; None: it was not tried
    cdef uint8_t[16] id             # the write id
    cdef readonly uint64_t name     # of the write id; 0: none
    cdef readonly uint64_t sent     # hybrid time at which the change was first sent
    cdef readonly uint64_t ttl_ms   # 0: see `Register.after`
    cdef bint keep_ttl              # of ADD: `ttl_ms` applies only if the key has no value
    cdef readonly uint64_t version  # which the key must have; 0: none
    cdef readonly bint bound        # whether the change depends on `version`
    cdef readonly uint64_t fence    # 0: none
    cdef uint8_t unanswered         # each `Sender` of a copy that has had no response; see `note_copy`
    cdef bint for_update            # of READ: a change will follow, so the coordinator obtains the promise for it
    cdef readonly uint64_t until    # timestamp after which this copy is not applied; 0: there is none
    cdef readonly bint settles      # its sender has given up an earlier change of the key, which must not follow it
    cdef uint64_t timeout_ms        # how long the client waits; 0: as long as usual
    # The next fields do not travel. They are what a change keeps when it starts again at `RequestTable.begin_change`.
    cdef int64_t deadline_ns
    cdef bint is_own                # it came without a timestamp, so this node is its sender
    cdef uint64_t relay_id          # of the relay for which this node leads it; 0: there is none
    cdef bint is_last_try           # no further try can follow this one, so its outcome need not be kept or listed
    cdef bint stays                 # no other node has taken it, so this one leads the agreement
    cdef void note_copy(self, Sender sender) noexcept
    cdef void retract_copy(self, Sender sender) noexcept
    cdef Py_ssize_t size(self) except -1
    cdef void _take_id(self, const uint8_t *id) noexcept
    cdef bint read(self, Cursor *c, const char **problem) except -1
    cdef bint read_for_update(self, Cursor *c, const char **problem) noexcept
    cdef bint _read_action(self, Cursor *c) noexcept
    cdef bint _read_argument(self, Cursor *c) except -1
    cdef bint _read_options(self, Cursor *c) noexcept
    cdef bint _read_option(self, Cursor *c) noexcept
    cdef int write(self, Buffer out, uint64_t timeout_ms) except -1
    cdef int write_options(self, Buffer out, uint64_t timeout_ms) except -1


cdef inline bint is_tried(Change change) noexcept:
    """Whether this node has proposed a state with the change, which may have been chosen."""
    return change.unanswered & THIS_NODE != 0
