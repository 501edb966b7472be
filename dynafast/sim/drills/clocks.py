"""The event of a drill that sets the cluster's time back. It comes last, since it expires the users' values."""

from random import Random

from dynafast._ext.clock import from_ms
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.protocol.limits import TIMEOUT_MAX_MS
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.drills.drill import Drill, DrillEvent
from dynafast.sim.faults.clock_faults import YEAR_MS, check_recovered, reset_clock
from dynafast.sim.machines.host import Host

RECOVERS = "clocks-recover"
KEYS_COUNT = 4


def _clocks_are_reset(drill: Drill, rng: Random) -> None:
    """All clocks are a year ahead while GC runs, and are then reset. GC continues under its epoch from the future."""
    future = drill.time + from_ms(YEAR_MS)
    for host in drill.hosts:
        host.set_clock(YEAR_MS)
    drill.until(lambda: all(host.node.coordinator.time > future for host in drill.hosts), "all follow", RECOVERS)
    _leave_tombstones(drill, rng)
    drill.until(lambda: all(host.node.cluster.replica.epoch > future for host in drill.hosts), "GC runs", RECOVERS)

    forgotten = rng.choice(drill.hosts)
    for host in drill.hosts:
        host.set_clock(0)
        host.kill()
    for host in drill.besides(forgotten):
        reset_clock(host)
        host.start()
    drill.run_for(3)
    forgotten.start()
    _expect_refusals(drill, forgotten)
    reset_clock(forgotten)
    forgotten.start()
    drill.wait(drill.unrest)
    drill.run_for(1)
    check_recovered(drill)

    # Such an epoch makes no retry late. So a tombstone must outlast the retries of what it has deleted.
    keys = _leave_tombstones(drill, rng)
    drill.run_for(0.9 * TIMEOUT_MAX_MS / 1000)
    if not all(drill.storing([key]) for key in keys):
        raise ViolationError("collected-safely", "under an epoch from the future, a tombstone has gone within a minute")
    stored_keys = [*keys, *(ATOMIC_PREFIX + key for key in keys)]
    drill.until(lambda: not drill.storing(stored_keys), "GC collects the tombstones", "garbage-goes")


def _leave_tombstones(drill: Drill, rng: Random) -> list[bytes]:
    """Write and delete some keys, both ordinary and atomic."""
    keys = drill.new_keys(KEYS_COUNT)
    for value, action in ((b"value", "set"), (None, "delete")):
        drill.expect(RECOVERS, "ok", (drill.put(rng.choice(drill.hosts), key, value) for key in keys))
        drill.expect(RECOVERS, "ok", (drill.change(rng.choice(drill.hosts), key, action, value) for key in keys))
    return keys


def _expect_refusals(drill: Drill, ahead: Host) -> None:
    """A node whose time is still in the future would take every TTL to be over. So it serves no data."""
    drill.until(lambda: ahead.node.cluster.clock.ahead, f"{ahead.name} finds that it is ahead", RECOVERS, limit_s=15)
    drill.run_for(3)
    [key] = drill.new_keys(1)
    requests = [drill.put(ahead, key, b"value"), drill.change(ahead, key, "add", 1), drill.change(ahead, key, "get")]
    requests += [(ahead, Op.GET, [key, None]), (ahead, Op.RANGE, [key, {}]), (ahead, Op.SCAN, [{}])]
    drill.expect(RECOVERS, "clock-ahead", requests)


LAST_EVENTS: dict[str, DrillEvent] = {"clocks_are_reset": _clocks_are_reset}
