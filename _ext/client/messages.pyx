"""Encodes the requests of a client and reads the responses (docs/reference/protocol.md).

A response to a get or a put becomes the result of the call at once. It keeps numbers as they came. What they mean is
worked out when somebody looks at it: `dynafast.client.results` derives the public types from `Found` and `Written`.

May not: know connections or nodes.
"""

from dynafast.errors import PeerProtocolError
from dynafast.protocol.limits import FRAME_MAX, WIRE_VERSION
from dynafast.protocol import Op, error_for, is_uint

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.object cimport PyObject, PyTypeObject
from cpython.type cimport PyType_IsSubtype
from libc.string cimport memcpy

from dynafast._ext.clock cimport ms_to_time
from dynafast._ext.codec cimport (
    ARRAY,
    CBOR_TRUE,
    MAP,
    close_frame,
    decode_item,
    emit_message,
    encode_item,
    open_frame,
    put_byte,
    put_head,
    put_text,
    put_uint,
    read_bytes,
    read_expect,
    read_null,
    read_uint,
)

cdef enum:
    SLOPPY = 1                      # flags of a receipt
    FORWARDED = 2

cdef Py_ssize_t _FRAME_MAX = FRAME_MAX
cdef tuple _NOTHING = ()

__all__ = ["Response", "Done", "Found", "Receipted", "Request", "Written", "hello", "read_hello", "read_listed"]


cdef class Request:
    """One request without its id. All copies of it that are sent to one node or another share this object.

    Args:
        op: the operation.
        fields: the fields of the message between the id and the options.
        options: the request options; None if the operation takes none.
        timed: whether the options also name the time that is left, and the hybrid time.
        result: the type of the response: a subclass of `Found` for a get, of `Written` for a put; None: the plain one.
        resolver: what makes one value of several, for the result of a get.

    Attributes:
        repeat: an earlier copy of this write had an unknown outcome, so the next ones are marked as repeats.
        settles: the client has given up a change of this atomic key, which must not follow this request.
        first_sent: the hybrid time at which this write was first sent; 0 before that.
        rank: the stamp of this put, if that is not `first_sent`: it has a lead, or a node has named it; else 0.
        preferred: a request with the same response, which is sent in its place.
    """

    def __init__(self, int op, tuple fields=(), dict options=None, *, bint timed=False, type result=None, resolver=None):
        self.op = op
        self.fields = fields
        self.options = options
        self.timed = timed
        self.result = result or (Found if op == GET else Written if op == PUT else Done)
        self.resolver = resolver

    cdef bint once(self) noexcept:
        """Whether nodes recognise a copy of this request, so that it takes effect once: it has a write id."""
        return self.op == PUT or self.op == CHANGE

    cdef int encode(self, Buffer out, uint64_t number, uint64_t left_ms, uint64_t time) except -1:
        """Append the frame of this request.

        Args:
            out: where to.
            number: the request id.
            left_ms: the time left for the request, in 1..60000 milliseconds.
            time: the present hybrid time, as far as the client knows it.
        """
        cdef bint has_until = self.op == CHANGE and self.timed and time != 0 and self.fields[3] is not None
        cdef bint settles = self.settles
        cdef Py_ssize_t start = open_frame(out)
        cdef dict options = self.options
        cdef bytes whole
        put_head(out, ARRAY, 2 + len(self.fields) + (self.options is not None))
        put_uint(out, self.op)
        put_uint(out, number)
        for field in self.fields:
            encode_item(out, field, 1)
        if self.options is not None:
            put_head(out, MAP, len(options) + self.repeat + (self.rank != 0) + 2 * self.timed + has_until + settles)
            for name, value in options.items():
                encode_item(out, name, 2)
                encode_item(out, value, 2)
            if self.repeat:
                put_text(out, b"repeat", 6)
                put_byte(out, CBOR_TRUE)
            if self.rank:
                put_text(out, b"rank", 4)
                put_uint(out, self.rank)
            if settles:
                put_text(out, b"settle", 6)
                put_byte(out, CBOR_TRUE)
            if has_until:
                put_text(out, b"until", 5)
                put_uint(out, max(time, self.first_sent) + ms_to_time(left_ms - 1))
            if self.timed:
                if self.once():
                    self.first_sent = time = self.first_sent or time
                put_text(out, b"timeout", 7)
                put_uint(out, left_ms)
                put_text(out, b"time", 4)
                put_uint(out, time)
        if out.size - start - 4 <= _FRAME_MAX:
            close_frame(out, start)
        else:
            whole = (<char *>out.data)[start + 4:out.size]
            out.size = start
            emit_message(out, number, <const uint8_t *>PyBytes_AS_STRING(whole), PyBytes_GET_SIZE(whole))
        return 0


