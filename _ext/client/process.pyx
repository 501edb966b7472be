"""Tells a process from its ancestors, however it was forked.

A server that forks in C, as uWSGI does, runs no hook of `os.register_at_fork`. So whoever owns connections remembers
`current_process()`, and compares it before each use.

On Linux, that reads a page which the kernel wipes in every child. It costs no system call, and also works if the child
has an ancestor's PID, as it can in a new PID namespace. Without such a page, the PID is compared.
"""

from posix.mman cimport MAP_ANONYMOUS, MAP_FAILED, MAP_PRIVATE, PROT_READ, PROT_WRITE, madvise, mmap, munmap
from posix.types cimport pid_t
from posix.unistd cimport getpid

cdef extern from *:
    """
    #include <sys/mman.h>
    #ifndef MADV_WIPEONFORK
    #define MADV_WIPEONFORK (-1)
    #endif
    """
    int MADV_WIPEONFORK

cdef enum:
    INVALID_ADVICE = -1

__all__ = ["current_process"]


cdef pid_t *_wiped_page() noexcept:
    """Return memory that holds zeros in every child, or NULL if the system has none."""
    cdef void *page = mmap(NULL, sizeof(pid_t), PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)
    if page == MAP_FAILED:
        return NULL
    # Some emulators accept any advice, and follow none.
    if madvise(page, sizeof(pid_t), INVALID_ADVICE) != 0 and madvise(page, sizeof(pid_t), MADV_WIPEONFORK) == 0:
        return <pid_t *>page
    munmap(page, sizeof(pid_t))
    return NULL


cdef pid_t *_page = _wiped_page()   # holds the PID once this process has its number
cdef pid_t _pid = 0                 # the same, without such a page
cdef uint64_t _number = 0


cpdef uint64_t current_process() noexcept:
    """Return a number that stays the same in this process, and is higher than any that it has inherited."""
    global _number, _pid
    if _page[0] == 0 if _page != NULL else _pid != getpid():
        _pid = getpid()
        _number += 1
        if _page != NULL:
            _page[0] = _pid
    return _number
