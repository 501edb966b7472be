# Part of resp.pyx: keeps the order of a connection's commands, while many of them are in flight.
#
# Each command has a slot, its place in the order of replies. The reply whose turn has come goes straight into the
# output; one that is ready earlier waits in its slot.
#
# A command also waits for earlier ones on the same key that could otherwise take effect after it. Those have marked the
# key's bucket. A get marks it too, for as long as it may ask a further replica, which could have stored a later write
# by then. Only writes wait for such a *read mark*.

cdef enum:
    WINDOW = 512                    # commands, or requests of one command, in flight; a power of two
    SLOT_MASK = WINDOW - 1
    INDEX_SHIFT = 16                # the id of a request is: slot | number within its command << INDEX_SHIFT
    BUCKETS = 1024                  # a power of two
    READ_MARKS = BUCKETS            # the read mark of a bucket is its number plus this
    UNMARKED = 2 * BUCKETS

cdef enum Hold:                     # which later commands on its key must wait for a request
    RAISED = -1
    HOLDS_NOTHING
    HOLDS_WRITES
    HOLDS_ALL

cdef enum Kind:                     # of a slot, and what `RespConnection.objects` has for it
    FREE
    READY                           # the `Buffer` of a reply that waits for its turn
    PLAIN_GET                       # nothing: see `_begin_direct`
    PLAIN_SET                       # likewise
    ONE_KEY                         # a `KeyRequest`
    BATCH                           # a `MultiKeyCommand`
    STEPS                           # a `Procedure`


cdef inline uint16_t _bucket(bytes key) noexcept:
    """Return the bucket of a key: its FNV-1a hash, folded."""
    cdef const uint8_t *at = <const uint8_t *>PyBytes_AS_STRING(key)
    cdef uint64_t hash = 0xCBF29CE484222325u
    cdef Py_ssize_t i
    for i in range(PyBytes_GET_SIZE(key)):
        hash = (hash ^ at[i]) * 0x100000001B3u
    return (hash ^ (hash >> 16) ^ (hash >> 32)) & (BUCKETS - 1)


cdef inline bint _must_wait(RespConnection conn, bytes key, bint reads) noexcept:
    """Whether an earlier command holds *key* against this one, which only *reads* or may write."""
    cdef uint16_t bucket
    if not conn.marked:
        return False
    bucket = _bucket(key)
    return conn.busy[bucket] or (not reads and conn.busy[bucket + READ_MARKS])


cdef inline uint16_t _mark_of(bytes key, Hold hold) noexcept:
    """Return the place in `RespConnection.busy` that counts such holds on a key."""
    if hold == HOLDS_NOTHING:
        return UNMARKED
    return _bucket(key) + (READ_MARKS if hold == HOLDS_WRITES else 0)


cdef inline uint16_t _mark(RespConnection conn, bytes key, Hold hold) noexcept:
    """Make later commands on *key* wait. Return what `_unmark` takes."""
    cdef uint16_t bucket = _mark_of(key, hold)
    conn.busy[bucket] += 1
    conn.marked += 1
    return bucket


cdef inline void _unmark(RespConnection conn, uint16_t bucket) noexcept:
    if bucket != UNMARKED:
        conn.busy[bucket] -= 1
        conn.marked -= 1


cdef inline Py_ssize_t _take_slot(RespConnection conn, int kind) noexcept:
    """Return the slot of a new command."""
    cdef Py_ssize_t slot = <Py_ssize_t>(conn.tail & SLOT_MASK)
    conn.tail += 1
    conn.kinds[slot] = kind
    conn.buckets[slot] = UNMARKED
    return slot


cdef inline int _keep(RespConnection conn, Py_ssize_t slot, object kept) except -1:
    if conn.objects is None:
        conn.objects = [None] * WINDOW
    conn.objects[slot] = kept
    return 0


cdef inline Buffer _open(RespConnection conn, Py_ssize_t slot):
    """Return the buffer for the reply of a slot: the output if its turn has come, else a new one."""
    return conn.out if slot == <Py_ssize_t>(conn.head & SLOT_MASK) else Buffer.__new__(Buffer)


cdef int _close(RespConnection conn, Py_ssize_t slot, Buffer out) except -1:
    """Finish a slot whose reply is in *out*. If its turn has come, the ready replies behind it follow."""
    cdef Buffer ready
    _unmark(conn, conn.buckets[slot])
    if out is not conn.out:
        _keep(conn, slot, out)
        conn.kinds[slot] = READY
        conn.ready_count += 1
        conn.ready_bytes += out.size
        conn.count_output()
        return 0
    if conn.kinds[slot] >= ONE_KEY:
        conn.objects[slot] = None
    conn.kinds[slot] = FREE
    conn.head += 1
    while conn.ready_count and conn.kinds[conn.head & SLOT_MASK] == READY:
        slot = <Py_ssize_t>(conn.head & SLOT_MASK)
        ready = conn.objects[slot]
        put_raw(conn.out, ready.data, ready.size)
        conn.objects[slot] = None
        conn.kinds[slot] = FREE
        conn.ready_count -= 1
        conn.ready_bytes -= ready.size
        conn.head += 1
    if conn.ending and conn.head == conn.tail:
        conn.closing = True
    conn._close_if_drained()
    if conn.out.size >= LARGE:
        conn.count_output()
    return conn.touch()


cdef int _finish(RespConnection conn, Py_ssize_t slot, object reply) except -1:
    """Finish a slot with a reply of the node."""
    cdef Buffer out = _open(conn, slot)
    _put_reply(out, conn.protocol, reply)
    return _close(conn, slot, out)


cdef int _finish_line(RespConnection conn, Py_ssize_t slot, bytes line) except -1:
    """Finish a slot with a reply that is encoded already."""
    cdef Buffer out = _open(conn, slot)
    _put_bytes(out, line)
    return _close(conn, slot, out)


cdef int _say(RespConnection conn, bytes line) except -1:
    """Reply to the present command, in its turn. Returns HANDLED."""
    _finish_line(conn, _take_slot(conn, FREE), line)
    return HANDLED
