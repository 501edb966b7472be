"""The load generator's codec of dynafast's own protocol (docs/reference/protocol.md).

It writes the requests that a load needs, and reads the responses to them. It does not read responses in parts or with
indefinite lengths, which a node may send: the request then counts as failed.
"""

from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.string cimport memset

from dynafast._ext.load.wire cimport (
    CONTROL, FAILED, FOUND, MISSING, ROWS, STORED, Response, Buffer, Codec, Put, Wire, fail, put_byte, put_bytes,
    reserve, take_decimal, wrap_codec,
)

cdef enum:
    UINT = 0
    BYTES = 2
    TEXT = 3
    ARRAY = 4
    MAP = 5
    SIMPLE = 7

cdef enum:
    NULL_ITEM = 0xF6
    FRAME_MAX = 16777216


cdef struct Cursor:
    const uint8_t *at
    const uint8_t *end


cdef Codec ordinary = Codec(greet=greet, get=get, put=put, next=next_response, ordered=False)
cdef Codec atomic = Codec(greet=greet, get=read, put=set_atomic, next=next_response, ordered=False)
cdef Codec counters = Codec(greet=greet, get=read, put=increment, next=next_response, ordered=False)
ORDINARY, ATOMIC, COUNTERS = wrap_codec(&ordinary), wrap_codec(&atomic), wrap_codec(&counters)


cdef int greet(Wire *wire) noexcept nogil:
    if reserve(&wire.output, wire.settings.greeting_size):
        return -1
    put_bytes(&wire.output, wire.settings.greeting, wire.settings.greeting_size)
    return 0


cdef inline void head(Buffer *out, uint8_t major, uint64_t value) noexcept nogil:
    """Append the head of an item, which has 9 bytes at most."""
    cdef int count, shift
    major <<= 5
    if value < 24:
        put_byte(out, major | <uint8_t>value)
        return
    count = 0 if value < 256 else 1 if value < 65536 else 2 if value < (<uint64_t>1 << 32) else 3
    put_byte(out, major | <uint8_t>(24 + count))
    shift = 8 * (1 << count)
    while shift:
        shift -= 8
        put_byte(out, <uint8_t>(value >> shift))


cdef void close_frame(Buffer *out, size_t start) noexcept nogil:
    """Write the length before a frame whose 4 bytes for it are at *start*."""
    cdef size_t size = out.end - start - 4
    cdef int i
    for i in range(4):
        out.data[start + i] = <uint8_t>(size >> (24 - 8 * i))


cdef inline size_t open_request(Buffer *out, int op, int fields, int64_t id) noexcept nogil:
    """Begin a request's frame, up to its id. Return where the frame begins, which `close_frame` needs."""
    cdef size_t start = out.end
    out.end += 4  # for the frame's length
    head(out, ARRAY, fields)
    head(out, UINT, op)
    head(out, UINT, <uint64_t>id + 1)
    return start


cdef int get(Wire *wire, int64_t id, const uint8_t *key, size_t key_size) noexcept nogil:
    return ask(wire, 2, 4, id, key, key_size)


cdef int read(Wire *wire, int64_t id, const uint8_t *key, size_t key_size) noexcept nogil:
    return ask(wire, 7, 7, id, key, key_size)


cdef int ask(Wire *wire, int op, int fields, int64_t id, const uint8_t *key, size_t key_size) noexcept nogil:
    """Write a request for a value. What follows the key is always the same."""
    cdef Buffer *out = &wire.output
    cdef size_t start
    if reserve(out, 40 + key_size + wire.settings.get_tail_size):
        return -1
    start = open_request(out, op, fields, id)
    head(out, BYTES, key_size)
    put_bytes(out, key, key_size)
    put_bytes(out, wire.settings.get_tail, wire.settings.get_tail_size)
    close_frame(out, start)
    return 0


cdef inline void put_string(Buffer *out, uint8_t major, const void *data, size_t size) noexcept nogil:
    """Append a string, or null if *data* is NULL."""
    if data is NULL:
        put_byte(out, NULL_ITEM)
    else:
        head(out, major, size)
        put_bytes(out, data, size)


cdef int ask_ping(Wire *wire, int64_t id) noexcept nogil:
    if reserve(&wire.output, 20):
        return -1
    close_frame(&wire.output, open_request(&wire.output, 1, 2, id))
    return 0


