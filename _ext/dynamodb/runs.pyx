"""Runs an operation (`dynafast.dynamodb.steps`) inside the callbacks that deliver the results of its steps.

A *done* is such a callback. It gets a result and None, or None and an error.

May not: touch a socket, a clock or an event loop. All waiting goes through the `Scheduler` that is passed in.
"""

from collections import deque

from dynafast._ext.client.arguments import as_value, ttl_ms
from dynafast._ext.dynamodb.steps import (
    Address,
    Follow,
    InTurn,
    Pause,
    Read,
    ReadAll,
    ReadRange,
    Start,
    Together,
    Write,
)
from dynafast._ext.keys import item_key
from dynafast.errors import DynafastError, PeerProtocolError, RefusedError
from dynafast.protocol.limits import RANGE_MAX_COUNT
from dynafast.protocol.prefix_limits import Metering

from cpython.object cimport PyObject
from cpython.ref cimport Py_DECREF

cdef extern from "Python.h":
    int PyIter_Send(object, object, PyObject **) except -1      # 0: the generator has returned

cdef enum:
    # The client bounds the bytes of its calls in flight. Each read of a `ReadAll` counts as so many, so at most
    # 1,024 are in flight.
    READ_SIZE = 16 * 1024

cdef Py_ssize_t _RANGE_MAX_COUNT = RANGE_MAX_COUNT
cdef object _CHECKED = Metering.CHECKED
cdef object _EXEMPT = Metering.EXEMPT

__all__ = ["Run", "Turns"]


cdef class Turns:
    """Which items are held, by an `InTurn` or a `Start`, and who waits for them."""

    cdef readonly dict holders          # address -> their number
    cdef readonly dict waiting          # address -> queue of runs

    def __cinit__(self):
        self.holders, self.waiting = {}, {}

    cpdef hold(self, address):
        """Add a holder, whether or not there is one already."""
        self.holders[address] = self.holders.get(address, 0) + 1

    cpdef leave(self, address):
        """Remove a holder. After the last one, the first run that still waits gets its turn."""
        cdef Run run
        if others := self.holders.pop(address) - 1:
            self.holders[address] = others
        elif self.waiting and (queue := self.waiting.get(address)):
            while queue and address not in self.holders:
                run = queue.popleft()
                if run.operation is not None:
                    run.enter()
                    run.waiting = run.scheduler.call_later(0, run.resume, None, None)
            if not queue:
                del self.waiting[address]


cdef class Run:
    """One operation on a `Scheduler`, from `start` until it has ended or is cancelled."""

    cdef object scheduler, done
    cdef Turns turns
    cdef object operation               # None: the run is over
    cdef list outer                     # the operations that wait inside an `InTurn`, each with its address
    cdef object step
    cdef object waiting                 # what `cancel` must cancel
    cdef _Group group                   # it gets the outcome instead of *done*, as that of its run *number*
    cdef Py_ssize_t number

    def __init__(self, scheduler, operation):
        self.scheduler, self.turns, self.operation, self.outer = scheduler, scheduler.turns, operation, []

    def start(self, done):
        """Run until the first step that waits. *done* is called once at the end, perhaps before this returns."""
        self.done = done
        self.resume(None, None)

    cpdef cancel(self):
        """Give up, and tell nobody. That leaves the data as the death of the gateway would."""
        waiting, self.waiting, self.operation, self.step = self.waiting, None, None, None
        if waiting is not None:
            waiting.cancel()
        while self.outer:
            self.turns.leave(self.outer.pop()[1])

    def fail(self, error):
        """Give up, and report *error* as the outcome."""
        if self.operation is not None:
            self.cancel()
            self.report(None, error)

    cpdef resume(self, result, error):
        """Continue with the outcome of the step for which the run has waited."""
        cdef PyObject *reached = NULL
        cdef bint has_ended
        self.waiting = None
        while self.operation is not None:
            try:
                if error is None:
                    has_ended = not PyIter_Send(self.operation, result, &reached)
                    result = <object>reached
                    Py_DECREF(result)   # it was handed over, and `result` has a reference of its own
                else:
                    has_ended, result = False, self.operation.throw(error)
                error = None
            except StopIteration as stop:
                has_ended, result, error = True, stop.value, None
            except Exception as raised:
                has_ended, result, error = True, None, raised
            if not has_ended:
                self.step = result
                try:
                    result = self.begin(result)
                except Exception as raised:     # the operation handles it, or raises it again
                    result, error = None, raised
                if result is self:
                    return
            elif self.outer:
                self.operation, address = self.outer.pop()
                self.turns.leave(address)
            else:
                self.operation = self.step = None
                self.report(result, error)

    cdef report(self, result, error):
        done, group, self.done, self.group = self.done, self.group, None, None      # they refer to this run
        if group is None:
            done(result, error)
        else:
            (<_Group>group).note(self.number, result, error)

    cdef enter(self):
        """Begin the operation of an `InTurn`."""
        address = self.step.address
        self.turns.hold(address)
        self.outer.append((self.operation, address))
        self.operation = self.step.operation

    cdef begin(self, step):
        """Begin a step. Return its result, or the run itself if it must wait."""
        cdef _Group group
        kind = type(step)
        if kind is Read or kind is ReadRange:
            self.waiting = self.scheduler.start_call(self._read, self._responded)
        elif kind is Write:
            self.waiting = self.scheduler.start_call(self._write, self._responded, len(step.value or b"") or 1)
        elif kind is InTurn:
            if step.address not in self.turns.holders:
                return self.enter()
            self.turns.waiting.setdefault(step.address, deque()).append(self)
        elif kind is ReadAll:
            self.waiting = self.scheduler.start_call(self._read_all, self._responded, READ_SIZE * len(step.reads))
        elif kind is Together:
            group = _Group(self.scheduler, step.operations)
            if group.left:
                group.parent, self.waiting = self, group
            elif group.error is not None:
                raise group.error
            else:
                return group.results
        elif kind is Pause:
            self.waiting = self.scheduler.call_later(step.seconds, self.resume, None, None)
        elif kind is Follow:
            self.waiting = self.scheduler.start_following(step, self._followed)
        elif kind is Start:
            return self.scheduler.start_in_background(step)
        else:
            raise TypeError(f"{step!r} is no step")
        return self

    # ---- what the client calls

    def _read(self, call):
        return _reading(call, self.step)

    def _read_all(self, call):
        return call._together(_reading, [(call, read) for read in self.step.reads])

    def _write(self, call):
        step = self.step
        cdef dict options = {} if step.version is None else {"version": step.version}
        if step.value is None:
            return call._changing(item_key(*step.address), "delete", None, options)
        if step.ttl is not None:
            options["ttl"] = ttl_ms(step.ttl)
            call.has_derived_ttl = step.version is not None
        write_id = None if step.metering is _CHECKED else step.metering.write_id(call._core.random.randbytes)
        return call._changing(item_key(*step.address), "set", as_value(step.value), options, write_id)

    def _responded(self, response, error):
        result = None
        if error is None:
            try:
                result = _result(self.step, response)
            except DynafastError as raised:
                error = raised
        elif type(self.step) is Write and isinstance(error, RefusedError) and error.code == "conflict":
            error = None
        self.resume(result, error)

    def _followed(self, page, error):
        if error is not None:
            return self.resume(None, error)
        changes = [
            (Address(change.key, change.item), change.versions[0].value if change.versions else None)
            for change in page.changes
            if change.atomic and change.item is not None
        ]
        self.resume((changes, page.cursor), None)


