"""``python -m bench redis-import``: the rate of ``dynafast import redis://...`` against that of pipelined SETs.

A real redis-server gets the keys, of which every other has a TTL. They are imported into a new cluster. For comparison,
redis-benchmark sends as many pipelined SETs of the same size to the Redis port of another new cluster.
"""

import argparse
import json
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import redis

from bench.load import LoadError
from bench.machine import peak_mb
from bench.output import save, table
from bench.peers import redis_benchmark, servers
from dynafast.errors import DynafastError
from dynafast.testing import Cluster

RATIO_MIN = 0.5
SETS = {"connections": 4, "depth": 128}  # as many writes in flight as the import has
SETS_MAX = 100_000  # in one run of redis-benchmark, which has a time limit
SAMPLE_COUNT = 1000  # keys that are compared afterwards
TTL_S = 86_400
OPTIONS = ["--redis", "127.0.0.1:0"]
EXPIRE = "for i = 0, ARGV[1] - 1, 2 do redis.call('EXPIRE', string.format('key:%012d', i), ARGV[2]) end"


def _client(address: str) -> redis.Redis:
    return redis.Redis.from_url(f"redis://{address}", socket_timeout=120)


def set_rate(keys: int, nodes: int) -> float:
    """Return how many pipelined SETs a new cluster takes per second. Nearly all of them write a new key."""
    shape = redis_benchmark.Shape("set", keys=2_000_000_000, **SETS)
    with Cluster(nodes, options=OPTIONS) as cluster:
        counts = [min(SETS_MAX, keys - done) for done in range(0, keys, SETS_MAX)]
        return keys / sum(count / redis_benchmark.run(cluster.nodes[0].redis, shape, count).rate for count in counts)


def import_rate(keys: int, nodes: int) -> tuple[float, float]:
    """Return the keys per second of the whole command, its start included, and its peak memory in MB.

    Raises:
        LoadError: the command has failed, or keys are missing or differ.
    """
    with servers.redis(fsync=None) as source, Cluster(nodes, options=OPTIONS) as cluster:
        assert source.resp is not None
        redis_benchmark.fill(source.resp, keys)
        old, new = _client(source.resp), _client(cluster.nodes[0].redis)
        old.eval(EXPIRE, 0, keys, TTL_S)
        command = [sys.executable, "-m", "dynafast", "import", f"redis://{source.resp}", "--json"]
        begun, memory = time.monotonic(), 0.0
        with subprocess.Popen([*command, "--at", cluster.addresses[0]], stdout=subprocess.PIPE) as process:
            while True:
                memory = max(memory, peak_mb(process.pid))
                try:
                    said, _ = process.communicate(timeout=0.2)
                    break
                except subprocess.TimeoutExpired:
                    continue
        seconds = time.monotonic() - begun
        if process.returncode or json.loads(said)["written"] != keys:
            raise LoadError(f"the import ended with status {process.returncode}: {said[:500]!r}")
        for number in range(0, keys, keys // SAMPLE_COUNT | 1):
            key = b"key:%012d" % number
            if new.get(key) != old.get(key) or abs(new.ttl(key) - old.ttl(key)) > 5:
                raise LoadError(f"{key!r} differs after the import")
    return keys / seconds, memory


def run(arguments: Sequence[str]) -> int:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m bench redis-import", description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000, help="default a million")
    parser.add_argument(
        "--nodes", type=int, default=1, help="default 1, beside which the command's own work shows most"
    )
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    try:
        sets = set_rate(options.keys, options.nodes)
        imported, memory = import_rate(options.keys, options.nodes)
    except DynafastError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    ratio = imported / sets
    head = ["keys", "nodes", "pipelined SETs/s", "imported keys/s", "ratio", "command MB"]
    text = table(head, [[options.keys, options.nodes, sets, imported, ratio, memory]])
    print(f"{text}\n\ntarget: a ratio of at least {RATIO_MIN}: {'met' if ratio >= RATIO_MIN else 'missed'}")
    save(options.json, "redis-import", arguments, text=text, ratio=ratio)
    return 0
