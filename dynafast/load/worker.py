"""One process of the load generator. `dynafast.load.generator` starts it, with a socket as its stdin.

It receives its plan, connects, and sends the number of its connections. Then it receives the time at which to start,
and sends a `Report` for each tick. Meanwhile it may receive new `Routes`, or `STOP`. It ends when its parent does.
"""

import os
import time
from collections.abc import Callable
from contextlib import suppress
from itertools import accumulate
from multiprocessing.connection import Connection
from pathlib import Path
from pkgutil import resolve_name
from select import select
from typing import Any

from dynafast._ext.load.driver import LoadDriver, clock_ns
from dynafast._ext.load.keys import Keys
from dynafast.load.plan import COUNTERS, STOP, Plan, Report, Totals

SLICE_NS = 100_000_000  # how long the compiled loop runs before the parent's messages are read
CONNECT_NS = 3_000_000_000


def _ns(seconds: float) -> int:
    return round(seconds * 1e9)


def _begin_tls(ca: Path) -> Callable[[], object]:
    from dynafast.security.certificates import client_tls  # here: it is slow to import

    return client_tls(ca)


class Worker:
    """Runs the share of worker *number* in a plan."""

    def __init__(self, parent: Connection, plan: Plan, number: int) -> None:
        self._parent, self._plan, self._number = parent, plan, number
        self._is_over = False
        workload = plan.workload
        self._keys = Keys(
            "sequence" if plan.in_sequence else workload.keys,
            workload.records,
            size_min=workload.size_min,
            size_max=workload.size_max,
            theta=workload.theta,
            seed=plan.seed * 1000 + number,
            stride=plan.processes,
            offset=number,
            prefix=os.fsencode(workload.prefix),
            items=workload.items,
            counters=workload.counters,
        )
        self._driver = self._new_driver()
        if plan.routes is not None:
            self._driver.route(*plan.routes)
        if plan.requests is not None:
            self._driver.limit(plan.share(plan.requests, number))

    def _new_driver(self) -> Any:
        """Return the compiled driver, or for counters one in Python that has the same methods."""
        plan, number, target, workload = self._plan, self._number, self._plan.target, self._plan.workload
        if workload.lanes:
            return resolve_name(target.codec)(plan, number, self._keys)
        return LoadDriver(
            resolve_name(target.codec),
            target.nodes,
            greeting=target.greeting,
            get_tail=target.get_tail,
            put_tail=target.put_tail,
            replace_tail=target.replace_tail,
            need=target.need,
            owners=target.owners,
            begin_tls=None if target.ca is None else _begin_tls(target.ca),
            routed=plan.routes is not None,
            connections=plan.connections_of(number),
            slots=plan.slots_of(number),
            number=((os.getppid() & 0x7FF) << 20) + (number << 14),
            keys=self._keys,
            mix=workload.mix,
            range_max=workload.range_max,
            timeout_ns=_ns(plan.timeout),
        )

    def run(self) -> None:
        """Connect, wait for the start, warm up, and measure."""
        plan, driver = self._plan, self._driver
        driver.connect(clock_ns() + CONNECT_NS)
        self._parent.send(driver.connected)
        start_ns = self._parent.recv()
        begin_ns = start_ns + _ns(plan.warmup)
        driver.count_from(begin_ns)
        if plan.paces:
            lengths, rates = zip(*plan.paces, strict=True)
            ends = (begin_ns + _ns(end_s) for end_s in accumulate(lengths))
            paces = tuple((end_ns, rate / plan.processes) for end_ns, rate in zip(ends, rates, strict=True))
            driver.schedule(paces, start_ns + _ns(self._number / rates[0]))
        time.sleep(max(0, start_ns - clock_ns()) / 1e9)
        self._run_until(begin_ns)
        self._measure(begin_ns)

    def _measure(self, begin_ns: int) -> None:
        driver, cpu_before_s, lost_before = self._driver, time.process_time(), self._driver.lost_connections
        end_ns, tick_ns = begin_ns + _ns(self._plan.seconds), _ns(self._plan.tick)
        for at_ns in range(begin_ns + tick_ns, end_ns, tick_ns):
            self._run_until(at_ns)
            if self._is_over:
                break
            self._parent.send(Report((clock_ns() - begin_ns) / 1e9, driver.take()))
        self._run_until(end_ns)
        ran_s, in_time, cpu_s = max(0, clock_ns() - begin_ns) / 1e9, driver.done, time.process_time() - cpu_before_s
        driver.drain(clock_ns() + _ns(self._plan.timeout + 1 if self._plan.drain is None else self._plan.drain))
        counters = {name: getattr(driver, name) for name in COUNTERS}
        counters["lost_connections"] -= lost_before
        lag, extent = driver.take_lag(), self._keys.extent
        totals = Totals(counters, driver.errors, driver.version_counts, in_time, cpu_s, lag, extent, driver.silences_ns)
        self._parent.send(Report(ran_s, driver.take(), totals))

    def _run_until(self, end_ns: int) -> None:
        while not self._is_over and clock_ns() < end_ns:
            self._is_over = self._driver.run(min(end_ns, clock_ns() + SLICE_NS))
            if select([self._parent], [], [], 0)[0]:
                message = self._parent.recv()
                if message == STOP:
                    self._is_over = True
                else:
                    self._driver.route(*message)


if __name__ == "__main__":
    with suppress(EOFError, ConnectionError), Connection(0) as connection:  # these say that the parent has ended
        Worker(connection, *connection.recv()).run()
