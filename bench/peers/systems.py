"""The systems that are compared: how each is set up, which writes it may lose, and which loads it gets."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from functools import partial

from bench.load import Workload
from bench.peers.servers import Running, dynafast, dynafast_atomic, etcd_nodes, kvrocks, nats_nodes, redis

SIZES = (100_000, 3_000_000)  # keys of a single node
WORKLOAD = Workload(records=10_000)  # of the clusters


@dataclass(frozen=True, slots=True, kw_only=True)
class Measure:
    """One load.

    Attributes:
        client: "own" (the load generator of `bench.load`) or "redis-benchmark".
        reads: whether it sends gets; otherwise it sends updates.
        hashes: whether it reads or writes one field of a hash with 20, instead of a string.
        connections: the number of connections.
        depth: requests in flight on each connection.
    """

    client: str = "own"
    reads: bool = False
    hashes: bool = False
    connections: int = 50
    depth: int = 1


MEASURES: Mapping[str, Measure] = {
    "resp-set": Measure(client="redis-benchmark"),
    "resp-get": Measure(client="redis-benchmark", reads=True),
    "resp-set-16": Measure(client="redis-benchmark", depth=16),
    "resp-get-16": Measure(client="redis-benchmark", depth=16, reads=True),
    "resp-hset": Measure(client="redis-benchmark", hashes=True),
    "resp-hget": Measure(client="redis-benchmark", hashes=True, reads=True),
    "put": Measure(),
    "get": Measure(reads=True),
    "put-one": Measure(connections=1),
}
RESP = ("resp-set", "resp-get", "resp-set-16", "resp-get-16")
HASHES = ("resp-set", "resp-get", "resp-hset", "resp-hget")
OWN = ("put", "get", "put-one")


@dataclass(frozen=True, slots=True, kw_only=True)
class System:
    """One store with one setting.

    Attributes:
        start: returns a context manager that runs the store.
        loses: which acknowledged writes may be lost with this setting, and when.
        measures: the names of the loads in `MEASURES`, in order. They all use the same client.
        program: the server, which must be in PATH; None for dynafast.
        keys: how many keys the store is filled with.
    """

    start: Callable[[], AbstractContextManager[Running]]
    loses: str
    measures: tuple[str, ...]
    program: str | None = None
    keys: int = WORKLOAD.records


ONE, KVROCKS, VALKEY = "dynafast, N=1, interval", "kvrocks", "valkey everysec"
ONE_HASHES, KVROCKS_HASHES = "dynafast, N=1, --redis, hashes", "kvrocks, hashes"
ONE_SYNCED, ALWAYS = "dynafast, N=1, group", "redis always"
THREE, WAIT = "dynafast, 3 nodes, interval", "redis + 2, WAIT 1"
THREE_SYNCED, ATOMIC = "dynafast, 3 nodes, group", "dynafast, 3 nodes, atomic keys"
ETCD, NATS = "etcd, 3 nodes", "nats kv, 3 replicas"

KILL = "nothing at a SIGKILL"
SYSTEMS: Mapping[str, System] = {
    ONE: System(
        start=partial(dynafast, nodes=1, replicas=1, durability="interval"),
        loses=f"the last second in a power cut, {KILL}",
        measures=RESP,
    ),
    KVROCKS: System(
        start=kvrocks,
        loses=f"whatever the kernel has not written back in a power cut, {KILL}",
        measures=RESP,
        program="kvrocks",
    ),
    VALKEY: System(
        start=partial(redis, fsync="everysec", program="valkey-server"),
        loses=f"the last second or two in a power cut, {KILL}",
        measures=RESP,
        program="valkey-server",
    ),
    ONE_HASHES: System(start=dynafast_atomic, loses="nothing but the disk", measures=HASHES),
    KVROCKS_HASHES: System(
        start=kvrocks,
        loses=f"whatever the kernel has not written back in a power cut, {KILL}",
        measures=HASHES,
        program="kvrocks",
    ),
    ONE_SYNCED: System(
        start=partial(dynafast, nodes=1, replicas=1, durability="group"),
        loses="nothing but the disk",
        measures=("resp-set",),
    ),
    ALWAYS: System(
        start=partial(redis, fsync="always"),
        loses="nothing but the disk",
        measures=("resp-set",),
        program="redis-server",
    ),
    THREE: System(
        start=partial(dynafast, nodes=3, replicas=3, durability="interval"),
        loses="the last second when two machines lose power",
        measures=("put",),
    ),
    WAIT: System(
        start=partial(redis, fsync="everysec", replicas=2),
        loses="the last second or two when two machines lose power; a failover may choose the replica without it",
        measures=("put",),
        program="redis-server",
    ),
    THREE_SYNCED: System(
        start=partial(dynafast, nodes=3, replicas=3, durability="group"),
        loses="nothing while two disks live",
        measures=OWN,
    ),
    ATOMIC: System(
        start=partial(dynafast, nodes=3, replicas=3, durability="group", workload=WORKLOAD),
        loses="nothing while two disks live",
        measures=OWN,
    ),
    ETCD: System(start=partial(etcd_nodes, 3), loses="nothing while two disks live", measures=OWN, program="etcd"),
    NATS: System(
        start=partial(nats_nodes, 3),
        loses="up to two minutes when two machines lose power (it syncs that seldom); gets may be stale",
        measures=OWN,
        program="nats-server",
    ),
}

Group = Mapping[str, System]  # the systems that are compared with each other, by their label in the results


def sized(name: str, keys: int) -> str:
    """Return the label of a single node that holds so many *keys*."""
    return f"{name}, {keys:,} keys"


def groups(sizes: Sequence[int], wanted: Callable[[str], bool]) -> list[Group]:
    """Return the groups of the systems whose name is *wanted*. Single nodes are compared at each of the *sizes*."""
    single = [((ONE, KVROCKS, VALKEY), keys) for keys in sizes] + [((ONE_SYNCED, ALWAYS), min(sizes))]
    found: list[Group] = [
        {sized(name, keys): replace(SYSTEMS[name], keys=keys) for name in names if wanted(name)}
        for names, keys in single
    ]
    others = ((ONE_HASHES, KVROCKS_HASHES), (THREE, WAIT), (THREE_SYNCED, ATOMIC, ETCD, NATS))
    found += [{name: SYSTEMS[name] for name in names if wanted(name)} for names in others]
    return [group for group in found if group]
