"""Draws the options of a run from its seed: the cluster, its clients, and the faults that can strike.

Each fault has a weight. About half of the faults have none: a run with two faults finds bugs that a run with twenty
would hide.

Rare options are drawn from random streams of their own, so that they change nothing in other runs. These are: nodes
that build their trees slowly, `SELDOM` faults, requests with particular wishes, a *tour*, and the kinds of runs in
`RARE` and `APART`. On a tour, clients write and delete a few keys, then move on to others, and little else happens. So
keys rest long enough for tombstone collection while old frames wait in clogged links.
"""

from collections.abc import Collection, Iterable
from dataclasses import replace
from random import Random
from typing import Any

from dynafast._ext.data.replica import DEFAULT_CACHE_BYTES
from dynafast.core.cluster.feed_log import FeedLimits
from dynafast.core.node import BUILD_COUNT
from dynafast.errors import ConfigError
from dynafast.limits import REPLICAS_MAX_COUNT, TIMEOUT_MAX_MS
from dynafast.shell.flushing import INTERVAL_BYTES
from dynafast.sim.faults import clock_faults, domains, failures, files, operators, restarts, sickness
from dynafast.sim.faults.registry import FAULTS, GROUPS
from dynafast.sim.machines.world import World
from dynafast.sim.options import ITEMS_FORMAT, Habits, Options
from dynafast.sim.registry import HAS_GATEWAY
from dynafast.storage.interface import NEW_FORMAT

