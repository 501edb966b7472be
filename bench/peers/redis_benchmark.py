"""Runs redis-benchmark, the tool that comes with Redis."""

import csv
import io
import os
import resource
import shutil
import socket
import subprocess
import time
from dataclasses import dataclass
from itertools import chain

from bench.load import LoadError

VALUE_SIZE = 100
FIELDS_COUNT, FIELD_SIZE = 20, 20  # of a hash; bytes of the value of a field
TRY_REQUESTS = 2_000
TIMEOUT_S = 120.0
FILL_BATCH = 500
FILL_RETRY_S = 0.2


@dataclass(frozen=True, slots=True)
class Shape:
    """A load of redis-benchmark.

    Attributes:
        test: "set", "get", "incr", "hset" or "hget".
        connections: the number of connections.
        depth: requests in flight on each connection.
        keys: the number of keys, from which each request draws one uniformly.
    """

    test: str
    connections: int
    depth: int
    keys: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Found:
    """The results of redis-benchmark, and the processor time that it has used."""

    rate: float
    mean_ms: float
    p50_ms: float
    p99_ms: float
    requests: int
    client_cores: float


def _filling(numbers: range, *, hashes: bool, mset: bool) -> list[bytes]:
    """Return the commands that write the strings, or the hashes, with these numbers."""
    if hashes:
        commands = [[b"HMSET", b"hash:%012d" % number, *_fields()] for number in numbers]
    else:
        pairs = [(b"key:%012d" % number, os.urandom(VALUE_SIZE)) for number in numbers]
        commands = [[b"MSET", *chain(*pairs)]] if mset else [[b"SET", *pair] for pair in pairs]
    return [
        b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words) for words in commands
    ]


def _fields() -> list[bytes]:
    return [word for field in range(FIELDS_COUNT) for word in (b"field:%d" % field, os.urandom(FIELD_SIZE))]


def fill(address: str, keys: int, *, hashes: bool = False, mset: bool = False) -> None:
    """Give each key that redis-benchmark can draw a random value, so that no GET misses; *mset*: in batches.

    Raises:
        LoadError: the connection broke, or the server refused a batch for `TIMEOUT_S`.
    """
    host, _, port = address.rpartition(":")
    try:
        with socket.create_connection((host, int(port)), TIMEOUT_S) as link, link.makefile("rb") as replies:
            for first in range(0, keys, FILL_BATCH):
                batch = _filling(range(first, min(first + FILL_BATCH, keys)), hashes=hashes, mset=mset)
                deadline = time.monotonic() + TIMEOUT_S
                while True:
                    link.sendall(b"".join(batch))
                    refusals = {replies.readline() for _ in batch} - {b"+OK\r\n"}
                    if not refusals:
                        break
                    if b"" in refusals or time.monotonic() > deadline:
                        raise LoadError(f"filling {address}: {min(refusals).decode() or 'connection closed'}")
                    time.sleep(FILL_RETRY_S)
    except OSError as error:
        raise LoadError(f"filling {address}: {error}") from error


def run(address: str, shape: Shape, requests: int) -> Found:
    """Send so many *requests* to the server at *address*, HOST:PORT.

    Raises:
        LoadError: redis-benchmark is not installed, has failed, or got an error as an answer.
    """
    if shutil.which("redis-benchmark") is None:
        raise LoadError("redis-benchmark is not installed: see bench/peers/README.md")
    host, _, port = address.rpartition(":")
    command = ["redis-benchmark", "-h", host, "-p", port, "-d", str(VALUE_SIZE), "--csv"]
    command += ["-r", str(shape.keys), "-c", str(shape.connections), "-P", str(shape.depth), "-n", str(requests)]
    field = ["hash:__rand_int__", "field:7"]
    value = "v" * (FIELD_SIZE - 12) + "__rand_int__"  # 12 random digits, so that each write changes the field
    command += {"hset": ["hset", *field, value], "hget": ["hget", *field]}.get(shape.test, ["-t", shape.test])
    used, begun = _children_s(), time.monotonic()
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    except subprocess.TimeoutExpired:
        raise LoadError(f"redis-benchmark did not finish within {TIMEOUT_S:.0f} s") from None
    used, elapsed = _children_s() - used, time.monotonic() - begun
    rows = [
        row
        for row in csv.reader(io.StringIO(done.stdout))
        if len(row) == 8 and row[0].lower().partition(" ")[0] == shape.test
    ]
    if done.returncode or not rows:  # redis-benchmark ends at the first error
        raise LoadError(f"redis-benchmark: {(done.stderr or done.stdout).strip()[:500]}")
    _, rate, mean, _, p50, _, p99, _ = rows[0]
    return Found(
        rate=float(rate),
        mean_ms=float(mean),
        p50_ms=float(p50),
        p99_ms=float(p99),
        requests=requests,
        client_cores=used / elapsed,
    )


def requests_for(address: str, shape: Shape, seconds: float, rate: float | None) -> int:
    """Return the number of requests that take about so many *seconds*. Without a *rate*, a short load finds one."""
    rate = rate or run(address, shape, TRY_REQUESTS * shape.depth).rate
    return max(TRY_REQUESTS, round(rate * seconds))


def _children_s() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime
