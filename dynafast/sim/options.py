"""The options of a run: everything that is decided before it begins."""

from dataclasses import asdict, dataclass, field
from math import ceil

from dynafast.core.feed.log import FeedLimits
from dynafast.sim.machines.network import REGIONS


@dataclass(frozen=True, slots=True, kw_only=True)
class Habits:
    """How the clients of a run behave. The seed decides."""

    think_ms: int  # mean pause between two steps
    timeout_ms: int
    stale: float  # share of writes on what was read long ago
    chained: float  # share of writes on the context that the write before returned
    updating: float  # share of the changes of a set that go by `update`
    odd_quorum: float  # share of requests with an R or W of their own
    particular: float  # share of requests that ask for primaries, for synced replicas, or for no fallbacks
    degrade: float = 0.0  # share of requests that may lower their quorums
    brief: bool = False  # whether most values end within the run
    listing: float = 0.0  # share of the visits in which a client lists all keys instead
    atomic: float = 0.0  # share of the visits that are to an atomic key
    items: float = 0.0  # share of the keys that are items
    whole_ranges: float = 0.0  # share of the ranges of ordinary items that are counted, renewed or deleted
    importing: float = 0.0  # share of the visits in which a client imports its last export, and exports anew
    padding: float = 0.0  # share of the values that are large


@dataclass(slots=True, kw_only=True)
class Options:
    """The options of a run. `draw` draws them from the seed, and a scenario may change them as it goes."""

    nodes: int
    ops: int  # how many verbs clients call
    partitions: int
    replicas: int
    r: int
    w: int
    group: bool  # durability ``group``; else ``interval``
    interval_bytes: int  # in durability ``interval``: unsynced bytes after which a sync begins early
    clients: int
    keys: int
    habits: Habits
    latency_us: int
    jitter_us: int
    pieces: float
    sync_us: int
    fault_ms: int  # mean time between faults
    most_down: int  # machines that may be down or paused at one time
    most_faults: int  # at one time
    most_changes: int  # of the members, at one time
    build_count: int  # records that a node reads in a tick to build its trees after a start
    blind: bool = False  # whether every key is of a kind with writes that have no context
    sessions: bool = False  # whether every key is a session
    hot_users: int = 0  # who all work on one atomic key at a time, beside the clients
    visitors: int = 0  # of a web site, beside the clients
    redis_users: int = 0  # who set and delete ordinary keys, beside the clients
    counter_users: int = 0  # programs that add to counters, beside the clients
    tenants: int = 0  # who write while an operator limits them, beside the clients
    pipeline_users: int = 0  # who send pipelines of Redis commands, beside the clients
    lease_users: int = 0  # who renew atomic values or let them expire, beside the clients
    client_distance_ms: int = 0  # how long bytes take between every other program and any node
    single_faults: tuple[str, ...] = ()  # these strike once, besides those in `weights`
    aims: tuple[str, ...] = ()  # the steps of protocols just after which faults strike
    small_limits: tuple[str, ...] = ()  # the groups of limits on messages and pages that are shrunk
    least_faulty_s: int = 0  # for how long faults strike, even if the clients are done sooner
    repairs: bool = True  # whether anti-entropy and read repair run while faults strike
    only_busy: bool = False  # whether overload is the only fault, and the clients' timeouts and quorums allow for it
    cold_copies: bool = False  # whether a machine that is stopped leaves a copy of its disk
    cache_bytes: int  # of the records that a node keeps in memory
    digest_bytes: int  # of its digest cache, which it uses once the records do not fit
    cold: float  # share of the other records that only a read of the disk finds
    read_us: int  # how long a half of a read of the disk takes, about
    skew_ms: int = 10_000_000  # how far the fault `skew` may put a clock ahead or behind
    tour: int  # on a tour: how many keys clients use at a time before they move on; 0: no tour
    workers: int = 1  # nodes that share a host
    zones: int = 1  # over which the hosts are spread in turn; with one, each region is a zone
    distance_ms: int = 0  # about how long bytes take between two of three regions; 0: there is one region
    regions: int = 0  # with N, R and W of their own, which the machines join in turns; 0: the cluster has none
    primary: str | None = None  # the one of them whose seats alone vote; None: all seats do
    added_regions: int = 0  # so many of them are added while the clients work
    moves_votes: bool = False  # whether the primary is then closed, and opened again
    gc_wait_ms: int = 0  # how old a tombstone must be for GC; servers wait for `TIMEOUT_MAX_MS`
    sla_fault: str = ""  # the only fault of a run that checks the SLA; empty in any other run
    drill_events: tuple[str, ...] = ()  # the events of a drill; empty in any other run
    workloads: tuple[str, ...] = ()  # that run beside the clients
    feed: FeedLimits | None = None  # None: the change feed is off
    weights: dict[str, int] = field(default_factory=dict)  # fault -> how often it strikes, relative to the others

    @property
    def is_healthy(self) -> bool:
        """Whether no call may fail."""
        return not self.weights or self.only_busy

    @property
    def has_crowds(self) -> bool:
        """Whether there are users whose ordinary keys have no history."""
        return bool(self.visitors or self.redis_users or self.counter_users or self.pipeline_users or self.tenants)

    @property
    def hosts(self) -> int:
        """The number of hosts at the start."""
        return ceil(self.nodes / self.workers)

    @property
    def first_regions(self) -> tuple[str, ...]:
        """The regions with which the cluster is created. It has none if all but one are added later."""
        count = self.regions - self.added_regions
        return REGIONS[:count] if count > 1 else ()

    @property
    def later_regions(self) -> tuple[str, ...]:
        """The regions that it gains."""
        return REGIONS[self.regions - self.added_regions : self.regions]

    def nodes_in(self, region: str) -> int:
        """Return a region's share of the nodes. Hosts join the regions in turns, the primary first."""
        turn = sorted(REGIONS[: self.regions], key=lambda name: name != self.primary).index(region)
        return sum(node // self.workers % self.regions == turn for node in range(self.nodes))

    def lines(self) -> list[str]:
        """Return one line per option."""
        shown = asdict(self)
        habits = shown.pop("habits")
        weights = shown.pop("weights")
        shown["aims"] = ",".join(self.aims) or "none"
        shown["drill_events"] = ",".join(self.drill_events) or "none"
        shown["small_limits"] = ",".join(self.small_limits) or "none"
        lines = [f"{name}={value}" for name, value in {**shown, **habits}.items()]
        return [*lines, "faults=" + (",".join(f"{name}:{weight}" for name, weight in weights.items()) or "none")]
