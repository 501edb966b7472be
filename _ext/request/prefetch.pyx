"""Has reader threads load the records that garbage collection (GC) is about to read into the record cache.

GC reads in the event loop, where a thousand cold records would stop all requests for most of a second. A prefetch
promises nothing. GC still reads each record itself, and so sees every later write and every error.
"""

from dynafast.errors import StoreError

from dynafast._ext.data.record cimport Local, Record
from dynafast._ext.request.table cimport DEFERRED_MS, NodeOperation, RequestTable

cdef enum:
    WINDOW_KEYS = 32                # that are read at once; the reads of clients queue behind no more than these
    FOUND_BYTES_MAX = 1024 * 1024   # if the event loop finds this much by itself, the disk needs no prefetch

__all__ = ["Prefetch"]


cdef class Prefetch(NodeOperation):
    """Loads the records of some object *keys*. Then *done* is called once, in a later gap between requests."""

    cdef list keys                  # that were not looked at yet
    cdef object done
    cdef Py_ssize_t in_flight, found_bytes

    def __init__(self, RequestTable table not None, keys not None, done not None):
        self.table = table
        self.keys = list(keys)
        self.done = done

    def start(self):
        """Begin the first reads."""
        self.table.enlist(self, DEFERRED_MS)
        self.read_window()

    cdef int read_window(self) except -1:
        cdef Local local
        cdef Record found
        try:
            while self.keys and self.in_flight < WINDOW_KEYS and self.found_bytes < FOUND_BYTES_MAX:
                self.object_key = self.keys.pop()
                found = self.table.replica.peek(self.object_key, &local, borrow=True)
                if found is None:
                    self.table.backlog.check_deferred(0)
                    self.table.backlog.await_read(self)
                    self.in_flight += 1
                else:
                    self.found_bytes += found.value_bytes()
        except StoreError:
            self.keys.clear()
        return 0 if self.in_flight else self.finish()

    cdef int arrived(self, object error) except -1:
        self.in_flight -= 1
        return 0 if self.in_flight else self.read_window()

    cdef int expired(self) except -1:
        return self.finish()

    cdef int finish(self) except -1:
        self.table.pending.remove(self)
        self.table.after_gap(self.done)
        return 0
