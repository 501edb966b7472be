"""Scenarios in which a rank lies ahead of new writes, and survives in one place after its value is gone."""

from functools import partial
from typing import Any
from unittest.mock import patch

from dynafast._ext.clock import from_ms
from dynafast.client.calls import Call
from dynafast.core.gc.backlog import Backlog
from dynafast.core.gc.sweep import Sweep
from dynafast.errors import WriteUncertainError
from dynafast.protocol import Op
from dynafast.sim.checks.history import Shown
from dynafast.sim.faults.clock_faults import YEAR_MS
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster, expect_outcome, shaped
from dynafast.sim.scenarios.standby import restoring
from dynafast.sim.workloads.programs import Program

OLD = b"ranked by a wrong clock"
TTL_MS = 20_000
SWEPT_S = 35  # by then, a value with that TTL has been swept
STEP_MS = 50_000  # a stamp that lags by this much is not yet too old for a retry


def _overwrite_ahead(cluster: ScenarioCluster, ahead_ms: int, **options: Any) -> Shown:
    """Overwrite `KEY` at a node that has started with a wrong clock. Then correct that clock, and let all converge."""
    one, two, three = cluster.holders(KEY)
    cluster.kill(one, two, three)
    one.set_clock(ahead_ms)
    cluster.start(one, two)
    cluster.until(lambda: one.node.serves and two.node.serves, "two nodes serve")
    # Two clocks that disagree vouch for nothing, so only a quorum of one is served.
    written = cluster.put(one, KEY, OLD, overwrite=True, w=1, **options)
    one.set_clock(0)
    cluster.heal()
    return written


def _has_old_value(cluster: ScenarioCluster, host: Host) -> bool:
    return OLD in (host.disk.present(cluster.stored(KEY)) or b"")


@shaped(nodes=3)
def future_rank_on_a_replica_that_is_down(cluster: ScenarioCluster) -> None:
    """An overwrite with a rank in the future expires while one replica is down. A later write survives its return."""
    one, _, three = cluster.holders(KEY)
    _overwrite_ahead(cluster, 7_200_000, ttl=TTL_MS)
    three.kill()
    cluster.wait(SWEPT_S)
    cluster.put(one, KEY, b"new", overwrite=True)
    three.starved = True  # so a read meets its old record before its sweep does
    cluster.start(three)
    cluster.until(lambda: len(one.node.cluster.linked_peers()) == len(cluster.hosts) - 1, "the replica is back")
    cluster.wait(2)
    cluster.ask(one, Op.GET, KEY, {"r": 3})
    cluster.wait(1)
    three.starved = False
    expect_outcome(cluster, b"new")


@shaped(nodes=3)
def future_rank_in_a_context(cluster: ScenarioCluster) -> None:
    """A value with a rank in the future is deleted, but a client keeps its context. Its put replaces no later write."""
    home = cluster.holders(KEY)[0]
    kept = _overwrite_ahead(cluster, YEAR_MS)
    cluster.delete(home, KEY)
    cluster.wait(SWEPT_S)
    cluster.put(home, KEY, b"new", overwrite=True)
    cluster.put(home, KEY, b"stale", kept)
    expect_outcome(cluster, b"new", b"stale")


@shaped(nodes=3)
def future_rank_outlasts_its_value(cluster: ScenarioCluster) -> None:
    """A value with a rank ten years ahead expires. Its bytes go, and its marker is no garbage until the time comes."""
    _overwrite_ahead(cluster, 10 * YEAR_MS, ttl=TTL_MS)
    cluster.wait(2 * SWEPT_S)
    for host in cluster.hosts:
        cluster.expect(
            cluster.stores(host, KEY) and not _has_old_value(cluster, host), f"{host.name} keeps only the rank"
        )
        cluster.expect(host.node.runner.component(Backlog).total == 0, f"{host.name} reports no overdue garbage")
    for host in cluster.hosts:
        host.set_clock(11 * YEAR_MS)
    cluster.until(lambda: not any(cluster.stores(host, KEY) for host in cluster.hosts), "the marker is gone")


@shaped(nodes=3)
def stamp_below_a_forgotten_rank(cluster: ScenarioCluster) -> None:
    """A client's time lags behind an overwrite that has expired. Its write takes a new stamp."""
    one, _, three = cluster.holders(KEY)
    lagging = one.node.coordinator.time - from_ms(1000)
    cluster.put(one, KEY, b"old", overwrite=True, ttl=1000, w=3)
    three.kill()
    cluster.wait(20)
    response = cluster.ask(one, Op.PUT, KEY, b"new", None, b"a lagging client", {"time": lagging})
    cluster.expect(told(response) == "late", f"the write ends as late, not as {told(response)}")
    cluster.put(one, KEY, b"new", **response[4])
    expect_outcome(cluster, b"new")