cpdef _reading(call, step):
    """Begin the request of a `Read` or a `ReadRange`."""
    if type(step) is Read:
        key = item_key(*step.address)
        if step.for_update:
            return call.reading_for_update(key)
        return call._changing(key, "get", None, {} if step.is_counted else {"repeat": True})
    # A Scan of a small table is mostly these requests, and each option costs both sides time.
    cdef dict options = {"atomic": True}
    if step.start:
        options["start"] = step.start
    if step.stop is not None:
        options["stop"] = step.stop
    if step.limit < _RANGE_MAX_COUNT:
        options["limit"] = step.limit
    if step.reverse:
        options["reverse"] = True
    if step.cursor is not None:
        options["cursor"] = step.cursor
    if step.ahead:
        options["ahead"] = list(step.ahead)
    # These options are null, because nodes of release 0.6.0 refuse an unknown one with any other value.
    if step.metering is not _CHECKED:
        options["exempt" if step.metering is _EXEMPT else "granted"] = None
    return call.reading_range(step.key, options)


cdef _result(step, response):
    """Return the result of a step from what the client has delivered. Raises `DynafastError`."""
    kind = type(step)
    if kind is ReadAll:
        return [_result(read, one) for read, one in zip(step.reads, response)]
    if isinstance(response, DynafastError):
        raise response
    found = response.result
    if kind is ReadRange:
        try:
            if len(found) > 4:
                step.empty = {step.ahead[index] for index in found[4]}
            return [(name, value, version) for name, value, version, _ in found[0]], found[1]
        except (LookupError, TypeError, ValueError):
            raise PeerProtocolError("a response to RANGE must be [rows, cursor, time, replicas]") from None
    if type(found) is not list or len(found) != 4 or type(found[1]) is not int:
        raise PeerProtocolError("a response to CHANGE must be [result, version, end, time]")
    if kind is Read:
        return found[0], 0 if found[0] is None else found[1]
    return 0 if step.value is None else found[0]


cdef class _Group:
    """The runs of a `Together`. The last to end resumes the *parent*, unless none is *left* once they have begun."""

    cdef Run parent
    cdef list runs, results
    cdef object error                   # of the first run that has failed, which is number *failed*
    cdef Py_ssize_t failed, left

    def __init__(self, scheduler, list operations):
        cdef Run run
        cdef Py_ssize_t number
        self.runs = [Run(scheduler, operation) for operation in operations]
        self.results = [None] * len(operations)
        self.failed = self.left = len(operations)
        for number, run in enumerate(self.runs):
            run.group, run.number = self, number
            run.resume(None, None)

    def cancel(self):
        for run in self.runs:
            run.cancel()

    cdef note(self, Py_ssize_t number, result, error):
        self.results[number] = result
        if error is not None and number < self.failed:
            self.error, self.failed = error, number
        self.left -= 1
        if not self.left and self.parent is not None:
            self.parent.resume(self.results if self.error is None else None, self.error)
