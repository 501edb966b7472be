"""The table of profiles: kinds of run that aim at one weak spot each.

A profile names its faults and fixes some options. `dynafast.sim.draw` draws the rest. If a seed draws several profiles,
the first in the table wins. So a new row at the end changes only the seeds that get it.

On a *tour*, clients write and delete a few keys, then move on to others, and little else happens. So keys rest long
enough for tombstone collection while old frames wait in clogged links.
"""

from dataclasses import dataclass
from typing import NamedTuple, TypedDict


class FixedOptions(TypedDict, total=False):
    """The fields of `Options` that a profile can fix."""

    partitions: int
    replicas: int
    r: int
    w: int
    group: bool
    clients: int
    keys: int
    fault_ms: int
    most_down: int
    most_faults: int
    most_changes: int
    blind: bool
    sessions: bool
    hot_users: int
    redis_users: int
    lease_users: int
    only_busy: bool
    cold_copies: bool
    skew_ms: int
    tour: int
    single_faults: tuple[str, ...]


class FixedHabits(TypedDict, total=False):
    """The fields of `Habits` that a profile can fix."""

    think_ms: int
    timeout_ms: int
    odd_quorum: float
    particular: float
    brief: bool
    listing: float
    atomic: float
    importing: float


class Chance(NamedTuple):
    """A seed draws a profile if its first number below *one_in* from a random *stream* is *number*.

    By default each profile has a stream of its own. Profiles that share one exclude each other.
    """

    one_in: int
    stream: str | None = None
    number: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Profile:
    """A kind of run."""

    chance: Chance | None  # None: a tour, which one in six of the runs without another profile gets
    faults: dict[str, int]  # fault -> how often it strikes, relative to the others
    options: FixedOptions
    habits: FixedHabits
    beside_workloads: bool = True  # False: a run with workloads that draws it has no profile


BUSY: FixedOptions = {"replicas": 3, "r": 2, "w": 2, "clients": 10, "fault_ms": 300}  # common to most profiles
OUTAGES: FixedOptions = BUSY | {"partitions": 16, "keys": 40, "fault_ms": 1000, "most_faults": 4}  # of hosts or zones
TOUR: FixedOptions = {"keys": 120, "fault_ms": 300, "most_faults": 3}  # few links hang: a GC epoch needs every member
STALLS = {"kill": 2, "stop": 2, "clog": 2, "one_way": 2, "partition": 2}

