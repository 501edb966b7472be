"""Scenarios in which a rank lies ahead of new writes, and survives in one place after its value is gone."""

from functools import partial
from typing import Any

from dynafast._ext.clock import from_ms
from dynafast.client.calls import Call
from dynafast.core.gc.backlog import Backlog
from dynafast.errors import WriteUncertainError
from dynafast.protocol import Op
from dynafast.sim.checks.history import Shown
from dynafast.sim.faults.clock_faults import YEAR_MS
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import KEY, Stage, expect_outcome, shaped
from dynafast.sim.scenarios.standby import restoring
from dynafast.sim.workloads.programs import Program

OLD = b"ranked by a wrong clock"
TTL_MS = 20_000
SWEPT_S = 35  # by then, a value with that TTL has been swept
STEP_MS = 50_000  # a stamp that lags by this much is not yet too old for a retry


def _overwrite_ahead(stage: Stage, ahead_ms: int, **options: Any) -> Shown:
    """Overwrite `KEY` at a node that has started with a wrong clock. Then correct that clock, and let all converge."""
    one, two, three = stage.holders(KEY)
    stage.kill(one, two, three)
    one.set_clock(ahead_ms)
    stage.start(one, two)
    stage.until(lambda: one.node.serves and two.node.serves, "two nodes serve")
    written = stage.put(one, KEY, OLD, overwrite=True, **options)
    one.set_clock(0)
    stage.heal()
    return written


def _has_old_value(stage: Stage, host: Host) -> bool:
    return OLD in (host.disk.present(stage.stored(KEY)) or b"")


@shaped(nodes=3)
def future_rank_on_a_replica_that_is_down(stage: Stage) -> None:
    """An overwrite with a rank in the future expires while one replica is down. A later write survives its return."""
    one, _, three = stage.holders(KEY)
    _overwrite_ahead(stage, 7_200_000, ttl=TTL_MS)
    three.kill()
    stage.wait(SWEPT_S)
    stage.put(one, KEY, b"new", overwrite=True)
    expect_outcome(stage, b"new")


@shaped(nodes=3)
def future_rank_in_a_context(stage: Stage) -> None:
    """A value with a rank in the future is deleted, but a client keeps its context. Its put replaces no later write."""
    home = stage.holders(KEY)[0]
    kept = _overwrite_ahead(stage, YEAR_MS)
    stage.delete(home, KEY)
    stage.wait(SWEPT_S)
    stage.put(home, KEY, b"new", overwrite=True)
    stage.put(home, KEY, b"stale", kept)
    expect_outcome(stage, b"new", b"stale")


@shaped(nodes=3)
def future_rank_outlasts_its_value(stage: Stage) -> None:
    """A value with a rank ten years ahead expires. Its bytes go, and its marker is no garbage until the time comes."""
    _overwrite_ahead(stage, 10 * YEAR_MS, ttl=TTL_MS)
    stage.wait(2 * SWEPT_S)
    for host in stage.hosts:
        stage.expect(stage.stores(host, KEY) and not _has_old_value(stage, host), f"{host.name} keeps only the rank")
        stage.expect(host.node.runner.task(Backlog).total == 0, f"{host.name} reports no overdue garbage")
    for host in stage.hosts:
        host.set_clock(11 * YEAR_MS)
    stage.until(lambda: not any(stage.stores(host, KEY) for host in stage.hosts), "the marker is gone")


@shaped(nodes=3)
def future_rank_touched_beyond_a_partition(stage: Stage) -> None:
    """One side of a partition keeps only the rank of a value, while the other extends its TTL. The value survives."""
    one, _, three = stage.holders(KEY)
    _overwrite_ahead(stage, YEAR_MS, ttl=TTL_MS)
    stage.cut_off([three])
    stage.touch(one, KEY, 3_600_000)
    stage.until(lambda: not _has_old_value(stage, three), "the value expires on one side")
    stage.put(three, KEY, b"sibling", w=1)
    stage.unite()
    stage.until(lambda: _has_old_value(stage, three), "the touch brings the value back")
    expect_outcome(stage, OLD, b"sibling")