cdef int ask_range(Wire *wire, int64_t id, const Range *items) noexcept nogil:
    """Write a RANGE. Its options are those of a get, which must be null or a small map, and two more."""
    cdef Buffer *out = &wire.output
    cdef const uint8_t *options = wire.settings.get_tail
    cdef size_t start, options_size = wire.settings.get_tail_size
    if not options_size or reserve(out, 100 + items.key_size + items.start_size + options_size):
        return -1
    start = open_request(out, 45, 4, id)
    put_string(out, BYTES, items.key, items.key_size)
    head(out, MAP, 2 if options[0] == NULL_ITEM else 2 + (options[0] & 31))
    put_bytes(out, options + 1, options_size - 1)
    put_string(out, TEXT, b"start", 5)
    put_string(out, BYTES, items.start, items.start_size)
    put_string(out, TEXT, b"limit", 5)
    head(out, UINT, items.limit)
    close_frame(out, start)
    return 0


cdef int put(Wire *wire, int64_t id, const Put *put) noexcept nogil:
    cdef Buffer *out = &wire.output
    cdef const uint8_t *options = wire.settings.put_tail
    cdef size_t start, options_size = wire.settings.put_tail_size
    if put.context is not NULL:
        options, options_size = wire.settings.replace_tail, wire.settings.replace_tail_size
    if reserve(out, 100 + put.key_size + put.value_size + put.context_size + options_size):
        return -1
    start = open_request(out, 3, 7, id)
    put_string(out, BYTES, put.key, put.key_size)
    put_string(out, BYTES, put.value, put.value_size)
    put_string(out, BYTES, put.context, put.context_size)
    put_string(out, BYTES, put.nonce, 16)
    put_bytes(out, options, options_size)
    close_frame(out, start)
    return 0


cdef int set_atomic(Wire *wire, int64_t id, const Put *put) noexcept nogil:
    return change(wire, id, put, is_counter=False)


cdef int increment(Wire *wire, int64_t id, const Put *put) noexcept nogil:
    return change(wire, id, put, is_counter=True)


cdef int change(Wire *wire, int64_t id, const Put *put, bint is_counter) noexcept nogil:
    cdef Buffer *out = &wire.output
    cdef size_t start
    if reserve(out, 100 + put.key_size + put.value_size + wire.settings.put_tail_size):
        return -1
    start = open_request(out, 7, 7, id)
    put_string(out, BYTES, put.key, put.key_size)
    if put.value is NULL:
        put_string(out, TEXT, b"delete", 6)
        put_byte(out, NULL_ITEM)
    elif is_counter:
        put_string(out, TEXT, b"add", 3)
        head(out, UINT, 1)
    else:
        put_string(out, TEXT, b"set", 3)
        put_string(out, BYTES, put.value, put.value_size)
    put_string(out, BYTES, put.nonce, 16)
    put_bytes(out, wire.settings.put_tail, wire.settings.put_tail_size)
    close_frame(out, start)
    return 0


cdef inline int take(Cursor *cursor, int major, uint64_t *value) noexcept nogil:
    """Take the head of an item of major type *major* and definite length; return -1 if there is another one."""
    cdef uint8_t first, extra
    cdef int count
    if cursor.at >= cursor.end:
        return -1
    first = cursor.at[0]
    cursor.at += 1
    extra = first & 31
    if first >> 5 != major or extra > 27:
        return -1
    if extra < 24:
        value[0] = extra
        return 0
    count = 1 << (extra - 24)
    if cursor.end - cursor.at < count:
        return -1
    value[0] = 0
    while count:
        value[0] = value[0] << 8 | cursor.at[0]
        cursor.at += 1
        count -= 1
    return 0


cdef int take_string(Cursor *cursor, int major, const uint8_t **data, size_t *size) noexcept nogil:
    cdef uint64_t length = 0
    if take(cursor, major, &length) or length > <uint64_t>(cursor.end - cursor.at):
        return -1
    data[0], size[0] = cursor.at, length
    cursor.at += length
    return 0


cdef int take_context(Cursor *cursor, Response *response) noexcept nogil:
    """Take the context: bytes or null."""
    if cursor.at < cursor.end and cursor.at[0] == NULL_ITEM:
        cursor.at += 1
        return 0
    return take_string(cursor, BYTES, &response.context, &response.context_size)


