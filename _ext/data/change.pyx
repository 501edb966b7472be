"""What a client wants of an atomic key, and how that travels: the fields of a CHANGE (docs/reference/protocol.md).

What becomes of it is decided in ``_ext/data/atomic.pyx``.
"""

from dynafast.protocol.limits import TIMEOUT_MAX_MS, TTL_MAX_MS

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.string cimport memcmp, memcpy, strlen

cimport cython

from dynafast._ext.codec cimport (
    CBOR_NULL,
    CBOR_TRUE,
    MAP,
    TEXT,
    encode_item,
    put_byte,
    put_bytes,
    put_head,
    put_text,
    put_uint,
    read_bool,
    read_bytes,
    read_expect,
    read_item,
    read_null,
    read_uint,
)
from dynafast._ext.data.record cimport write_name

cdef enum:
    ACTIONS = 6
    COMMANDS_MAX = 10000            # of RUN

cdef const char *_ACTIONS[ACTIONS]          # as they travel, in the order of `Action`
_ACTIONS[:] = [b"get", b"set", b"delete", b"add", b"expire", b"run"]

cdef uint64_t _TIMEOUT_MAX_MS = TIMEOUT_MAX_MS
cdef uint64_t _TTL_MAX_MS = TTL_MAX_MS

__all__ = ["Change"]