TOURS = ({"clog": 5}, {"clog": 2, "mute": 5})  # the faults of a tour, with their weights
SELDOM = frozenset({"mute", "bad_flush", "reweigh"})
# Faults that strike only in rare kinds of runs, or when they are named.
ALONE = frozenset({"swap", "stop_reading", "drop_answers", "full_most", "step_few", "step_many", *GROUPS["sickness"]})
ALONE |= {*GROUPS["domains"], *GROUPS["files"], *GROUPS["restarts"], "leap_alone"}
DISTANCES_MS = (12, 50, 100, 150)  # one way, between regions
DISTANT_ONE_IN = 8
SWITCH_ONE_IN = 6  # seeds whose cluster begins with an earlier format
EARLIER_FORMATS = (2, 2, 3, 4, 4)
GC_WAITS_ONE_IN = 12  # seeds in which GC waits as long as on a server
# A kind of run: its faults with their weights, its options, and the habits of its clients; the rest is drawn.
Kind = tuple[dict[str, int], dict[str, Any], dict[str, Any]]
BUSY = {"replicas": 3, "r": 2, "w": 2, "clients": 10, "fault_ms": 300}  # what most kinds have in common
STALLS = {"kill": 2, "stop": 2, "clog": 2, "one_way": 2, "partition": 2}
OUTAGES = BUSY | {"partitions": 16, "keys": 40, "fault_ms": 1000, "most_faults": 4}  # of whole hosts or zones
RARE: tuple[Kind, ...] = (
    (  # detours: a fallback reaches a node that the coordinator cannot reach
        {"one_way": 5, "slow_flush": 2},
        BUSY | {"r": 1, "w": 3, "group": True, "clients": 16, "keys": 3, "blind": True, "most_faults": 4},
        {"think_ms": 10},
    ),
    (  # single copies: a record kept as a hint is the only one
        {"power": 5, "clog": 5, "slow_flush": 5},
        BUSY
        | {"replicas": 1, "r": 1, "w": 1, "group": True, "keys": 40, "fault_ms": 200, "most_faults": 6, "most_down": 2},
        {"think_ms": 30},
    ),
    ({"full": 5}, {"blind": True, "keys": 12, "fault_ms": 100}, {"think_ms": 10}),
    ({"backup": 5, "stop": 5}, {"blind": True, "keys": 40, "cold_copies": True, "fault_ms": 300}, {"think_ms": 60}),
    (  # seats move while reads wait
        {"reweigh": 5},
        BUSY
        | {"partitions": 8, "replicas": 2, "w": 1, "keys": 12, "fault_ms": 500, "most_faults": 12, "most_changes": 8},
        {"think_ms": 60, "timeout_ms": 5000, "particular": 0.8},
    ),
)
RARELY = 15  # usual runs for each run of one of these kinds
# More such kinds, each drawn from a stream of its own: so a new kind changes only the runs that are of that kind.
APART: dict[str, Kind] = {
    "swap": (  # a tour in which machines are away while another answers at their address
        {"swap": 5},
        BUSY | {"clients": 6, "keys": 120, "tour": 3, "most_faults": 3, "most_down": 1},
        {"think_ms": 150, "timeout_ms": 1000},
    ),
    "stop_reading": (  # requests are executed after their clients have repeated them elsewhere
        {"stop_reading": 5, "reset": 1},
        BUSY | {"keys": 12, "most_faults": 4},
        {"think_ms": 10},
    ),
    "drop_answers": (  # clients do not know what they have written
        {"drop_answers": 5, "mute": 1, "kill": 1},
        {"replicas": 3, "clients": 10, "keys": 12, "fault_ms": 100, "most_faults": 12},
        {"think_ms": 10},
    ),
    "full_most": (  # writes fail although some of their replicas have them already
        {"full_most": 5, "kill": 1},
        {"replicas": 3, "clients": 10, "keys": 12, "fault_ms": 300, "most_faults": 6},
        {"think_ms": 10},
    ),
    "brief": (  # values end within the run, also while nodes are away, and each node deletes them by itself
        STALLS | {"stop_reading": 5, "drop_answers": 5, "skew": 2, "join": 1, "leave": 1},
        BUSY | {"keys": 40, "fault_ms": 1000, "most_faults": 3, "skew_ms": 1000},
        {"think_ms": 300, "timeout_ms": 2000, "brief": True},
    ),
    "listing": (  # clients list all keys while nodes come and go
        STALLS | {"join": 2, "leave": 2, "replace": 2},
        BUSY | {"keys": 120, "most_faults": 3},
        {"think_ms": 60, "timeout_ms": 2000, "listing": 0.1},
    ),
    "atomic": (  # clients read and change atomic keys
        {"kill": 2, "power": 2, **STALLS, "stop_reading": 3, "drop_answers": 3, "slow_flush": 2, "corrupt": 2}
        | {"join": 1, "leave": 1, "remove": 1, "replace": 1},
        BUSY | {"clients": 6, "keys": 12, "most_faults": 3, "skew_ms": 1000},
        {"think_ms": 30, "timeout_ms": 2000, "atomic": 0.9},
    ),
    "importing": (  # clients import old exports, also of keys whose tombstones have been collected
        {"kill": 1, "clog": 2, "one_way": 1, "join": 1, "leave": 1},
        BUSY | {"clients": 6, "keys": 120, "tour": 3, "fault_ms": 1000, "most_faults": 2},
        {"think_ms": 150, "timeout_ms": 2000, "importing": 0.05},
    ),
    "few-clocks": (  # large steps of clocks, which most hosts never take forward: nothing may expire early
        {"step_few": 6, "kill": 1, "stop": 1, "partition": 1, "one_way": 1, "pause": 1, "replace": 1},
        BUSY | {"keys": 40, "fault_ms": 1000, "most_faults": 4},
        {"think_ms": 200, "timeout_ms": 2000, "brief": True, "atomic": 0.4},
    ),
    "many-clocks": (  # large steps of any clocks
        {"step_many": 5, "leap_alone": 3, "kill": 1, "stop": 1, "partition": 1, "one_way": 1, "pause": 1, "join": 1},
        BUSY | {"keys": 40, "fault_ms": 1000, "most_faults": 4},
        {"think_ms": 200, "timeout_ms": 2000, "brief": True, "atomic": 0.4},
    ),
    "healthy": ({}, {"keys": 120}, {"think_ms": 60, "timeout_ms": 5000}),  # no faults, so no request may fail
    "sessions": (  # logins, logouts and touches during and just after outages of several machines
        {"kill": 4, "partition": 3, "pause": 1, "one_way": 1, "mute": 1, "starve": 1, "narrow": 1},
        BUSY | {"keys": 40, "sessions": True, "fault_ms": 500, "most_faults": 4, "most_down": 3} | {"visitors": 4},
        {"think_ms": 400, "timeout_ms": 2000, "atomic": 0.0},
    ),
    "sick": ({"sick": 1}, BUSY | {"keys": 40}, {"think_ms": 300, "timeout_ms": 5000}),  # one machine, all the time
    "overload": (  # a batch job keeps one node busy, and no request may fail
        {"overload": 1},
        BUSY | {"keys": 120, "only_busy": True},
        # Only the job has atomic keys. On a shared one, the busy node can lose races until its outcome is unknown.
        {"think_ms": 300, "timeout_ms": 5000, "odd_quorum": 0.0, "particular": 0.0, "atomic": 0.0},
    ),
    "hosts": (  # hosts have two workers, which fail together
        {"lose_host": 6, "kill": 1, "clog": 1, "one_way": 1},
        OUTAGES,
        {"think_ms": 100, "timeout_ms": 2000},
    ),
    "zones": (  # the hosts of one zone of three fail together
        {"lose_zone": 6, "kill": 1, "clog": 1, "one_way": 1},
        OUTAGES,
        {"think_ms": 100, "timeout_ms": 2000},
    ),
    "hot": (  # an atomic key is busy at several nodes, which stall
        STALLS | {"pause": 5, "reset": 2, "stop_reading": 3, "drop_answers": 3, "slow_flush": 1},
        BUSY | {"clients": 2, "keys": 12, "hot_users": 16, "most_faults": 3},
        {"think_ms": 200},
    ),
    "restarts": (  # Redis clients meet nodes that lack the key's replicas, or a verified clock
        {"lose_replicas": 1, "restart_apart": 1},
        BUSY | {"partitions": 8, "clients": 3, "keys": 12, "redis_users": 12, "fault_ms": 1000},
        {"think_ms": 300, "timeout_ms": 2000},
    ),
    "files": (  # nodes heal corrupt files
        {"corrupt_file": 4, "kill": 1, "clog": 1, "one_way": 1},
        BUSY | {"partitions": 8, "keys": 40, "fault_ms": 1000, "most_faults": 3},
        {"think_ms": 100, "timeout_ms": 2000},
    ),
}
# One run in ten is of each of these kinds, or else one in so many.
ONE_IN = {
    "sessions": 6,
    "sick": 6,
    "swap": RARELY + len(RARE),
    "listing": 15,
    "importing": 20,
    "few-clocks": 8,
    "many-clocks": 8,
    "healthy": 20,
    "hosts": 6,
    "zones": 5,
    "hot": 3,
    "restarts": 3,
    "files": 5,
}
WORKLOADS = ("feed", "standby", "dynamodb", "backup")  # the last one backs up what the others have left
COMBINED_ONE_IN = 10  # seeds that draw workloads, unless flags name them
AMPLE = FeedLimits(retention_ms=365 * 86_400_000, size=1 << 30)
FEEDS = (AMPLE, AMPLE, AMPLE, AMPLE._replace(retention_ms=3000), AMPLE._replace(size=8192))
FULL_COPY_TRIPS = 250  # between regions, which a mirror may need for a full copy and its sweep
IDLE_LOG_RATE = 1000  # bytes per second, enough for the checkpoints of publishers after the clients have stopped
# Importing these modules registers their faults.
SOURCES = (failures, operators, clock_faults, sickness, domains, files, restarts)


