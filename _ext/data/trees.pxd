"""The Merkle trees of a node's partitions. See ``_ext/data/trees.pyx``."""

from dynafast._ext.data.record cimport Record
from dynafast._ext.data.records cimport Records


cdef class Trees:
    cdef Records records
    cdef object disk
    cdef list trees                 # per partition a MerkleTree, or None
    cdef list cursors               # per partition the object key up to which its tree is built; None: not being built
    cdef object unbuilt             # deque of partitions whose tree must be built, or whose leftovers must be deleted
    cdef int start(self) except -1
    cdef int follow_mode(self, Py_ssize_t partition) except -1
    cdef int update(self, Py_ssize_t partition, bytes object_key, Record held, Record record) except -1
    cdef int sum_leaf(self, Py_ssize_t partition, bytes object_key) except -1
    cdef int _build(self, Py_ssize_t partition, int limit) except -1
    cdef int _clean(self, Py_ssize_t partition, int limit) except -1
