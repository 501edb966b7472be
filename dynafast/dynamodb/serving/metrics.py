"""Counts requests by operation, in memory that the workers of a gateway share, and writes them for Prometheus."""

import mmap
import os
from bisect import bisect_left
from itertools import accumulate

from dynafast.dynamodb import operations
from dynafast.dynamodb.errors import ApiError, Throttling
from dynafast.http.listener import EXPIRY_HELP, EXPIRY_METRIC

CONTENT_TYPE = b"text/plain; version=0.0.4"
OK, REFUSED, THROTTLED, FAILED = range(4)
_OUTCOMES = ("ok", "refused", "throttled", "failed")
_BOUNDS_S = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0)
_REQUESTS, _DURATION = "dynafast_dynamodb_requests_total", "dynafast_dynamodb_request_duration_seconds"

# Each worker has a row of doubles for each operation: the outcomes, the buckets, and the sum of the durations.
_BUCKETS = len(_OUTCOMES)
_SUM = _BUCKETS + len(_BOUNDS_S) + 1
_ROWS = {name: number * (_SUM + 1) for number, name in enumerate(["unknown", *operations.names()])}
_WORKER_COUNT = len(_ROWS) * (_SUM + 1)


def outcome_of(error: ApiError) -> int:
    """Return how a request that has ended with an error is counted."""
    return THROTTLED if isinstance(error, Throttling) else FAILED if error.status >= 500 else REFUSED


def expiry_text(expires_in_s: int | None) -> bytes:
    """Return the metric of the gateway's certificate; nothing if it has none."""
    if expires_in_s is None:
        return b""
    name = EXPIRY_METRIC
    return f"# HELP {name} {EXPIRY_HELP}\n# TYPE {name} gauge\n{name} {expires_in_s}\n".encode()


class Metrics:
    """The counts of all workers. Each writes only its own, and a restarted one continues them.

    Args:
        file: the descriptor of a file that all workers have, empty at first; -1: there is one worker.
        worker: the number of this one.
        workers: how many there are.
    """

    def __init__(self, file: int = -1, worker: int = 0, workers: int = 1) -> None:
        size = workers * _WORKER_COUNT * 8
        if file >= 0:
            os.ftruncate(file, size)
        self._all = memoryview(mmap.mmap(file, size)).cast("d")
        self._own = self._all[worker * _WORKER_COUNT :]

    def count(self, operation: str, outcome: int, seconds: float) -> None:
        """Count a request that has ended."""
        own, row = self._own, _ROWS.get(operation, 0)
        own[row + outcome] += 1
        own[row + _BUCKETS + bisect_left(_BOUNDS_S, seconds)] += 1
        own[row + _SUM] += seconds

    def text(self) -> bytes:
        """Return the sums over all workers, for the operations that have had a request."""
        requests = [f"# HELP {_REQUESTS} Requests by operation and outcome.", f"# TYPE {_REQUESTS} counter"]
        durations = [f"# HELP {_DURATION} From a request's headers to its response.", f"# TYPE {_DURATION} histogram"]
        for name, row in _ROWS.items():
            sums = [sum(self._all[row + column :: _WORKER_COUNT]) for column in range(_SUM + 1)]
            buckets, label = list(accumulate(sums[_BUCKETS:_SUM])), f'operation="{name}"'
            if buckets[-1]:
                for outcome, count in zip(_OUTCOMES, sums, strict=False):
                    requests.append(f'{_REQUESTS}{{{label},outcome="{outcome}"}} {count}')
                for bound, count in zip((*_BOUNDS_S, "+Inf"), buckets, strict=True):
                    durations.append(f'{_DURATION}_bucket{{{label},le="{bound}"}} {count}')
                durations += [f"{_DURATION}_sum{{{label}}} {sums[_SUM]}", f"{_DURATION}_count{{{label}}} {buckets[-1]}"]
        return "\n".join([*requests, *durations, ""]).encode()
