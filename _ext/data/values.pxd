"""The value of a key while Redis commands run on it. See ``_ext/data/values.pyx``."""

from libc.stdint cimport int64_t

cimport cython

from dynafast._ext.data.atomic cimport Register


cdef enum:
    WORDS_LIMIT = 100000            # of a command: more would take too long at once


@cython.final
cdef class Value:
    cdef readonly bytes data        # the string or the encoded collection; None: the key does not exist
    cdef readonly bint collection   # whether `data` is a collection
    cdef readonly int64_t end       # when the key expires, in Unix milliseconds; 0: never
    cdef readonly int64_t now       # the present time, in Unix milliseconds
    cdef readonly bint written      # by a command, even with the value that it had. WATCH notices that
    cdef public int64_t work        # about how many bytes the commands have read and written
    cdef object decoded             # the collection, once it was opened
    cpdef bytes string(self)
    cpdef set_string(self, bytes data)
    cpdef delete(self)
    cpdef expire(self, end)


cdef Value value_of(bytes data, int64_t end, int64_t now, bint collection)
cdef Value value_in(Register state, int64_t now)
cdef object apply(Value value, list operation)
cdef bint is_blind(list operation) except -1