cdef class Response:
    """A node's response, unless that is an error.

    Attributes:
        degraded: the client has lowered the quorums of the request to get this response.
    """


cdef class Done(Response):
    """OK: the result of any request but a get or a put."""

    def __init__(self, result):
        self.result = result

    def __eq__(self, other):
        return isinstance(other, Done) and self.result == (<Done>other).result

    def __repr__(self):
        return f"Done({self.result!r})"


cdef class Receipted(Response):
    """FOUND or WRITTEN: both carry a context, and a receipt that says how many replicas the response rests on."""

    cdef bint is_forwarded(self) noexcept:
        """Whether the node that was asked does not serve the key."""
        return (self.receipt_numbers[5] & FORWARDED) != 0

    cdef bint is_sloppy(self) noexcept:
        """Whether a fallback was counted."""
        return (self.receipt_numbers[5] & SLOPPY) != 0

    def _receipt(self):
        """Return the fields of the receipt: needed, replicas, primaries, fallbacks, synced, sloppy, forwarded."""
        cdef uint64_t *n = self.receipt_numbers
        return n[0], n[1], n[2], n[3], n[4], (n[5] & SLOPPY) != 0, (n[5] & FORWARDED) != 0

    def _flags(self):
        """Return all flags of the receipt."""
        return self.receipt_numbers[5]

    def _told(self):
        """Return the node's timestamp at the moment of its response."""
        return self.told

    cdef int set_receipt(self, fields) except -1:
        cdef int i
        for i in range(RECEIPT_SIZE - 1):
            self.receipt_numbers[i] = fields[i]
        self.receipt_numbers[5] = SLOPPY * bool(fields[5]) + FORWARDED * bool(fields[6])
        self.degraded = getattr(fields, "degraded", False)
        return 0


cdef class Found(Receipted):
    """The response to a get.

    Arguments of `_fill`:
        versions: a row for each version, the oldest first: actor, counter, time, write id, value, end.
        context: of these versions, or None.
        receipt: a tuple as `_receipt` returns it.
        resolver: makes one value of several.

    Attributes:
        count: how many versions there are.
    """

    def _fill(self, versions, bytes context or None, receipt, resolver=None):
        self.rows = tuple(map(tuple, versions))
        self._count = len(self.rows)
        self._sole = self.rows[0][4] if self._count == 1 else None
        self.context = context
        self.resolver = resolver
        self.set_receipt(receipt)

    def _rows(self):
        """Return the rows of all versions, the oldest first."""
        if self.rows is not None:
            return self.rows
        return ((
            self.dot_and_time[0], self.dot_and_time[1], self.dot_and_time[2],
            PyBytes_FromStringAndSize(<char *>self.write_id, ID_SIZE), self._sole, self.end,
        ),)

    def _size(self):
        """Return how many bytes all values have."""
        return len(self._sole) if self.rows is None else sum([len(row[4]) for row in self.rows])


cdef class Written(Receipted):
    """The response to a put or delete.

    Arguments of `_fill`:
        dot: (actor, counter) of the version written.
        time: hybrid time of the write.
        live: how many values the key has now.
        context: of the version written, or None.
        receipt: a tuple as `_receipt` returns it.
    """

    def _fill(self, tuple dot, uint64_t time, uint64_t live, bytes context or None, receipt):
        self.dot_and_time = [dot[0], dot[1], time]
        self.live = live
        self.context = context
        self.set_receipt(receipt)

    @property
    def dot(self):
        """See `PutResult`."""
        return self.dot_and_time[0], self.dot_and_time[1]

    @property
    def time(self):
        """See `PutResult`."""
        return self.dot_and_time[2]


