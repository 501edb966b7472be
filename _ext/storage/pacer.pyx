"""Lets threads run for only a share of the time. Linux only; `dynafast.storage.pacing` says what for.

A timer sends each thread a signal once in a period, and the handler sleeps through the first part of that period. To
the thread this is like being preempted. It may hold a lock meanwhile, which is why the period is short.
"""

from cpython.exc cimport PyErr_SetFromErrno
from libc.stdint cimport int64_t
from libc.string cimport memset
from posix.time cimport CLOCK_MONOTONIC, TIMER_ABSTIME, clock_gettime, itimerspec, nanosleep, timespec


cdef extern from "<errno.h>" nogil:
    int errno


cdef extern from "<signal.h>" nogil:
    """
    #ifndef sigev_notify_thread_id
    #define sigev_notify_thread_id _sigev_un._tid
    #endif
    """
    struct c_sigaction "sigaction":
        void (*sa_handler)(int) noexcept nogil
        int sa_flags

    struct sigevent:
        int sigev_notify
        int sigev_signo
        int sigev_notify_thread_id

    int SA_RESTART, SIGEV_THREAD_ID, SIGRTMIN

    int sigaction(int number, const c_sigaction *action, c_sigaction *before)


cdef extern from "<time.h>" nogil:
    ctypedef void *timer_t

    int timer_create(int clock, sigevent *event, timer_t *timer)
    int timer_delete(timer_t timer)
    int timer_settime(timer_t timer, int flags, const itimerspec *times, itimerspec *before)


cdef enum:
    PERIOD_NS = 20_000_000
    SECOND_NS = 1_000_000_000

__all__ = ["Pacer"]

# The handler reads these, so they belong to the process.
cdef volatile int _pause_ns = 0
cdef int64_t _origin_ns = _now_ns()     # of the periods, which thus differ between the nodes of a machine


cdef int64_t _now_ns() noexcept nogil:
    cdef timespec at
    clock_gettime(CLOCK_MONOTONIC, &at)
    return <int64_t>at.tv_sec * SECOND_NS + at.tv_nsec


cdef void _pause(int _number) noexcept nogil:
    """Sleep until the pause of this period is over. A thread that was waiting for the disk has served part of it."""
    global errno
    cdef int saved = errno
    cdef timespec left
    left.tv_sec, left.tv_nsec = 0, _pause_ns - (_now_ns() - _origin_ns) % PERIOD_NS
    if left.tv_nsec > 0:
        nanosleep(&left, NULL)
    errno = saved


cdef class _Timer:
    """Signals one thread of this process."""

    cdef timer_t id
    cdef bint exists

    def __init__(self, int thread):
        cdef sigevent event
        memset(&event, 0, sizeof(event))
        event.sigev_notify, event.sigev_signo, event.sigev_notify_thread_id = SIGEV_THREAD_ID, SIGRTMIN, thread
        if timer_create(CLOCK_MONOTONIC, &event, &self.id):
            PyErr_SetFromErrno(OSError)
        self.exists = True

    def __dealloc__(self):
        if self.exists:
            timer_delete(self.id)

    cdef void run(self, bint running) noexcept:
        cdef itimerspec times
        cdef int64_t now_ns = _now_ns()
        cdef int64_t first_ns = now_ns + PERIOD_NS - (now_ns - _origin_ns) % PERIOD_NS
        memset(&times, 0, sizeof(times))
        if running:
            times.it_value.tv_sec, times.it_value.tv_nsec = first_ns // SECOND_NS, first_ns % SECOND_NS
            times.it_interval.tv_nsec = PERIOD_NS
        timer_settime(self.id, TIMER_ABSTIME, &times, NULL)


cdef class Pacer:
    """Paces *threads*, given by their native ids, for as long as it exists. It takes the signal SIGRTMIN.

    A process may have one pacer at a time.

    Raises:
        OSError: the system refuses a timer.
    """

    cdef list timers
    cdef bint running

    def __init__(self, threads):
        cdef c_sigaction action
        memset(&action, 0, sizeof(action))
        action.sa_handler, action.sa_flags = _pause, SA_RESTART
        if sigaction(SIGRTMIN, &action, NULL):
            PyErr_SetFromErrno(OSError)
        self.timers = [_Timer(thread) for thread in threads]

    def allow(self, double share):
        """Let each thread run for this *share* of the time, above 0. With 1 or more, no signals are sent."""
        global _pause_ns
        cdef _Timer timer
        if not share > 0:
            raise ValueError(f"the share must be above 0, got {share}")
        _pause_ns = <int>(PERIOD_NS * (1 - min(share, 1.0)))
        if self.running != (share < 1):
            self.running = share < 1
            for timer in self.timers:
                timer.run(self.running)