@cython.no_gc                       # nothing that it refers to can refer to it
@cython.freelist(256)
cdef class Change:
    """What a client wants of an atomic key.

    Args:
        action: 0 to read, 1 to set, 2 to delete, 3 to add, 4 to give the value another end, 5 to run commands.
        argument: the value of SET, the number of ADD, the commands of RUN; True if READ expects a collection; else None.
        write_id: 16 bytes, the same for all copies of the change; None: it changes nothing.
        sent: the hybrid time at which the change was first sent.
        ttl_ms: how long after *sent* the value ends. 0: SET and EXPIRE make it last for ever, ADD leaves its end alone.
        version: the change is done only if the key has this version; 0: only if it has no value; None: in any case.
        fence: the change is done only if none with a higher number was done before; 0: in any case.
        repeat: an earlier copy has an unknown outcome.
        until: the timestamp after which this copy is not applied; 0: there is none.
        settles: no change that was given up before may follow this one, even if this one does nothing or only reads.
        function: for RUN, ``function(register, now, commands)`` returns the new ``(value, whether it is a
            collection, expiry)`` or None, and the replies. The times are Unix milliseconds.
    """

    def __init__(
        self, int action, argument=None, *, bytes write_id=None, uint64_t sent=0, uint64_t ttl_ms=0, version=None,
        uint64_t fence=0, bint repeat=False, uint64_t until=0, bint settles=False, function=None,
    ):
        self.function = function
        self.action = action
        self.argument = argument
        if write_id is not None:
            if len(write_id) != 16:
                raise ValueError(f"a write id has 16 bytes, got {len(write_id)}")
            self._take_id(<const uint8_t *>PyBytes_AS_STRING(write_id))
        self.sent = sent
        self.ttl_ms = ttl_ms
        self.bound = version is not None
        self.version = version or 0
        self.fence = fence
        self.until = until
        self.settles = settles
        if repeat:
            self.note_copy(CALLER)

    cdef void note_copy(self, Sender sender) noexcept:
        """Note that a copy has left *sender*, and has had no response. It may have taken effect, or may do so later.

        From then on every outcome is recorded, also one that changes nothing, and the change travels as a retry.
        Otherwise an LPOP could reply nil, and its other copy could then remove what was pushed afterwards.
        """
        self.unanswered |= sender

    cdef void retract_copy(self, Sender sender) noexcept:
        """Note that no copy of *sender* has taken effect, or ever will."""
        self.unanswered &= ~sender

    cdef void _take_id(self, const uint8_t *id) noexcept:
        memcpy(self.id, id, sizeof(self.id))
        self.name = write_name(id)

    cdef Py_ssize_t size(self) except -1:
        """Return how many bytes of values the argument has."""
        cdef Py_ssize_t total = 0
        if self.action == SET:
            return PyBytes_GET_SIZE(self.argument)
        if self.action == RUN:
            for command in self.argument:
                for word in <list>command:
                    total += PyBytes_GET_SIZE(word)
        return total

    # ---- as it travels: the fields of a CHANGE that follow the key

    cdef bint read(self, Cursor *c, const char **problem) except -1:
        """Read action, argument, write id and options. If they are no change, return False; *problem* says why."""
        cdef const uint8_t *id
        cdef Py_ssize_t size
        problem[0] = b"CHANGE must be [7, id, key, action, argument, write id, options]"
        if not self._read_action(c):
            return False
        problem[0] = b"the argument must be bytes for set, an integer for add, 1 to 10000 commands for run, else null"
        if not self._read_argument(c):
            return False
        problem[0] = b"the write id must be a byte string of 16 bytes. It is null for get, and may be null for run"
        if read_null(c):
            if self.action != READ and self.action != RUN:
                return False
        elif self.action != READ and read_bytes(c, &id, &size) and size == sizeof(self.id):
            self._take_id(id)
        else:
            return False
        problem[0] = b"an option of CHANGE is unknown or has a wrong value"
        return self._read_options(c)

    cdef bint read_for_update(self, Cursor *c, const char **problem) noexcept:
        """Do as `read` for a GET_FOR_UPDATE, which has only the options."""
        self.action, self.for_update = READ, True
        problem[0] = b"an option of GET_FOR_UPDATE is unknown or has a wrong value"
        return self._read_options(c)

    cdef bint _read_options(self, Cursor *c) noexcept:
        cdef uint64_t pairs, i
        if not read_expect(c, MAP, &pairs):
            return False
        for i in range(pairs):
            if not self._read_option(c):
                return False
        return c.at == c.end

    cdef bint _read_action(self, Cursor *c) noexcept:
        cdef const uint8_t *name
        cdef Py_ssize_t size
        cdef int action
        if _read_text(c, &name, &size):
            for action in range(ACTIONS):
                if _is(name, size, _ACTIONS[action]):
                    self.action = action
                    return True
        return False

    cdef bint _read_argument(self, Cursor *c) except -1:
        cdef const uint8_t *value
        cdef Py_ssize_t size
        if self.action == SET:
            if not read_bytes(c, &value, &size):
                return False
            self.argument = PyBytes_FromStringAndSize(<const char *>value, size)
            return True
        if self.action != ADD and self.action != RUN:
            return read_null(c)
        try:
            self.argument = read_item(c)
        except ValueError:
            return False
        if self.action == RUN:
            return _are_commands(self.argument)
        return isinstance(self.argument, int) and not isinstance(self.argument, bool)

    cdef bint _read_option(self, Cursor *c) noexcept:
        cdef bint collection = False, repeat = False
        cdef const uint8_t *name
        cdef Py_ssize_t size
        if not _read_text(c, &name, &size):
            return False
        if _is(name, size, b"timeout"):
            return read_uint(c, &self.timeout_ms) and 1 <= self.timeout_ms <= _TIMEOUT_MAX_MS
        if _is(name, size, b"time"):
            return read_uint(c, &self.sent)
        if _is(name, size, b"until"):
            return read_uint(c, &self.until)
        if _is(name, size, b"ttl"):
            return read_uint(c, &self.ttl_ms) and self.ttl_ms <= _TTL_MAX_MS
        if _is(name, size, b"keep_ttl"):
            return self.action == ADD and read_bool(c, &self.keep_ttl)
        if _is(name, size, b"fence"):
            return read_uint(c, &self.fence)
        if _is(name, size, b"repeat"):
            if not read_bool(c, &repeat):
                return False
            if repeat:
                self.note_copy(CALLER)
            return True
        if _is(name, size, b"settle"):
            return read_bool(c, &self.settles)
        if _is(name, size, b"collection"):
            if self.action != READ or not read_bool(c, &collection):
                return False
            self.argument = True if collection else None
            return True
        if _is(name, size, b"version"):
            self.bound = not read_null(c)
            return not self.bound or read_uint(c, &self.version)
        return False

    cdef int write(self, Buffer out, uint64_t timeout_ms) except -1:
        """Append what `read` reads, with *timeout_ms* as the time that is left."""
        put_text(out, _ACTIONS[self.action], strlen(_ACTIONS[self.action]))
        encode_item(out, None if self.argument is True else self.argument, 0)
        if self.name:
            put_bytes(out, self.id, sizeof(self.id))
        else:
            put_byte(out, CBOR_NULL)
        return self.write_options(out, timeout_ms)

    cdef int write_options(self, Buffer out, uint64_t timeout_ms) except -1:
        cdef bint collection = self.argument is True, repeat = self.unanswered != 0
        cdef bint until = self.until != 0
        cdef bint settles = self.settles
        cdef int flags = repeat + collection + self.keep_ttl + until + settles
        put_head(out, MAP, 2 + (self.ttl_ms != 0) + (self.fence != 0) + self.bound + flags)
        if until:
            put_text(out, b"until", 5)
            put_uint(out, self.until)
        if settles:
            put_text(out, b"settle", 6)
            put_byte(out, CBOR_TRUE)
        if self.keep_ttl:
            put_text(out, b"keep_ttl", 8)
            put_byte(out, CBOR_TRUE)
        if collection:
            put_text(out, b"collection", 10)
            put_byte(out, CBOR_TRUE)
        if self.ttl_ms:
            put_text(out, b"ttl", 3)
            put_uint(out, self.ttl_ms)
        put_text(out, b"time", 4)
        put_uint(out, self.sent)
        if self.fence:
            put_text(out, b"fence", 5)
            put_uint(out, self.fence)
        if repeat:
            put_text(out, b"repeat", 6)
            put_byte(out, CBOR_TRUE)
        put_text(out, b"timeout", 7)
        put_uint(out, timeout_ms)
        if self.bound:
            put_text(out, b"version", 7)
            put_uint(out, self.version)
        return 0


cdef bint _read_text(Cursor *c, const uint8_t **text, Py_ssize_t *size) noexcept:
    cdef uint64_t length
    if not read_expect(c, TEXT, &length) or length > <uint64_t>(c.end - c.at):
        return False
    text[0] = c.at
    size[0] = <Py_ssize_t>length
    c.at += length
    return True


cdef inline bint _is(const uint8_t *text, Py_ssize_t size, const char *name) noexcept:
    return size == <Py_ssize_t>strlen(name) and memcmp(text, name, size) == 0


cdef bint _are_commands(object argument) except -1:
    """Whether *argument* lists commands of redis: lists of words."""
    if not isinstance(argument, list) or not 0 < len(argument) <= COMMANDS_MAX:
        return False
    for command in argument:
        if not isinstance(command, list) or not command or not all(isinstance(word, bytes) for word in command):
            return False
    return True