PROFILES = {
    "clogged-tour": Profile(  # old frames wait in a few links while GC runs
        chance=None,
        faults={"clog": 5},
        options=TOUR,
        habits={"think_ms": 150, "timeout_ms": 1000},
    ),
    "muted-tour": Profile(  # the same, while the responses to some clients are held up
        chance=None,
        faults={"clog": 2, "mute": 5},
        options=TOUR,
        habits={"think_ms": 150, "timeout_ms": 1000},
    ),
    "swap": Profile(  # a tour in which machines are away while another answers at their address
        chance=Chance(20),
        faults={"swap": 5},
        options=BUSY | {"clients": 6, "keys": 120, "tour": 3, "most_faults": 3, "most_down": 1},
        habits={"think_ms": 150, "timeout_ms": 1000},
    ),
    "detours": Profile(  # a fallback reaches a node that the coordinator cannot reach
        chance=Chance(20, stream="rare", number=15),
        faults={"one_way": 5, "slow_flush": 2},
        options=BUSY | {"r": 1, "w": 3, "group": True, "clients": 16, "keys": 3, "blind": True, "most_faults": 4},
        habits={"think_ms": 10},
    ),
    "single-copies": Profile(  # a record that is kept as a hint is the only one
        chance=Chance(20, stream="rare", number=16),
        faults={"power": 5, "clog": 5, "slow_flush": 5},
        options=BUSY
        | {"replicas": 1, "r": 1, "w": 1, "group": True, "keys": 40, "fault_ms": 200, "most_faults": 6, "most_down": 2},
        habits={"think_ms": 30},
    ),
    "full": Profile(  # writes without a context meet full disks
        chance=Chance(20, stream="rare", number=17),
        faults={"full": 5},
        options={"blind": True, "keys": 12, "fault_ms": 100},
        habits={"think_ms": 10},
    ),
    "cold-copies": Profile(  # nodes restart from old copies of their data directories
        chance=Chance(20, stream="rare", number=18),
        faults={"backup": 5, "stop": 5},
        options={"blind": True, "keys": 40, "cold_copies": True, "fault_ms": 300},
        habits={"think_ms": 60},
    ),
    "reweigh": Profile(  # seats move while reads wait
        chance=Chance(20, stream="rare", number=19),
        faults={"reweigh": 5},
        options=BUSY
        | {"partitions": 8, "replicas": 2, "w": 1, "keys": 12, "fault_ms": 500, "most_faults": 12, "most_changes": 8},
        habits={"think_ms": 60, "timeout_ms": 5000, "particular": 0.8},
    ),
    "stop_reading": Profile(  # requests are executed after their clients have repeated them elsewhere
        chance=Chance(10),
        faults={"stop_reading": 5, "reset": 1},
        options=BUSY | {"keys": 12, "most_faults": 4},
        habits={"think_ms": 10},
    ),
    "drop_answers": Profile(  # clients do not know what they have written
        chance=Chance(10),
        faults={"drop_answers": 5, "mute": 1, "kill": 1},
        options={"replicas": 3, "clients": 10, "keys": 12, "fault_ms": 100, "most_faults": 12},
        habits={"think_ms": 10},
    ),
    "full_most": Profile(  # writes fail although some of their replicas have them already
        chance=Chance(10),
        faults={"full_most": 5, "kill": 1},
        options={"replicas": 3, "clients": 10, "keys": 12, "fault_ms": 300, "most_faults": 6},
        habits={"think_ms": 10},
    ),
    "brief": Profile(  # values end within the run, also while nodes are away, and each node deletes them by itself
        chance=Chance(10),
        faults=STALLS | {"stop_reading": 5, "drop_answers": 5, "skew": 2, "join": 1, "leave": 1},
        options=BUSY | {"keys": 40, "fault_ms": 1000, "most_faults": 3, "skew_ms": 1000},
        habits={"think_ms": 300, "timeout_ms": 2000, "brief": True},
    ),
    "long-split": Profile(  # sessions expire on one side of a split, while the other side keeps older values
        chance=Chance(10),
        faults={"kill": 1, "reset": 1},
        options=BUSY | {"keys": 300, "sessions": True, "fault_ms": 5000, "single_faults": ("long_split",)},
        habits={"think_ms": 300, "timeout_ms": 2000, "atomic": 0.0},
    ),
    "departures": Profile(  # nodes leave and join while others refuse their records and hints
        chance=Chance(15),
        faults={"leave": 5, "join": 3, "full": 4, "power": 1},
        options=BUSY | {"partitions": 8, "clients": 6, "keys": 40, "most_faults": 6, "most_changes": 2},
        habits={"think_ms": 150, "timeout_ms": 2000},
    ),
    "listing": Profile(  # clients list all keys while nodes come and go
        chance=Chance(15),
        faults=STALLS | {"join": 2, "leave": 2, "replace": 2},
        options=BUSY | {"keys": 120, "most_faults": 3},
        habits={"think_ms": 60, "timeout_ms": 2000, "listing": 0.1},
    ),
    "atomic": Profile(  # clients read and change atomic keys
        chance=Chance(10),
        faults={"kill": 2, "power": 2, **STALLS, "stop_reading": 3, "drop_answers": 3, "slow_flush": 2, "corrupt": 2}
        | {"join": 1, "leave": 1, "remove": 1, "replace": 1},
        options=BUSY | {"clients": 6, "keys": 12, "most_faults": 3, "skew_ms": 1000},
        habits={"think_ms": 30, "timeout_ms": 2000, "atomic": 0.9},
    ),
    "leases": Profile(  # atomic values expire. Faults are few, since GC needs some seconds with every member
        chance=Chance(12),
        faults=STALLS
        | {"power": 2, "pause": 2, "step_few": 2, "full": 1, "corrupt": 1, "join": 2, "leave": 1, "weight": 2},
        options=BUSY | {"clients": 2, "keys": 12, "lease_users": 3, "fault_ms": 3000, "most_faults": 2},
        habits={"think_ms": 600, "timeout_ms": 2000},
    ),
    "importing": Profile(  # clients import old exports, also of keys whose tombstones have been collected
        chance=Chance(20),
        faults={"kill": 1, "clog": 2, "one_way": 1, "join": 1, "leave": 1},
        options=BUSY | {"clients": 6, "keys": 120, "tour": 3, "fault_ms": 1000, "most_faults": 2},
        habits={"think_ms": 150, "timeout_ms": 2000, "importing": 0.05},
    ),
    "few-clocks": Profile(  # large steps of clocks, which most hosts never take forward: nothing may expire early
        chance=Chance(8),
        faults={"step_few": 6, "kill": 1, "stop": 1, "partition": 1, "one_way": 1, "pause": 1, "replace": 1},
        options=BUSY | {"keys": 40, "fault_ms": 1000, "most_faults": 4},
        habits={"think_ms": 200, "timeout_ms": 2000, "brief": True, "atomic": 0.4},
    ),
    "many-clocks": Profile(  # large steps of any clocks
        chance=Chance(8),
        faults={
            "step_many": 5,
            "leap_alone": 3,
            "kill": 1,
            "stop": 1,
            "partition": 1,
            "one_way": 1,
            "pause": 1,
            "join": 1,
        },
        options=BUSY | {"keys": 40, "fault_ms": 1000, "most_faults": 4},
        habits={"think_ms": 200, "timeout_ms": 2000, "brief": True, "atomic": 0.4},
    ),
    "healthy": Profile(  # no faults, so no request may fail
        chance=Chance(10),
        faults={},
        options={"keys": 120},
        habits={"think_ms": 60, "timeout_ms": 5000},
    ),
    "sessions": Profile(  # logins, logouts and touches during and just after outages of several machines
        chance=Chance(6),
        faults={"kill": 4, "partition": 3, "pause": 1, "one_way": 1, "mute": 1, "starve": 1, "narrow": 1},
        options=BUSY | {"keys": 40, "sessions": True, "fault_ms": 500, "most_faults": 4, "most_down": 3},
        habits={"think_ms": 400, "timeout_ms": 2000, "atomic": 0.0},
    ),
    "sick": Profile(  # one machine, all the time
        chance=Chance(6),
        faults={"sick": 1},
        options=BUSY | {"keys": 40},
        habits={"think_ms": 300, "timeout_ms": 5000},
    ),
    "overload": Profile(  # a batch job or a surge keeps one node busy, and no other request may fail
        chance=Chance(10),
        faults={"overload": 1},
        options=BUSY | {"keys": 120, "only_busy": True},
        # Only the job has atomic keys. On a shared one, the busy node can lose races until its outcome is unknown.
        habits={"think_ms": 300, "timeout_ms": 5000, "odd_quorum": 0.0, "particular": 0.0, "atomic": 0.0},
        beside_workloads=False,
    ),
    "hosts": Profile(  # hosts have two workers, which fail together
        chance=Chance(6),
        faults={"lose_host": 6, "kill": 1, "clog": 1, "one_way": 1},
        options=OUTAGES,
        habits={"think_ms": 100, "timeout_ms": 2000},
    ),
    "zones": Profile(  # the hosts of one zone of three fail together
        chance=Chance(5),
        faults={"lose_zone": 6, "change_release": 2, "kill": 1, "clog": 1, "one_way": 1},
        options=OUTAGES,
        habits={"think_ms": 100, "timeout_ms": 2000},
    ),
    "hot": Profile(  # an atomic key is busy at several nodes, which stall
        chance=Chance(3),
        faults=STALLS | {"pause": 5, "reset": 2, "stop_reading": 3, "drop_answers": 3, "slow_flush": 1},
        options=BUSY | {"clients": 2, "keys": 12, "hot_users": 16, "most_faults": 3},
        habits={"think_ms": 200},
    ),
    "restarts": Profile(  # Redis clients meet nodes that lack the key's replicas, or a verified clock
        chance=Chance(3),
        faults={"lose_replicas": 1, "restart_apart": 1},
        options=BUSY | {"partitions": 8, "clients": 3, "keys": 12, "redis_users": 12, "fault_ms": 1000},
        habits={"think_ms": 300, "timeout_ms": 2000},
    ),
    "files": Profile(  # nodes heal corrupt files
        chance=Chance(2),
        faults={"corrupt_file": 4, "kill": 1, "clog": 1, "one_way": 1},
        options=BUSY | {"partitions": 8, "keys": 40, "fault_ms": 1000, "most_faults": 3},
        habits={"think_ms": 100, "timeout_ms": 2000},
    ),
}
