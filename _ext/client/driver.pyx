"""Runs the calls of many threads or greenlets over shared sockets, without a thread of its own.

A thread that waits for a response reads what arrives, for itself and for all others. One lock guards everything.
Threads release it only to run a function of the user, or to wait in one of three ways:

- The *reader* blocks on one connection, if nothing is expected on any other. A single thread is always the reader, so
  its request costs one send and one receive. Greenlets never take this role.
- The *watcher* polls all connections that the reader does not read. Others ring a bell when that set changes.
- All others sleep until their responses have come, or until they must take over from the reader or the watcher.

Python runs signal handlers between any two of its own instructions, but never within compiled code. That is why this
module is compiled: its ``finally`` blocks always run, so no exception leaves a lock, a role or a slot taken. The Python
code that moves bytes can be interrupted halfway. The flag `torn` is set while it runs. Whoever finds the flag set
closes all connections, and their requests are retried on new ones.

The lock and the connections belong to one process. Before each use of either, the driver checks whether it now runs in
a forked child. If so, it makes a new lock, and the first thread to take that lock replaces the connections.
"""

import socket
import threading
from time import monotonic

from dynafast._ext.client.core import Close, Open, Wake, Send
from dynafast._ext.client.exchange import advance
from dynafast._ext.client.limiter import Limiter

from cpython.exc cimport PyErr_CheckSignals
from cpython.pythread cimport (
    NOWAIT_LOCK,
    WAIT_LOCK,
    PyThread_acquire_lock,
    PyThread_allocate_lock,
    PyThread_free_lock,
    PyThread_release_lock,
    PyThread_type_lock,
)
from libc.errno cimport EAGAIN, EINTR, errno
from libc.stdint cimport uint64_t

from dynafast._ext.client.core cimport Core
from dynafast._ext.client.exchange cimport Wait
from dynafast._ext.client.limiter cimport Slot
from dynafast._ext.client.link cimport Ticket
from dynafast._ext.client.process cimport current_process

cdef extern from "<sys/socket.h>" nogil:
    Py_ssize_t recv(int, void *, size_t, int)

RECEIVE_S = 0.008  # the receive timeout that sockets must have: it ends before a read is due to be hedged
IDLE_S = 0.05  # if nobody has watched for so long, a call first looks whether connections have ended meanwhile
cdef double QUEUED_S = 1.0  # a call in the limiter's queue looks at its slot so often, in case a wake-up was lost
cdef double YIELD_S = 0.001  # between two attempts of a greenlet to take the lock

cdef enum:
    RECEIVE_SIZE = 65536
    CATCH_UP_MAX = 4                # polls after an idle time: the end of a connection shows only after its last bytes

__all__ = ["IDLE_S", "RECEIVE_S", "Driver"]


cdef class Waiter(Slot):
    """The thread or greenlet of one call."""

    cdef object ident
    cdef object limiter             # in which it has a slot, or None
    cdef object gate                # the semaphore on which it sleeps, or None

    cdef int wake(self) except -1:
        gate, self.gate = self.gate, None
        if gate is not None:
            gate.release()
        return 0


