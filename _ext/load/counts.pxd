from libc.stdint cimport int64_t, uint64_t

cdef enum:
    CELLS = 28672  # up to 2**37 ns (137 s); the last cell counts longer durations too


cdef struct Cells:
    uint64_t *counts  # CELLS of them
    bint used  # whether any count is above 0


cdef inline int cell_of(int64_t ns) noexcept nogil:
    """Return the cell of a duration. Each value below 2048 has its own; above, each power of two has 1024 cells."""
    cdef int shift
    if ns < 2048:
        return <int>ns if ns > 0 else 0
    shift = 53 - __builtin_clzll(<uint64_t>ns)
    return min(1024 * (shift + 1) + <int>((ns >> shift) - 1024), <int>CELLS - 1)


cdef inline void count(Cells *cells, int64_t ns) noexcept nogil:
    cells.counts[cell_of(ns)] += 1
    cells.used = True


cdef extern from *:
    int __builtin_clzll(unsigned long long) nogil


cdef int make_cells(Cells *cells) except -1
cdef void free_cells(Cells *cells) noexcept
cdef bytes take_cells(Cells *cells)


cdef class Counts:
    cdef Cells cells
