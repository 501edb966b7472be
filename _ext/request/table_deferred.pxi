# Part of table.pyx: requests that have not started, and wait for their record or for memory for a large value.

from dynafast._ext.request.activity cimport BACKPRESSURE, DISK, waited
from dynafast._ext.wire.connection cimport LARGE


cdef class Deferred(NodeOperation):
    """A request that begins once the record of its key has been read, or has room. Nothing of it has been done yet.

    If its connection closes before that, the request never begins, like input that was never read: a write that another
    node sent before a GC epoch began must not take effect in that epoch.
    """

    cdef int arrived(self, object error) except -1:
        self.table.pending.remove(self)
        if self.conn.closing:
            return 0
        if error is not None:
            return self.table.fail_store(self.conn, self.id, error)
        return self.start()

    cdef int start(self) except -1:
        self.table.memory = self.memory         # the request that `begin` makes takes these over
        self.table.arrived_ns = self.arrived_ns
        self.table.awaited_record = self.awaits_record
        self.begin()
        self.table.memory = None
        self.table.arrived_ns = 0
        self.table.awaited_record = False
        return 0

    cdef int begin(self) except -1:
        return 0

    cdef int expired(self) except -1:
        cdef str late = "earlier responses were not read" if self.needed else "the disk did not respond"
        self.table.pending.remove(self)
        log_if_slow(self, self.conn, self.arrived_ns, "overloaded")
        self.conn.fail(self.id, "overloaded", f"{late} in time, and nothing was done",
                       {"retry_after_ms": RETRY_AFTER_MS})
        return 0

    cdef list timeline(self, bint failed):
        return [waited(DISK if self.awaits_record else BACKPRESSURE, self.table.now_ns)]

    cdef int bind(self, RequestTable table, Connection conn, uint64_t id, bytes key, bytes object_key) except -1:
        """Say which request this is; call it before one of the methods that wait."""
        self.table = table
        self.conn = conn
        self.id = id
        self.key = key
        self.object_key = object_key
        self.arrived_ns = self.arrived_ns or table.arrival()
        return 0

    cdef int await_record(self, Py_ssize_t size, int64_t deadline_ns) except -1:
        """Start once the record of the key has been read; *size* bytes are to be written. Raises StoreBusyError."""
        self.table.backlog.check_deferred(size)
        self.awaits_record = True
        self.deferred_bytes = size
        self.memory = self.table.memory
        self.table.enlist_until(self, deadline_ns)
        return self.table.backlog.await_read(self)

    cdef int await_memory(self, Py_ssize_t needed, int64_t deadline_ns) except -1:
        """Start once the connection may hold *needed* more bytes. Returns 1."""
        self.needed = needed
        self.table.enlist_until(self, deadline_ns)
        self.conn.defer(self)
        self.table.crowded[self.conn] = None
        return 1


cdef int start_waiting(RequestTable table, Connection conn) except -1:
    """Start the requests of a connection that waited for memory, as far as there is some."""
    cdef Deferred request
    cdef Py_ssize_t i = 0
    while conn.deferred and i < len(conn.deferred):
        request = conn.deferred[i]
        if not table.pending.has(request):    # its deadline has passed
            del conn.deferred[i]
        elif conn.can_hold(request.id, request.needed):
            del conn.deferred[i]
            table.pending.remove(request)
            request.memory = conn.hold(request.needed)
            request.start()
        elif conn.ready_bytes < LARGE:
            break                       # no request behind it has room either
        else:
            i += 1                      # the answer to a request behind it may be the next one to be sent
    return 0


cdef int wake_crowded(RequestTable table) except -1:
    """Have the shell look at the connections whose requests wait for memory: others may have freed some."""
    table.crowded = {conn: None for conn in table.crowded if (<Connection>conn).deferred}
    for conn in table.crowded:
        (<Connection>conn).touch()
    return 0
