"""Operations on the packed seats of a member entry (`dynafast.core.cluster.seats.pack`), without decoding them.

An entry has thousands of seats, and a handover changes only a few. All results ascend, and have each row once.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcpy

from dynafast._ext.codec cimport load_be

cdef enum:
    ROW_SIZE = 9                    # partition (4), number of the seat (1), k (4)
    GIVEN = 0x80                    # the bit of the number that marks a seat as given away

__all__ = ["difference", "rows_of", "union"]


def difference(bytes rows not None, bytes others not None):
    """Return the *rows* that *others* lacks. Raises ValueError if either ends within a row."""
    return _merge(_ascending(rows), _ascending(others), False)


def union(bytes rows not None, bytes others not None):
    """Return the rows of both. Raises ValueError as `difference` does."""
    return _merge(_ascending(rows), _ascending(others), True)


def rows_of(bytes rows not None, uint64_t partition):
    """Return ``(seat, k, whether it was given away)`` for each row of *partition*. The *rows* must ascend."""
    cdef const uint8_t *start = <const uint8_t *>PyBytes_AS_STRING(rows)
    cdef const uint8_t *row
    cdef Py_ssize_t count = len(rows) // ROW_SIZE, low = 0, high = count, middle
    cdef list found = []
    while low < high:
        middle = (low + high) // 2
        if load_be(start + middle * ROW_SIZE, 4) < partition:
            low = middle + 1
        else:
            high = middle
    for middle in range(low, count):
        row = start + middle * ROW_SIZE
        if load_be(row, 4) != partition:
            break
        found.append((row[4] & (GIVEN - 1), load_be(row + 5, 4), row[4] >= GIVEN))
    return found


cdef inline int _compare(const uint8_t *one, const uint8_t *other) noexcept:
    cdef uint64_t head = load_be(one, 8), other_head = load_be(other, 8)
    return <int>one[8] - <int>other[8] if head == other_head else -1 if head < other_head else 1


cdef bytes _ascending(bytes rows):
    cdef const uint8_t *start = <const uint8_t *>PyBytes_AS_STRING(rows)
    cdef Py_ssize_t at, size = len(rows)
    if size % ROW_SIZE:
        raise ValueError(f"packed seats of {size} bytes, not a multiple of {ROW_SIZE}")
    for at in range(1, size // ROW_SIZE):
        if _compare(start + (at - 1) * ROW_SIZE, start + at * ROW_SIZE) >= 0:
            return b"".join(sorted({rows[first:first + ROW_SIZE] for first in range(0, size, ROW_SIZE)}))
    return rows


cdef bytes _merge(bytes rows, bytes others, bint takes_others):
    cdef const uint8_t *one = <const uint8_t *>PyBytes_AS_STRING(rows)
    cdef const uint8_t *other = <const uint8_t *>PyBytes_AS_STRING(others)
    cdef const uint8_t *one_end = one + len(rows)
    cdef const uint8_t *other_end = other + len(others)
    cdef bytes merged = PyBytes_FromStringAndSize(NULL, len(rows) + len(others))
    cdef char *out = PyBytes_AS_STRING(merged)
    cdef Py_ssize_t size = 0
    cdef int order
    while one < one_end or other < other_end:
        order = 1 if one == one_end else -1 if other == other_end else _compare(one, other)
        if order < 0 or takes_others:
            memcpy(out + size, one if order < 0 else other, ROW_SIZE)
            size += ROW_SIZE
        if order <= 0:
            one += ROW_SIZE
        if order >= 0:
            other += ROW_SIZE
    return merged[:size]