# ---- hello

cpdef list hello(cluster: bytes | None, token: str | None):
    """Return the first message of a client.

    *cluster* is the id of the cluster that it means, if it knows one, and *token* the one that it has, if any.
    """
    fields = {"version": WIRE_VERSION, "role": "client"}
    if cluster is not None:
        fields["cluster"] = cluster
    if token is not None:
        fields["token"] = token
    return [int(Op.HELLO), 0, fields]


cpdef tuple read_hello(list item):
    """Return the cluster id, the timestamp and the era from a node's HELLO.

    Raises:
        RequestError: the node refuses the connection.
        PeerProtocolError: the message is not a response to a hello.
    """
    if len(item) == 5 and item[0] == ERROR:
        raise _error(item)
    if len(item) == 3 and item[0] == Op.HELLO and item[1] == 0 and isinstance(item[2], dict):
        fields = item[2]
        cluster, time, era = fields.get("cluster"), fields.get("time", 0), fields.get("era", 0)
        if (
            fields.get("version") == WIRE_VERSION
            and isinstance(cluster, bytes) and len(cluster) == 16
            and is_uint(time) and is_uint(era)
        ):
            return cluster, time, era
    raise PeerProtocolError("the node did not respond to the HELLO")


# ---- responses

cdef Receipted read_receipted(Cursor *c, uint64_t op, uint64_t fields, Request request):
    """Return the response to a get or put, whose fields after the id are the rest of *c*.

    Return None if it is none, or if it is encoded in a way that only the general decoder reads.

    Args:
        c: where to read.
        op: the operation of the response.
        fields: how many fields the response has.
        request: the request; None: nobody waits for the response any more.
    """
    if op == FOUND and fields == 6:
        return _read_found(c, request)
    if op == WRITTEN and fields == 8:
        return _read_written(c, request)
    return None


cdef object read_decoded(list item, Request request):
    """Return the `Response` or the RequestError in a decoded message. *request* is as for `read_receipted`.

    Raises:
        PeerProtocolError: no correct node sends such a message.
    """
    cdef Buffer out
    cdef Cursor c
    cdef Receipted response
    cdef Py_ssize_t size = len(item)
    if item[0] == OK and size == 3:
        return Done(item[2])
    if item[0] == ERROR and size == 5:
        return _error(item)
    if item[0] == FOUND or item[0] == WRITTEN:  # encoded anew, so that one parser reads every valid encoding
        out = Buffer()
        for field in item[2:]:
            encode_item(out, field, 1)
        c.at = out.data
        c.end = out.data + out.size
        response = read_receipted(&c, item[0], size, request)
        if response is not None:
            return response
    raise PeerProtocolError(f"not a response: op {item[0]!r} with {size} fields")


cdef inline object _new(type base, type kind):
    """Make an instance of *kind*, a subclass of *base*, without calling its `__new__` or `__init__`."""
    if kind is None or not PyType_IsSubtype(kind, base):
        raise TypeError(f"the class of this result must derive from {base.__name__}, got {kind!r}")
    return (<PyTypeObject *>base).tp_new(kind, <PyObject *>_NOTHING, NULL)


cdef bint _read_context(Cursor *c, Receipted into):
    cdef const uint8_t *data
    cdef Py_ssize_t size
    if read_null(c):
        return True
    if not read_bytes(c, &data, &size):
        return False
    into.context = (<const char *>data)[:size]
    return True


cdef bint _read_receipt(Cursor *c, uint64_t *numbers) noexcept:
    cdef uint64_t size
    cdef int i
    if not read_expect(c, ARRAY, &size) or size != RECEIPT_SIZE:
        return False
    for i in range(RECEIPT_SIZE):
        if not read_uint(c, numbers + i):
            return False
    return True


cdef bint _read_version(Cursor *c, Version *to) noexcept:
    cdef uint64_t size
    cdef Py_ssize_t id_size
    to.end = 0
    return (
        read_expect(c, ARRAY, &size) and (size == 5 or size == 6)
        and read_uint(c, &to.actor) and read_uint(c, &to.counter) and read_uint(c, &to.time)
        and read_bytes(c, &to.write_id, &id_size) and id_size == ID_SIZE
        and read_bytes(c, &to.value, &to.size)
        and (size == 5 or read_uint(c, &to.end))
    )


