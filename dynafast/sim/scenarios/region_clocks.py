"""Scenarios of a region that restarts as a whole, with right and wrong clocks (`dynafast.core.health.timekeeper`)."""

from dynafast._ext.clock import to_ms
from dynafast.protocol import Op
from dynafast.sim.checks.regions import RegionWatch
from dynafast.sim.faults.clock_faults import YEAR_MS, check_recovered, reset_clock
from dynafast.sim.faults.operators import enter
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import EPOCH_MS, MS
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster, shaped

EAST, WEST = range(2)
HOUR_MS = 3_600_000

two_regions = shaped(nodes=6, regions=2, distance_ms=40)


def _in(cluster: ScenarioCluster, region: int) -> list[Host]:
    return [host for host in cluster.hosts if host.region == region]


def _restart_with_clocks(cluster: ScenarioCluster, hosts: list[Host], *skews_ms: int) -> None:
    cluster.kill(*hosts)
    for host, skew_ms in zip(hosts, skews_ms, strict=True):
        host.set_clock(skew_ms)
    cluster.start(*hosts)
    cluster.wait(5)


def _lead_ms(cluster: ScenarioCluster, host: Host) -> int:
    return to_ms(host.node.coordinator.time) - EPOCH_MS - cluster.world.now // MS


def _expect_nothing_deleted(cluster: ScenarioCluster) -> None:
    cluster.expect(all(cluster.stores(host, KEY) for host in cluster.hosts), "nothing is deleted as expired")


def _recover(cluster: ScenarioCluster) -> None:
    """Correct all clocks, and reset the nodes that ask for it. `KEY` must have survived."""
    for host in cluster.hosts:
        host.set_clock(0)
    ahead = [host for host in cluster.hosts if host.node.cluster.clock.ahead]
    for host in ahead:
        reset_clock(host)
    cluster.restart(*ahead)
    cluster.wait(3)
    for host in cluster.hosts:
        cluster.expect(cluster.ask(host, Op.GET, KEY, None)[2], "the value is still there")
    check_recovered(cluster.sim)


@two_regions
def region_restarts_alone(cluster: ScenarioCluster) -> None:
    """The east is down for a while, and returns before its link. From its first response on, it has the right time."""
    east = _in(cluster, EAST)
    cluster.put(east[0], b"token", b"ada", ttl=10_000, w=6)
    cluster.part(east)
    cluster.kill(*east)
    cluster.wait(40)
    cluster.start(*east)
    RegionWatch(cluster.sim).watch()
    cluster.as_soon_as(lambda: not east[0].node.coordinator.starting, "the first node serves")
    cluster.expect(_lead_ms(cluster, east[0]) > -2000, "the region has the right time")
    cluster.expect(not cluster.get(east[0], b"token").values, "the token stays expired")
    cluster.put(east[0], KEY, b"bob", ttl=30_000)
    cluster.wait(7)
    cluster.expect(not any(host.node.cluster.clock.verified for host in east), "one region verifies no time")
    cluster.heal()
    cluster.expect(cluster.get(east[0], KEY, r=6).values, "a new value outlasts the return of the link")


@two_regions
def region_restarts_alone_a_year_ahead(cluster: ScenarioCluster) -> None:
    """All clocks of the east are wrong. It deletes nothing, and once the link is back, it refuses requests."""
    east, west = _in(cluster, EAST), _in(cluster, WEST)
    cluster.put(east[0], KEY, b"ada", ttl=HOUR_MS, w=6)
    cluster.part(east)
    _restart_with_clocks(cluster, east, YEAR_MS, YEAR_MS, YEAR_MS)
    cluster.ask(east[0], Op.PUT, b"meanwhile", b"bob", None, bytes(16), None)
    cluster.wait(15)
    _expect_nothing_deleted(cluster)
    cluster.unite()
    cluster.wait(15)
    _expect_nothing_deleted(cluster)
    cluster.expect(all(host.node.cluster.clock.ahead for host in east), "the east refuses requests")
    cluster.expect(all(_lead_ms(cluster, host) < 2000 for host in west), "the west keeps its time")
    _recover(cluster)


