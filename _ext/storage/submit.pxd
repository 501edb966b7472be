"""See ``_ext/storage/submit.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.staging cimport StagedWrites


cdef class Committer:
    cdef public uint64_t accepted_bytes
    cdef readonly StagedWrites staged
    cdef object _journal
    cdef object next_entry, entry_accepted  # its `entry` and `accepted`: a commit looks up no names
    cdef public object _database        # the `rocksdict.Rdict`
    cdef public dict _handles           # of its column families; empty while it is closed
    cdef public uint64_t _allowed       # `accepted_bytes` at which the free space is checked again
    cdef uint64_t synced_bytes          # how many of them are durable
    cdef object sync_error              # no later sync can make up for one that has failed
    cdef object finish_sync(self, object sync, uint64_t covered_bytes)
    cdef int submit(self, object add_more, bint frees_space, bint can_wait) except -1
    cdef Py_ssize_t write_batch(self, object add_more) except -1