def named_faults(text: str) -> frozenset[str] | None:
    """Return the faults that ``--faults`` names, or None for ``all``: then the seed draws them.

    Raises:
        ConfigError: a name that is neither a fault nor a group of them.
    """
    if text == "all":
        return None
    result: set[str] = set()
    for name in [] if text == "none" else text.split(","):
        if name in GROUPS:
            result |= set(GROUPS[name])
        elif name in FAULTS:
            result.add(name)
        else:
            known = ", ".join([*GROUPS, *FAULTS])
            raise ConfigError(f"faults must be all, none, or a list of {known}, got {name!r}")
    return frozenset(result)


def _draw_kind(world: World) -> Kind | None:
    """Return the rare kind of a run, or None.

    If several are drawn, the kind that was added first wins, so that a new kind does not change older rare runs.
    """
    usual = world.random("rare").choice([None] * RARELY + list(RARE))
    apart = [kind for name, kind in APART.items() if not world.random(f"rare/{name}").randrange(ONE_IN.get(name, 10))]
    if usual is not None and APART["swap"] not in apart:
        return usual
    return apart[0] if apart else None


def draw_workloads(seed: int, *, always: bool) -> tuple[str, ...]:
    """Return the workloads that a seed combines: mostly none, unless *always*. The gateway's is the slowest by far."""
    rng = World(seed).random("workloads")
    is_combined = not rng.randrange(COMBINED_ONE_IN) or always
    others = [name for name in WORKLOADS if name != "dynamodb"]
    drawn = rng.sample(others, rng.randint(1, len(others))) + ["dynamodb"] * (rng.random() < 0.3 and HAS_GATEWAY)
    return tuple(name for name in WORKLOADS if name in drawn and is_combined)


