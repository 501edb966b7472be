"""See ``_ext/request/put.pyx``."""

from libc.stdint cimport int64_t, uint8_t, uint64_t

from dynafast._ext.data.record cimport Local, Record, Version
from dynafast._ext.request.dots cimport DotIssuer
from dynafast._ext.request.quorum cimport Quorum
from dynafast._ext.request.table cimport Deferred, RequestTable
from dynafast._ext.request.view cimport Peer
from dynafast._ext.wire.connection cimport Connection, Options


cdef class Writer:
    cdef RequestTable table
    cdef DotIssuer dots
    cdef Record unseen              # stands for the context of a put without one: an empty record
    cdef list stale                 # (put, slot, round number, since): writes that a peer refused for an old round
    cdef int coordinate(
        self, Connection conn, uint64_t id, bytes key, uint64_t position, object value, bytes context,
        const uint8_t *write_id, const Options *options, Record remote,
    ) except -1
    cdef int retry_stale(self) except -1


cdef class Put(Quorum):
    cdef Writer writer
    cdef Record record
    cdef Record told                # records of replicas with versions that this write must outrank; None: none
    cdef Version version            # the version that this put writes
    cdef object value               # keeps the bytes of `version` alive
    cdef bytes context              # as the client gave it
    cdef Record remote              # of a retry: the record that other nodes have; else None
    cdef Options options
    cdef uint64_t epoch             # the GC epoch when the record was read
    cdef uint64_t replaced          # the digest of the record that a staged write has replaced here; 0: none
    cdef int rewrites               # how often it was written again
    cdef int64_t patience_ms        # time that is left once it is written
    cdef int compare(self, Record theirs) except -1
    cdef int again(self) except -1
    cdef Record seen_again(self)
    cdef int fate(self) except -1
    cdef int vote(self, bint synced) except -1
    cdef bint synced_enough(self, bint pending) noexcept
    cdef bint can_replace(self) noexcept
    cdef int replicate(self) except -1
    cdef int send(self, int place, Record record) except -1
    cdef int take_owners(self, object owners) except -1
    cdef int write(self, Record held, Local *local, Record seen, Record remote) except -1
    cdef Deferred deferred(self)
    cdef int pause(self) except -1
    cdef int keep_hint(self, Peer target) except -1
