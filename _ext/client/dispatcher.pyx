"""Runs the calls of an asynchronous client, without a task or a timer for each.

A call advances inside the callback that has read its response. Whatever else is to do waits for the client's *turn*,
which comes once per turn of the event loop: it begins the new calls, and then sends once on each connection. One alarm
serves the timeouts of all calls. Cancelling a call touches no socket, so it cannot leave half a frame on a connection.

May not: touch a socket or a clock other than the core's. The event loop is a `dynafast.client.loops.Loop`.
"""

cimport cython

from dynafast._ext.client.core import Close, Open, Wake, Send
from dynafast._ext.client.exchange import advance
from dynafast._ext.client.limiter import Limiter

from libc.stdint cimport uint64_t

from dynafast._ext.client.core cimport Core
from dynafast._ext.client.exchange cimport Wait
from dynafast._ext.client.limiter cimport Slot
from dynafast._ext.client.process cimport current_process

__all__ = ["Dispatcher", "Running"]

cdef double _NEVER = float("inf")


@cython.final
cdef class Running(Slot):
    """One call. It reports to the function *done*, or else to the task that waits for *future*."""

    cdef Dispatcher dispatcher      # None once the call has ended
    cdef object begin
    cdef object done
    cdef object future
    cdef object error               # what the task must raise
    cdef object steps               # None: the call has not begun
    cdef Wait wait                  # None: the call can go on

    cpdef cancel(self):
        """Give up the call, unless it has ended. Nobody is told. A cancelled write may have taken effect."""
        if self.dispatcher is not None:
            self.dispatcher.end(self, False)