def _expect_values(cluster: ScenarioCluster, *values: bytes) -> None:
    """Do as `expect_outcome` for a key that a `Program` has written, and that therefore has no history."""
    cluster.heal()
    found = sorted(row[4] for row in cluster.ask(cluster.hosts[0], Op.GET, KEY, {"r": 3})[2])
    cluster.expect(found == sorted(values), f"the outcome is {values}, not {found}")


def _idle_client_behind_a_forgotten_rank(cluster: ScenarioCluster) -> Program:
    """Return a client that has missed a step of all clocks, and an overwrite that only a dead replica remembers.

    The key's home was cut off meanwhile, so it has never seen that overwrite. The second replica deletes it once it has
    expired. Release 0.5.0 did that, and its data directories still open.
    """
    home, second, third = cluster.holders(KEY)
    idle = Program(cluster.sim, "idle")
    for key in (b"another key", KEY):  # it gets the ring, and then connects to the home
        idle.call(partial(Call.get, key=key))
    for host in cluster.hosts:
        host.set_clock(STEP_MS)
    cluster.wait(5)
    cluster.cut_off([home])
    response = cluster.ask(second, Op.PUT, KEY, OLD, None, bytes(16), {"overwrite": True, "ttl": 1000, "sloppy": False})
    cluster.expect(told(response) == "ok", "the overwrite succeeds")
    third.kill()
    cluster.wait(20)
    second.node.cluster.replica.forget(cluster.stored(KEY))
    cluster.unite()
    cluster.wait(5)
    cluster.expect(
        [cluster.stores(host, KEY) for host in (home, second, third)] == [False, False, True], "one copy stays"
    )
    return idle


@shaped(nodes=3)
def stamp_below_a_rank_that_the_home_missed(cluster: ScenarioCluster) -> None:
    """A client's time lags behind an overwrite of which its coordinator has never heard. Its write survives."""
    _idle_client_behind_a_forgotten_rank(cluster).call(partial(Call.put, key=KEY, value=b"new", overwrite=True))
    # The replica that remembers the overwrite gets the write before it can sweep that.
    with patch.object(Sweep, "_read_pages", lambda *_: False):
        cluster.start(*[host for host in cluster.hosts if not host.up])
        cluster.wait(2)
    _expect_values(cluster, b"new")


@shaped(nodes=3)
def retry_below_a_forgotten_rank(cluster: ScenarioCluster) -> None:
    """Such a client loses its connection under a put. The retry must keep its stamp, and so cannot claim success."""
    idle = _idle_client_behind_a_forgotten_rank(cluster)
    task = idle.spawn(idle.calling(partial(Call.put, key=KEY, value=b"new")))
    cluster.world.run(cluster.world.now + 1)
    for end in list(idle._ends.values()):
        cluster.sim.network.reset(end)
    cluster.until(lambda: task.done, "the put ends")
    if not isinstance(task.error, WriteUncertainError):
        _expect_values(cluster, b"new")


@shaped(nodes=3)
def restore_below_a_forgotten_rank(cluster: ScenarioCluster) -> None:
    """Such a client applies a state. It learns the time from the response, and applies the state again."""
    _idle_client_behind_a_forgotten_rank(cluster).call(restoring(KEY))
    _expect_values(cluster, b"restored")


@shaped(nodes=3)
def restore_over_a_future_rank(cluster: ScenarioCluster) -> None:
    """A restore replaces a value with a rank in the future. A put with that value's context replaces no later write."""
    home, program = cluster.holders(KEY)[0], Program(cluster.sim, "program")
    now = home.node.coordinator.time
    options = {"overwrite": True, "w": 3, "time": now, "rank": now + from_ms(YEAR_MS)}
    cluster.expect(
        told(cluster.ask(home, Op.PUT, KEY, OLD, None, bytes(16), options)) == "ok", "the overwrite succeeds"
    )
    kept = program.call(partial(Call.get, key=KEY)).context
    program.call(restoring(KEY))
    program.call(partial(Call.put, key=KEY, value=b"new"))
    program.call(partial(Call.put, key=KEY, value=b"stale", context=kept))
    _expect_values(cluster, b"restored", b"new", b"stale")


@shaped(nodes=3)
def restore_over_a_future_rank_without_pages(cluster: ScenarioCluster) -> None:
    """The scenario ``restore-over-a-future-rank``, with states that go by APPLY."""
    for host in cluster.hosts:
        host.leave_pages()
    restore_over_a_future_rank(cluster)
