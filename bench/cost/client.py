"""``python -m bench client``: what a call of the Python client costs its thread, beside redis-py with hiredis.

One node serves both clients, each in its own protocol. They do the same in turns, and what counts is the processor time
of the calling thread: the median of all rounds, and that of their ratios. Values have 100 bytes. The async clients
run on asyncio, with 50 tasks that each make one call after the other.
"""

import argparse
import asyncio
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path
from statistics import median

import hiredis  # noqa: F401 - redis-py uses it if it is there, and is several times as slow without
import redis
import redis.asyncio

from bench.output import save, table
from dynafast import AsyncClient
from dynafast.testing import Cluster

KEYS = [b"key-%d" % number for number in range(300)]
MANY = KEYS[:100]
VALUE = bytes(100)
IMPORTS = 7
IN_FLIGHT = 50
PASSES = 4  # over the keys in one round, so that starting the tasks counts for little
AIMS = {"get": 0.6, "put": 0.6, "100 gets": 1.0, "100 puts": 1.0, "async get": 0.6, "async put": 0.6}


def run(arguments: list[str]) -> int:
    """Measure and print the ratios. Return 0."""
    parser = argparse.ArgumentParser(prog="python -m bench client")
    parser.add_argument("--rounds", type=int, default=21)
    parser.add_argument("--json", type=Path)
    options = parser.parse_args(arguments)
    rows = []
    with Cluster(1, options=["--resp", "127.0.0.1:0"]) as cluster, cluster.client() as ours:
        host, port = str(cluster.nodes[0].resp).rsplit(":", 1)
        theirs = redis.Redis(host, int(port))
        ours.put_many([(key, VALUE) for key in KEYS], overwrite=True)

        def pipelined(add: Callable[[redis.client.Pipeline, bytes], object]) -> None:
            pipeline = theirs.pipeline(transaction=False)
            for key in MANY:
                add(pipeline, key)
            pipeline.execute()

        pairs: dict[str, tuple[Callable[[bytes], object], Callable[[bytes], object]]] = {
            "get": (lambda key: ours.get(key).value, theirs.get),
            "put": (lambda key: ours.put(key, VALUE, overwrite=True), lambda key: theirs.set(key, VALUE)),
            "100 gets": (
                lambda _: [found.value for _, found in ours.get_many(MANY)],
                lambda _: pipelined(lambda pipeline, key: pipeline.get(key)),
            ),
            "100 puts": (
                lambda _: ours.put_many([(key, VALUE) for key in MANY], overwrite=True),
                lambda _: pipelined(lambda pipeline, key: pipeline.set(key, VALUE)),
            ),
        }
        for name, pair in pairs.items():
            keys = KEYS if AIMS[name] < 1 else KEYS[:6]
            rows.append(_compare(name, [partial(_cost_us, call, keys) for call in pair], options.rounds))
        rows += _async_rows(cluster.addresses, host, int(port), options.rounds)
    imports = [(_import_us("dynafast"), _import_us("redis")) for _ in range(IMPORTS)]
    rows.append(["import", *map(median, zip(*imports, strict=True)), median(a / b for a, b in imports), 1.0])
    text = table(["call", "dynafast µs", "redis-py µs", "ratio", "target"], rows)
    print(text)
    save(options.json, "client", arguments, rows=rows, text=text)
    return 0


def _compare(name: str, sides: list[Callable[[], float]], rounds: int) -> list[object]:
    costs: tuple[list[float], list[float]] = ([], [])
    for number in range(rounds):
        for side in (0, 1) if number % 2 else (1, 0):
            costs[side].append(sides[side]())
    return [name, *map(median, costs), median(a / b for a, b in zip(*costs, strict=True)), AIMS[name]]


def _async_rows(addresses: list[str], host: str, port: int, rounds: int) -> Iterator[list[object]]:
    ours, theirs = AsyncClient(addresses), redis.asyncio.Redis(host=host, port=port)

    async def get(key: bytes) -> object:
        return (await ours.get(key)).value

    pairs = {
        "async get": (get, theirs.get),
        "async put": (partial(ours.put, value=VALUE, overwrite=True), partial(theirs.set, value=VALUE)),
    }
    with asyncio.Runner() as runner:
        runner.run(ours.__aenter__())
        try:
            for name, pair in pairs.items():
                yield _compare(name, [lambda call=call: runner.run(_async_cost_us(call)) for call in pair], rounds)
        finally:
            runner.run(ours.__aexit__(None, None, None))
            runner.run(theirs.aclose())


async def _async_cost_us(call: Callable[[bytes], Awaitable[object]]) -> float:
    async def work() -> None:
        for key in keys:
            await call(key)

    keys = iter(KEYS * PASSES)  # the tasks share them
    start = time.thread_time_ns()
    await asyncio.gather(*(work() for _ in range(IN_FLIGHT)))
    return (time.thread_time_ns() - start) / (len(KEYS) * PASSES) / 1000


def _import_us(module: str) -> float:
    code = f"import time; begun = time.process_time(); import {module}; print(time.process_time() - begun)"
    return 1e6 * float(subprocess.check_output([sys.executable, "-c", code]))


def _cost_us(call: Callable[[bytes], object], keys: list[bytes]) -> float:
    start = time.thread_time_ns()
    for key in keys:
        call(key)
    return (time.thread_time_ns() - start) / len(keys) / 1000