cdef tuple _read_rows(Cursor *c, uint64_t count):
    """Return the rows of *count* versions, the oldest first; None if they are malformed."""
    cdef Version version
    cdef list rows = []
    cdef uint64_t i
    for i in range(count):          # a false count ends where the input ends
        if not _read_version(c, &version):
            return None
        rows.append((
            version.actor, version.counter, version.time, (<const char *>version.write_id)[:ID_SIZE],
            (<const char *>version.value)[:version.size], version.end,
        ))
    rows.sort(key=_age)
    return tuple(rows)


def _age(tuple row):
    return row[2], row[0], row[1]


cdef inline bint _read_versions(Cursor *c, Found found) except -1:
    cdef Version one
    cdef uint64_t count
    if not read_expect(c, ARRAY, &count):
        return False
    if count == 1:
        if not _read_version(c, &one):
            return False
        found.dot_and_time = [one.actor, one.counter, one.time]
        found.end = one.end
        memcpy(found.write_id, one.write_id, ID_SIZE)
        found._sole = (<const char *>one.value)[:one.size]
    else:
        found.rows = _read_rows(c, count)
        if found.rows is None:
            return False
    found._count = <Py_ssize_t>count
    return True


cdef Found _read_found(Cursor *c, Request request):
    cdef Found found = _new(Found, Found if request is None or request.op != GET else request.result)
    if not _read_versions(c, found):
        return None
    found.resolver = None if request is None else request.resolver
    if _read_context(c, found) and _read_receipt(c, found.receipt_numbers) and read_uint(c, &found.told) and c.at == c.end:
        return found
    return None


cdef Written _read_written(Cursor *c, Request request):
    cdef Written written = _new(Written, Written if request is None or request.op != PUT else request.result)
    cdef uint64_t size
    if (
        read_expect(c, ARRAY, &size) and size == 3
        and read_uint(c, &written.dot_and_time[0]) and read_uint(c, &written.dot_and_time[1])
        and read_uint(c, &written.dot_and_time[2])
        and read_uint(c, &written.live) and _read_context(c, written) and _read_receipt(c, written.receipt_numbers)
        and read_uint(c, &written.told) and read_null(c) and c.at == c.end
    ):
        return written
    return None


def read_listed(list rows not None, type kind not None, receipt, resolver):
    """Return a name and a *kind* of `Found` for each row of a SCAN or RANGE. Raises PeerProtocolError."""
    cdef Buffer out = Buffer()
    cdef Cursor c
    cdef Found found, first = None
    cdef list row, listed = []
    if not issubclass(kind, Found):
        raise TypeError("the type of the results must be derived from Found")
    for entry in rows:
        row = entry if type(entry) is list else []
        if len(row) != 3 or type(row[0]) is not bytes or not (row[2] is None or type(row[2]) is bytes):
            raise PeerProtocolError("a row with values must be [name, versions, context]")
        out.size = 0
        encode_item(out, row[1], 0)     # so that one parser reads all versions
        c.at = out.data
        c.end = out.data + out.size
        found = _new(Found, kind)
        if not _read_versions(&c, found):
            raise PeerProtocolError("a version must be [actor, counter, time, write id, value], and optionally expiry")
        found.context = row[2]
        found.resolver = resolver
        if first is None:
            first = found
            first.set_receipt(receipt)
        else:
            memcpy(found.receipt_numbers, first.receipt_numbers, RECEIPT_SIZE * sizeof(uint64_t))
            found.degraded = first.degraded
        listed.append((row[0], found))
    return listed


cdef object _error(list item):
    """Return the exception for an ERROR. Raises PeerProtocolError."""
    code, message, details = item[2:5]
    if not isinstance(code, str) or not isinstance(message, str) or not isinstance(details, dict):
        raise PeerProtocolError("an error must be [11, id, code, message, details]")
    return error_for(code, message, {str(name): value for name, value in details.items()})
