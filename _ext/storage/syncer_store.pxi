# Part of syncer.pyx: connects a `WalSyncer` to its store. A node that is not busy does this for every put.

from dynafast._ext.storage.submit cimport Committer


@cython.final
cdef class StoreSyncer:
    """A `Syncer` that syncs *store* through the thread of its `WalSyncer`, *logs*."""

    cdef Committer store
    cdef WalSyncer logs
    cdef object end_logs                # `WalSyncer.end`
    cdef uint64_t covered_bytes         # by the sync in flight, at least
    cdef object covered                 # what `end` has returned last
    cdef readonly int done

    def __init__(self, Committer store not None, WalSyncer logs not None):
        self.store, self.logs, self.end_logs, self.done = store, logs, logs.end, logs.shared.done
        self.covered = 0
        logs.start()                    # the thread also watches the logs of an idle store

    def begin(self):
        """See `Syncer`."""
        self.covered_bytes = self.store.accepted_bytes
        self.logs.accepted(self.store.staged.sequence)
        self.logs.begin()

    def accepted(self):
        """See `Syncer`."""
        self.logs.accepted(self.store.staged.sequence)

    def end(self):
        """See `Syncer`."""
        if self.logs.has_doubt() and not self.store._is_findable():
            self.store.finish_sync(self.end_logs, self.store.synced_bytes)      # this sync covers nothing new
        else:
            self.covered = self.store.finish_sync(self.end_logs, self.covered_bytes)
        return self.covered

    def close(self):
        """See `Syncer`."""
        self.logs.stop()