cdef class Dispatcher:
    """The calls and the connections of one client.

    A subclass sets `_loop` before the first call, and has the methods ``_connect(link)``, which returns a socket,
    ``_log_changes(before, after)`` and ``_log_callback_error()``.

    Args:
        core: what all calls of the client share.
        resolver: makes one value of several.
        call_type: `dynafast.client.calls.Call`.
        run_type: `dynafast.client.calls.Run`.
    """

    cdef readonly Core _core
    cdef public object _loop
    cdef object resolver
    cdef object call_type
    cdef type run_type
    cdef object limiter
    cdef dict sockets               # by link
    cdef uint64_t process           # that has opened them
    cdef dict logged                # `Core.down`, as it was last logged
    cdef dict begun                 # the calls that have steps, as an ordered set; the limiter bounds their number
    cdef list ready                 # calls to advance in the next turn
    cdef dict unsent                # links to flush in the next turn, as an ordered set
    cdef bint is_turn_due
    cdef bint has_rung
    cdef double alarm_at

    @classmethod
    def __class_getitem__(cls, _call):
        """Return the class: the type of its calls is for type checkers alone."""
        return cls

    def __init__(self, Core core not None, resolver, call_type, type run_type not None):
        self._core = core
        self.resolver = resolver
        self.call_type = call_type
        self.run_type = run_type
        self.limiter = Limiter(core.timeout_s)
        self.sockets = {}
        self.process = current_process()
        self.logged = core.down
        self.begun = {}
        self.ready = []
        self.unsent = {}
        self.alarm_at = _NEVER

    # ---- for callers

    cpdef Running start(self, begin, done, Py_ssize_t size=0):
        """Start a call that no task waits for. *size*: bytes of its value.

        Unless the call is cancelled, the event loop later calls ``done(result, None)`` or ``done(None, error)``, once.
        That function may start and cancel calls. What it raises is logged.

        The call begins in the next turn, or when the limiter admits it, and its time runs from then on. So it does not
        count how long the program takes to start 100,000 more calls.
        """
        cdef Running running
        if self._loop is None:
            raise RuntimeError("use an AsyncClient inside `async with`")
        if not self._loop.is_current():
            raise RuntimeError(
                "this AsyncClient was entered in another event loop or process: make a new one for each event loop"
            )
        running = Running.__new__(Running, size)
        running.dispatcher = self
        running.begin = begin
        running.done = done
        self.limiter.enter(running, self._core.now())
        if not running.waiting:
            self.ready.append(running)
            self.want_turn()
        return running

    async def run(self, begin, *, Py_ssize_t size=0):
        """Run one call as `start` does, and return its result."""
        cdef Running running = self.start(begin, None, size)
        try:
            while True:
                running.future = self._loop.create_future()
                reached = await running.future
                if running.error is not None:
                    raise running.error
                if type(reached) is not self.run_type:
                    return reached
                reached.call()          # a user's function belongs in the user's task, with its context variables
                self.ready.append(running)
                self.want_turn()
        finally:
            running.error = None        # its traceback leads back to the call
            running.cancel()

    def _close(self):
        """Close all connections, and let all calls fail."""
        self._core.close()
        self._changed()
        self._ring()

    def _reopen(self):
        """Undo `_close`. The old event loop may have ended before its last turn, which lets the last calls fail."""
        while self.has_rung or self.ready:
            self.is_turn_due = True     # this is the turn, so none is asked of the old event loop
            self.advance_due()
        self.is_turn_due = False
        self._core.reopen()
        self.logged = self._core.down

    # ---- for the event loop

    def _turn(self):
        """Advance the calls that are ready or overdue, and then send."""
        cdef dict unsent
        try:
            self.advance_due()
        finally:
            self.is_turn_due = False
        if self.unsent:
            unsent = self.unsent
            self.unsent = {}
            for link in unsent:
                if link in self.sockets:
                    self.sockets[link].flush()
        if self.ready:
            self.want_turn()

    def _ring(self):
        """Leave the timeouts to the turn, so that responses that came during a stall of the loop are read first."""
        self.has_rung = True
        self.want_turn()

    def _changed(self):
        """Act on what a connection has told the core."""
        self.perform()
        if self.unsent:
            self.want_turn()

    # ---- inside

    cdef int advance_due(self) except -1:
        """Advance the calls that are ready, and all others too if the alarm has rung."""
        cdef list ready
        if self.process != current_process():   # a forked child runs the event loop of its parent
            self.process = current_process()
            self._core.disconnect("the process was forked")
            self.perform()
        ready, self.ready = self.ready, []
        if self.has_rung:
            self.has_rung = False
            self.alarm_at = _NEVER
            ready.extend(self.begun)
        for running in ready:
            self.resume(<Running>running)
        return self.perform()

    cdef int want_turn(self) except -1:
        if not self.is_turn_due:
            self.is_turn_due = True
            self._loop.soon()
        return 0

    cdef int perform(self) except -1:
        """Perform the effects that the core asks for, until there are no more. Writes wait for the turn."""
        cdef Core core = self._core
        while core.pending:
            for effect in core.effects():
                if type(effect) is Wake:
                    owner = effect.owner
                    if type(owner) is Running:
                        self.resume(<Running>owner)
                elif type(effect) is Send:
                    self.unsent[effect.link] = None
                elif type(effect) is Open and core.closed:
                    core.lost(effect.link, "the client is closed")
                elif type(effect) is Open:
                    self.sockets[effect.link] = self._connect(effect.link)
                elif type(effect) is Close and effect.link in self.sockets:
                    self.sockets.pop(effect.link).close()
        if self.logged is not core.down:
            before, self.logged = self.logged, core.down
            self._log_changes(before, self.logged)
        return 0

    cdef int resume(self, Running running) except -1:
        """Advance a call as far as it can go, and report its outcome if it has one."""
        if running.dispatcher is None or (running.future is not None and running.future.done()):
            return 0                    # it has ended, or its task is about to run: to cancel it, or to call a function
        error = None
        try:
            reached = self.proceed(running)
        except BaseException as raised:     # it belongs to the call, not to whoever advances it
            reached, error = None, raised
        if running.dispatcher is None or (error is None and running.wait is not None):
            return 0
        if running.future is not None:
            running.error = error
            running.future.set_result(reached)      # before `end` asks for the turn, which should follow the task
            if type(reached) is self.run_type:
                return 0
        self.end(running, error is None)
        if running.done is not None:
            try:
                running.done(reached, error)
            except Exception:
                self._log_callback_error()
        return 0

    cdef object proceed(self, Running running):
        """Return the result of a call, or a `Run` for its task. Or leave it waiting, with the alarm set."""
        cdef Core core = self._core
        cdef Wait wait
        cdef double left_s
        if running.steps is None:
            if running.failure is not None:
                raise running.failure
            running.steps = running.begin(self.call_type(core, running, self.resolver))
            self.begun[running] = None
        while running.dispatcher is not None:
            wait = running.wait
            if wait is not None and not core.closed and not wait.is_settled():
                left_s = wait.until - core.now()
                if left_s > 0:
                    if wait.until < self.alarm_at:
                        self.alarm_at = wait.until
                        self._loop.set_alarm(left_s)
                    break
            reached = advance(running.steps)
            if isinstance(reached, Wait):
                running.wait = reached
                continue
            running.wait = None
            if type(reached) is not self.run_type or running.future is not None:
                return reached
            reached.call()
        return None

    cdef int end(self, Running running, bint succeeded) except -1:
        """Forget a call, and give its place to those in the limiter's queue."""
        steps = running.steps
        running.dispatcher = running.steps = running.wait = None
        if steps is not None:
            del self.begun[running]
            if not succeeded:
                steps.close()
        self.ready.extend(self.limiter.leave(running, self._core.now(), succeeded))
        return self.want_turn()