def draw(
    world: World, *, nodes: int, ops: int, faults: Iterable[str] | None, workloads: Collection[str] = ()
) -> Options:
    """Draw the options of a run. *faults*: the names of those that may strike; None: the seed draws them."""
    rng, swarm = world.random("options"), world.random("swarm")
    build_count = swarm.choice([BUILD_COUNT] * 5 + [2])
    tour = swarm.choice([0] * 5 + [3])
    rare = _draw_kind(world) if faults is None and nodes > 2 else None
    if rare is APART["overload"] and workloads:  # that fault does not strike beside them
        rare = None
    if "dynamodb" in workloads:
        rare = _for_gateways(nodes, faults, is_alone=len(workloads) == 1)
    seldom = {"mute": swarm, **{name: world.random(name) for name in SELDOM - {"mute"}}}
    replicas = min(nodes, rng.choices([1, 2, 3], [1, 2, 12])[0])
    majority = replicas // 2 + 1
    quorums = [(majority, majority), (majority, majority), (1, replicas), (replicas, 1), (1, 1)]
    r, w = rng.choices(quorums, [6, 6, 1, 1, 1])[0]
    on = {}
    for name in FAULTS:
        if name in ALONE:
            weight = 0
        else:
            weight = seldom[name].choice([0] * 5 + [5]) if name in SELDOM else rng.choice([0, 0, 0, 1, 2, 5])
        if weight if faults is None else name in faults:
            on[name] = max(1, weight)
    habits = Habits(
        think_ms=rng.choice([2, 10, 10, 30, 60]),
        timeout_ms=rng.choice([500, 1000, 2000, 5000]),
        stale=rng.choice([0.0, 0.1, 0.3]),
        chained=rng.choice([0.0, 0.3, 0.6]),
        updating=rng.choice([0.0, 0.3, 0.9]),
        odd_quorum=rng.choice([0.0, 0.0, 0.1]),
        particular=world.random("wishes").choice([0.0, 0.0, 0.1, 0.4]),
        degrade=world.random("degrade").choice([0.0, 0.0, 0.5, 1.0]),
        atomic=world.random("atomic").choice([0.1, 0.3, 0.3, 0.5]),
        items=world.random("items").choice([0.0, 0.0, 0.5, 1.0]),
    )
    options = Options(
        nodes=nodes,
        ops=ops,
        partitions=rng.choice([8, 16, 32]),
        replicas=replicas,
        r=r,
        w=w,
        group=rng.random() < 0.85,
        interval_bytes=world.random("interval").choice([2_000, INTERVAL_BYTES]),
        clients=rng.choice([3, 6, 10, 16]),
        keys=rng.choice([3, 12, 40, 120]),
        habits=habits,
        latency_us=rng.choice([50, 200, 1000]),
        jitter_us=rng.choice([50, 500, 5000]),
        pieces=rng.choice([0.0, 0.0, 0.02, 0.2]),
        flush_us=rng.choice([100, 500, 3000]),
        fault_ms=rng.choice([100, 300, 1000]),
        most_down=rng.choice([1, 1, 2, nodes]),
        most_faults=rng.choice([1, 3, 3, 6, 12]),
        most_changes=rng.choice([1, 1, 2, 3]),
        build_count=build_count,
        cache_bytes=world.random("cache").choice([0, 40_000, 400_000, DEFAULT_CACHE_BYTES]),
        digest_bytes=world.random("digests").choice([128, 1024, 1 << 20]),
        cold=world.random("cold").choice([0.0, 0.0, 0.3, 1.0]),
        read_us=world.random("reads").choice([100, 1000, 20_000]),
        tour=0 if rare else tour,
        weights=on,
    )
    if options.tour:  # few links hang at a time: a GC epoch needs every member
        shape = {"clients": min(6, options.clients), "keys": 120, "fault_ms": 300, "most_faults": 3}
        rare = swarm.choice(TOURS), shape, {"think_ms": 150, "timeout_ms": 1000}
    if rare is not None:
        on = {name: weight for name, weight in rare[0].items() if faults is None or name in faults}
        options = replace(options, weights=on, habits=replace(habits, **rare[2]), **rare[1])
    if "lose_host" in options.weights and nodes >= 5:  # that leaves three hosts
        options.workers = 2
    if "lose_zone" in options.weights:
        options.zones = 3
    if workloads:
        options.workloads = tuple(name for name in WORKLOADS if name in workloads)
        options.visitors = options.redis_users = 0  # workloads account for every ordinary key
        options = replace(options, **draw_quorums(world.random("quorums"), nodes))
        rng = world.random("feed")
        if "feed" in workloads or "standby" in workloads or rng.random() < 0.7:  # for streams and increments
            options.feed = rng.choice(FEEDS)
    rng = world.random("regions")
    if faults is None and not rng.randrange(DISTANT_ONE_IN):  # there, clients wait for five seconds, as real ones do
        options.distance_ms, options.habits = rng.choice(DISTANCES_MS), replace(options.habits, timeout_ms=5000)
        if options.feed is not None and "standby" in options.workloads:  # the log must outlast a full copy
            feed, copy_ms = options.feed, FULL_COPY_TRIPS * options.distance_ms
            options.feed = FeedLimits(feed.retention_ms + copy_ms, feed.size + IDLE_LOG_RATE * copy_ms // 1000)
    if faults is None:
        options.format = _draw_format(world.random("format"), options)
        if not world.random("gc wait").randrange(GC_WAITS_ONE_IN):
            options.gc_wait_ms = TIMEOUT_MAX_MS
    return options


def _draw_format(rng: Random, options: Options) -> int:
    """Return the format with which the cluster is created."""
    if rng.randrange(SWITCH_ONE_IN):
        return NEW_FORMAT
    # Gateways, probes, batch jobs and hot keys use items or Redis databases from the start, which format 2 refuses.
    needs_items = "dynamodb" in options.workloads or options.hot_users or options.weights.keys() & {"sick", "overload"}
    return max(rng.choice(EARLIER_FORMATS), ITEMS_FORMAT if needs_items else 0)


def draw_quorums(rng: Random, nodes: int) -> dict[str, Any]:
    """Return any legal N, R and W for two clusters in three, and else nothing. N is seldom above the *nodes*."""
    sizes = range(1, REPLICAS_MAX_COUNT + 1)
    [replicas] = rng.choices(sizes, [5 if 3 <= size <= nodes else 1 for size in sizes])
    quorums = {"replicas": replicas, "r": rng.randint(1, replicas), "w": rng.randint(1, replicas)}
    return quorums if rng.randrange(3) else {}


def _for_gateways(nodes: int, faults: Iterable[str] | None, *, is_alone: bool) -> Kind:
    """Return the kind of a run with gateways. Their requests are slow, so few other clients share the operations."""
    weights, options, habits = APART["atomic"]
    weights = {name: weights.get(name, 1) for name in FAULTS if name in (weights if faults is None else faults)}
    shape = {"replicas": min(nodes, 3), "r": min(nodes, 2), "w": min(nodes, 2), "clients": 0 if is_alone else 2}
    return weights, {**options, **shape, "group": True, "fault_ms": 1000}, habits
