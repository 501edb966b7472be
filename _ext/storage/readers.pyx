"""Threads that read the records for which `Store.peek` would have to wait for a slow disk.

A thread reads its keys one after the other, so the busy threads are the depth of the disk's queue. That depth follows
the time that a read takes: there are as many threads as the event loop could serve requests in that time. A local SSD
gets about 4, and a disk that takes 0.7 ms gets 28.

Each handover makes a thread compete for the GIL, which costs more than a fast read. So keys gather while `THREADS` are
busy, and a further thread joins only when they would keep it busy for `SHARE_S`. A thread that finishes has the GIL
anyway, so it takes the next keys by itself instead of waiting to be woken.
"""

import os
import socket
import time
from collections import deque
from contextlib import suppress
from queue import SimpleQueue

from dynafast.errors import StoreError
from dynafast.storage.interface import READ_MAX
from dynafast.system.threads import try_thread

from posix.unistd cimport read, write

THREADS = 4                         # that take any keys, however few
THREADS_MAX = 64                    # they start as they are needed
SHARE_S = 0.0022                    # a thread gets as many keys as it reads in this time,
SHARE_KEYS = 15                     # but no more than this, or the other threads would get none
REQUEST_S = 0.000025                # about what a request costs the event loop
CACHED_S = 0.00005                  # if keys take less on average, most of them are in the page cache
OVERLAP_KEYS = 4                    # with so many in flight, threads are faster than the event loop alone
JOIN_S = 10.0

__all__ = ["JOIN_S", "THREADS", "THREADS_MAX", "ReaderPool"]


cdef class ReaderPool:
    """Reads records for a node, with the method *get_many* of its store.

    *lookup* is the store's `Lookup`, which decides when threads read. Without it, they go by their own timing.

    Attributes:
        done: a file descriptor that is readable when a thread has read keys, until `end` is called.
        busy: how many keys `begin` has taken that `end` has not returned yet.
        threads: those that have started.
    """

    cdef readonly int done
    cdef readonly Py_ssize_t busy
    cdef readonly list threads
    cdef object get_many, lookup
    cdef object near, far           # a pair of sockets, since all systems can wait for one
    cdef object wanted              # queue of lists of keys; None ends a thread
    cdef object found               # deque of (keys, results or an exception, seconds that it took)
    cdef bint told                  # whether `done` is readable
    cdef object gathered            # deque of the keys that no thread has yet
    cdef Py_ssize_t working         # threads that have a list of keys, or are about to get one
    cdef double key_s               # a moving average of the time for one key

    def __init__(self, get_many, lookup=None):
        self.near, self.far = socket.socketpair()
        self.done = self.near.fileno()
        self.get_many = get_many
        self.lookup = lookup
        self.wanted = SimpleQueue()
        self.found = deque()
        self.gathered = deque()
        self.key_s = THREADS * REQUEST_S
        self.threads = []

    def begin(self, core):
        """Have threads read the keys that *core* wants, as far as there is room. Call `end` once `done` is readable."""
        cdef list keys
        while self.busy <= READ_MAX and core.reads_wanted:
            keys = core.take_reads(READ_MAX)
            self.busy += len(keys)
            self.gathered += keys
            if self.lookup is not None and self.busy >= OVERLAP_KEYS and self.key_s >= CACHED_S:
                self.lookup.prolong()
        self.share_out()

    def end(self, core):
        """Give *core* what threads have read. Raise the error of a thread that has failed."""
        cdef char bell
        if self.told:
            self.told = read(self.done, &bell, 1) != 1
        while self.found:
            keys, found, took_s = self.found.popleft()
            self.busy -= len(keys)
            self.key_s += (took_s - len(keys) * self.key_s) / max(len(keys), READ_MAX)
            if isinstance(found, Exception):
                raise found
            core.read(keys, found)
        self.share_out()

    def close(self):
        """End the threads, after the reads that are in flight. Raises StoreError if a read does not end."""
        for _ in self.threads:
            self.wanted.put(None)
        deadline = time.monotonic() + JOIN_S
        for thread in self.threads:
            thread.join(max(0.0, deadline - time.monotonic()))
            if thread.is_alive():
                raise StoreError(f"a read did not finish within {JOIN_S:.0f} s")
        self.near.close()
        self.far.close()

    cdef double read_s(self) except -1:
        """Return how long the disk takes for a key.

        The threads' own timing includes waits for a core and for the GIL, which more threads would only lengthen. So it
        is capped by the event loop's timing, which includes neither.
        """
        cdef double seconds = self.key_s
        if self.lookup is not None:
            seconds = min(seconds, self.lookup.wait_ns / 1e9)
        return max(seconds, THREADS * REQUEST_S)

    cdef list next_share(self):
        """Take the keys for one more thread. The list is empty if they are to wait for a thread that is working."""
        cdef double read_s = self.read_s()
        cdef Py_ssize_t size = max(1, min(SHARE_KEYS, round(SHARE_S / read_s)))
        cdef Py_ssize_t depth = min(THREADS_MAX, round(read_s / REQUEST_S))
        cdef list keys = []
        if self.working < (THREADS if len(self.gathered) < size else depth):
            while self.gathered and len(keys) < size:
                keys.append(self.gathered.popleft())
            self.working += len(keys) > 0
        return keys

    cdef int share_out(self) except -1:
        while self.gathered and (keys := self.next_share()):
            if len(self.threads) < self.working and (thread := try_thread(self._run, "read")) is not None:
                self.threads.append(thread)
            if self.threads:
                self.wanted.put(keys)
            else:
                # The system grants not even one thread, so the event loop waits for the disk.
                self.read_share(keys)
                self.working -= 1
        return 0

    def _run(self):
        # A batch thread does not preempt others when its read ends. It would often preempt the one that has the GIL.
        with suppress(AttributeError, OSError):     # only Linux has this policy
            os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))
        while (keys := self.wanted.get()) is not None:
            while keys:
                self.read_share(keys)
                self.working -= 1
                keys = self.next_share()

    cdef int read_share(self, list keys) except -1:
        begun = time.perf_counter()
        try:
            found = self.get_many(keys)
        except Exception as error:          # `end` raises it in the thread of the core
            found = error
        self.found.append((keys, found, time.perf_counter() - begun))
        if not self.told:                   # one byte never blocks, so keep the GIL rather than wait for it again
            self.told = write(self.far.fileno(), b"1", 1) == 1
        return 0