@two_regions
def region_restarts_a_year_ahead(cluster: ScenarioCluster) -> None:
    """All clocks of the east are wrong, but it reaches the west. It takes the west's time, and needs no reset."""
    east = _in(cluster, EAST)
    cluster.put(east[0], KEY, b"ada", ttl=HOUR_MS, w=6)
    _restart_with_clocks(cluster, east, YEAR_MS, YEAR_MS, YEAR_MS)
    cluster.expect(all(_lead_ms(cluster, host) < 2000 for host in east), "the east has the cluster's time")
    _recover(cluster)


@two_regions
def region_is_suspended(cluster: ScenarioCluster) -> None:
    """The west's clocks are wrong when it wakes up. It has lost no time, so it waits for the east to verify it."""
    west = _in(cluster, WEST)
    cluster.put(west[0], KEY, b"ada", ttl=HOUR_MS, w=6)
    cluster.part(west)
    for host in west:
        host.running.pause()
        host.set_clock(YEAR_MS)
    cluster.wait(90)
    for host in west:
        host.running.resume()
    cluster.wait(10)
    cluster.expect(all(_lead_ms(cluster, host) < 2000 for host in west), "the west has the cluster's time")
    cluster.unite()
    cluster.wait(10)
    _recover(cluster)


@shaped(nodes=3, regions=2, distance_ms=40)
def only_host_of_a_region_restarts_ahead(cluster: ScenarioCluster) -> None:
    """Its clock is 40 s ahead, and it is cut off. It serves only quorums of one, and nobody follows its clock."""
    [host] = _in(cluster, WEST)
    cluster.put(host, KEY, b"ada", ttl=35_000, w=6)
    cluster.part([host])
    _restart_with_clocks(cluster, [host], 40_000)
    cluster.expect(cluster.ask(host, Op.GET, KEY, None)[2] == "unavailable", "it waits for the east")
    cluster.put(host, b"degraded", b"bob", w=1)
    cluster.heal()
    cluster.expect(all(_lead_ms(cluster, one) < 2000 for one in cluster.hosts), "all nodes keep the time")


@two_regions
def one_wrong_clock_in_a_lone_region(cluster: ScenarioCluster) -> None:
    """One clock of three is wrong when the east restarts alone. No node follows it."""
    east = _in(cluster, EAST)
    cluster.put(east[0], KEY, b"ada", ttl=HOUR_MS, w=6)
    cluster.part(east)
    _restart_with_clocks(cluster, east, YEAR_MS, 0, 0)
    cluster.expect(cluster.get(east[0], KEY).values, "the value has not expired")


@two_regions
def node_joins_a_region_that_is_ahead(cluster: ScenarioCluster) -> None:
    """The east restarts alone with wrong clocks. A new node there must not become the fourth vote of seven for them."""
    east, west = _in(cluster, EAST), _in(cluster, WEST)
    cluster.put(east[0], KEY, b"ada", ttl=HOUR_MS, w=6)
    cluster.part(east)
    _restart_with_clocks(cluster, east, YEAR_MS, YEAR_MS, YEAR_MS)
    new = cluster.sim.make_host(zone="east")
    cluster.part([new], west)
    enter(cluster.sim, new, None, change=new)
    cluster.until(lambda: new in cluster.hosts, "the new node is let in")
    cluster.wait(3)
    cluster.unite()
    cluster.wait(15)
    cluster.expect(all(_lead_ms(cluster, host) < 2000 for host in (new, *west)), "the others keep their time")
    _recover(cluster)


@two_regions
def half_of_the_clocks_are_wrong(cluster: ScenarioCluster) -> None:
    """Two clocks in the east are wrong, and one in the west. The east's third host must not make that a majority."""
    east, west = _in(cluster, EAST), _in(cluster, WEST)
    cluster.put(east[0], KEY, b"ada", ttl=HOUR_MS, w=6)
    cluster.part(east)
    _restart_with_clocks(cluster, east + west, YEAR_MS, YEAR_MS, 0, YEAR_MS, 0, 0)
    cluster.unite()
    cluster.wait(15)
    _expect_nothing_deleted(cluster)
    _recover(cluster)
