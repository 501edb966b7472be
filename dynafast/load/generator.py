"""Runs a load: starts the worker processes, lets them begin together, and adds up their reports."""

import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from importlib import import_module
from multiprocessing.connection import Connection, Pipe
from typing import Any

from dynafast.load.errors import LoadError
from dynafast.load.histogram import Histogram
from dynafast.load.plan import STOP, Plan, Report, Routes
from dynafast.load.result import FAILED, Result, Tick, successes

START_S = 30.0  # time for the workers to start and connect
LEAD_S = 0.05  # time from telling the workers when to start until they start
POLL_S = 0.1


@contextmanager
def generating(plan: Plan) -> Iterator[Generator]:
    """Start a load, which ends with the ``with`` statement at the latest.

    Raises:
        LoadError: the workers did not start, or could not connect.
    """
    import_module(plan.target.codec.partition(":")[0])  # if it is not compiled, fail here and not in each worker
    with ExitStack() as stack:
        yield Generator(plan, [stack.enter_context(_worker()) for _ in range(plan.processes)])


@contextmanager
def _worker() -> Iterator[Connection]:
    """Run a worker that imports from where this process does. Its own process group keeps Ctrl-C from it."""
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))}
    ours, theirs = Pipe()
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-P", "-m", "dynafast.load.worker"],
            stdin=theirs.fileno(),
            env=environment,
            process_group=0,
        )
    with ours, process:
        try:
            yield ours
        finally:
            process.kill()


def _send(worker: Connection, message: object) -> None:
    with suppress(ConnectionError):  # it has ended, which `_receive` will notice
        worker.send(message)


def _receive(worker: Connection, deadline: float, poll: Callable[[], None] | None = None) -> Any:
    while True:
        if poll is not None:
            poll()
        is_overdue = time.monotonic() > deadline
        if worker.poll(POLL_S):
            break
        if is_overdue:
            raise LoadError("a process of the load generator does not respond: is this machine overloaded?")
    try:
        return worker.recv()
    except (EOFError, OSError) as error:
        raise LoadError("a process of the load generator has ended unexpectedly") from error


class Generator:
    """A running load.

    Attributes:
        begins_at: the monotonic time at which the warm-up ends.
        unconnected: how many connections were missing at the start. Only a routed load starts without all.
        result: complete once `ticks` has ended.
    """

    def __init__(self, plan: Plan, workers: list[Connection]) -> None:
        self._plan, self._workers, self._routes = plan, workers, plan.routes
        self._is_stopping = False
        self._ticked_s = 0.0  # the time of the last tick
        self.result = Result()
        if plan.paces:
            self.result.offered = sum(seconds / plan.seconds * rate for seconds, rate in plan.paces)
        self.unconnected = self._connect()
        start = time.monotonic() + LEAD_S
        self.begins_at = start + plan.warmup
        self._tell(round(start * 1e9))

    def ticks(self, poll: Callable[[], None] | None = None) -> Iterator[Tick]:
        """Yield the progress until the load has ended. *poll* is called several times a second."""
        done = failed = 0
        while self._workers:
            deadline = max(self.begins_at, time.monotonic()) + self._plan.tick + self._plan.timeout + START_S
            kinds: dict[str, Histogram] = {}
            at_s = 0.0
            for worker in list(self._workers):
                report: Report = _receive(worker, deadline, poll)
                at_s = max(at_s, report.at_s)
                for kind, packed in report.counts.items():
                    kinds.setdefault(kind, Histogram()).merge(Histogram.unpack(packed))
                if report.totals is not None:
                    self.result.add_totals(report.totals, report.at_s)
                    self._workers.remove(worker)
            for kind, histogram in kinds.items():
                self.result.latency.setdefault(kind, Histogram()).merge(histogram)
            self._ticked_s = at_s
            latency = Histogram().merge(*kinds.values())
            done += len(latency) - len(kinds[FAILED])
            failed += len(kinds[FAILED])
            yield Tick(at_s, done, failed - self.result.unsent, latency, kinds)

    def route(self, routes: Routes) -> None:
        """Give the workers the current routes."""
        if routes != self._routes and not self._is_stopping:
            self._routes = routes
            self._tell(routes)

    def stop(self) -> None:
        """End the load early. `ticks` ends when the requests in flight have."""
        if not self._is_stopping:
            self._is_stopping = True
            self._tell(STOP)

    def abandon(self) -> None:
        """Complete the `result` from the ticks so far, instead of waiting for the workers' last reports."""
        result, at_s = self.result, self._ticked_s
        result.seconds, result.done = at_s, len(successes(result.latency))
        result.failed = len(result.all) - result.done - result.unsent
        result.rate = result.done / at_s if at_s else 0.0
        if unexplained := result.failed - sum(result.errors.values()):
            result.errors["cause not collected"] = unexplained

    def _connect(self) -> int:
        plan, deadline = self._plan, time.monotonic() + START_S
        for number, worker in enumerate(self._workers):
            _send(worker, (plan, number))
        found: int = sum(_receive(worker, deadline) for worker in self._workers)
        wanted = sum(map(plan.connections_of, range(plan.processes)))
        if found < (1 if plan.routes else wanted):
            nodes = ", ".join(f"{host}:{port}" for host, port in plan.target.nodes)
            raise LoadError(f"only {found} of {wanted} connections could be made to {nodes}")
        return wanted - found

    def _tell(self, message: object) -> None:
        for worker in self._workers:
            _send(worker, message)
