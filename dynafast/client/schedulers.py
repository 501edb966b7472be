"""How the blocking client waits: as a thread, or as a greenlet in a process that gevent or eventlet has patched.

May not: import either library unless the program has.
"""

import _thread
import select
import sys
import time
from collections.abc import Callable
from importlib import import_module
from typing import Any, NamedTuple

Masks = dict[int, int]  # file descriptor -> the events of `select.poll` to wait for
Events = list[tuple[int, int]]


class Scheduler(NamedTuple):
    """The primitives of one kind of concurrency.

    Attributes:
        green: whether calls run in greenlets, which must not block their thread.
        current: returns what identifies the running thread or greenlet.
        gate: returns a semaphore whose next `acquire` blocks.
        poll: waits for file descriptors, for some seconds at most.
        sleep: waits for some seconds.
        spawn: calls a function in the background.
    """

    green: bool
    current: Callable[[], object]
    gate: Callable[[], Any]
    poll: Callable[[Masks, float], Events]
    sleep: Callable[[float], object]
    spawn: Callable[[Callable[[], None]], object]


def current_scheduler() -> Scheduler:
    """Return the scheduler of this process. Partial patching, such as ``patch_all(thread=False)``, counts as green."""
    gevent, eventlet = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    if gevent and (gevent.is_module_patched("socket") or gevent.is_module_patched("threading")):
        return _gevent()
    if eventlet and (eventlet.is_monkey_patched("socket") or eventlet.is_monkey_patched("thread")):
        return _eventlet()
    return Scheduler(
        green=False,
        current=_thread.get_ident,
        gate=_taken_lock,
        poll=lambda masks, timeout_s: _poll(select.poll(), masks, timeout_s),
        sleep=time.sleep,
        spawn=lambda function: _thread.start_new_thread(function, ()),
    )


def _taken_lock() -> _thread.LockType:
    lock = _thread.allocate_lock()
    lock.acquire()
    return lock


def _poll(poller: Any, masks: Masks, timeout_s: float) -> Events:
    for number, mask in masks.items():
        poller.register(number, mask)
    return list(poller.poll(timeout_s * 1000))


def _gevent() -> Scheduler:
    gevent, lock, green_select = map(import_module, ("gevent", "gevent.lock", "gevent.select"))
    return Scheduler(
        green=True,
        current=gevent.getcurrent,
        gate=lambda: lock.Semaphore(0),
        poll=lambda masks, timeout_s: _poll(green_select.poll(), masks, timeout_s),
        sleep=gevent.sleep,
        spawn=gevent.spawn,
    )


def _eventlet() -> Scheduler:
    eventlet, green_select = map(import_module, ("eventlet", "eventlet.green.select"))
    native = eventlet.patcher.original("select")

    def poll(masks: Masks, timeout_s: float) -> Events:
        """Wait with eventlet's `select`, which reports only one event, and then collect all of them."""
        readable = [number for number, mask in masks.items() if mask & native.POLLIN]
        writable = [number for number, mask in masks.items() if mask & native.POLLOUT]
        if timeout_s:
            green_select.select(readable, writable, [], timeout_s)
        return _poll(native.poll(), masks, 0.0)

    return Scheduler(
        green=True,
        current=eventlet.getcurrent,
        gate=lambda: eventlet.Semaphore(0),
        poll=poll,
        sleep=eventlet.sleep,
        spawn=eventlet.spawn_n,
    )
