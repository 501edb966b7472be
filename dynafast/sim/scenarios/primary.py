"""Scenarios of clusters whose atomic keys vote in a primary region, the east."""

from dynafast._ext.data.atomic import register_of
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.sim.checks import independence, reopening
from dynafast.sim.checks.holdings import states
from dynafast.sim.faults.operators import enter, told
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import SECOND
from dynafast.sim.nets import without_repair
from dynafast.sim.scenarios.cluster import KEY, NOTICED_S, ScenarioCluster, expect_outcome, shaped

EAST, WEST = range(2)
STORED_KEY = ATOMIC_PREFIX + KEY

with_primary = shaped(nodes=6, regions=2, primary="east", partitions=4, distance_ms=40)


def _sides(cluster: ScenarioCluster) -> tuple[list[Host], list[Host]]:
    """Return the machines of the east and those of the west, each in the preference order of the atomic `KEY`."""
    hosts = cluster.holders(STORED_KEY)
    return [host for host in hosts if host.region == EAST], [host for host in hosts if host.region == WEST]


def _increment(cluster: ScenarioCluster, host: Host) -> int:
    response = cluster.change(host, KEY, "add", 1)
    cluster.expect(told(response) == "ok", f"an increment at {host.name} succeeds: {response}")
    return int(response[2][0])


def _copy_at(cluster: ScenarioCluster, host: Host) -> int:
    """Return the number that a machine has stored."""
    records = states(host, cluster.stored(STORED_KEY), synced=False) or []
    return int(register_of(records[0]).value or 0)


def _lag_s(cluster: ScenarioCluster, host: Host) -> float:
    return float(cluster.ok(host, Op.STATUS, None)["regions"][WEST]["lag_seconds"])


def _fail_over(cluster: ScenarioCluster, east: list[Host], at: Host) -> None:
    """Remove the dead primary, whose last voter needs FAILOVER. Wait until other nodes have its seats."""
    *others, last = east
    for host in east:
        cluster.bury(host)
    cluster.wait(NOTICED_S)
    for host in others:
        cluster.operate(at, Op.REMOVE, host.name, True)
    outcome = told(cluster.ask(at, Op.REMOVE, last.name, True))
    cluster.expect(outcome == "would-fail-over", f"an accepted loss does not remove the last voter: {outcome}")
    cluster.operate(at, Op.FAILOVER, last.name)
    cluster.until(lambda: not any(host.node.cluster.seats.lost for host in cluster.hosts), "the seats are claimed")
    cluster.settle()


@with_primary
def one_voter_beside_the_other_region(cluster: ScenarioCluster) -> None:
    """Four of six replicas are no majority if only one of them votes. The others do not get its proposal."""
    east, west = _sides(cluster)
    _increment(cluster, east[0])
    with without_repair():
        cluster.part(east[:1], east[1:])
        outcome = told(cluster.change(east[0], KEY, "add", 1, timeout=1000))
        cluster.expect(outcome != "ok", "one voting seat is no majority")
        cluster.expect(all(_copy_at(cluster, host) == 1 for host in west), "only a chosen state is pushed")


@with_primary
def push_is_missed(cluster: ScenarioCluster) -> None:
    """The west misses a change in a cut, and no hint is kept. Its lag covers that change until anti-entropy has run."""
    east, west = _sides(cluster)
    cluster.wait(10)
    cluster.expect(_lag_s(cluster, west[0]) < 3, "the west is up to date")
    with without_repair():
        cluster.cut_off(east)
        _increment(cluster, east[0])
        changed_ns = cluster.world.now
        cluster.unite()
        cluster.wait(10)
        cluster.expect(not any(_copy_at(cluster, host) for host in west), "the west has missed the change")
        age_s = (cluster.world.now - changed_ns) / SECOND
        cluster.expect(_lag_s(cluster, west[0]) >= age_s, "the lag covers the missed push")
    cluster.until(lambda: _lag_s(cluster, west[0]) < 3, "the lag falls again")
    cluster.expect(any(_copy_at(cluster, host) for host in west), "the west has the change")


