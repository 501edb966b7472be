"""Tells a process from its ancestors, at the level of C. See ``_ext/client/process.pyx``."""

from libc.stdint cimport uint64_t


cpdef uint64_t current_process() noexcept
