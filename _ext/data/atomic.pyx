"""Atomic keys: what their records hold, and what a change does to them.

The nodes agree on each change of an atomic key, by a variant of CASPaxos (Rystsov, 2018) whose acceptors are the seats of
the key's partition (docs/internals/architecture.md, "Atomic keys"). The record of such a key has at most one version.
Its context has two entries in the place of actors: the ballot that the node has promised, and the ballot of the state
that it has accepted. So the usual merge keeps the higher promise and the state of the higher ballot, and everything
that moves, repairs and compares records does so for atomic keys too.

A ballot is a hybrid time whose lowest byte counts the states accepted under one promise.

`Register` is the state: the value, and the last changes with their results, by which a repeated change is recognised.

May not: decide who votes, or read a clock.
"""

from dynafast.errors import CorruptRecordError
from dynafast.protocol.limits import TIMEOUT_DEFAULT_MS
from dynafast.protocol import ATOMIC_PREFIX

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport UINT64_MAX, uint8_t
from libc.string cimport memcmp, memcpy, memset

cimport cython

from dynafast._ext.clock cimport MAX_OFFSET, ms_to_time, time_to_ms
from dynafast._ext.codec cimport Buffer, Cursor, encode_item, load_be, read_item, store_be
from dynafast._ext.data.change cimport ADD, CALLER, DELETE, RUN, SET, Change
from dynafast._ext.data.record cimport RETRY_MS, Version
from dynafast._ext.probes cimport reached
from dynafast._ext.xxh3 cimport hash_bytes

from cpython.object cimport PyObject

cdef enum:
    FORMAT = 1
    HAS_VALUE = 1                   # of the flags
    COLLECTION = 2                  # likewise
    HEAD_SIZE = 27                  # format, flags, number of changes, version, forgotten, fence
    RESULT_SIZE = 8                 # of a listed change
    PREFIX_SIZE = 8
    POSITION_SIZE = 8

cdef bytes _PREFIX = ATOMIC_PREFIX

assert KEPT_MS >= TIMEOUT_DEFAULT_MS, "The outcome of a change must be kept for as long as it is retried."

__all__ = [
    "ACCEPTED",
    "ChangeOutcome",
    "Register",
    "accepted_record",
    "holds_value",
    "is_atomic_key",
    "is_decided",
    "is_fenced_tombstone",
    "register_of",
]


cdef bint is_atomic(bytes object_key) noexcept:
    """Whether an object key belongs to an atomic key."""
    return object_key is not None and PyBytes_GET_SIZE(object_key) > POSITION_SIZE + PREFIX_SIZE and memcmp(
        PyBytes_AS_STRING(object_key) + POSITION_SIZE, PyBytes_AS_STRING(_PREFIX), PREFIX_SIZE
    ) == 0


def is_atomic_key(bytes object_key not None):
    """Whether an object key belongs to an atomic key."""
    return is_atomic(object_key)


cdef uint64_t REFUSED = <uint64_t>1 << 63
cdef tuple _REFUSALS = ("conflict", "fenced", "not-a-number")


@cython.no_gc                       # it refers to a state and a result only: the garbage collector need not visit it
@cython.freelist(256)
cdef class ChangeOutcome:
    """What came of a change: the state after it, its result, and the error code if it was not done.

    The result is what the client gets: of SET the version, of DELETE and EXPIRE whether there was a value, of ADD the
    new number. If another node has run the commands of a RUN, it is their key in that node's `Change.replies`.
    Short replies are also packed into the listed result, so that a relay finds them if that node is lost.
    """


cdef ChangeOutcome _outcome(Register register, object result, str code):
    cdef ChangeOutcome outcome = ChangeOutcome.__new__(ChangeOutcome)
    outcome.register = register
    outcome.result = result
    outcome.code = code
    return outcome


