"""Counts durations by length, in the cells of a HdrHistogram with three significant digits.

`dynafast.load.histogram` computes percentiles from the counts.
"""

cimport cython
from libc.stdint cimport int64_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset


cdef int make_cells(Cells *cells) except -1:
    cells.counts = <uint64_t *>calloc(CELLS, sizeof(uint64_t))
    if cells.counts is NULL:
        raise MemoryError
    return 0


cdef void free_cells(Cells *cells) noexcept:
    free(cells.counts)
    cells.counts = NULL


cdef bytes take_cells(Cells *cells):
    """Return ``count << 16 | cell`` as a 64-bit word for each cell that has counted any, and set all counts to 0.

    No request is sent meanwhile, so this makes no Python object for each cell.
    """
    cdef Py_ssize_t cell, words = 0
    if not cells.used:
        return b""
    for cell in range(CELLS):
        if cells.counts[cell]:
            cells.counts[words] = cells.counts[cell] << 16 | <uint64_t>cell
            words += 1
    try:
        return (<char *>cells.counts)[:words * sizeof(uint64_t)]
    finally:
        memset(cells.counts, 0, CELLS * sizeof(uint64_t))
        cells.used = False


@cython.final
cdef class Counts:
    """The counters that the driver uses, as a class for tests."""

    def __cinit__(self):
        make_cells(&self.cells)

    def __dealloc__(self):
        free_cells(&self.cells)

    def add(self, int64_t ns):
        """Count one duration in nanoseconds; a negative one counts as 0."""
        count(&self.cells, ns)

    def take(self):
        """See `take_cells`."""
        return take_cells(&self.cells)
