# What the codecs of the load generator share: growing buffers, and the functions that each codec provides.
# All code here is inline, so there is no compiled module of this name.

from cpython.pycapsule cimport PyCapsule_GetPointer, PyCapsule_New
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport realloc
from libc.string cimport memcpy, memmove, strlen


cdef struct Buffer:
    uint8_t *data  # owned by the connection
    size_t start  # of the bytes that are not used yet
    size_t end
    size_t room


cdef enum Kind:
    CONTROL  # no request waits for it
    FOUND
    MISSING
    STORED
    ROWS  # a page of a range, which `value` holds
    FAILED


cdef struct Response:
    Kind kind
    int64_t id  # the slot of the request; -1: the oldest request of the connection
    # These pointers lead into the input buffer, and are valid until more bytes are received.
    const uint8_t *value
    size_t size
    const uint8_t *context  # for a put that replaces the value; NULL: none
    size_t context_size
    const uint8_t *error  # a word for the kind of failure
    size_t error_size
    uint32_t versions  # how many values the key has
    uint64_t number  # the sum of a counter, or the number of ROWS


cdef struct Settings:
    # Bytes that a codec puts into its messages; Python makes them once.
    const uint8_t *greeting  # sent first on every connection
    size_t greeting_size
    const uint8_t *get_tail
    size_t get_tail_size
    const uint8_t *put_tail
    size_t put_tail_size
    const uint8_t *replace_tail  # in place of `put_tail`, for a put with a context
    size_t replace_tail_size
    int64_t need  # resp: replicas that WAIT must report; 0: there is no WAIT


cdef struct Wire:
    Buffer input
    Buffer output
    const Settings *settings
    uint32_t number  # of the connection, unique in this process
    # The state of the etcd codec:
    int64_t *slots  # stream -> slot
    uint32_t stream  # number of the next stream
    int64_t window  # bytes that the server still allows to be sent
    uint64_t taken  # bytes received since the server was last allowed to send more


cdef struct Put:
    const uint8_t *key
    size_t key_size
    const uint8_t *value  # NULL deletes the key; only dynafast's own codecs can do that
    size_t value_size
    const uint8_t *context  # NULL: none
    size_t context_size
    uint64_t nonce[2]  # random: the write id, in protocols that have one


ctypedef int (*Greet)(Wire *) noexcept nogil
ctypedef int (*Get)(Wire *, int64_t, const uint8_t *, size_t) noexcept nogil
ctypedef int (*Store)(Wire *, int64_t, const Put *) noexcept nogil
ctypedef int (*Next)(Wire *, Response *) noexcept nogil


cdef struct Codec:
    # All functions return -1 if memory is lacking, or for bytes that no correct server sends: the connection must end.
    Greet greet
    Get get
    Store put
    Next next  # takes one response from the input and returns 1; 0: no whole response is there yet
    bint ordered  # responses come in the order of the requests, without ids


cdef inline object wrap_codec(Codec *codec):
    """Return a static codec as an object, which Python can pass to the driver."""
    return PyCapsule_New(codec, b"dynafast load codec", NULL)


cdef inline Codec *unwrap_codec(capsule) except NULL:
    return <Codec *>PyCapsule_GetPointer(capsule, b"dynafast load codec")


cdef inline int reserve(Buffer *buffer, size_t count) noexcept nogil:
    """Make room for *count* more bytes."""
    cdef size_t used = buffer.end - buffer.start, room
    cdef uint8_t *data
    if buffer.room - buffer.end >= count:
        return 0
    if buffer.start:
        memmove(buffer.data, buffer.data + buffer.start, used)
        buffer.start, buffer.end = 0, used
        if buffer.room - used >= count:
            return 0
    room = max(2 * buffer.room, used + count)
    data = <uint8_t *>realloc(buffer.data, room)
    if data is NULL:
        return -1
    buffer.data, buffer.room = data, room
    return 0


cdef inline void put_bytes(Buffer *buffer, const void *data, size_t size) noexcept nogil:
    """Append bytes; there must be room for them."""
    if size:
        memcpy(buffer.data + buffer.end, data, size)
        buffer.end += size


cdef inline void put_byte(Buffer *buffer, uint8_t value) noexcept nogil:
    buffer.data[buffer.end] = value
    buffer.end += 1


cdef inline void put_text(Buffer *buffer, const char *text) noexcept nogil:
    put_bytes(buffer, text, strlen(text))


cdef inline void fail(Response *response, const char *why) noexcept nogil:
    response.kind, response.error, response.error_size = FAILED, <const uint8_t *>why, strlen(why)


cdef inline void put_decimal(Buffer *buffer, uint64_t value) noexcept nogil:
    """Append a number in decimal, which takes 20 bytes at most."""
    cdef uint8_t digits[20]
    cdef int at = 20
    while True:
        at -= 1
        digits[at] = <uint8_t>(48 + value % 10)
        value //= 10
        if not value:
            break
    put_bytes(buffer, digits + at, 20 - at)


cdef inline int64_t take_decimal(const uint8_t *data, const uint8_t *end) noexcept nogil:
    """Return the decimal number in these bytes, or -1 if there is none."""
    cdef int64_t value = 0
    if data == end or end - data > 18:
        return -1
    while data < end:
        if not 48 <= data[0] <= 57:
            return -1
        value = 10 * value + data[0] - 48
        data += 1
    return value


cdef inline const uint8_t *line_end(const uint8_t *data, const uint8_t *end) noexcept nogil:
    """Return a pointer to the CRLF that ends the first line, or NULL if it has not arrived yet."""
    while data + 1 < end:
        if data[0] == 13 and data[1] == 10:
            return data
        data += 1
    return NULL