cdef class Driver:
    """The threads of one client. `dynafast.client.sockets.Sockets` defines the methods that this class only calls.

    Args:
        core: what all calls of the client share.
        resolver: makes one value of several.
        call_type, run_type: `Call` and `Run` of `dynafast.client.calls`.
    """

    cdef readonly Core _core
    cdef readonly object _resolver
    cdef readonly object _wires
    cdef object call_type
    cdef type run_type
    cdef object scheduler           # of `dynafast.client.schedulers`
    cdef object socket_type         # what these two were when the scheduler was chosen
    cdef object get_ident
    cdef bint green
    cdef uint64_t process           # to which the lock belongs
    cdef bint inherited             # the connections belong to an ancestor of that process
    cdef PyThread_type_lock lock
    cdef object holder              # of the lock, or None
    cdef set inside                 # threads that are in a call, and not in a function of the user
    cdef bint torn
    cdef bint closing               # the holder of the lock was asked to close the client
    cdef object limiter
    cdef dict sleepers              # waiters that are neither reader nor watcher, as an ordered set
    cdef Ticket reading             # what the reader waits for
    cdef Waiter watcher
    cdef double watched_at          # when all connections were last looked at
    cdef list retired               # `Wires.retired`
    cdef dict logged                # `Core.down`, as it was last logged
    cdef char[RECEIVE_SIZE] buffer  # of the reader

    @classmethod
    def __class_getitem__(cls, _call):
        """Return the class: the type of its calls is for type checkers alone."""
        return cls

    def __init__(self, Core core not None, resolver, call_type, type run_type not None):
        self._core = core
        self._resolver = resolver
        self.call_type = call_type
        self.run_type = run_type
        self.logged = core.down
        self.inside = set()

    def __dealloc__(self):
        if self.lock != NULL:
            PyThread_free_lock(self.lock)

    def _begin(self, wires):
        """Set up what belongs to one process."""
        self.make_lock()
        self.use(wires)

    cdef int make_lock(self) except -1:
        """Make the lock of this process. No Python code runs here, so no other thread can make a second one."""
        cdef PyThread_type_lock lock = PyThread_allocate_lock()
        if lock == NULL:
            raise MemoryError
        self.lock, self.process = lock, current_process()   # an inherited lock may be held by a thread that is gone
        self.holder = None
        self.inside.clear()
        return 0

    cdef int use(self, wires) except -1:
        self.reading = self.watcher = None
        self.sleepers = {}
        self.limiter = Limiter(self._core.timeout_s)
        self._wires = wires
        self.retired = wires.retired
        return 0

    cdef int notice_fork(self) except -1:
        """Make a new lock if this is a child that has not used the client yet. `begin_io` does the rest."""
        if self.process != current_process() and self.lock != NULL:
            self.inherited = True
            self.make_lock()
        return 0

    cdef int leave_to_parent(self) except -1:
        """Replace the inherited connections. If this is interrupted, the next holder of the lock repeats it.

        A thread of the parent may have been in the middle of any change. So this uses nothing of the old connections
        but their sockets, which it closes.
        """
        self._wires.close_copies()
        self.use(self._new_wires())
        self._core.begin_in_child()
        self.inherited = self.torn = False
        return 0

    def _close(self):
        """Close all connections. If this interrupts a call that holds the lock, that call does it."""
        me = self.identify()
        self.closing = True
        if self.holder != me:
            self._locked(lambda: None)

    def _locked(self, function):
        """Call *function* with the lock held, and perform the effects that result."""
        cdef bint outermost
        me = self.identify()
        outermost = me not in self.inside
        self.acquire(me)
        self.inside.add(me)
        try:
            self.begin_io()
            function()
            self.torn = False
            self.perform()
        finally:
            if outermost:
                self.inside.discard(me)
            self.release()

    # ---- one call

    def run(self, begin, *, Py_ssize_t size=0):
        """Run one call as soon as the limiter has room for it. *size*: bytes of its value."""
        cdef Waiter waiter
        me = self.identify()
        if me in self.inside:           # a signal handler or a finalizer has interrupted a call of this thread
            return self._spare().run(begin, size=size)
        waiter = Waiter.__new__(Waiter, size)
        waiter.ident = me
        self.acquire(me)
        self.inside.add(me)
        try:
            return self.drive(waiter, begin)
        finally:
            self.inside.discard(me)
            self.release()
            if self.logged is not self._core.down:
                before, self.logged = self.logged, self._core.down
                self._log_changes(before, self.logged)

    cdef object drive(self, Waiter waiter, begin):
        cdef bint succeeded = False
        steps = None
        try:
            self.enter(waiter)
            steps = begin(self.call_type(self._core, waiter, self._resolver))
            while True:
                step = advance(steps)
                if isinstance(step, Wait):
                    self.wait(waiter, <Wait>step)
                elif type(step) is self.run_type:
                    self.call_user(waiter, step)
                else:
                    succeeded = True
                    return step
        except BaseException:
            self._core.end_turns(waiter)
            if steps is not None:
                steps.close()
            raise
        finally:
            self.leave(waiter, succeeded)

    cdef int enter(self, Waiter waiter) except -1:
        """Wait until there is room for one more call."""
        cdef double now = monotonic()
        if self.torn or self.closing or self.inherited:
            self.perform()
        if now - self.watched_at > <double>IDLE_S and self._core.links and self.watcher is None:
            self.catch_up()
        self.limiter.enter(waiter, now)
        waiter.limiter = self.limiter
        while waiter.waiting:
            self.sleep(waiter, QUEUED_S)
        if waiter.failure is not None:
            raise waiter.failure
        return 0

    cdef int catch_up(self) except -1:
        """Handle what has happened on the connections while nobody watched them.

        This keeps the lock. Otherwise another thread could send a write on a connection that has ended, and would not
        know its outcome.
        """
        wires = self._wires
        for _ in range(CATCH_UP_MAX):
            masks, watched = wires.interests(self.link_read())
            ready = self.scheduler.poll(masks, 0.0)
            self.handle(wires, ready, watched)
            if not ready:
                break
        return 0

    cdef int leave(self, Waiter waiter, bint succeeded) except -1:
        """Give up the slot, and let another thread look at the connections if this one did."""
        cdef Waiter other
        limiter, waiter.limiter = waiter.limiter, None
        try:
            if limiter is not None:
                for other in limiter.leave(waiter, monotonic(), succeeded):
                    other.wake()
            self.perform()
        finally:
            if self.sleepers and not self.is_covered():
                (<Waiter>next(iter(self.sleepers))).wake()
        return 0

    cdef int call_user(self, Waiter waiter, run) except -1:
        """Call a function of the user, without lock or slot: it may take long, use this client, or fork."""
        self.leave(waiter, True)
        self.release()
        self.inside.discard(waiter.ident)
        try:
            run.call()
        finally:
            self.inside.add(waiter.ident)
            self.reacquire(waiter.ident)
        if self.inherited:
            self.perform()
        self.limiter.resume(waiter)
        waiter.limiter = self.limiter
        return 0

    # ---- the lock

    cdef object identify(self):
        """Return the current thread or greenlet. gevent and eventlet may patch the process at any time."""
        self.notice_fork()
        if socket.socket is not self.socket_type or threading.get_ident is not self.get_ident:
            self.scheduler = self._scheduler()
            self.green = self.scheduler.green
            self.socket_type, self.get_ident = socket.socket, threading.get_ident
        return self.scheduler.current()

    cdef int acquire(self, me) except -1:
        if self.lock == NULL:
            raise RuntimeError("the client is not initialised: a subclass must call its __init__")
        while not PyThread_acquire_lock(self.lock, NOWAIT_LOCK):
            if not self.green:
                with nogil:
                    PyThread_acquire_lock(self.lock, WAIT_LOCK)
                break
            self.scheduler.sleep(YIELD_S)   # the holder may be a greenlet of this very thread
        self.holder = me
        return 0

    cdef int reacquire(self, me) except -1:
        """Take the lock back. If that is interrupted, take it nevertheless, and then raise."""
        interruption = None
        if self.process != current_process():
            self.notice_fork()
            self.inside.add(me)
        while self.holder is not me:
            try:
                self.acquire(me)
            except BaseException as error:
                interruption = error
        if interruption is not None:
            raise interruption
        return 0

    cdef void release(self) noexcept:
        if self.holder is not None:         # else a signal handler has forked, and the lock is new
            self.holder = None
            PyThread_release_lock(self.lock)

    # ---- waiting; called with the lock held

    cdef int wait(self, Waiter waiter, Wait step) except -1:
        """Wait until the call can continue."""
        cdef double left_s
        cdef bint may_read = not self.green
        while True:
            self.perform()
            left_s = step.left_s(self._core)
            if not left_s:
                return 0
            if self.is_covered():
                self.sleepers[waiter] = None
                try:
                    self.sleep(waiter, left_s)
                finally:
                    self.sleepers.pop(waiter, None)
            elif self.reading is None and may_read and left_s > <double>RECEIVE_S and self._core.is_alone(step.ticket):
                may_read = self.read(waiter, step.ticket)   # for a long wait, the watcher wakes up less often
            else:
                self.watch(waiter, left_s)

    cdef bint is_covered(self) except -1:
        """Whether other threads look at all connections on which something is expected."""
        return self.watcher is not None or (self.reading is not None and self._core.is_alone(self.reading))

    cdef int sleep(self, Waiter waiter, double timeout_s) except -1:
        gate = waiter.gate = self.scheduler.gate()
        self.release()
        try:
            gate.acquire(True, timeout_s)
        finally:
            waiter.gate = None
            self.reacquire(waiter.ident)
        return 0

    cdef bint read(self, Waiter waiter, Ticket ticket) except -1:
        """Be the reader, and return whether bytes have arrived.

        Python's `recv` would restart its timeout after each signal, and so might never return.
        """
        cdef Py_ssize_t count
        cdef int code, number
        wire = self._wires.by_link[ticket.link]
        number = wire.socket.fileno()
        self.reading = ticket
        self.release()
        try:
            with nogil:
                count = recv(number, self.buffer, RECEIVE_SIZE, 0)
                code = errno
            if count < 0:
                PyErr_CheckSignals()
        finally:
            try:
                self.reacquire(waiter.ident)
            finally:
                self.reading = None
                if self.watcher is not None:
                    self._wires.changed = True  # it must look at this connection too
        if count >= 0 or (code != EAGAIN and code != EINTR):
            self.begin_io()
            self._wires.arrived(wire, self.buffer[:max(count, 0)], code if count < 0 else 0, waiter)
            self.torn = False
        return count > 0

    cdef int watch(self, Waiter waiter, double timeout_s) except -1:
        """Be the watcher."""
        wires = self._wires
        masks, watched = wires.interests(self.link_read())
        self.watcher = waiter
        self.release()
        try:
            ready = self.scheduler.poll(masks, timeout_s)
        finally:
            try:
                self.reacquire(waiter.ident)
            finally:
                if self.watcher is waiter:
                    self.watcher = None
        return self.handle(wires, ready, watched)

    cdef int handle(self, wires, ready, watched) except -1:
        """Handle what a poll of all connections has found."""
        self.watched_at = monotonic()
        self.begin_io()
        if wires is self._wires:        # else the process was forked during the poll
            wires.handle(ready, watched, self.link_read())
        self.torn = False
        return self.perform()

    cdef object link_read(self):
        return None if self.reading is None else self.reading.link

    # ---- effects; called with the lock held

    cdef int begin_io(self) except -1:
        """Set `torn`. If it is set already, first discard all that an interruption may have left half done."""
        cdef Waiter sleeper
        if self.process != current_process():   # a signal handler or a callback has forked while this held the lock
            self.reacquire(self.identify())
        if self.inherited:
            self.leave_to_parent()
        elif self.torn:
            self._core.disconnect("a call was interrupted")
            self._wires.end_all()
            for sleeper in list(self.sleepers):
                sleeper.wake()
        self.torn = True
        return 0

    cdef int perform(self) except -1:
        """Perform the effects that the core asks for, until there are no more."""
        cdef Core core = self._core
        self.begin_io()
        while core.pending or self.closing:
            if self.closing:
                core.close()
                self._wires.end_all()
                self.closing = False
            for effect in core.effects():
                kind = type(effect)
                if kind is Send:
                    self._wires.write(effect.link)
                elif kind is Wake:
                    (<Waiter?>effect.owner).wake()
                    if effect.owner is self.watcher:
                        self._wires.changed = True
                elif kind is Open:
                    self._wires.open(effect.link, self._locked)
                elif kind is Close:
                    self._wires.end(effect.link)
        if self.watcher is not None:
            self._wires.ring_if_changed()
        elif self.retired:
            self._wires.close_retired(self.link_read())
        self.torn = False
        return 0
