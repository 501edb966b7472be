"""The Merkle trees of a node's partitions. See ``_ext/data/trees.pyx``."""

from libc.stdint cimport uint32_t, uint64_t

from dynafast._ext.data.journal cimport Journal
from dynafast._ext.data.merkle cimport MerkleTree
from dynafast._ext.data.record cimport Record
from dynafast._ext.data.records cimport Records


cdef class Trees:
    cdef Records records
    cdef Journal journal
    cdef object disk
    cdef list trees                 # per partition a MerkleTree, or None; changed only through the journal
    cdef list cursors               # per partition the object key up to which its tree is built; None: not being built
    cdef object unbuilt             # deque of partitions whose tree must be built, or whose leftovers must be deleted
    cdef bytes cleaned              # the object key up to which the first of them has no leftovers
    cdef Py_ssize_t scrubbed        # the partition that is being scrubbed, or -1
    cdef bytes scrub_cursor         # the object key up to which it has been read
    cdef MerkleTree scrub_tree      # the tree of its records below that key
    cdef uint64_t scrub_rollbacks   # `Journal.rollbacks` when that tree was begun
    cdef readonly uint64_t corrected    # leaves that were not the sum of their records
    cdef int start(self) except -1
    cdef int follow_mode(self, Py_ssize_t partition) except -1
    cdef int update(self, Py_ssize_t partition, bytes object_key, Record held, Record record) except -1
    cdef int exclude(self, Py_ssize_t partition, bytes object_key) except -1
    cdef int _begin(self, Py_ssize_t partition) except -1
    cdef bint _is_ready(self, Py_ssize_t partition) noexcept
    cdef uint32_t _leaf_of(self, bytes object_key) noexcept
    cdef object _large_leaf(self, Py_ssize_t partition, Py_ssize_t leaf)
    cdef bint _set_leaf(self, Py_ssize_t partition, Py_ssize_t leaf, uint64_t total) except -1
    cdef int _correct(self, Py_ssize_t partition, object totals) except -1
    cdef int _add_page(self, MerkleTree tree, list page) except -1
    cdef int _index_page(self, list page, uint64_t until) except -1
    cdef int _build(self, Py_ssize_t partition, int limit) except -1
    cdef int _clean(self, Py_ssize_t partition, int limit) except -1
