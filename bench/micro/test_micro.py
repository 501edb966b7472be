"""Runs the micro benchmarks with pytest-benchmark. Each case is verified first, and then its two sides run in turns."""

import time
from collections.abc import Iterator
from typing import Any

import pytest

from bench.micro import codec, merkle, node, record, ring, store

TURNS = 200

ROOMS = (ring, record, merkle, codec, node, store)
CASES = {case.name: case for room in ROOMS for case in room.cases()}


@pytest.fixture(scope="session", autouse=True)
def _databases(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    store.databases.open(tmp_path_factory.mktemp("databases"))
    yield
    store.databases.close()


@pytest.mark.parametrize("name", CASES)
def test_micro(benchmark: Any, name: str) -> None:
    """Time both sides of a case. `bench.micro.run` makes a table of the results.

    A shared processor can change its speed at any moment. So each timed call of ours follows one of the baseline
    at once. Before each timed call, an untimed one warms the caches.
    """
    case = CASES[name]
    case.verify()
    baseline: list[float] = []

    def time_baseline() -> None:
        case.baseline()
        start = time.thread_time()
        case.baseline()
        baseline.append(time.thread_time() - start)
        case.ours()

    benchmark.pedantic(case.ours, setup=time_baseline, rounds=TURNS)
    benchmark.extra_info.update(name=name, baseline=baseline)
