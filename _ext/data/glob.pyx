"""Redis's glob-style patterns, matched in time that is linear in the length of the name, whatever the pattern is.

Source: the shift-and algorithm of Baeza-Yates and Gonnet. A pattern is a row of *atoms*, each of which takes one byte,
with stars between them. State i means that the first i atoms have matched, and all states advance at once, as bits.

May not: know what the names stand for.
"""

from cpython.mem cimport PyMem_Calloc, PyMem_Free
from libc.stdint cimport uint8_t, uint64_t

cimport cython

cdef enum:
    PATTERN_MAX = 256
    WORDS_MAX = PATTERN_MAX // 64 + 1

__all__ = ["Glob"]


@cython.final
cdef class Glob:
    """A pattern with ``*``, ``?``, ``[a-c]`` and ``[^a]``. A backslash escapes the next byte. Raises ValueError."""

    cdef int atoms
    cdef int words
    # For each byte, this has *words* words with the bits of the atoms that take it.
    cdef uint64_t *takers
    # These states are followed by a star, so they outlast any byte.
    cdef uint64_t[WORDS_MAX] starred

    def __cinit__(self, bytes pattern not None):
        cdef Py_ssize_t at = 0
        if len(pattern) > PATTERN_MAX:
            raise ValueError(f"a pattern must have at most {<int>PATTERN_MAX} bytes")
        self.words = len(pattern) // 64 + 1
        self.takers = <uint64_t *>PyMem_Calloc(256 * self.words, sizeof(uint64_t))
        if self.takers == NULL:
            raise MemoryError
        while at < len(pattern):
            if pattern[at] == c"*":
                self.starred[self.atoms // 64] |= _bit(self.atoms)
                at += 1
            else:
                at = self._read_atom(pattern, at)
                self.atoms += 1

    def __dealloc__(self):
        PyMem_Free(self.takers)

    cdef Py_ssize_t _read_atom(self, bytes pattern, Py_ssize_t at) except -1:
        """Read the atom that begins at *at*, and return where it ends."""
        if pattern[at] == c"[":
            return self._read_class(pattern, at + 1)
        if pattern[at] == c"?":
            self._mark(0, 255, takes=True)
            return at + 1
        if pattern[at] == c"\\" and at + 1 < len(pattern):
            at += 1
        self._mark(pattern[at], pattern[at], takes=True)
        return at + 1

    cdef Py_ssize_t _read_class(self, bytes pattern, Py_ssize_t at) except -1:
        """Read what follows a ``[``, and return where it ends. The end of the pattern closes a class too."""
        cdef bint is_negated = at < len(pattern) and pattern[at] == c"^"
        cdef uint8_t first
        if is_negated:
            self._mark(0, 255, takes=True)
            at += 1
        while at < len(pattern) and pattern[at] != c"]":
            first = pattern[at]
            if first == c"\\" and at + 1 < len(pattern):
                at += 1
                first = pattern[at]
            elif at + 2 < len(pattern) and pattern[at + 1] == c"-":
                at += 2
            self._mark(first, pattern[at], takes=not is_negated)
            at += 1
        return at + 1

    cdef void _mark(self, uint8_t one, uint8_t other, bint takes) noexcept:
        """Record whether the present atom takes the bytes from *one* to *other*, which may be in any order."""
        cdef int byte
        cdef uint64_t *word
        for byte in range(min(one, other), max(one, other) + 1):
            word = &self.takers[byte * self.words + self.atoms // 64]
            word[0] = word[0] | _bit(self.atoms) if takes else word[0] & ~_bit(self.atoms)

    def fullmatch(self, bytes name not None):
        """Whether the pattern describes all of *name*."""
        cdef uint64_t[WORDS_MAX] states = [1, 0, 0, 0, 0]
        cdef uint64_t moving, carry, alive
        cdef int last = self.atoms // 64
        cdef int i
        cdef uint8_t byte
        for byte in name:
            # A star at the end takes the rest.
            if states[last] & self.starred[last] & _bit(self.atoms):
                return True
            carry = 0
            alive = 0
            for i in range(last + 1):
                moving = states[i] & self.takers[byte * self.words + i]
                states[i] = moving << 1 | carry | states[i] & self.starred[i]
                carry = moving >> 63
                alive |= states[i]
            if not alive:
                return False
        return states[last] & _bit(self.atoms) != 0


cdef inline uint64_t _bit(int state) noexcept:
    return <uint64_t>1 << (state % 64)
