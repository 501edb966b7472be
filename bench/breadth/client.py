"""Operations through the Python clients, each beside what a user of redis-py would write."""

import asyncio
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from functools import cache, partial
from itertools import count
from typing import Any, NamedTuple

import pydantic
import redis
import redis.asyncio

from bench.breadth.measuring import SIZES, Job, Operations, expect, text
from bench.breadth.stores import Store

TIMEOUT_S = 60
THREADS = 32
# The calls that each thread or task makes in one run.
CALLS = 10

# Each TTL differs from the last, so that no store can skip the write.
_TTLS = count(1_000_000)


class Pair(NamedTuple):
    """A call as it is written for our client, and for redis-py."""

    ours: Callable[[Any], Any]
    theirs: Callable[[Any], Any]

    def on(self, store: Store, client: Any) -> Callable[[], Any]:
        return partial(self.ours if store.cluster else self.theirs, client)


def connect(store: Store, stack: ExitStack) -> Any:
    """Return the blocking client that fits a store."""
    if store.cluster:
        return stack.enter_context(store.cluster.client(timeout=TIMEOUT_S))
    return stack.enter_context(redis.Redis("127.0.0.1", store.ports[0], protocol=2, socket_timeout=TIMEOUT_S))


class Call(NamedTuple):
    """An operation of a blocking client. *fill* comes first; with *refill*, before each call."""

    call: Pair
    fill: Pair | None = None
    refill: bool = False

    def __call__(self, store: Store, stack: ExitStack) -> Job:
        client = connect(store, stack)
        fill = self.fill.on(store, client) if self.fill else None
        if fill and not self.refill:
            fill()
        return Job(self.call.on(store, client), prepare=fill if self.refill else None)


class AsyncCall(NamedTuple):
    """An operation of an async client on asyncio, in so many *tasks* at once. A blocking client runs *fill* first."""

    call: Pair
    fill: Pair
    tasks: int = 1

    def __call__(self, store: Store, stack: ExitStack) -> Job:
        self.fill.on(store, connect(store, stack))()
        runner = stack.enter_context(asyncio.Runner())
        opened = runner.get_loop().create_future()
        finished = asyncio.Event()

        # One task must both enter and leave our client.
        async def hold_open() -> None:
            theirs = partial(redis.asyncio.Redis, host="127.0.0.1", port=store.ports[0], protocol=2)
            async with store.cluster.async_client(timeout=TIMEOUT_S) if store.cluster else theirs() as client:
                opened.set_result(client)
                await finished.wait()

        holder = runner.get_loop().create_task(hold_open())
        stack.callback(runner.get_loop().run_until_complete, holder)
        stack.callback(finished.set)
        runner.run(asyncio.wait([opened, holder], return_when=asyncio.FIRST_COMPLETED))
        call = self.call.on(store, opened.result())

        async def repeat() -> None:
            for _ in range(CALLS):
                await call()

        async def run() -> None:
            await asyncio.gather(*(repeat() for _ in range(self.tasks)))

        return Job(lambda: runner.run(run()), CALLS * self.tasks)


def _values(keys: Sequence[str], size: int = 100) -> dict[str, bytes]:
    return {key: text(size) for key in keys}


def put_all(keys: Sequence[str], size: int = 100) -> Pair:
    """Return the calls that write these keys."""
    return Pair(
        lambda c: c.put_many(_values(keys, size), overwrite=True),
        lambda r: [r.mset(_values(keys[first : first + 1000], size)) for first in range(0, len(keys), 1000)],
    )


def _update_in_redis(server: redis.Redis, key: str, change: Callable[[bytes], bytes]) -> None:
    def attempt(pipeline: Any) -> None:
        changed = change(pipeline.get(key))
        pipeline.multi()
        pipeline.set(key, changed)

    server.transaction(attempt, key)


