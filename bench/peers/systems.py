"""The systems that are compared: how each is set up, which writes it may lose, and which loads it gets."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial

from bench.peers.servers import Running, dynafast, etcd_nodes, kvrocks, nats_nodes, redis

KEYS = 1_000_000  # of the clusters, and of a single node with default settings
SIZES = (100_000, 3_000_000)  # keys of a single node that does not sync each write
KEYS_PER_HASH = 100


@dataclass(frozen=True, slots=True, kw_only=True)
class Measure:
    """One load.

    Attributes:
        command: the test of redis-benchmark; "put" and "get" of the load generator of `bench.load` if *own*.
        connections: the number of connections.
        depth: requests in flight on each connection.
    """

    command: str
    own: bool = False
    connections: int = 50
    depth: int = 1

    @property
    def reads(self) -> bool:
        """Whether it changes nothing."""
        return self.command in ("get", "hget")


MEASURES: Mapping[str, Measure] = {
    "SET": Measure(command="set"),
    "GET": Measure(command="get"),
    "SET, pipeline 16": Measure(command="set", depth=16),
    "GET, pipeline 16": Measure(command="get", depth=16),
    "INCR": Measure(command="incr"),
    "HSET": Measure(command="hset"),
    "HGET": Measure(command="hget"),
    "put": Measure(command="put", own=True),
    "get": Measure(command="get", own=True),
    "put, 1 connection": Measure(command="put", own=True, connections=1),
}
STRINGS = ("SET", "GET", "SET, pipeline 16", "GET, pipeline 16")
COUNTERS = (*STRINGS, "INCR")
HASHES = ("SET", "GET", "HSET", "HGET")
OWN = ("put", "get", "put, 1 connection")

# When a system syncs: before it acknowledges a write, or later.
EACH_WRITE, EACH_SECOND, SELDOM, NEVER = "fsync", "fsync every 1 s", "fsync every 2 min", "no fsync"


@dataclass(frozen=True, slots=True)
class System:
    """One store with one setting.

    Attributes:
        name: the store, and how many servers it has.
        port: the port or protocol that is measured.
        durability: when it syncs.
        start: returns a context manager that runs the store.
        program: the server, which must be in PATH; None for dynafast.
    """

    name: str
    port: str
    durability: str
    start: Callable[[], AbstractContextManager[Running]]
    program: str | None = None

    @property
    def title(self) -> str:
        """What tells it from every other system."""
        return f"{self.name}, {self.port}, {self.durability}"

    def label(self, keys: int) -> str:
        """Return the name of its results with so many *keys*."""
        return f"{self.title}, {keys:,} keys"


def _ours(nodes: int, port: str, durability: str) -> System:
    start = partial(dynafast, nodes=nodes, port=port, interval=durability == EACH_SECOND)
    return System("dynafast" if nodes == 1 else f"dynafast, {nodes} nodes", port, durability, start)


def _valkey(durability: str, fsync: str) -> System:
    return System("Valkey", "Redis", durability, partial(redis, fsync=fsync, program="valkey-server"), "valkey-server")


ONE = _ours(1, "--redis", EACH_WRITE)
KVROCKS = System("Kvrocks", "Redis", EACH_WRITE, partial(kvrocks, sync=True), "kvrocks")
VALKEY = _valkey(EACH_WRITE, "always")

THREE_REDIS = _ours(3, "--redis", EACH_WRITE)
THREE = _ours(3, "native", EACH_WRITE)
ATOMIC = _ours(3, "native, atomic keys", EACH_WRITE)
ETCD = System("etcd, 3 nodes", "gRPC", EACH_WRITE, partial(etcd_nodes, 3), "etcd")

ONE_LAX = _ours(1, "--resp", EACH_SECOND)
KVROCKS_LAX = System("Kvrocks", "Redis", NEVER, partial(kvrocks, sync=False), "kvrocks")
VALKEY_LAX = _valkey(EACH_SECOND, "everysec")

THREE_LAX = _ours(3, "native", EACH_SECOND)
WAIT = System("Redis, 3 nodes", "WAIT 1", EACH_SECOND, partial(redis, fsync="everysec", replicas=2), "redis-server")
NATS = System("NATS, 3 nodes", "KV", SELDOM, partial(nats_nodes, 3), "nats-server")


@dataclass(frozen=True, slots=True)
class Group:
    """Systems that run at the same time, hold the same number of *keys*, and get the same *measures* in turn."""

    systems: Sequence[System]
    keys: int
    measures: Sequence[str]


def groups(keys: int, sizes: Sequence[int]) -> list[Group]:
    """Return all groups, those with default settings first. *keys* and *sizes* are as `KEYS` and `SIZES`."""
    return [
        Group((ONE, KVROCKS, VALKEY), keys, COUNTERS),
        Group((THREE_REDIS, THREE, ATOMIC, ETCD), keys, OWN),
        Group((ONE, KVROCKS), hash_keys(keys), HASHES),
        *(Group((ONE_LAX, KVROCKS_LAX, VALKEY_LAX), size, STRINGS) for size in sizes),
        Group((THREE_LAX, WAIT, NATS), keys, ("put",)),
    ]


def hash_keys(keys: int) -> int:
    """Return the number of hashes in a run with so many *keys*."""
    return max(1, keys // KEYS_PER_HASH)
