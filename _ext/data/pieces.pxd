"""The sums of the pieces of large leaves. See ``_ext/data/pieces.pyx``."""

from libc.stdint cimport uint64_t


cdef class LargeLeaf:
    cdef Py_ssize_t number          # partition * LEAVES + leaf
    cdef bytes start, end           # the range of its object keys
    cdef list borders               # ascending; the last key of each piece, and `end` for the last piece
    cdef list sums                  # of each piece
    cdef uint64_t total             # of `sums`
    cdef list uncut                 # ascending; keys at which a border is missing, or `end`: all may be missing
    cdef int reset(self, uint64_t total) except -1
    cdef bytes first_key(self, Py_ssize_t piece)
    cdef int join(self, Py_ssize_t piece) except -1


cdef class Pieces:
    cdef list leaves                # per partition None, or number -> LargeLeaf
    cdef dict seen                  # number of another leaf -> 64 bits, one set for each border that is known there
    cdef dict unfinished            # number -> LargeLeaf, of those that are still to be cut
    cdef dict sizes                 # partition -> bytes of its last `dump`
    cdef Py_ssize_t size            # of all these together
    cdef uint64_t mask              # these bits of a border's hash are zero
    cdef int least                  # borders that make a leaf large
    cdef int shift                  # from a position to the number of its leaf
    cdef Py_ssize_t number_of(self, bytes object_key) noexcept
    cdef LargeLeaf find(self, Py_ssize_t number)
    cdef LargeLeaf create(self, Py_ssize_t number)
    cdef int forget(self, Py_ssize_t number) except -1
    cdef int clear(self, Py_ssize_t partition) except -1
    cdef int notice(self, bytes object_key, bint present) except -1
    cdef bint add(self, bytes object_key, uint64_t delta, bint appears, bint vanishes) except -1
    cdef int reset(self, LargeLeaf leaf, uint64_t total) except -1
    cdef tuple next_cut(self, LargeLeaf leaf)
    cdef int cut(self, LargeLeaf leaf, list rows) except -1
    cdef bytes dump(self, Py_ssize_t partition)
    cdef int load(self, Py_ssize_t partition, bytes data) except -1
