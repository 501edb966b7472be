"""The blocking client and signal handlers: exceptions, calls and `close` at every line of a call.

A trace function stands in for the handler, which lets a test visit each line in turn.
"""

import gc
import itertools
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Any

import pytest

from dynafast import Client, NotReachedError, RequestTimeoutError
from dynafast._ext.client import limiter
from tests.client.fake import GET, Twist, always
from tests.client.server import Server
from tests.client.values import expected, fill

# An exception between the creation of a socket and its assignment leaves it to the garbage collector.
pytestmark = pytest.mark.filterwarnings("ignore::ResourceWarning")


@contextmanager
def collector_paused() -> Iterator[None]:
    """Keeps an interruption out of the garbage collector's callbacks (Hypothesis has one) and of finalizers.

    Python ignores an exception that is raised there, so the client would never see it.
    """
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


class Handler:
    """Calls *action* before line number *at*, counted over all Python code that the client runs."""

    def __init__(self, at: int, action: Callable[[], object]) -> None:
        self._left, self._action = at, action
        self.called = False

    def _trace(self, frame: FrameType, event: str, _: object) -> Any:
        if frame.f_code.co_filename == __file__:
            return None
        self._left -= event == "line"
        if self._left < 0 and not self.called:
            self.called = True
            self._action()
        return self._trace

    def run(self, call: Callable[[], object]) -> None:
        before = sys.gettrace()
        with collector_paused():
            sys.settrace(self._trace)
            try:
                call()
            finally:
                sys.settrace(before)


def raiser(kind: type[BaseException]) -> Callable[..., None]:
    def interrupt(*_: object) -> None:
        raise kind

    return interrupt


@contextmanager
def alarms(handler: Callable[..., object], delay_s: float, *, repeat: bool = True) -> Iterator[None]:
    with collector_paused():
        before = signal.signal(signal.SIGALRM, handler)
        signal.setitimer(signal.ITIMER_REAL, delay_s, delay_s if repeat else 0)
        try:
            yield
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)
            signal.signal(signal.SIGALRM, before)


def update(client: Client) -> None:
    client.update(b"k", lambda _: b"v")


def test_interrupted_call_leaves_the_client_usable() -> None:
    with Server() as server, Client(server.addresses) as client:
        keys = fill(server, 2)
        client.get(keys[0])
        server[0].rule = lambda item: Twist.MUTE if item[0] == GET and item[2] == keys[0] else None
        with pytest.raises(KeyboardInterrupt), alarms(raiser(KeyboardInterrupt), 0.05, repeat=False):
            client.get(keys[0])
        assert client.get(keys[1]).value == expected(keys[1])


@pytest.mark.parametrize(("kind", "connected"), [(KeyboardInterrupt, False), (TimeoutError, True), (ValueError, True)])
@pytest.mark.slow
def test_the_client_works_after_an_exception_at_any_line(
    kind: type[BaseException], connected: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limiter, "CALLS_MAX_COUNT", 1)  # one slot that leaks blocks the next call
    with Server(2) as server:
        (key,) = fill(server, 1)
        for line in itertools.count():
            with Client(server.addresses) as client:
                if connected:
                    update(client)
                handler = Handler(line, raiser(kind))
                with suppress(kind):
                    handler.run(lambda: update(client))
                    if not handler.called:
                        break
                assert client.get(key).value == expected(key)
                client.update(b"k", lambda _: b"w")
        assert line > 50


def test_a_handler_can_make_calls_at_any_line() -> None:
    with Server() as server, Client(server.addresses) as client:
        keys = fill(server, 2)
        seen: list[bytes | None] = []
        for line in itertools.count():
            handler = Handler(line, lambda: seen.append(client.get(keys[1]).value))
            handler.run(lambda: update(client))
            if not handler.called:
                break
        assert seen == [expected(keys[1])] * line != []


def test_a_call_imports_nothing() -> None:
    """A handler's call would find the module half imported."""
    program = """
import sys, dynafast
client, before = dynafast.Client(sys.argv[1]), set(sys.modules)
client.update(b"k", lambda _: b"v")
assert set(sys.modules) == before, set(sys.modules) - before
"""
    with Server() as server:
        subprocess.run([sys.executable, "-c", program, server.addresses[0]], check=True, timeout=60)


def test_a_handler_can_close_the_client_at_any_line() -> None:
    with Server() as server:
        for line in itertools.count():
            with Client(server.addresses) as client:
                client.get(b"k")
                handler = Handler(line, client.close)
                with suppress(NotReachedError):
                    handler.run(lambda: client.get(b"k"))
                if not handler.called:
                    break
                with pytest.raises(NotReachedError, match="closed"):
                    client.get(b"k")
        assert line > 10


def test_a_call_that_interrupts_a_nested_call_raises() -> None:
    with Server() as server, Client(server.addresses, timeout=0.5) as client:
        server[0].rule = always(GET, Twist.MUTE)
        with pytest.raises(NotReachedError, match="another signal handler"), alarms(lambda *_: client.get(b"k"), 0.1):
            client.get(b"k")


def test_interruptions_of_one_thread_fail_no_call_of_another() -> None:
    with Server(2) as server, Client(server.addresses) as client, ThreadPoolExecutor(3) as pool:
        keys = fill(server, 4)
        over = threading.Event()

        def work(key: bytes) -> None:
            while not over.is_set():
                assert client.get(key).value == expected(key)

        calls = [pool.submit(work, key) for key in keys[1:]]
        try:
            for line in range(300):
                with suppress(KeyboardInterrupt):
                    Handler(line % 60, raiser(KeyboardInterrupt)).run(lambda: client.get(keys[0]))
        finally:
            over.set()
        for call in calls:
            call.result()


def test_frequent_signals_do_not_postpone_the_timeout() -> None:
    """As those of a sampling profiler. The handler ends the test if the call does not end."""
    ticks = itertools.count()

    def tick(*_: object) -> None:
        assert next(ticks) < 500

    with Server() as server, Client(server.addresses, timeout=0.5) as client:
        client.get(b"k")
        server[0].rule = always(GET, Twist.MUTE)
        begun = time.monotonic()
        with pytest.raises(RequestTimeoutError), alarms(tick, 0.01):
            client.get(b"k")
        assert time.monotonic() - begun >= 0.5