@cython.freelist(256)
cdef class Register:
    """The state of an atomic key. It is immutable: a change makes a new one.

    Attributes:
        value: the value, or None.
        collection: whether the value is an encoded collection of Redis clients.
        end: the hybrid time at which the value ends; 0: never.
        version: the hybrid time of the last change. Each change gets a later one.
        forgotten: the time of the newest change that `changes` has listed, and does not list any more.
        fence: the highest fencing number that came with a change.
        changes: the last changes, the oldest first: name of the write, the time at which it was done, result. That time
            is the version after the change. If the change did nothing, it is only a time; if it was refused, that plus
            2^63, and the result is a number in `_REFUSALS`. `listed` has them as the record does.
    """

    def __init__(
        self, bytes value=None, *, uint64_t end=0, uint64_t version=0, bint collection=False, uint64_t fence=0,
        uint64_t forgotten=0, changes=(),
    ):
        self.value = value
        self.end = end
        self.version = version
        self.collection = collection
        self.fence = fence
        self.forgotten = forgotten
        self.listed = b"".join([number.to_bytes(8, "big") for change in changes for number in change])
        if len(self.listed) % CHANGE_SIZE:
            raise ValueError("each change has three numbers")

    @property
    def end_ms(self):
        """`end` in Unix milliseconds."""
        return time_to_ms(self.end)

    @property
    def changes(self):
        """The last changes, as ``(name, time, result)``."""
        cdef const uint8_t *at = self.listed
        cdef Py_ssize_t i
        return tuple([
            (load_be(at + i, 8), load_be(at + i + 8, 8), <int64_t>load_be(at + i + 16, 8))
            for i in range(0, PyBytes_GET_SIZE(self.listed), CHANGE_SIZE)
        ])

    cpdef bint is_over(self, uint64_t now) noexcept:
        """Whether the state has a value that has ended by the hybrid time *now*."""
        return self.value is not None and self.end != 0 and self.end <= now

    cdef Register with_value(self, bytes value, uint64_t end, uint64_t stamp):
        cdef Register after = Register.__new__(Register)
        after.value = value
        after.end = end
        after.version = max(stamp, self.version + 1)
        after.forgotten = self.forgotten
        after.fence = self.fence
        after.listed = self.listed
        return after

    cdef Register ended(self, uint64_t now, uint64_t stamp):
        """Return the state without the value, if that has ended by *now*. Once accepted, the end holds for everybody."""
        return self.with_value(None, 0, stamp) if self.is_over(now) else self

    cdef uint64_t newest(self) noexcept:
        """Return a time at which a change can be sent without being late for this state."""
        return max(self.version, self.forgotten)

    cdef uint64_t latest(self) noexcept:
        """Return a time after which none of the changes was sent that this state remembers.

        GC takes a record away only under an epoch of at least its time, and copies that were sent before the epoch are
        late. A change that did nothing has left the version as it was, so the version alone does not cover it.
        """
        cdef const uint8_t *listed = self.listed
        cdef uint64_t time = self.newest()
        cdef Py_ssize_t i
        for i in range(PyBytes_GET_SIZE(self.listed) // <Py_ssize_t>CHANGE_SIZE):
            time = max(time, load_be(listed + i * CHANGE_SIZE + 8, 8) & ~REFUSED)
        return time

    cdef Register noted(self, Change change, uint64_t time, int64_t result):
        """Add a change to the list of a new state, unless it has no other copy. Drop the oldest ones."""
        cdef const uint8_t *first = self.listed
        cdef Py_ssize_t size = PyBytes_GET_SIZE(self.listed)
        cdef Py_ssize_t count, added = 0 if _is_only_copy(self, change) else <Py_ssize_t>CHANGE_SIZE
        cdef uint64_t oldest
        cdef bytes listed
        cdef uint8_t *to
        while size:
            count = (size + added) // CHANGE_SIZE
            oldest = load_be(first + 8, 8) & ~REFUSED
            if count <= KEPT_MAX and oldest + _kept_for(count) >= self.version:
                break
            if count <= KEPT_MIN:
                reached("outcome-outlives-its-retries")
            self.forgotten = max(self.forgotten, oldest)
            first += CHANGE_SIZE
            size -= CHANGE_SIZE
        listed = PyBytes_FromStringAndSize(NULL, size + added)
        to = <uint8_t *>PyBytes_AS_STRING(listed)
        memcpy(to, first, size)
        if added:
            store_be(to + size, change.name, 8)
            store_be(to + size + 8, time, 8)
            store_be(to + size + 16, <uint64_t>result, 8)
        else:
            reached("only-copy-is-not-listed")
        self.listed = listed
        self.fence = max(self.fence, change.fence)
        return self

    def after(self, Change change not None, uint64_t now, uint64_t floor):
        """See `apply`."""
        return self.apply(change, now, floor)

    cdef ChangeOutcome apply(self, Change change, uint64_t now, uint64_t floor):
        """Return the `ChangeOutcome` of a change.

        Args:
            change: the change.
            now: a new timestamp. Only this decides what has expired, and when a new value expires.
            floor: at least the GC epoch under which the nodes have promised. What was sent before it may be forgotten.

        Error codes: ``conflict`` (another version), ``fenced``, ``not-a-number``; ``late``: nothing was done, but the
        change must be sent anew; ``uncertain``: nobody can tell any more whether it was done; ``future-time``;
        ``wrong-type``: a read expects a string and finds a collection, or the reverse.

        After a clock was set back, *floor* and the versions stay ahead of *now*. Then `Change.sent` is the time that
        came with ``late``, and only orders the change among them.
        """
        cdef uint64_t stamp = max(now, floor + 1)           # for versions: later than all that GC has taken away
        cdef Register held = self.ended(now, stamp)
        cdef bint known = change.sent >= held.forgotten and change.sent >= floor     # `changes` has it if it was done
        cdef const uint8_t *at = <const uint8_t *>held.listed
        cdef const uint8_t *end = at + PyBytes_GET_SIZE(held.listed)
        cdef bint fits
        cdef str code = None
        if change.name == 0:
            if change.settles:
                reached("read-settles")
                held = _unchanged(held, change, stamp, 0, None).register
            if change.action == RUN:
                return self._run(held, change, now, stamp)
            if held.value is not None and held.collection != (change.argument is True):
                code = "wrong-type"
            return _outcome(held, None, code)
        while at < end:
            if load_be(at, 8) == change.name:
                reached("retry-finds-outcome")
                return listed_outcome(held, change, load_be(at + 8, 8), <int64_t>load_be(at + 16, 8))
            at += CHANGE_SIZE
        if change.sent > max(now, floor) and change.sent > held.latest():
            return _outcome(held, None, "uncertain" if change.unanswered else "future-time")
        if _is_given_up(change, held, now):
            reached("change-is-given-up")
            return _outcome(held, None, "uncertain" if change.unanswered else "late")
        stamp = max(stamp, change.sent + 1)
        fits = not change.bound or (held.version == change.version if change.version else held.value is None)
        if not fits or (change.bound and change.version and held.value is None):
            code = "conflict"
        elif change.fence < held.fence and change.fence:
            code = "fenced"
        if code is not None and change.unanswered and not known:
            reached("refusal-is-uncertain")
            return _outcome(held, None, "uncertain")
        if code is not None:
            return _unchanged(held, change, stamp, None, code)
        if not known and (change.ttl_ms or not (change.bound and change.version)):     # a version comes only once
            reached("retry-is-uncertain" if change.unanswered else "change-is-late")
            return _outcome(held, None, "uncertain" if change.unanswered else "late")
        return self._done(held, change, now, stamp)

    cdef ChangeOutcome _run(self, Register held, Change change, uint64_t now, uint64_t stamp):
        cdef Register after
        if change.argument is None:         # no commands: a background task gives the whole next state
            return _outcome(<Register?>change.function(held, stamp), None, None)
        changed, replies = change.function(held, time_to_ms(now), change.argument)
        if change.name == 0:
            return _outcome(held, replies, None)
        if changed is None and not _lists_any_outcome(held, change):
            return _outcome(held, replies, None)
        # Tries on different states can get the same version. The listed result tells which one was agreed on.
        mark = 0 if change.is_own else _pack_replies(replies)
        mark = mark or <int64_t>(hash_bytes(held.listed, now) >> 1)
        if changed is None:
            reached("commands-without-effect-listed")
            after = _unchanged(held, change, stamp, mark, None).register
        else:
            value, collection, end = changed
            after = _noted(held.with_value(value, ms_to_time(end), stamp), change, mark)
            after.collection = collection
        if not change.is_last_try:
            change.replies = change.replies or {}
            change.replies[max(stamp, after.version), mark] = replies
        return _outcome(after, replies, None)

    cdef ChangeOutcome _done(self, Register held, Change change, uint64_t now, uint64_t stamp):
        cdef uint64_t end = min(change.sent, now) + ms_to_time(change.ttl_ms) if change.ttl_ms else 0
        cdef Register after
        cdef int64_t number
        if change.action == RUN:
            return self._run(held, change, now, stamp)
        if change.action == SET:
            after = _noted(held.with_value(change.argument, end, stamp), change, 0)
            return _outcome(after, after.version, None)
        if change.action == ADD:
            try:
                sum = _number(held.value) + change.argument
                number = sum                # may not fit
            except (ValueError, OverflowError):
                return _unchanged(held, change, stamp, None, code="not-a-number")
            if change.keep_ttl and held.value is not None:
                end = 0
            after = held.with_value(b"%d" % sum, end or held.end, stamp)
            return _outcome(_noted(after, change, number), sum, None)
        if held.value is None:
            return _unchanged(held, change, stamp, 0, None)
        after = held.with_value(None, 0, stamp) if change.action == DELETE else held.with_value(held.value, end, stamp)
        after.collection = held.collection and after.value is not None
        return _outcome(_noted(after, change, 1), 1, None)

    cpdef bytes encode(self):
        """Return the bytes for the version of a record."""
        cdef Py_ssize_t listed = len(self.listed), size = 0 if self.value is None else PyBytes_GET_SIZE(self.value)
        cdef bytes data = PyBytes_FromStringAndSize(NULL, HEAD_SIZE + listed + size)
        cdef uint8_t *to = <uint8_t *>PyBytes_AS_STRING(data)
        to[0] = FORMAT
        to[1] = 0 if self.value is None else HAS_VALUE | COLLECTION * self.collection
        to[2] = <uint8_t>(listed // CHANGE_SIZE)
        store_be(to + 3, self.version, 8)
        store_be(to + 11, self.forgotten, 8)
        store_be(to + 19, self.fence, 8)
        memcpy(to + HEAD_SIZE, PyBytes_AS_STRING(self.listed), listed)
        if size:
            memcpy(to + HEAD_SIZE + listed, PyBytes_AS_STRING(self.value), size)
        return data


cdef ChangeOutcome listed_outcome(Register held, Change change, uint64_t time, int64_t result):
    """Return the outcome of a change that `Register.changes` lists with *time* and *result*."""
    if time & REFUSED:
        reached("retry-finds-refusal")
        return _outcome(held, None, _REFUSALS[result])
    if change.action == RUN:                # only the node that ran the commands knows the replies
        replies = (change.replies or {}).get((time, result))
        return _outcome(held, (time, result), "uncertain") if replies is None else _outcome(held, replies, None)
    return _outcome(held, time if change.action == SET else result, None)


cdef int64_t _pack_replies(list replies) except? 0:
    """Return the replies of Redis commands as a listed result, or 0 if they do not fit into its eight bytes.

    They are a CBOR array, so the first bit is set. No other result of commands has that bit, except in release 0.5.0.
    """
    cdef Buffer packed = Buffer()
    for reply in replies:
        if not (reply is None or type(reply) is int or (isinstance(reply, (str, bytes)) and len(reply) < RESULT_SIZE)):
            return 0
    encode_item(packed, replies, 0)
    if packed.size > RESULT_SIZE:
        return 0
    return <int64_t>(load_be(packed.data, packed.size) << 8 * (RESULT_SIZE - packed.size))


cdef list unpack_replies(int64_t mark):
    """Return the replies that a listed result holds, or None."""
    cdef uint8_t[RESULT_SIZE] packed
    cdef Cursor cursor
    if mark >= 0:
        return None
    reached("replies-are-listed")
    store_be(packed, <uint64_t>mark, RESULT_SIZE)
    cursor.at = packed
    cursor.end = cursor.at + RESULT_SIZE
    return read_item(&cursor)


cdef inline bint _is_given_up(Change change, Register held, uint64_t now) noexcept:
    """Whether the sender of a copy may have reported an unknown outcome by now.

    Whatever it sends afterwards is listed with a later time. So a leader whose clock lags cannot undo that either.
    """
    return change.until != 0 and (now > change.until or held.latest() > change.until)


cdef inline uint64_t _kept_for(Py_ssize_t count) noexcept:
    """Return for how long the oldest of *count* changes stays listed.

    A short list keeps it until every sender has given up, even if the new version comes from a clock that is as far
    ahead as nodes accept. All that was sent before it is late by then, so `Register.forgotten` refuses nothing more.
    """
    if count > KEPT_MIN:
        return ms_to_time(KEPT_MS)
    return ms_to_time(<uint64_t>RETRY_MS + MAX_OFFSET)


cdef inline bint _is_only_copy(Register held, Change change) noexcept:
    """Whether nobody will ever look for a change in the list: it has had no other copy, and will get none."""
    return change.is_last_try and not _lists_any_outcome(held, change)


cdef Register _noted(Register after, Change change, int64_t result):
    """Add a change to the state that it has made."""
    return after.noted(change, after.version, result)


cdef inline bint _lists_any_outcome(Register held, Change change) noexcept:
    """Whether the state *held* lists a change even if it does nothing.

    It does if another copy may still come, or a change that its sender has given up. That must do nothing either.
    It also does if the change carries a higher fencing token, which the state must keep.
    """
    return change.unanswered != 0 or change.settles or change.fence > held.fence


cdef ChangeOutcome _unchanged(Register held, Change change, uint64_t now, object result, str code):
    """Return the outcome of a change that does nothing. *code*: why it was refused."""
    cdef Register after
    if not _lists_any_outcome(held, change):
        return _outcome(held, result, code)
    if change.unanswered:
        reached("no-listed-for-caller" if change.unanswered & CALLER else "no-listed-for-own-copy")
    after = held.with_value(held.value, held.end, now)
    after.collection = held.collection
    after.version = held.version
    now = max(now, after.version)
    if code is None:
        return _outcome(after.noted(change, now, result), result, None)
    return _outcome(after.noted(change, now | REFUSED, _REFUSALS.index(code)), None, code)


cdef object _number(bytes value):
    """Return the number in a value; none is 0. Raises ValueError."""
    if value is None:
        return 0
    number = int(value)
    if b"%d" % number != value:
        raise ValueError
    return number


# ---- records

cdef uint64_t promised(Record record) noexcept:
    """Return the ballot that the node with this record has promised; 0: none."""
    return record.counter_of(PROMISED)


cdef uint64_t accepted(Record record) noexcept:
    """Return the ballot of the state that the node with this record has accepted; 0: none."""
    return record.counter_of(ACCEPTED)


cdef uint64_t promise_of(uint64_t ballot) noexcept:
    """Return the promise to which a ballot belongs."""
    return ballot - ballot % STEPS


cpdef bint is_decided(Record record) noexcept:
    """Whether a record's state is chosen if a majority has the record: no higher promise is in flight."""
    return promised(record) == promise_of(accepted(record))


cdef Record _record(uint64_t promise, uint64_t ballot, uint64_t time, const Version *version):
    cdef Record record = Record.__new__(Record)
    record.allocate_entries(2)
    record.allocate_dots(1)
    record.entries[0].actor = PROMISED
    record.entries[0].counter = record.entries[0].time = promise
    record.entry_count = 1
    if ballot:
        record.entries[1].actor = ACCEPTED
        record.entries[1].counter = ballot
        record.entries[1].time = time
        record.entry_count = 2
    if version != NULL:
        record.keep(version)
    return record


cdef Record with_promise(Record record, uint64_t ballot):
    """Return *record* with a higher promise. The accepted state stays."""
    cdef uint64_t before = accepted(record)
    cdef const Version *state = record.find(ACCEPTED, before)   # a malformed record of a peer may lack it
    return _record(ballot, before, 0 if state == NULL else state.time, state)


cdef Record with_register(Register register, uint64_t ballot, uint64_t now):
    """Return the record of a node that has accepted *register* under *ballot*."""
    cdef Version version
    cdef bytes data = register.encode()
    memset(&version, 0, sizeof(Version))
    version.actor = ACCEPTED
    version.counter = ballot
    version.time = max(ballot, register.latest())
    # Without a value, the record is due for collection at once, unless it is a fenced tombstone.
    version.expiry = (min(register.version, now) or 1) if register.value is None else register.end
    version.value = <const uint8_t *>PyBytes_AS_STRING(data)
    version.size = PyBytes_GET_SIZE(data)
    version.owner = <PyObject *>data
    return _record(promise_of(ballot), ballot, version.time, &version)


def accepted_record(Register register not None, uint64_t ballot):
    """Return the record of a node that has accepted *register* under *ballot*."""
    return with_register(register, ballot, UINT64_MAX)


cpdef Register register_of(Record record):
    """Return the state in the record of an atomic key. Raises CorruptRecordError."""
    cdef Register register = Register.__new__(Register)
    cdef const Version *version
    cdef const uint8_t *at
    cdef Py_ssize_t listed
    register.listed = b""
    if record.dot_count == 0:
        return register
    version = &record.dots[0]
    at = version.value
    if version.size < HEAD_SIZE or at[0] != FORMAT or version.size < HEAD_SIZE + CHANGE_SIZE * at[2]:
        raise CorruptRecordError("the record of an atomic key has an unknown form")
    listed = CHANGE_SIZE * at[2]
    register.version = load_be(at + 3, 8)
    register.forgotten = load_be(at + 11, 8)
    register.fence = load_be(at + 19, 8)
    register.listed = PyBytes_FromStringAndSize(<const char *>at + HEAD_SIZE, listed)
    if at[1] & HAS_VALUE:
        register.collection = at[1] & COLLECTION != 0
        register.end = version.expiry
        register.value = PyBytes_FromStringAndSize(
            <const char *>at + HEAD_SIZE + listed, version.size - HEAD_SIZE - listed
        )
    return register


cpdef bint is_fenced_tombstone(bytes object_key, Record record) noexcept:
    """Whether a record has no value, but the fencing token of an atomic key. GC never takes such a record."""
    cdef const uint8_t *state
    if record.dot_count == 0 or not is_atomic(object_key) or record.dots[0].size < HEAD_SIZE:
        return False
    state = record.dots[0].value
    return not state[1] & HAS_VALUE and load_be(state + 19, 8) != 0


def holds_value(Record record not None):
    """Whether the record of an atomic key has a value, which may have ended. Only without one may a round take it."""
    return record.dot_count > 0 and record.dots[0].size > 1 and record.dots[0].value[1] & HAS_VALUE != 0
