# Part of table.pyx: operations that wait for their record to be read, or for a write stall to end.
#
# A slow disk holds up only these. They share one bound; beyond it requests are refused as ``overloaded``.

from collections import deque

from dynafast.errors import StoreBusyError

cdef enum:
    DEFERRED_MAX = 8192             # requests that wait for the disk, including those that have ended meanwhile
    DEFERRED_BYTES_MAX = 64 * 1024 * 1024    # of the writes among them
    READ_BYTES = 32 * 1024 * 1024   # of records that are read from the disk at once, as far as can be told before
    READ_SIZE_FIRST = 1024 * 1024   # assumed size of a record before any was read


@cython.nonecheck(True)             # Python can call the methods of one that is not set up
cdef class Backlog:
    """Operations that wait for the store of *commits*. Those still pending continue in `Operation.arrived`."""

    def __init__(self, Handler handler not None, Pending pending not None, GroupCommit commits not None):
        self.handler = handler
        self.pending = pending
        self.commits = commits
        self.replica = commits.replica
        self.store = commits.store
        self.reads = {}
        self.unread = []
        self.paused = deque()
        self.read_size = READ_SIZE_FIRST

    cdef int check_deferred(self, Py_ssize_t size) except -1:
        """Refuse a request that must wait for the disk if too many wait already: the disk is too slow, or hangs."""
        if self.deferred >= DEFERRED_MAX or self.deferred_bytes + size > DEFERRED_BYTES_MAX:
            raise StoreBusyError(f"{self.deferred} requests are waiting for the disk")
        return 0

    # ---- reads in the background

    cdef int await_read(self, Operation request) except -1:
        """Have the record of a request's key read; the request goes on in `Operation.arrived`."""
        cdef list waiters = self.reads.get(request.object_key)
        if waiters is None:
            waiters = self.reads[request.object_key] = []
            self.replica.expect(request.object_key)
            self.unread.append(request.object_key)
        waiters.append(request)
        self.deferred += 1
        self.deferred_bytes += request.deferred_bytes
        return 0

    cdef Py_ssize_t read_room(self) noexcept:
        """Return how many more records may be read now.

        The size of a record is not known before. So each is taken to be as large as the largest one that was read
        lately, and no more are read at once than fit into READ_BYTES at that size.
        """
        return max(2, READ_BYTES // self.read_size) - (len(self.reads) - len(self.unread))

    def take_reads(self, int limit):
        """Return up to *limit* object keys whose records must be read, the oldest first; give the results to `read`."""
        cdef list keys = self.unread[:max(0, min(limit, self.read_room()))]
        del self.unread[:len(keys)]
        return keys

    def read(self, keys not None, found not None):
        """Take what the store's `get_many` has found under *keys* from `take_reads`; the waiting requests go on."""
        cdef bytes key
        cdef list waiters
        cdef Operation request
        self.read_size = self.read_size // 2 + 1
        for key, data in zip(keys, found):
            if isinstance(data, bytes):
                self.read_size = max(self.read_size, len(data))
            waiters = self.reads.pop(key)
            error = self.replica.arrive(key, data)
            for request in waiters:
                self.deferred -= 1
                self.deferred_bytes -= request.deferred_bytes
                if self.pending.has(request):
                    request.arrived(error)
            if key not in self.reads:       # else a request waits again, because the key was written meanwhile
                self.replica.depart(key)

    # ---- pauses of the store

    cdef int pause(self, Operation request) except -1:
        """Put a write off until the store takes writes again."""
        self.deferred += 1
        self.deferred_bytes += request.deferred_bytes
        if request.memory is not None:
            self.handler.paused_bytes += request.memory.size
        self.paused.append(request)
        self.stalled = True
        return 0

    cdef int resume(self) except -1:
        """Begin the writes that `pause` has put off: one at first, and the others if the store takes it."""
        cdef Operation request
        cdef Py_ssize_t left = len(self.paused)
        cdef bint tried = False
        if self.store.pauses:
            return 0
        self.stalled = False
        while left and not self.stalled:
            request = self.paused.popleft()
            left -= 1
            self.deferred -= 1
            self.deferred_bytes -= request.deferred_bytes
            if request.memory is not None:
                self.handler.paused_bytes -= request.memory.size
            if self.pending.has(request):    # else its deadline has passed
                request.arrived(None)
                if not tried:
                    self.commits.commit()
                    tried = True
        self.paused.rotate(len(self.paused) - left)     # what was put off again comes first again
        return self.handler.admit_queued()
