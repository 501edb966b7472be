# Part of connection.pyx: a PUT with the option ``more``, which deletes or touches a page of the items of one key.
#
# The page only saves messages. Each item becomes a put of its own, with the context that its client has read. So the
# request path has no rule for pages, and a page that arrives late can do no more than its single writes could.

from dynafast.protocol.limits import ITEM_WRITES_MAX_COUNT

cimport cython

from dynafast._ext.probes cimport reached

cdef uint64_t _ITEM_WRITES_MAX_COUNT = ITEM_WRITES_MAX_COUNT


cdef bint _read_more(Cursor *c, Cursor *more, Problem *why) noexcept:
    """Check the value of the option, and let *more* span it."""
    cdef const uint8_t *data
    cdef Py_ssize_t name_size, context_size
    cdef uint64_t count, fields
    more.at = c.at
    if not read_expect(c, ARRAY, &count) or not 0 < count < _ITEM_WRITES_MAX_COUNT:
        return _bad(why, b"option more must be an array of 1 to 127 items")
    for _ in range(count):
        if not (
            read_expect(c, ARRAY, &fields)
            and fields == 2
            and read_bytes(c, &data, &name_size)
            and read_bytes(c, &data, &context_size)
        ):
            return _bad(why, b"an item of option more must be [name, context], two byte strings")
        if name_size > _KEY_MAX:
            return _reject(why, b"too-large", b"the name of an item must have at most 4096 bytes")
    more.end = c.at
    return True


cdef bint _parse_page(
    Connection conn, uint64_t id, bytes first_key, bytes value, bytes context, const uint8_t *write_id,
    Options *options, const Cursor *more, Problem *why,
) except -1:
    """Continue with a valid PUT that has the option. Its own fields are those of the first item."""
    cdef Py_ssize_t name_at = name_offset(<const uint8_t *>PyBytes_AS_STRING(first_key), PyBytes_GET_SIZE(first_key))
    cdef bytes head = first_key[:name_at]
    cdef bytes key
    cdef list keys = [first_key]
    cdef list contexts = [context]
    cdef list row
    cdef _ItemWrites page
    if conn.role_code != CLIENT or name_at == 0 or (value is not None and not options.touch):
        return _bad(why, b"option more needs a client that deletes or touches an item")
    if options.sent == 0 or options.returns:
        return _bad(why, b"option more needs option time, and excludes option return")
    for row in decode_item(more.at, more.end - more.at):
        key = head + <bytes>row[0]
        # Under the empty key, a token's prefix applies to the name of each item.
        if conn.prefix is not None and not _has_prefix(key, len(key), conn.prefix):
            return _reject(why, b"forbidden", b"the token is for keys with another prefix")
        keys.append(key)
        contexts.append(row[1])
    options.timeout_ms = _admit_within(conn, id, options.timeout_ms)
    if options.timeout_ms:
        page = _ItemWrites(conn, id)
        page.begin(keys, value, contexts, write_id, options)
    return True


@cython.final
cdef class _ItemWrites(Connection):
    """Stands for the *client* before the puts of one page, and collects their responses for the request *id*.

    The id of each put is the index of its item. Memory and the budget are charged to the client's own connection.
    """

    cdef Connection client
    cdef uint64_t id

    def __init__(self, Connection client not None, uint64_t id):
        self.client = client
        self.id = id
        self.handler = client.handler
        self.node = client.node
        self.origin = client.origin
        self.role_code = CLIENT
        self.out = Buffer()

    @property
    def receiving_ms(self):
        """See `Connection`."""
        return self.client.receiving_ms

    @property
    def notices_hangup(self):
        """See `Connection`."""
        return False

    cdef int begin(
        self, list keys, bytes value, list contexts, const uint8_t *write_id, const Options *options
    ) except -1:
        cdef Py_ssize_t i
        reached("items-are-written-by-page")
        self.outstanding = len(keys)
        self.client.admitted += len(keys)
        self.handler.budget.charge(self.client, len(keys))
        for i in range(len(keys)):
            # A connection would stop parsing here, since its large values have used up their memory. That is no
            # overload of the node, so it counts as no error, and the client may send the item again at once.
            if self.client.crowded():
                self.refuse(i, "overloaded", "earlier requests hold too much memory", {"retry_after_ms": 0})
                self.settle()
            else:
                self.handler.put(self, i, keys[i], value, contexts[i], write_id, options)
        return 0

    cdef int settle(self) except -1:
        """Note that the output has the response for one more item. After the last one, respond to the client."""
        if self.client.admitted:
            self.client.admitted -= 1
            self.handler.budget.release(1)
        self.outstanding -= 1
        if self.outstanding == 0:
            self.client.reply(self.id, self.out.take())
        return 0

    cdef int touch(self) except -1:
        """The shell does not know this object. It must only look at the client while puts wait for memory."""
        self.deferred = self.client.deferred
        return self.client.touch() if self.deferred else 0

    cdef void count_output(self) noexcept:
        pass

    cdef bint can_hold(self, uint64_t id, Py_ssize_t size) noexcept:
        return self.client.can_hold(self.id, size)

    cdef Held hold(self, Py_ssize_t size):
        return self.client.hold(size)

    cdef int defer(self, object request) except -1:
        self.client.defer(request)
        return self.touch()
