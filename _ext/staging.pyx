"""The writes that a store is to accept together (`dynafast.storage.interface.Store`).

They are kept in key order. RocksDB takes them fastest that way, since neighbours share their path through the memtable.
A dict would have to hash each key, although that begins with a hash, and be sorted for each commit.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.mem cimport PyMem_Free, PyMem_Realloc
from cpython.ref cimport Py_INCREF, Py_XDECREF
from libc.stdint cimport uint8_t
from libc.string cimport memcmp, memcpy, memmove

cimport cython

from dynafast._ext.codec cimport load_be

cdef enum:
    CAPACITY_FIRST = 64

__all__ = ["StagedWrites"]


cdef inline uint64_t _position(bytes key) noexcept:
    """Return the first eight bytes of a key as a number. A shorter key is filled up with zeros."""
    cdef uint8_t[8] padded = [0, 0, 0, 0, 0, 0, 0, 0]
    if PyBytes_GET_SIZE(key) >= 8:
        return load_be(<const uint8_t *>PyBytes_AS_STRING(key), 8)
    memcpy(padded, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
    return load_be(padded, 8)


cdef inline Py_ssize_t _compare(bytes one, bytes other) noexcept:
    """Return a negative number if *one* comes first, a positive one if *other* does, else 0."""
    cdef Py_ssize_t size = PyBytes_GET_SIZE(one), other_size = PyBytes_GET_SIZE(other)
    return memcmp(PyBytes_AS_STRING(one), PyBytes_AS_STRING(other), min(size, other_size)) or size - other_size


@cython.final
cdef class StagedWrites:
    """A map from object keys to sealed values, in key order.

    Attributes:
        sequence: the store's `sequence`. It lives here so that compiled code can read it, whatever the store is.
    """

    def __dealloc__(self):
        self.clear()
        PyMem_Free(self.writes)

    cdef bint _search(self, bytes key, Py_ssize_t *index) noexcept:
        """Return whether a key is here, and set *index* to where it is or belongs."""
        cdef uint64_t position = _position(key)
        cdef Py_ssize_t low = 0, high = self.count, middle, order
        while low < high:
            middle = (low + high) >> 1
            if position != self.writes[middle].position:
                order = -1 if position < self.writes[middle].position else 1
            elif (order := _compare(key, <bytes>self.writes[middle].key)) == 0:
                index[0] = middle
                return True
            if order < 0:
                high = middle
            else:
                low = middle + 1
        index[0] = low
        return False

    cdef bint has(self, bytes key) noexcept:
        cdef Py_ssize_t index
        return self._search(key, &index)

    cdef int put(self, bytes key, bytes sealed) except -1:
        cdef Py_ssize_t index, capacity
        cdef void *grown
        if self._search(key, &index):
            Py_INCREF(sealed)
            Py_XDECREF(self.writes[index].sealed)
            self.writes[index].sealed = <PyObject *>sealed
            return 0
        if self.count == self.capacity:
            capacity = 2 * self.capacity or CAPACITY_FIRST
            grown = PyMem_Realloc(self.writes, capacity * sizeof(StagedWrite))
            if grown == NULL:
                raise MemoryError
            self.writes, self.capacity = <StagedWrite *>grown, capacity
        memmove(self.writes + index + 1, self.writes + index, (self.count - index) * sizeof(StagedWrite))
        Py_INCREF(key)
        Py_INCREF(sealed)
        self.writes[index] = StagedWrite(_position(key), <PyObject *>key, <PyObject *>sealed)
        self.count += 1
        return 0

    cpdef bytes get(self, bytes key):
        """Return the sealed value of a key, or None."""
        cdef Py_ssize_t index
        return <bytes>self.writes[index].sealed if self._search(key, &index) else None

    cpdef void clear(self) noexcept:
        """Drop all writes."""
        cdef Py_ssize_t i
        for i in range(self.count):
            Py_XDECREF(self.writes[i].key)
            Py_XDECREF(self.writes[i].sealed)
        self.count = 0

    def items(self):
        """Return a list of ``(key, sealed value)``."""
        cdef Py_ssize_t i
        return [(<bytes>self.writes[i].key, <bytes>self.writes[i].sealed) for i in range(self.count)]

    def __len__(self):
        return self.count

    def __iter__(self):
        return iter([key for key, _ in self.items()])

    def __contains__(self, bytes key not None):
        return self.has(key)

    def __setitem__(self, bytes key not None, bytes sealed not None):
        self.put(key, sealed)

    def __deepcopy__(self, _memo):
        cdef StagedWrites twin = StagedWrites()
        twin.sequence = self.sequence
        for key, sealed in self.items():
            twin.put(key, sealed)
        return twin