@shaped(nodes=3)
def stamp_below_a_forgotten_rank(stage: Stage) -> None:
    """A client's time lags behind an overwrite that only a dead replica remembers. Its write takes a new stamp."""
    one, _, three = stage.holders(KEY)
    lagging = one.node.coordinator.time - from_ms(1000)
    stage.put(one, KEY, b"old", overwrite=True, ttl=1000, w=3)
    three.kill()
    stage.wait(20)
    response = stage.ask(one, Op.PUT, KEY, b"new", None, b"a lagging client", {"time": lagging})
    stage.expect(told(response) == "late", f"the write ends as late, not as {told(response)}")
    stage.put(one, KEY, b"new", **response[4])
    expect_outcome(stage, b"new")


def _expect_values(stage: Stage, *values: bytes) -> None:
    """Do as `expect_outcome` for a key that a `Program` has written, and that therefore has no history."""
    stage.heal()
    found = sorted(row[4] for row in stage.ask(stage.hosts[0], Op.GET, KEY, {"r": 3})[2])
    stage.expect(found == sorted(values), f"the outcome is {values}, not {found}")


def _idle_client_behind_a_forgotten_rank(stage: Stage) -> Program:
    """Return a client that has missed a step of all clocks, and an overwrite that only a dead replica remembers.

    The key's home was cut off meanwhile, so it has never seen that overwrite.
    """
    home, second, third = stage.holders(KEY)
    idle = Program(stage.sim, "idle")
    for key in (b"another key", KEY):  # it gets the ring, and then connects to the home
        idle.call(partial(Call.get, key=key))
    for host in stage.hosts:
        host.set_clock(STEP_MS)
    stage.wait(5)
    stage.cut_off([home])
    response = stage.ask(second, Op.PUT, KEY, OLD, None, bytes(16), {"overwrite": True, "ttl": 1000, "sloppy": False})
    stage.expect(told(response) == "ok", "the overwrite succeeds")
    third.kill()
    stage.wait(20)
    stage.unite()
    stage.wait(5)
    stage.expect([stage.stores(host, KEY) for host in (home, second, third)] == [False, False, True], "one copy stays")
    return idle


@shaped(nodes=3)
def stamp_below_a_rank_that_the_home_missed(stage: Stage) -> None:
    """A client's time lags behind an overwrite of which its coordinator has never heard. Its write survives."""
    _idle_client_behind_a_forgotten_rank(stage).call(partial(Call.put, key=KEY, value=b"new", overwrite=True))
    _expect_values(stage, b"new")


@shaped(nodes=3)
def retry_below_a_forgotten_rank(stage: Stage) -> None:
    """Such a client loses its connection under a put. The retry must keep its stamp, and so cannot claim success."""
    idle = _idle_client_behind_a_forgotten_rank(stage)
    task = idle.spawn(idle.calling(partial(Call.put, key=KEY, value=b"new")))
    stage.world.run(stage.world.now + 1)
    for end in list(idle._ends.values()):
        stage.sim.network.reset(end)
    stage.until(lambda: task.done, "the put ends")
    if not isinstance(task.error, WriteUncertainError):
        _expect_values(stage, b"new")


@shaped(nodes=3)
def restore_below_a_forgotten_rank(stage: Stage) -> None:
    """Such a client applies a state. It learns the time from the response, and applies the state again."""
    _idle_client_behind_a_forgotten_rank(stage).call(restoring(KEY))
    _expect_values(stage, b"restored")


@shaped(nodes=3)
def restore_over_a_future_rank(stage: Stage) -> None:
    """A restore replaces a value with a rank in the future. A put with that value's context replaces no later write."""
    home, program = stage.holders(KEY)[0], Program(stage.sim, "program")
    now = home.node.coordinator.time
    options = {"overwrite": True, "w": 3, "time": now, "rank": now + from_ms(YEAR_MS)}
    stage.expect(told(stage.ask(home, Op.PUT, KEY, OLD, None, bytes(16), options)) == "ok", "the overwrite succeeds")
    kept = program.call(partial(Call.get, key=KEY)).context
    program.call(restoring(KEY))
    program.call(partial(Call.put, key=KEY, value=b"new"))
    program.call(partial(Call.put, key=KEY, value=b"stale", context=kept))
    _expect_values(stage, b"restored", b"new", b"stale")


@shaped(nodes=3)
def restore_over_a_future_rank_without_pages(stage: Stage) -> None:
    """The scenario ``restore-over-a-future-rank``, with a cluster that knows only APPLY."""
    for host in stage.hosts:
        del host.node.runner._answers[Op.APPLY_PAGE]
    restore_over_a_future_rank(stage)
