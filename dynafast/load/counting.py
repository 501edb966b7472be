"""The driver of a load on counters. It has the methods of the compiled `LoadDriver`, which `worker` calls.

The client does half of a counter's work, since it keeps the lanes and lets increments share puts. So this driver runs
the asynchronous client, and is as fast as a Python program is.
"""

import asyncio
from collections import Counter
from contextlib import suppress
from random import Random

from dynafast._ext.load.counts import Counts
from dynafast._ext.load.driver import KIND_NAMES, clock_ns
from dynafast._ext.load.keys import Keys
from dynafast.client.aio import AsyncClient
from dynafast.client.secure import SCHEME
from dynafast.errors import DynafastError, RequestError
from dynafast.load.plan import Plan
from dynafast.load.result import FAILED
from dynafast.protocol.address import Address


class CounterDriver:
    """Runs the share of worker *number* in a plan. The attributes are those of a `Result`."""

    wrong = retries = lost_connections = 0  # the client hides retries, and a read in a partition may show any count

    def __init__(self, plan: Plan, number: int, keys: Keys) -> None:
        self._plan, self._number, self._keys = plan, number, keys
        self._random = Random(plan.seed * 1000 + number)  # noqa: S311 - it chooses requests
        scheme = SCHEME if plan.target.ca else ""
        addresses = [f"{scheme}{Address(*node)}" for node in plan.target.nodes]
        self._client = AsyncClient(addresses, timeout=plan.timeout, ca=plan.target.ca, **plan.target.client_options)
        self._loop = asyncio.new_event_loop()
        self._ended = asyncio.Event()  # a request has
        self._in_flight: dict[asyncio.Task[None], int] = {}  # with the time at which each was due
        self._counts, self._lag = {name: Counts() for name in KIND_NAMES}, Counts()
        self._paces: list[tuple[int, float]] = []
        self._due_ns: float | None = None  # of the next request; None: the loop is closed
        self._begin_ns = self._full_ns = 0  # when counting begins, and when no slot was last free
        self._remaining = -1
        self.connected = self.done = self.failed = self.unsent = self.queued = 0
        self.errors: Counter[str] = Counter()
        self.version_counts: dict[int, int] = {}
        self.silences_ns: dict[int, int] = {}

    def route(self, table: bytes, replicas: int) -> None:
        """Do nothing, since the client reads the ring itself."""

    def limit(self, requests: int) -> None:
        """Send only so many more requests."""
        self._remaining = requests

    def count_from(self, begin_ns: int) -> None:
        """Count no request that is due before *begin_ns*."""
        self._begin_ns = begin_ns

    def schedule(self, paces: tuple[tuple[int, float], ...], start_ns: int) -> None:
        """Make the load open: from *start_ns* on, requests are due at each (until_ns, rate per second) of *paces*."""
        self._paces, self._due_ns = list(paces), start_ns

    def connect(self, _until_ns: int) -> None:
        """Open the client. It has one connection to each node that it needs, whatever the plan says."""
        self._loop.run_until_complete(self._client.__aenter__())
        with suppress(DynafastError):
            self._loop.run_until_complete(self._client.ring())
            self.connected = self._plan.connections_of(self._number)

    def run(self, until_ns: int) -> bool:
        """Send and receive until *until_ns*, or until all requests up to the limit have ended: then return True."""
        self._loop.run_until_complete(self._run(until_ns))
        return self._remaining == 0 and not self._in_flight

    def drain(self, until_ns: int) -> None:
        """End the load. What is due but finds no slot counts as unsent, and what has not ended in time as failed."""
        end_ns = clock_ns()
        self._loop.run_until_complete(self._run(0))
        while self._remaining and self._due_ns is not None and self._due_ns <= end_ns:
            due_ns = self._take_due()
            if due_ns >= self._begin_ns:
                self.unsent += 1
                self._counts[FAILED].add(end_ns - due_ns)
        self._remaining = 0
        self.run(until_ns)
        for due_ns in self._in_flight.values():
            self._count(FAILED, due_ns, "timeout")

    def take(self) -> dict[str, bytes]:
        """Return the latencies of each kind of request since the last call."""
        return {name: counts.take() for name, counts in self._counts.items()}

    def take_lag(self) -> bytes:
        """Return how late requests were sent although a slot was free."""
        return self._lag.take()

    async def _run(self, until_ns: int) -> None:
        while True:
            wake_ns = min(until_ns, self._send_due() or until_ns)
            if clock_ns() >= until_ns or not (self._remaining or self._in_flight):
                return
            self._ended.clear()
            alarm = self._loop.call_later((wake_ns - clock_ns()) / 1e9, self._ended.set)
            await self._ended.wait()
            alarm.cancel()

    def _send_due(self) -> int | None:
        """Begin the requests that are due. Return when the next one is; None if that depends on a response."""
        while self._remaining:
            now_ns = clock_ns()
            if self._due_ns is not None and self._due_ns > now_ns:
                return int(min(self._due_ns, 2**62))
            if len(self._in_flight) >= self._plan.slots_of(self._number):
                self._full_ns = now_ns
                break
            due_ns = now_ns if self._due_ns is None else self._take_due()
            if self._due_ns is not None and due_ns >= self._begin_ns:
                if due_ns <= self._full_ns:
                    self.queued += 1
                else:
                    self._lag.add(now_ns - due_ns)
            self._remaining -= self._remaining > 0
            self._in_flight[self._loop.create_task(self._request(due_ns))] = due_ns
        return None

    def _take_due(self) -> int:
        """Return when the next request of an open load is due, and schedule the one after it."""
        due_ns = self._due_ns or 0
        self._due_ns = due_ns + 1e9 / self._paces[0][1]
        while self._paces and self._due_ns >= self._paces[0][0]:
            del self._paces[0]
        if not self._paces:
            self._due_ns = float("inf")
        return int(due_ns)

    async def _request(self, due_ns: int) -> None:
        [kind] = self._random.choices(KIND_NAMES[:-1], self._plan.workload.mix)
        key = self._keys.key(self._keys.draw(1)[0])
        counter = self._client.counter(key, window=self._plan.target.window_s)
        try:
            if kind == "delete":
                await self._client.sorted_map(key).delete_range()
            else:
                await (counter.value() if kind == "read" else counter.add())
        except DynafastError as error:
            self._count(FAILED, due_ns, error.code if isinstance(error, RequestError) else "not reached")
        else:
            self._count(kind, due_ns)
        del self._in_flight[asyncio.current_task()]  # type: ignore[arg-type]
        self._ended.set()

    def _count(self, kind: str, due_ns: int, error: str | None = None) -> None:
        if due_ns >= self._begin_ns:
            self._counts[kind].add(clock_ns() - due_ns)
            if error is None:
                self.done += 1
            else:
                self.failed += 1
                self.errors[error] += 1
