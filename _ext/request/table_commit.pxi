# Part of table.pyx: group commit. The store accepts the writes of one turn together, and one fsync covers them all.
#
# No message that mentions a write is sent before the store has accepted it.

from dynafast.errors import StoreError

cdef enum:
    STAGED_MAX = 256                # writes that the store accepts together
    STAGED_BYTES_MAX = 256 * 1024   # of their values


cdef class GroupCommit:
    """The operations that wait for *store* to accept their writes, or to sync them."""

    def __init__(self, Replica replica not None, store):
        self.replica = replica
        self.store = store
        self.staged = []
        self.keys = []
        self.waiting = []

    cdef bint keep(self, bytes object_key, Record held, Record record, Local *local, uint64_t target) except -1:
        """Do as `Replica.keep`, and return whether the write waits for the next `commit`. Call `stage` next.

        No reference to the records is kept: freeing them now, while the CPU has them cached, is cheaper than later.
        """
        self.writes += 1
        if not self.replica.keep(object_key, held, record, local, target, stage=True):
            return False
        self.keys.append(object_key)
        self.staged_bytes += record.value_bytes() + held.value_bytes()
        return True

    cdef int stage(self, Operation request) except -1:
        """Let a request continue once the store has accepted the staged writes."""
        self.staged.append(request)
        return 0

    cdef int bound_staged(self) except -1:
        """Commit early when much is staged, because nothing else runs while the store takes a batch."""
        if self.staged_bytes >= STAGED_BYTES_MAX or len(self.staged) >= STAGED_MAX:
            return self.commit()
        return 0

    cdef int commit(self) except -1:
        """Have the store accept all staged writes, then let their requests go on; or undo and reject all of them."""
        cdef list staged, keys
        while self.staged:
            staged, keys, self.staged, self.keys = self.staged, self.keys, [], []
            self.staged_bytes = 0
            try:
                self.store.commit()
            except StoreError as error:
                for object_key in keys:
                    self.replica.undo(object_key)
                for request in staged:
                    (<Operation>request).rejected(error)
                continue
            for request in staged:
                (<Operation>request).accepted()
        return 0

    cdef int await_sync(self, Operation request) except -1:
        """Call `Operation.covered` once everything that the store has accepted so far is durable."""
        request.sequence = self.replica.staged.sequence
        self.waiting.append(request)
        return 0

    cdef int synced(self, uint64_t sequence) except -1:
        """Continue the operations that waited for an fsync up to *sequence*."""
        cdef list covered
        cdef Py_ssize_t count
        if self.replica.unsynced:
            self.replica.synced(sequence)
        while self.waiting and (<Operation>self.waiting[0]).sequence <= sequence:
            count = 1
            while count < len(self.waiting) and (<Operation>self.waiting[count]).sequence <= sequence:
                count += 1
            covered = self.waiting
            self.waiting = covered[count:]
            del covered[count:]
            for request in covered:
                (<Operation>request).is_synced = True
                (<Operation>request).covered()
        return 0
