"""See ``_ext/request/put.pyx``."""

from dynafast._ext.data.record cimport Local, Record
from dynafast._ext.request.dots cimport DotIssuer
from dynafast._ext.request.replication cimport Replication
from dynafast._ext.request.routing cimport Router
from dynafast._ext.request.rules cimport Verdict
from dynafast._ext.request.stamps cimport Stamps
from dynafast._ext.request.table cimport Deferred, RequestTable
from dynafast._ext.request.write cimport WriteRequest


cdef enum Step:                     # the result of a phase: what the write does next
    PROCEED                         # the next phase
    REFUSED                         # nothing: its client has an error
    SENT_HOME                       # nothing: the `Router` has taken it
    ASK_REPLICAS                    # start again once other replicas have reported their records,
    AWAIT_STORE                     # once the store takes writes,
    AWAIT_RECORD                    # once the disk has returned the record,
    AWAIT_MEMORY                    # or once there is memory for its values
    RAISED = -1


cdef class Writer:
    cdef RequestTable table
    cdef DotIssuer dots
    cdef Stamps stamps
    cdef Router router
    cdef Record unseen              # stands for the context of a put without one: an empty record
    cdef list stale                 # (put, slot, epoch, since): writes that a peer refused for an old GC epoch
    cdef int retry_stale(self) except -1


cdef class Put(Replication):
    cdef Writer writer
    cdef Verdict verdict
    cdef Py_ssize_t value_bytes     # of the new value and the key's present ones
    cdef int begin(self, Writer writer, WriteRequest write) except -1
    cdef Step run(self) except RAISED
    cdef Step admit(self) except RAISED
    cdef Step load(self, Record held, Record seen) except RAISED
    cdef Step decide(self, Record known, Record seen, Local *local) except RAISED
    cdef bint is_touch(self, Record known, Record seen) except -1
    cdef int store(self, Record held, Local *local) except -1
    cdef bint put_off(self, Step step) except -1
    cdef Deferred deferred(self)
    cdef int pause(self) except -1