def _single_keys(label: str, size: int) -> Operations:
    key = f"value{size}"
    put = Pair(lambda c: c.put(key, text(size), overwrite=True), lambda r: r.set(key, text(size)))
    calls = {
        "get": Pair(lambda c: c.get(key).value, lambda r: r.get(key)),
        "put": put,
        "touch": Pair(lambda c: c.touch(key, 600), lambda r: r.expire(key, next(_TTLS))),
        "update": Pair(lambda c: c.update(key, bytes.swapcase), lambda r: _update_in_redis(r, key, bytes.swapcase)),
    }
    return {f"{name}, {label}": Call(call, put) for name, call in calls.items()}


def _many_keys(size: int) -> Operations:
    keys = [f"bulk{size}:{number}" for number in range(size)]
    get = Pair(lambda c: [found.value for _, found in c.get_many(keys)], lambda r: r.mget(keys))
    delete = Pair(lambda c: c.delete_many(keys), lambda r: r.delete(*keys))
    return {
        f"get_many, {size:,}": Call(get, put_all(keys)),
        f"put_many, {size:,}": Call(put_all(keys)),
        f"delete_many, {size:,}": Call(delete, put_all(keys), refill=True),
    }


def _maps(size: int) -> Operations:
    key = f"map{size}"
    names = [f"{number:06}" for number in range(size)]
    put_many = Pair(
        lambda c: c.sorted_map(key).put_many(_values(names), overwrite=True),
        lambda r: r.hset(key, mapping=_values(names)),
    )
    calls = {
        "one put": Pair(
            lambda c: c.sorted_map(key).put(names[5], text(100), overwrite=True),
            lambda r: r.hset(key, names[5], text(100)),
        ),
        "items": Pair(lambda c: dict(c.sorted_map(key).items()), lambda r: r.hgetall(key)),
        "count": Pair(lambda c: c.sorted_map(key).count(), lambda r: r.hlen(key)),
        "renew": Pair(lambda c: c.sorted_map(key).renew(600), lambda r: r.expire(key, next(_TTLS))),
        "put_many": put_many,
        "clear": Pair(lambda c: c.sorted_map(key).clear(), lambda r: r.delete(key)),
    }
    return {
        f"sorted map of {size:,}: {name}": Call(call, put_many, refill=name == "clear") for name, call in calls.items()
    }


@dataclass
class Line:
    product: str
    quantity: int
    price: float


@dataclass
class Order:
    customer: str
    lines: list[Line]


class LineModel(pydantic.BaseModel):
    product: str
    quantity: int
    price: float


class OrderModel(pydantic.BaseModel):
    customer: str
    lines: list[LineModel]


def _typed(label: str, kind: type, size: int) -> Operations:
    """A user of redis-py converts with pydantic, which takes dataclasses too."""
    key = f"{label}{size}"
    adapter = pydantic.TypeAdapter(kind)
    lines = [{"product": f"tea{number}", "quantity": number, "price": 2.5} for number in range(size)]
    order = adapter.validate_python({"customer": "ada", "lines": lines})
    view = cache(lambda client: client.typed("", kind, overwrite=True))

    def renamed(order: Any) -> Any:
        order.customer = order.customer.swapcase()
        return order

    def renamed_json(data: bytes) -> bytes:
        return adapter.dump_json(renamed(adapter.validate_json(data)))

    put = Pair(lambda c: view(c).put(key, order), lambda r: r.set(key, adapter.dump_json(order)))
    calls = {
        "get": Pair(lambda c: view(c).get(key).value, lambda r: adapter.validate_json(r.get(key))),
        "put": put,
        "update": Pair(lambda c: view(c).update(key, renamed), lambda r: _update_in_redis(r, key, renamed_json)),
    }
    return {f"typed {name}, {label} of {size} lines": Call(call, put) for name, call in calls.items()}


def _hold(lock: Any) -> None:
    with lock:
        pass


