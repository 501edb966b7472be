"""Draws the cluster and the events of a drill, and runs it."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from math import ceil
from typing import IO

from dynafast.errors import ConfigError
from dynafast.sim.draw import AMPLE, draw
from dynafast.sim.drills import clients, machines, operators, records
from dynafast.sim.drills.clocks import LAST_EVENTS
from dynafast.sim.drills.drill import Drill
from dynafast.sim.machines.world import World
from dynafast.sim.options import Options
from dynafast.sim.recorder import Recorder
from dynafast.sim.run import Result, carry_out, seldom_collected
from dynafast.sim.small_limits import SMALL_LIMITS, SMALL_QUEUES

EVENTS = clients.EVENTS | machines.EVENTS | records.EVENTS | operators.EVENTS
NAMES = (*EVENTS, *LAST_EVENTS)
EVENTS_COUNT = 4  # in one drill
# So many seeds in a row, from a multiple of this on, have each event once.
SERIES_COUNT = ceil(len(NAMES) / EVENTS_COUNT)
# GC waits longer than any retry of a drill takes, but it still meets the users and the events.
GC_WAIT_MS = 12_000


def named_events(text: str) -> list[str] | None:
    """Return the events that ``--faults`` names, or None for ``all``. Raises ConfigError for an unknown name."""
    if text == "all":
        return None
    names = text.split(",")
    for name in names:
        if name not in NAMES:
            raise ConfigError(f"with --drill, faults must be all, or a list of {', '.join(NAMES)}, got {name!r}")
    return names


def draw_events(seed: int) -> list[str]:
    """Return the events of a seed."""
    series, place = divmod(seed, SERIES_COUNT)
    return World(series).random("events").sample(NAMES, len(NAMES))[place::SERIES_COUNT]


def _draw_options(world: World, events: Sequence[str]) -> Options:
    """Draw a cluster in one data centre, with the default quorums, the change feed, and a machine or two to spare."""
    rng = world.random("drill options")
    return replace(
        draw(world, nodes=rng.choice([4, 5]), ops=1, faults=()),
        drill_events=tuple(events),
        partitions=8,
        replicas=3,
        r=2,
        w=2,
        group=True,
        clients=0,
        keys=0,
        tour=0,
        jitter_us=rng.choice([50, 500]),
        read_us=rng.choice([100, 1000]),
        gc_wait_ms=GC_WAIT_MS,
        feed=AMPLE,
        small_limits=tuple(name for name in (*SMALL_LIMITS, *SMALL_QUEUES) if rng.random() < 0.5),
    )


@seldom_collected()
def simulate_drill(
    seed: int,
    *,
    events: Sequence[str] | None = None,
    bugs: Iterable[str] = (),
    file: IO[str] | None = None,
    recorder: Recorder | None = None,
) -> Result:
    """Run one seed, which draws the *events* if those are None. The other arguments are those of `simulate`."""
    sink = recorder or file
    world = World(seed, write=None if sink is None else sink.write)
    events = events or draw_events(seed)
    first = {name: EVENTS[name] for name in events if name in EVENTS}
    last = {name: LAST_EVENTS[name] for name in events if name in LAST_EVENTS}
    drill = Drill(_draw_options(world, events), world, first, last)
    drill.watch_margin()
    return carry_out(drill, bugs, recorder)
