"""The loads of ``python -m bench sla``: gets and puts at a fixed rate, each timed from when it was due."""

import random
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

import trio

from bench.dynamodb_load import RESPONSE_S, Connection, Request, definition, request, send_all
from bench.load import Histogram, LoadError
from bench.output import table
from dynafast import AsyncClient
from dynafast.address import parse_address
from dynafast.errors import DynafastError

ITEMS = 500  # in the gateway's table
LIMIT_MS = 300.0
KEYS = 2000
WARMUP_S = 2.0  # not counted: the client connects to the nodes, and reads the ring
PERIOD_S = 5.0  # the table has a row for each period


@dataclass(slots=True)
class Outcome:
    """The results of all requests.

    Attributes:
        latency: of all requests.
        failures: a line for each failed request.
        periods: the latency of the requests that were due in each `PERIOD_S`.
        events: (seconds from the start, change of the cluster).
    """

    latency: Histogram = field(default_factory=Histogram)
    failures: list[str] = field(default_factory=list)
    periods: list[Histogram] = field(default_factory=list)
    events: list[tuple[float, str]] = field(default_factory=list)

    @property
    def kept(self) -> bool:
        """Whether the promise was kept."""
        return not self.failures and len(self.latency) > 0 and self.latency.ms(99.9) < LIMIT_MS

    def add(self, due_s: float, took_s: float) -> None:
        """Count a request that was due at *due_s* seconds and took *took_s*."""
        while len(self.periods) <= due_s / PERIOD_S:
            self.periods.append(Histogram())
        for histogram in (self.latency, self.periods[int(due_s / PERIOD_S)]):
            histogram.add([(round(took_s * 1e9), 1)])

    def __str__(self) -> str:
        rows = []
        for number, one in enumerate(self.periods):
            begin = number * PERIOD_S
            events = ", ".join(what for at, what in self.events if begin <= at < begin + PERIOD_S)
            rows.append([f"{begin:.0f} s", len(one), *(one.ms(p) for p in (50, 99, 99.9)), one.max_ms, events])
        one = self.latency
        rows.append(["all", len(one), *(one.ms(p) for p in (50, 99, 99.9)), one.max_ms, ""])
        head = table(["due from", "requests", "p50 ms", "p99", "p99.9", "max", "meanwhile"], rows)
        failures = "".join(f"\nfailed: {line}" for line in self.failures[:10])
        verdict = "kept" if self.kept else "broken"
        return (
            f"{head}\n\np99.9 {one.ms(99.9):.1f} ms, {len(self.failures)} failed: the promise was {verdict}{failures}"
        )


async def at_rate(
    send: Callable[[int], Awaitable[None]], rate: float, outcome: Outcome, *, seconds: float, warmup_s: float = 0.0
) -> None:
    """Call *send* with the number of each request when it is due. Those of the warm-up do not count."""
    start = trio.current_time() + warmup_s

    async def one(number: int, due_s: float) -> None:
        try:
            await send(number)
        except (DynafastError, LoadError, OSError, trio.TooSlowError) as error:
            if due_s >= 0:
                outcome.failures.append(f"{due_s:.2f} s: {type(error).__name__}: {error}")
        if due_s >= 0:
            outcome.add(due_s, trio.current_time() - start - due_s)

    async with trio.open_nursery() as nursery:
        for number in range(-round(rate * warmup_s), round(rate * seconds)):
            await trio.sleep_until(start + number / rate)
            nursery.start_soon(one, number, number / rate)


async def fill(client: AsyncClient, rng: random.Random) -> None:
    """Write the keys of `get_or_put`."""
    async with trio.open_nursery() as nursery:
        for number in range(KEYS):
            nursery.start_soon(_put, client, _key(number), rng.randbytes(100))
            if number % 50 == 0:
                await trio.sleep(0.02)


async def get_or_put(client: AsyncClient, rng: random.Random, number: int) -> None:
    """Write a random key if *number* is odd, and otherwise read and check one."""
    key = _key(rng.randrange(KEYS))
    if number % 2:
        await _put(client, key, rng.randbytes(100))
    else:
        await _get(client, key)


async def _put(client: AsyncClient, key: bytes, noise: bytes) -> None:
    await client.put(key, key + noise, overwrite=True)


async def _get(client: AsyncClient, key: bytes) -> None:
    found = await client.get(key)
    if not found.value or not found.value.startswith(key):
        raise DynafastError(f"{key!r} was answered with {found.value!r}")


def _key(number: int) -> bytes:
    return b"key-%06d;" % number


class GatewayLoad:
    """Creates and fills a table, and then sends GetItem and PutItem over as many connections as the rate needs."""

    def __init__(self, address: str) -> None:
        self._port = parse_address(address).port
        self._idle: list[Connection] = []
        send_all(self._port, iter([request("CreateTable", definition("carts"), "TableDescription")]))
        send_all(self._port, (_item_request(number, "") for number in range(ITEMS)))

    async def get_or_put(self, rng: random.Random, number: int) -> None:
        """Do as the function of this name does."""
        connection = self._idle.pop() if self._idle else Connection(self._port)
        try:
            socket = connection.send(
                _item_request(rng.randrange(ITEMS), rng.randbytes(50).hex() if number % 2 else None)
            )
            with trio.fail_after(RESPONSE_S):
                await trio.lowlevel.wait_readable(socket)
                while not connection.receive():
                    await trio.lowlevel.wait_readable(socket)
        except BaseException:
            connection.close()
            raise
        self._idle.append(connection)

    def close(self) -> None:
        """Close all connections."""
        for connection in self._idle:
            connection.close()


def _item_request(number: int, value: str | None) -> Request:
    """Return a PutItem of *value*, or a GetItem if there is none."""
    name = _key(number).decode()
    key = {"pk": {"S": name}, "sk": {"N": "0"}}
    if value is None:
        return request("GetItem", {"TableName": "carts", "Key": key}, name)
    return request("PutItem", {"TableName": "carts", "Item": key | {"value": {"S": value}}}, "{}")