cdef int take_found(Cursor *cursor, Response *response) noexcept nogil:
    """Take the versions and the context; the response's value is that of the latest version."""
    cdef uint64_t versions = 0, fields = 0, actor = 0, counter = 0, time = 0, latest = 0, expiry = 0
    cdef const uint8_t *data = NULL
    cdef size_t size = 0
    cdef uint64_t _
    if take(cursor, ARRAY, &versions):
        return -1
    for _ in range(versions):
        if take(cursor, ARRAY, &fields) or fields not in (5, 6):
            return -1
        if take(cursor, UINT, &actor) or take(cursor, UINT, &counter):
            return -1
        if take(cursor, UINT, &time) or take_string(cursor, BYTES, &data, &size):
            return -1
        if take_string(cursor, BYTES, &data, &size) or (fields == 6 and take(cursor, UINT, &expiry)):
            return -1
        if response.value is NULL or time >= latest:
            latest, response.value, response.size = time, data, size
    response.versions = <unsigned int>versions
    response.kind = FOUND if versions else MISSING
    return take_context(cursor, response)


cdef int take_written(Cursor *cursor, Response *response) noexcept nogil:
    cdef uint64_t fields = 0, number = 0, live = 0
    if take(cursor, ARRAY, &fields) or fields != 3:
        return -1
    if take(cursor, UINT, &number) or take(cursor, UINT, &number) or take(cursor, UINT, &number):
        return -1
    if take(cursor, UINT, &live):
        return -1
    response.versions = <unsigned int>live
    response.kind = STORED
    return take_context(cursor, response)


cdef int take_result(Cursor *cursor, Response *response) noexcept nogil:
    """Take the result of an OK: a page of a range, or an atomic key's value, new version or sum."""
    cdef uint64_t fields = 0
    if take(cursor, ARRAY, &fields) or fields != 4 or cursor.at >= cursor.end:
        return -1
    if cursor.at[0] == NULL_ITEM:
        response.kind = MISSING
        return 0
    if cursor.at[0] >> 5 == BYTES:
        response.kind, response.versions = FOUND, 1
        return take_string(cursor, BYTES, &response.value, &response.size)
    if cursor.at[0] >> 5 == ARRAY:
        if take(cursor, ARRAY, &response.number):
            return -1
        response.kind, response.value, response.size = ROWS, cursor.at, cursor.end - cursor.at
        return 0
    response.kind = STORED
    return take(cursor, UINT, &response.number)


cdef int64_t take_row(Response *page, Response *row) noexcept nogil:
    """Take the next item from a page. Return the number that is its name, or -1 if it is malformed."""
    cdef Cursor cursor = Cursor(at=page.value, end=page.value + page.size)
    cdef uint64_t fields = 0
    cdef const uint8_t *name = NULL
    cdef size_t name_size = 0
    memset(row, 0, sizeof(Response))
    if take(&cursor, ARRAY, &fields) or fields != 3 or take_string(&cursor, BYTES, &name, &name_size):
        return -1
    if take_found(&cursor, row):
        return -1
    page.value, page.size = cursor.at, cursor.end - cursor.at
    return take_decimal(name, name + name_size)


cdef bint has_cursor(const Response *page) noexcept nogil:
    """Whether another page follows. All rows of this one must have been taken."""
    return page.size and page.value[0] != NULL_ITEM


cdef int next_response(Wire *wire, Response *response) noexcept nogil:
    cdef Buffer *buffer = &wire.input
    cdef const uint8_t *data = buffer.data + buffer.start
    cdef size_t have = buffer.end - buffer.start, size
    cdef uint64_t fields = 0, op = 0, id = 0
    cdef Cursor cursor
    cdef int status = 0
    if have < 4:
        return 0
    size = <size_t>data[0] << 24 | <size_t>data[1] << 16 | <size_t>data[2] << 8 | data[3]
    if not 0 < size <= FRAME_MAX:
        return -1
    if have < 4 + size:
        return 0
    memset(response, 0, sizeof(Response))
    cursor.at, cursor.end = data + 4, data + 4 + size
    buffer.start += 4 + size
    if take(&cursor, ARRAY, &fields) or fields < 2 or take(&cursor, UINT, &op) or take(&cursor, UINT, &id):
        return -1
    if id == 0:  # the response to HELLO, or an error that ends the connection
        response.kind = CONTROL
        return -1 if op else 1
    response.id = <int64_t>id - 1
    if op == 9 and fields == 6:
        status = take_found(&cursor, response)
    elif op == 10 and fields == 8:
        status = take_written(&cursor, response)
    elif op == 8 and fields == 3:
        status = take_result(&cursor, response)
    elif op == 11 and fields == 5:
        response.kind = FAILED
        status = take_string(&cursor, TEXT, &response.error, &response.error_size)
    else:
        status = -1
    if status:
        fail(response, b"not an answer we can read")
    return 1