@with_primary
def primary_restarts_in_a_cut(cluster: ScenarioCluster) -> None:
    """The primary serves every call while the west is cut off, and verifies its time alone after a restart."""
    independence.check_primary_alone(cluster.sim, replaces=False)


@with_primary
def primary_replaces_a_machine_in_a_cut(cluster: ScenarioCluster) -> None:
    """A new machine claims the seats of a dead one without the consent of the west."""
    independence.check_primary_alone(cluster.sim, replaces=True)


@with_primary
def claim_waits_for_its_own_region(cluster: ScenarioCluster) -> None:
    """Two replicas in the west have a write. The heir of one waits for the other, although the primary consents."""
    _, (dead, witness, other) = _sides(cluster)
    with without_repair():
        cluster.cut_off([dead, witness])
        cluster.put(dead, KEY, b"ada")
        cluster.bury(dead)
        cluster.take_down(witness)
        cluster.unite()
        heir = cluster.sim.make_heir(dead)
        enter(cluster.sim, heir, dead.name, change=heir)
        cluster.until(lambda: heir in cluster.hosts, "the new node is let in")
        cluster.wait(10)
        outcome = told(cluster.ask(other, Op.GET, KEY, {"pr": 2}))
        cluster.expect(outcome == "unavailable", "no quorum of the west misses the write")
    expect_outcome(cluster, b"ada")


@with_primary
def primary_is_closed_and_reopened(cluster: ScenarioCluster) -> None:
    """The voting seats move to the west with their states. They return once the east has three hosts again."""
    _increment(cluster, cluster.hosts[0])
    reopening.check_reopening(cluster.sim, cluster.sim.unrest)
    cluster.expect(_increment(cluster, cluster.hosts[-1]) == 2, "the first increment is kept")


@with_primary
def primary_is_lost_in_a_cut(cluster: ScenarioCluster) -> None:
    """After a failover the west continues. It has lost the changes of the cut, but none that is older than its lag."""
    east, west = _sides(cluster)
    acknowledged_ns = {}
    for second in range(12):
        if second == 8:
            cluster.part(east)
        number = _increment(cluster, east[0])
        acknowledged_ns[number] = cluster.world.now
        cluster.wait(1)
    safe_ns = cluster.world.now - _lag_s(cluster, west[0]) * SECOND
    promised = [number for number, at_ns in acknowledged_ns.items() if at_ns < safe_ns]
    cluster.expect(len(promised) > 4, "the lag reaches back little further than the cut")
    _fail_over(cluster, east, at=west[0])
    kept = _increment(cluster, west[1]) - 1
    cluster.expect(
        max(promised) <= kept < len(acknowledged_ns), f"only changes within the lag are lost, from {kept} on"
    )


@with_primary
def primary_is_lost_after_one_push(cluster: ScenarioCluster) -> None:
    """A change has reached one replica in the west. The others get it when they claim the voting seats."""
    east, (reached, *missed) = _sides(cluster)
    with without_repair():
        cluster.cut_off(east, missed)
        _increment(cluster, east[0])
        cluster.until(lambda: _copy_at(cluster, reached), "the push arrives")
        _fail_over(cluster, east, at=reached)
        cluster.take_down(reached)
        cluster.expect(_increment(cluster, missed[0]) == 2, "the pushed change is kept")


@shaped(nodes=7, regions=3, primary="east", added_regions=2, partitions=4)
def two_regions_are_added_at_once(cluster: ScenarioCluster) -> None:
    """Two nodes are asked for different regions at the same moment. All nodes end with the same seats for each."""
    one, two, _ = cluster.hosts
    responses = [
        cluster.send(one, Op.ADD_REGION, "west", "east", False),
        cluster.send(two, Op.ADD_REGION, "south", "east", False),
    ]
    cluster.until(lambda: all(responses), "both nodes respond")
    for name in ("west", "south"):
        cluster.operate(one, Op.ADD_REGION, name, "east", False)
    cluster.wait(3)
    cluster.until(lambda: not cluster.ok(two, Op.ADD_REGION, "south", "east", False)["vacant"], "the regions are open")
