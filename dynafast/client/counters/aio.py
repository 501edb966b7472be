"""The methods of counters. `blocking` is generated from this module."""

from datetime import timedelta

from dynafast.client.calls import Call
from dynafast.client.calls.bulk import WRITE_SIZE
from dynafast.client.counters import calls
from dynafast.client.counters.adding import Added
from dynafast.client.counters.arguments import checked_amount
from dynafast.client.counters.layout import Series
from dynafast.client.counters.requests import CounterSteps, View
from dynafast.client.paging import AsyncRuns
from dynafast.errors import BadRequestError

# The annotations of an inner function are evaluated in each call, and these take microseconds.
_Reading = CounterSteps[View]
_Writing = CounterSteps[object]
_AddingAndReading = CounterSteps[tuple[Added, View]]


class AsyncCounter:
    """A counter that takes writes in a split, from `Client.counter`. It holds no data and no connection.

    An increment that was acknowledged counts once, a refused one never, and one that raised `WriteUncertainError` at
    most once. A client's first call raises `RefusedError` with the code ``wrong-type`` if the key has other items.
    """

    def __init__(self, series: Series, run: AsyncRuns) -> None:
        self._series, self._run = series, run

    async def add(
        self,
        amount: int = 1,
        *,
        w: int | None = None,
        pw: int | None = None,
        dw: int | None = None,
        timeout: float | timedelta | None = None,
        sloppy: bool | None = None,
        degrade: bool | None = None,
    ) -> None:
        """Add an integer of 64 bits, which may be negative.

        This is one put, and has the options, the availability and the durability of `Client.put`. Concurrent calls of
        one client share a put.
        """
        amount = checked_amount("amount", amount)

        def begin(call: Call) -> _Writing:
            call._limit(timeout)
            return calls.add(call, self._series, amount, call._write_options(w, pw, dw, sloppy, degrade=degrade))

        await self._run(begin, size=WRITE_SIZE)

    async def add_and_get(
        self,
        amount: int = 1,
        *,
        r: int | None = None,
        pr: int | None = None,
        w: int | None = None,
        pw: int | None = None,
        dw: int | None = None,
        timeout: float | timedelta | None = None,
        sloppy: bool | None = None,
        degrade: bool | None = None,
    ) -> int:
        """Add an integer, and return the count of the window that it went to, this increment included.

        This is an `add` and then a read, so concurrent calls of two clients may see each other and get the same count.
        If the read fails, this raises `WriteUncertainError`.
        """
        amount = checked_amount("amount", amount)

        def begin(call: Call) -> _AddingAndReading:
            call._limit(timeout)
            reads, writes = call._change_options(r=r, pr=pr, w=w, pw=pw, dw=dw, sloppy=sloppy, degrade=degrade)
            return calls.add_and_read(call, self._series, amount, reads, writes)

        _, view = await self._run(begin, size=WRITE_SIZE)
        return view.value()

    async def value(
        self,
        *,
        previous: bool = False,
        r: int | None = None,
        pr: int | None = None,
        timeout: float | timedelta | None = None,
        sloppy: bool | None = None,
        degrade: bool | None = None,
    ) -> int:
        """Return the count; 0 for a new counter. With *previous*, return that of the window before the present one.

        This is a range read, and has the options of `Client.get`. In a split it needs one of the key's replicas,
        and misses the increments of the other side.
        """
        if previous and not self._series.length_ms:
            raise BadRequestError("only a counter with a window has a previous value: pass window to counter()")

        def begin(call: Call) -> _Reading:
            call._limit(timeout)
            return calls.read(call, self._series, call._read_options(r, pr, sloppy, degrade), previous=previous)

        return (await self._run(begin)).value()

    async def reset(self, to: int = 0, *, timeout: float | timedelta | None = None) -> None:
        """Set the count, or that of the present window. Increments that this call has not seen still count.

        It needs the cluster's R and W of the key's own replicas, whatever the client's defaults are. Of concurrent
        resets, one wins.
        """
        to = checked_amount("to", to)

        def begin(call: Call) -> _Writing:
            call._limit(timeout)
            return calls.reset(call, self._series, to)

        await self._run(begin, size=WRITE_SIZE)
