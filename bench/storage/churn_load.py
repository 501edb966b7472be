"""The loads of ``python -m bench churn``: pipelines of Redis commands on new keys, and other requests beside them."""

import itertools
import math
import socket
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from bench.load import Histogram, LoadError

CONNECTIONS = 12
BATCH = 100  # keys of one pipeline
TIMEOUT_S = 60.0
OTHERS_PER_S = 100  # requests of `latency_during`

Exchange = Callable[[Sequence[bytes]], bool]


@contextmanager
def connected(address: str) -> Iterator[Exchange]:
    """Yield a function that sends inline commands with replies of one line, and returns whether all succeeded."""
    host, _, port = address.rpartition(":")
    with socket.create_connection((host, int(port)), TIMEOUT_S) as link, link.makefile("rb") as stream:

        def exchange(commands: Sequence[bytes]) -> bool:
            link.sendall(b"\r\n".join([*commands, b""]))
            replies = {stream.readline() for _ in commands}
            if b"" in replies:
                raise LoadError(f"{address} has closed the connection")
            return not any(reply.startswith(b"-") for reply in replies)

        yield exchange


class Writers:
    """Runs *commands*, in which ``%d`` is the number of a key, on *rate* new keys a second.

    Attributes:
        done: the number of keys whose commands have succeeded.
        failed: the number of keys in pipelines with an error.
    """

    def __init__(self, commands: Sequence[bytes], *, rate: float = math.inf, keys: float = math.inf) -> None:
        self._commands, self._rate, self._keys = commands, rate, keys
        self._firsts = itertools.count(0, BATCH)
        self._lock, self._over = threading.Lock(), threading.Event()
        self.done = self.failed = 0

    def run(self, addresses: Sequence[str]) -> None:
        """Write all keys."""
        with ThreadPoolExecutor(CONNECTIONS) as pool:
            chosen = itertools.islice(itertools.cycle(addresses), CONNECTIONS)
            try:
                for thread in [pool.submit(self._write, address, time.monotonic()) for address in chosen]:
                    thread.result()
            finally:
                self._over.set()

    @contextmanager
    def running(self, addresses: Sequence[str]) -> Iterator[None]:
        """Write in the background during a ``with`` block."""
        with ThreadPoolExecutor(1) as pool:
            thread = pool.submit(self.run, addresses)
            try:
                yield
            finally:
                self._over.set()
            thread.result()

    def _write(self, address: str, began: float) -> None:
        with connected(address) as exchange:
            for first in self._firsts:
                if first >= self._keys or self._over.wait(began + first / self._rate - time.monotonic()):
                    return
                keys = range(first, int(min(first + BATCH, self._keys)))
                succeeded = exchange([command % key for command in self._commands for key in keys])
                with self._lock:
                    if succeeded:
                        self.done += len(keys)
                    else:
                        self.failed += len(keys)


def latency_during(address: str, seconds: float) -> tuple[Histogram, int]:
    """Write and read other keys. Return the latencies, and how many requests failed.

    Each request is timed from when it was due, so a stall counts for all requests that it has held up. The requests
    take turns on several connections. On a single one they would queue in the client once they take 10 ms on average.
    """
    began = time.monotonic()

    def visit(first: int) -> list[tuple[int, bool]]:
        outcomes = []
        with connected(address) as exchange:
            for number in range(first, round(seconds * OTHERS_PER_S), CONNECTIONS):
                due = began + number / OTHERS_PER_S
                time.sleep(max(0, due - time.monotonic()))
                command = b"STRLEN other:%d" if number % 5 else b"SET other:%d 1"
                succeeded = exchange([command % (number % 99)])
                outcomes.append((round((time.monotonic() - due) * 1e9), succeeded))
        return outcomes

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        outcomes = list(itertools.chain.from_iterable(pool.map(visit, range(CONNECTIONS))))
    latency = Histogram()
    latency.add([(took_ns, 1) for took_ns, _ in outcomes])
    return latency, sum(not succeeded for _, succeeded in outcomes)