def _counters_and_locks() -> Operations:
    add = Pair(lambda c: c.counter("hits").add(), lambda r: r.incr("hits"))
    return {
        "counter add": Call(add),
        "counter value": Call(Pair(lambda c: c.counter("hits").value(), lambda r: int(r.get("hits"))), add),
        "counter add_and_get": Call(Pair(lambda c: c.counter("hits").add_and_get(), lambda r: r.incr("hits"))),
        "atomic increment": Call(Pair(lambda c: c.atomic.increment("stock"), lambda r: r.incr("stock"))),
        "lock and unlock": Call(Pair(lambda c: _hold(c.atomic.lock("job", 60)), lambda r: _hold(r.lock("job", 60)))),
    }


def _threads(store: Store, stack: ExitStack) -> Job:
    client = connect(store, stack)
    pool = stack.enter_context(ThreadPoolExecutor(THREADS))
    put_all(["shared"]).on(store, client)()

    def gets(_thread: int) -> None:
        for _ in range(CALLS):
            client.get("shared")

    return Job(lambda: list(pool.map(gets, range(THREADS))), THREADS * CALLS)


def _connection(store: Store, _stack: ExitStack) -> Job:
    def run() -> None:
        with ExitStack() as stack:
            connect(store, stack).get("missing")

    return Job(run)


def _program(store: Store, _stack: ExitStack) -> Job:
    if store.cluster:
        source = f"import dynafast; dynafast.Client('{store.cluster.addresses[0]}').get('missing')"
    else:
        source = f"import redis; redis.Redis('127.0.0.1', {store.ports[0]}, protocol=2).get('missing')"
    return Job(partial(subprocess.run, [sys.executable, "-c", source], check=True))


async def _listed(results: AsyncIterator[Any]) -> list[Any]:
    return [result async for result in results]


def _async_calls() -> Operations:
    keys = [f"async:{number}" for number in range(100)]
    get = Pair(lambda c: c.get(keys[0]), lambda r: r.get(keys[0]))
    put = Pair(lambda c: c.put(keys[0], text(100), overwrite=True), lambda r: r.set(keys[0], text(100)))
    get_many = Pair(lambda c: _listed(c.get_many(keys)), lambda r: r.mget(keys))
    return {
        "async get, 1 task": AsyncCall(get, put_all(keys)),
        "async get, 50 tasks": AsyncCall(get, put_all(keys), tasks=50),
        "async put, 1 task": AsyncCall(put, put_all(keys)),
        "async get, 1 MB": AsyncCall(get, put_all(keys[:1], 1_000_000)),
        "async get_many, 100": AsyncCall(get_many, put_all(keys)),
    }


def calls() -> Operations:
    operations: Operations = {}
    for label, size in SIZES.items():
        operations |= _single_keys(label, size)
    for size in (10, 1000):
        operations |= _many_keys(size) | _maps(size)
    for size in (2, 200):
        operations |= _typed("dataclass", Order, size) | _typed("pydantic", OrderModel, size)
    operations |= _counters_and_locks()
    operations[f"get, {THREADS} threads"] = _threads
    operations["connect, get and close"] = _connection
    operations["a program that imports, connects and gets"] = _program
    return operations | _async_calls()


def _catch_up(size: int, store: Store, stack: ExitStack) -> Job:
    """The peer's writers add each change to a Redis stream."""
    client = connect(store, stack)
    stream = f"feed{size}"
    keys = [f"{stream}:{number}" for number in range(size)]
    if store.cluster:
        cursor = client.change_cursor()
        client.put_many(_values(keys))

        def read() -> list[Any]:
            return [change.values for change in client.changes(cursor=cursor, follow=False)]
    else:
        pipeline = client.pipeline()
        for key in keys:
            pipeline.xadd(stream, {key: text(100)})
        pipeline.execute()
        read = partial(client.xrange, stream)
    # The feed may deliver a change twice.
    return Job(lambda: expect(min(len(read()), size), size, "changes"))


def feed() -> Operations:
    return {f"read {size:,} changes": partial(_catch_up, size) for size in (10, 10_000)}
